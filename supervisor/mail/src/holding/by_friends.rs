//! Asks the friends in `held_by` to hold this home's mail, and records what they answer.

use super::{OrderPace, POLL_INTERVAL};
use crate::daemon_parts::MailParts;
use crate::in_container::{Tool, run_in};
use crate::turns::{LastErrors, Turn, Turns, propose, record};
use anyhow::Context as _;
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_backup::vault::{VaultClient, VaultClientError};
use thermidor_friends::friends::vault_connection::connect_to_vault;
use thermidor_model::friends::Friend;
use thermidor_model::mail::MailChange;
use thermidor_model::mail::holding::{
    HoldObstacle, HoldOffer, HoldOrder, HoldRequest, HoldingChange, MailHolder, opening_key,
};
use thermidor_model::name::HomeName;
use thermidor_model::spec::{MailSpec, mail_domain};
use thermidor_model::{Command, ServiceName, State};
use thermidor_radiator::home_keys;
use thermidor_services::recipe::mail_routes::hold_request;
use thermidor_worker::{Stopped, Worker};
use tokio::net::TcpStream;
use tracing::{info, warn};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

/// After so many tries, about 40 minutes, a friend's silence is a problem.
const SILENT_TRIES_MAX: u32 = 30;

/// Asks friends to hold this home's mail, and records their responses.
pub(crate) struct HoldRequester {
    parts: MailParts,
    turns: Turns,
    pace: OrderPace,
    errors: LastErrors<(ServiceName, HomeName)>,
}

impl HoldRequester {
    pub fn new(parts: MailParts) -> Self {
        let turns = Turns::new(&parts, POLL_INTERVAL, |state, service, settings| {
            !concerned_friends(state, service, settings).is_empty()
        });
        Self { parts, turns, pace: OrderPace::default(), errors: LastErrors::new() }
    }
}

