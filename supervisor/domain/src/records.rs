//! Makes a site's name lead to the home, and removes the records that the home no longer needs.

use crate::addresses::{self, UnknownAddress};
use crate::duties::Duties;
use crate::provider::ProviderError;
use crate::zone::{ZoneName, kind_of};
use std::collections::BTreeSet;
use std::net::IpAddr;
use thermidor_api::format::listed;
use thermidor_dns::{DnsError, Resolver};
use thermidor_model::event::SiteEvent;
use thermidor_model::site_dns::{KeptSite, NameRecords, OwnRecords, SiteStep, next_step};
use thermidor_model::{Command, Problem, ProblemCode, State};
use thermidor_radiator::command_support::{record, record_event};
use thermidor_raft::Node;
use tracing::info;

#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordError {
    #[error("the home's address in the internet is not known ({0})")]
    Address(#[from] UnknownAddress),
    #[error(transparent)]
    Provider(#[from] ProviderError),
    #[error("{}, which is not the home's", describe(.found))]
    Foreign { found: NameRecords, wanted: BTreeSet<IpAddr>, was_own: bool },
    #[error("the provider has its record, but the domain's name servers don't")]
    Unpublished,
    #[error("it is in the DNS, but the LAN's resolver gives no address for it")]
    Hidden,
    #[error("{0:#}")]
    Home(anyhow::Error),
}

impl From<DnsError> for RecordError {
    fn from(error: DnsError) -> Self {
        Self::Provider(error.into())
    }
}

fn texts(addresses: &BTreeSet<IpAddr>) -> Vec<String> {
    addresses.iter().map(IpAddr::to_string).collect()
}

fn describe(found: &NameRecords) -> String {
    match found {
        NameRecords::Addresses(addresses) => format!("it has a record with {}", listed(&texts(addresses))),
        NameRecords::Alias(target, _) => format!("it is an alias of {target}"),
        NameRecords::Wildcard(addresses) => format!("a wildcard gives it {}", listed(&texts(addresses))),
    }
}

impl RecordError {
    pub(crate) fn remedy(&self) -> String {
        match self {
            Self::Address(_) => "give it under `dns:`, as in `addresses: [ 203.0.113.7 ]`".into(),
            Self::Provider(error) => error.remedy(),
            Self::Foreign { wanted, .. } => format!(
                "give the site another name, or make {} the name's only address at your DNS provider. The home \
                 then keeps it current",
                listed(&texts(wanted))
            ),
            Self::Unpublished => "check that `dns:` names the provider of the domain's name servers".into(),
            Self::Hidden => "allow the name in the router's protection against DNS rebinding".into(),
            Self::Home(_) => "switch all radiators on".into(),
        }
    }

    pub(crate) fn problem(&self, site: &KeptSite) -> Problem {
        // After a recovery, the home may not know the last address that it has written.
        let is_foreign = matches!(self, Self::Foreign { was_own: false, .. });
        let code =
            if is_foreign && !site.is_for_lan { ProblemCode::SiteElsewhere } else { ProblemCode::SiteRecord };
        let text = format!("{} may not lead to the home: {self}", site.name);
        Problem::new(code, text).about(&site.service).advise(". ", self.remedy())
    }
}

/// Records which values at a name are the home's. This comes before each write, so a radiator that is cut off from the
/// home writes nothing, and after a failover the next radiator knows the values as the home's.
pub(crate) async fn record_ownership(node: &Node, name: &str, own: Option<OwnRecords>) -> anyhow::Result<()> {
    record(node, Command::RecordSiteRecords { name: name.to_owned(), own }).await
}

/// The addresses to which a site's name is to lead.
pub(crate) async fn wanted(
    state: &State,
    duties: &Duties,
    site: &KeptSite,
) -> Result<BTreeSet<IpAddr>, UnknownAddress> {
    if site.is_for_lan {
        return Ok(duties.lan_addresses.clone());
    }

    let resolver = Resolver::new(site.dns.resolver.as_deref()).await?;
    let seen = addresses::public_addresses(&site.dns.addresses, duties.gateway.as_ref(), &resolver).await?;
    let is_at_router = addresses::is_at_router(&site.dns.addresses, duties.gateway.as_ref());
    let known = state.site_records.get(&site.name).map(|own| Vec::from_iter(own.addresses.iter().copied()));
    Ok(addresses::addresses_for_records(is_at_router, seen, &known.unwrap_or_default())
        .await?
        .into_iter()
        .collect())
}

/// Makes a site's name lead to the wanted addresses, and checks that clients can resolve it.
pub(crate) async fn keep(
    node: &Node,
    state: &State,
    site: &KeptSite,
    wanted: &BTreeSet<IpAddr>,
) -> Result<(), RecordError> {
    let zone = ZoneName::open(node, state, &site.dns, &site.name).await?;
    let known = state.site_records.get(&site.name);
    let found = zone.find(known.is_some()).await?;
    let is_adopted = matches!(&found, NameRecords::Addresses(addresses) if !addresses.is_empty());
    let own = known.cloned().unwrap_or(OwnRecords { is_adopted, ..OwnRecords::default() });

    match next_step(&found, wanted, &own.addresses, site.is_for_lan) {
        SiteStep::Foreign => {
            return Err(RecordError::Foreign { found, wanted: wanted.clone(), was_own: known.is_some() });
        }
        SiteStep::Follow => {}
        SiteStep::Keep { add, remove } => {
            if !add.is_empty() || !remove.is_empty() {
                let both = OwnRecords { addresses: &own.addresses | wanted, ..own.clone() };
                record_ownership(node, &site.name, Some(both)).await.map_err(RecordError::Home)?;
                zone.change_addresses(&add, &remove).await?;
                info!(?add, ?remove, "the DNS record of {} is written", site.name);
            }

            let after = OwnRecords { addresses: wanted.clone(), ..own };
            if known != Some(&after) {
                record_ownership(node, &site.name, Some(after)).await.map_err(RecordError::Home)?;
            }
        }
    }

    if zone.published().await?.is_disjoint(wanted) {
        return Err(RecordError::Unpublished);
    }
    if site.is_for_lan && is_hidden(&site.name, wanted).await? {
        return Err(RecordError::Hidden);
    }
    Ok(())
}

/// Whether the LAN's resolver hides a name. Many routers drop or refuse a response in which a public name has a private
/// address.
async fn is_hidden(name: &str, addresses: &BTreeSet<IpAddr>) -> Result<bool, DnsError> {
    let Some(address) = addresses.first() else { return Ok(false) };
    let response = Resolver::new(None).await?.values(name, kind_of(address)).await;
    Ok(!response.is_ok_and(|values| !values.is_empty()))
}

/// Removes the home's values at a name that no site needs. Without a provider for it, the household is notified.
pub(crate) async fn remove(
    node: &Node,
    state: &State,
    name: &str,
    own: &OwnRecords,
) -> Result<(), RecordError> {
    let home = state.spec().filter(|home| !own.is_adopted && !home.is_name_of_mail(name));
    if let Some(dns) = home.and_then(|home| home.dns_of_site(name)) {
        let zone = ZoneName::open(node, state, &dns, name).await?;
        record_ownership(node, name, Some(own.clone())).await.map_err(RecordError::Home)?;
        zone.change_addresses(&BTreeSet::new(), &own.addresses).await?;
        zone.change_texts(&[], &Vec::from_iter(own.texts.iter().cloned())).await?;
        info!("the home's DNS record of {name} is removed");
    } else if home.is_some() {
        record_event(node, SiteEvent::RecordLeft { name: name.to_owned() }).await;
    }

    record_ownership(node, name, None).await.map_err(RecordError::Home)
}
