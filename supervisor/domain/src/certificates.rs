//! Obtains certificates for the sites that answer only the LAN, and keeps them as sealed secrets. No certificate
//! authority can reach these sites, so the DNS challenge is used.

use crate::acme::DnsOrder;
use crate::duties::Duties;
use crate::provider::ProviderError;
use crate::records::record_ownership;
use crate::zone::ZoneName;
use instant_acme::Account;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::time::Duration;
use thermidor_host::clock::unix_ms;
use thermidor_model::event::SiteEvent;
use thermidor_model::name::UnixMs;
use thermidor_model::site_dns::{KeptSite, OwnRecords, SITE_ACCOUNT_SECRET, certificate_secret};
use thermidor_model::spec::SecretName;
use thermidor_model::{Command, Problem, ProblemCode, State};
use thermidor_radiator::command_support::{current_state, record, record_event};
use thermidor_radiator::home_keys;
use thermidor_raft::Node;
use thermidor_services::recipe::certificate::{self, CertificateError, ChainAndKey};
use tokio::time::Instant;

/// The most characters of an authority's response that are quoted.
const REASON_MAX: usize = 300;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ObtainError {
    #[error(transparent)]
    Provider(#[from] ProviderError),
    #[error("the provider has the answer to the DNS challenge, but the domain's name servers don't")]
    Unpublished,
    #[error("{}", describe(.0))]
    Authority(#[from] instant_acme::Error),
    #[error("the authority's answer can't be used: {0}")]
    Unusable(#[from] CertificateError),
    #[error("{0:#}")]
    Home(#[from] anyhow::Error),
}

fn describe(error: &instant_acme::Error) -> String {
    let text = match error {
        instant_acme::Error::Api(refusal) => {
            format!("the authority refuses: {}", refusal.detail.as_deref().unwrap_or("it gives no reason"))
        }
        // The outer errors of an HTTP client say little.
        _ => {
            let causes = std::iter::successors(Some(error as &dyn Error), |&it| it.source());
            format!("the authority can't be asked: {}", causes.last().unwrap_or(error))
        }
    };
    text.chars().filter(|c| !c.is_control() && *c != '`').take(REASON_MAX).collect()
}

impl ObtainError {
    fn remedy(&self) -> String {
        match self {
            Self::Provider(error) => error.remedy(),
            Self::Unpublished => "check that `dns:` names the provider of the domain's name servers".into(),
            // These error types are from RFC 8555, section 6.7.
            Self::Authority(instant_acme::Error::Api(refusal)) => {
                match refusal.r#type.as_deref().and_then(|urn| urn.rsplit(':').next()) {
                    Some("caa") => "give the name a CAA record that allows this authority, without `accounturi`",
                    Some("rejectedIdentifier") => "choose another name, or write `authority: home` at the site",
                    Some("dns" | "unauthorized" | "incorrectResponse") => {
                        "check that `dns:` names the provider of the domain's name servers"
                    }
                    Some("rateLimited" | "serverInternal") => "wait, since the home asks again every hour",
                    _ => "check `acme` and `email` in the web server's settings",
                }
                .into()
            }
            Self::Authority(_) => {
                "check the connection to the internet, and `acme` and `acme_root` in the web server's settings".into()
            }
            Self::Unusable(_) => "check `acme` in the web server's settings".into(),
            Self::Home(_) => "switch all radiators on".into(),
        }
    }

    pub(crate) fn problem(&self, site: &KeptSite, standing: Standing) -> Problem {
        let what = if standing == Standing::Missing { "certificate" } else { "new certificate" };
        let text = format!("{} gets no {what}: {self}", site.name);
        Problem::new(ProblemCode::SiteCertificate, text).about(&site.service).advise(". ", self.remedy())
    }
}

/// The secret of a site. The web server's files take only the pair from it.
#[derive(Serialize, Deserialize)]
struct StoredCertificate {
    #[serde(flatten)]
    pair: ChainAndKey,
    /// The ACME directory of the authority that has issued the certificate.
    directory: String,
    /// How many thefts the home had had. After another one the key is no longer secret.
    thefts: u64,
}

#[derive(Serialize, Deserialize)]
struct StoredAccount {
    key_pem: String,
    thefts: u64,
}

/// Whether a site needs a new certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    /// The site has no certificate, or it has expired.
    Missing,
    /// The certificate is due for replacement, and is served until a new one is there.
    ToReplace,
    /// The certificate is to be replaced from this moment on.
    GoodUntil(UnixMs),
}

impl StoredCertificate {
    /// As with the web server's own certificates, the last third of its life is the time for the renewal.
    fn standing(&self, directory: &str, thefts: u64, now_ms: UnixMs) -> Standing {
        let chain = &self.pair.chain_pem;
        let (Ok(ends_ms), Ok(life_ms)) = (certificate::ends_ms(chain), certificate::lifetime_ms(chain))
        else {
            return Standing::Missing;
        };

        let renewal_ms = ends_ms - life_ms / 3;
        if now_ms >= ends_ms {
            Standing::Missing
        } else if now_ms >= renewal_ms || self.directory != directory || self.thefts != thefts {
            Standing::ToReplace
        } else {
            Standing::GoodUntil(renewal_ms)
        }
    }
}

pub(crate) fn standing(node: &Node, state: &State, duties: &Duties, name: &str) -> Standing {
    let stored: Option<StoredCertificate> = read(node, state, certificate_secret(name));
    stored.map_or(Standing::Missing, |it| it.standing(&duties.authority.directory, duties.thefts, unix_ms()))
}

/// Opens and parses a secret. A secret that holds something else counts as missing, and is replaced.
fn read<T: DeserializeOwned>(node: &Node, state: &State, name: String) -> Option<T> {
    serde_json::from_str(&home_keys::open_if_set(node, state, &SecretName(name))?).ok()
}

async fn store(node: &Node, name: String, value: &(impl Serialize + Sync)) -> anyhow::Result<()> {
    let sealed = Some(home_keys::seal(node, &name, &serde_json::to_vec(value)?)?);
    record(node, Command::SetSecret { name, sealed }).await
}

/// The home's ACME account for the sites. The web server has another account: it faces the internet, and gets neither
/// this key nor the provider's.
async fn account(node: &Node, duties: &Duties) -> Result<Account, ObtainError> {
    // An order before this one may just have made the key.
    let state = current_state(node).await.map_err(anyhow::Error::from)?;
    let stored: Option<StoredAccount> = read(node, &state, SITE_ACCOUNT_SECRET.into());
    let stored = stored.filter(|it| it.thefts == duties.thefts);

    let key = match stored.and_then(|it| rcgen::KeyPair::from_pem(&it.key_pem).ok()) {
        Some(key) => key,
        None => {
            // The library signs with no other kind of key.
            let key =
                rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(anyhow::Error::from)?;
            let new = StoredAccount { key_pem: key.serialize_pem(), thefts: duties.thefts };
            store(node, SITE_ACCOUNT_SECRET.into(), &new).await?;
            key
        }
    };
    Ok(duties.authority.account(key.serialize_der().into()).await?)
}

/// An order whose answer is at the provider. Several can wait for the name servers at the same time.
pub(crate) struct PendingCertificate {
    order: DnsOrder,
    zone: ZoneName,
}

impl PendingCertificate {
    /// Places an order, and writes the answer to its challenge. The answer is recorded as the home's, so that it is
    /// removed later like any record that no site needs.
    pub(crate) async fn begin(
        node: &Node,
        state: &State,
        duties: &Duties,
        site: &KeptSite,
    ) -> Result<Self, ObtainError> {
        // While the site was public, the home may have bound its name to the web server's account.
        if let Some(other) = &state.acme_account {
            let zone = ZoneName::open(node, state, &site.dns, &site.name).await?;
            zone.unbind(other).await.map_err(ProviderError::from)?;
        }

        let name = format!("_acme-challenge.{}", site.name);
        let zone = ZoneName::open(node, state, &site.dns, &name).await?;
        let order = DnsOrder::place(&account(node, duties).await?, &site.name).await?;

        if let Some(text) = &order.text {
            let earlier =
                Vec::from_iter(state.site_records.get(&name).into_iter().flat_map(|own| own.texts.clone()));
            zone.change_texts(&[], &earlier).await.map_err(ProviderError::from)?;
            record_ownership(
                node,
                &name,
                Some(OwnRecords { texts: [text.clone()].into(), ..OwnRecords::default() }),
            )
            .await?;
            zone.change_texts(std::slice::from_ref(text), &[]).await.map_err(ProviderError::from)?;
        }
        Ok(Self { order, zone })
    }

    /// Completes the order, and stores the certificate. Returns how long the new certificate lasts.
    pub(crate) async fn finish(
        self,
        node: &Node,
        duties: &Duties,
        site: &KeptSite,
        deadline: Instant,
    ) -> Result<Duration, ObtainError> {
        let is_published = match &self.order.text {
            Some(text) => self.zone.await_text(text, deadline).await.map_err(ProviderError::from)?,
            None => true,
        };

        // The authority is asked in any case. It may see what a resolver here still hides.
        let pair = match self.order.complete().await {
            Err(instant_acme::Error::Api(_)) if !is_published => return Err(ObtainError::Unpublished),
            other => other?,
        };

        // The certificate is checked as of the middle of its life. An authority gives only a few certificates a week,
        // so none may be thrown away because the clock here is wrong.
        let life_ms = certificate::lifetime_ms(&pair.chain_pem)?;
        let midlife_ms = certificate::ends_ms(&pair.chain_pem)? - life_ms / 2;
        certificate::check(&pair.chain_pem, &pair.key_pem, &site.name, midlife_ms)?;

        let directory = duties.authority.directory.clone();
        let stored = StoredCertificate { pair, directory, thefts: duties.thefts };
        store(node, certificate_secret(&site.name), &stored).await?;
        record_event(node, SiteEvent::CertificateObtained { site: site.name.clone() }).await;
        Ok(Duration::from_millis(life_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_replaced_in_its_last_third_after_a_theft_and_for_another_authority() {
        const DAY_MS: u64 = 86_400_000;
        let mut params = rcgen::CertificateParams::new(["vault.example.org".to_owned()]).unwrap();
        params.not_before = rcgen::date_time_ymd(1970, 1, 1);
        params.not_after = rcgen::date_time_ymd(1970, 4, 1);
        let key = rcgen::KeyPair::generate().unwrap();
        let pair =
            ChainAndKey { chain_pem: params.self_signed(&key).unwrap().pem(), key_pem: key.serialize_pem() };
        let stored = StoredCertificate { pair, directory: "ca".into(), thefts: 0 };

        for (directory, thefts, day, standing) in [
            ("ca", 0, 59, Standing::GoodUntil(60 * DAY_MS)),
            ("ca", 0, 60, Standing::ToReplace),
            ("ca", 0, 90, Standing::Missing),
            ("ca", 1, 1, Standing::ToReplace),
            ("other", 0, 1, Standing::ToReplace),
        ] {
            assert_eq!(stored.standing(directory, thefts, day * DAY_MS), standing);
        }
        assert!(ChainAndKey::from_secret(&serde_json::to_string(&stored).unwrap()).unwrap() == stored.pair);
    }
}