impl Worker for HoldRequester {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "mail-held-by-friends"
    }

    fn interval(&self) -> Option<Duration> {
        self.turns.interval()
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let Some(Turn { state, services }) = self.turns.begin() else { return Ok(()) };

        for (service, settings) in &services {
            for friend in concerned_friends(&state, service, settings) {
                let key = (service.clone(), friend.clone());
                let outcome = maintain(&self.parts, &state, &mut self.pace, key.clone(), settings).await;
                if let Some(error) = self.errors.record(key, outcome) {
                    warn!(%service, %friend, "can't ask this friend to hold mail yet: {error}");
                }
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.turns.wait_for_work().await
    }
}

/// The friends that are to hold mail, and those that still count as doing so.
fn concerned_friends(state: &State, service: &ServiceName, settings: &MailSpec) -> BTreeSet<HomeName> {
    let known = state.mail.get(service).into_iter().flat_map(|records| &records.holding.held_by);
    let unended = known.filter(|(_, holder)| **holder != MailHolder::default()).map(|(friend, _)| friend);
    unended.chain(&settings.features.held_by).cloned().collect()
}

/// Finds out whether one friend holds a service's mail, and records that if it has changed.
async fn maintain(
    parts: &MailParts,
    state: &State,
    pace: &mut OrderPace,
    key: (ServiceName, HomeName),
    settings: &MailSpec,
) -> anyhow::Result<()> {
    let (service, friend) = key.clone();
    let known = state.mail.get(&service).and_then(|records| records.holding.held_by.get(&friend));
    let first = state.mail_services().find(|(_, other)| other.features.held_by.contains(&friend));

    let holder = if !settings.features.held_by.contains(&friend) {
        pace.forget(&key);
        MailHolder::default()
    } else if !state.friends.get(&friend).is_some_and(Friend::lends) {
        pace.forget(&key);
        hindered(None, HoldObstacle::NoVault)
    } else if first.is_some_and(|(other, _)| *other != service) {
        hindered(None, HoldObstacle::OtherService)
    } else {
        // The first round only makes the keys with which the friend seals the mail.
        let name = opening_key(&friend);
        let Some(sealed) = state.secrets.get(&name) else {
            let keys = run_in(parts, &service, Tool::DrawSealingKey).await?;
            let sealed = Some(home_keys::seal(&parts.node, &name, keys.as_bytes())?);
            return propose(parts, Command::SetSecret { name, sealed }).await;
        };

        let keys = home_keys::open(&parts.node, &name, sealed)?;
        let request = hold_request(settings, &state.mail_addresses(&service), &keys)
            .with_context(|| format!("the secret {name} is no key of age"))?;
        if !pace.is_due(&key, &request.order) {
            return Ok(());
        }

        let host = known.and_then(|known| known.host.clone());
        let response = request_holding(parts, &friend, &request, host.clone()).await.unwrap_or_else(|e| {
            info!(%service, %friend, "can't ask this friend to hold mail: {e:#}");
            None
        });

        // A response that is not recorded yet is fetched again soon.
        let is_settled =
            response.as_ref().is_some_and(|response| response.obstacle.is_none() && Some(response) == known);
        let tries = pace.record_check(key, request.order, is_settled);
        match response {
            Some(response) => response,
            None if tries < SILENT_TRIES_MAX => return Ok(()),
            None => hindered(host, HoldObstacle::Silent),
        }
    };

    if known == Some(&holder) {
        return Ok(());
    }
    record(parts, &service, MailChange::Holding(HoldingChange::HeldBy { friend, holder })).await
}

fn hindered(host: Option<String>, obstacle: HoldObstacle) -> MailHolder {
    MailHolder { host, obstacle: Some(obstacle) }
}

/// Sends the request. Returns `None` if the friend has it, and has not acted on it yet.
async fn request_holding(
    parts: &MailParts,
    friend: &HomeName,
    request: &HoldRequest,
    host: Option<String>,
) -> anyhow::Result<Option<MailHolder>> {
    if let Err(error) = request.check() {
        return Ok(Some(hindered(host, HoldObstacle::InvalidRequest(error))));
    }

    let connection = connect_to_vault(&parts.node, friend).await?;
    let stream = TcpStream::connect(connection.local_address()).await?;
    let home = connection.home.clone();
    let vault = connection.vault.clone();
    let mut client = VaultClient::handshake(stream, home, vault, RESPONSE_TIMEOUT).await?;

    match client.request_hold(request).await {
        Ok(offer) => Ok(holder_of(&request.order, &offer)),
        Err(VaultClientError::Refused { status, .. }) if status.as_u16() == 403 && !connection.read_only => {
            Ok(Some(hindered(None, HoldObstacle::NotAgreed { home: connection.home.to_string() })))
        }
        Err(e) => Err(e.into()),
    }
}

/// No MX record may name a friend before it knows the domains: it would refuse their mail for good.
fn holder_of(order: &HoldOrder, offer: &HoldOffer) -> Option<MailHolder> {
    if offer.order != Some(order.fingerprint()) {
        return None;
    }
    let Some(host) = mail_domain(&offer.host).filter(|host| *host != order.hostname) else {
        return Some(hindered(None, HoldObstacle::InvalidHost));
    };

    let domains = Vec::from_iter(order.domains.difference(&offer.domains).cloned());
    let obstacle = (!domains.is_empty()).then_some(HoldObstacle::AwaitsRecords { domains });
    Some(MailHolder { host: Some(host), obstacle })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_friends_server_counts_once_it_knows_the_order() {
        let order = HoldOrder {
            hostname: "mail.example.org".into(),
            mailbox: "0".repeat(32),
            chunk_bytes: 4096,
            domains: ["example.org".to_owned()].into(),
            recipients: BTreeSet::new(),
        };
        let mut offer = HoldOffer { host: "mail.alpes.example".into(), ..HoldOffer::default() };
        assert_eq!(holder_of(&order, &offer), None);
        offer.order = Some(order.fingerprint());
        let waiting = holder_of(&order, &offer).unwrap();
        assert!(waiting.host.is_some());
        assert_eq!(
            waiting.obstacle,
            Some(HoldObstacle::AwaitsRecords { domains: vec!["example.org".into()] })
        );

        offer.domains = order.domains.clone();
        assert_eq!(holder_of(&order, &offer).unwrap().obstacle, None);
        offer.host = "two words.example".into();
        assert_eq!(holder_of(&order, &offer).unwrap().host, None);
    }
}
