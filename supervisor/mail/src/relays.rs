//! Watches the queue of a service with a relay, for servers that refuse this home's address and for a failing relay.

use super::daemon_parts::MailParts;
use super::queue::read_queue;
use super::turns::{LastErrors, Turn, Turns, record};
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_api::mail::queue::MailQueue;
use thermidor_host::clock::unix_ms;
use thermidor_model::ServiceName;
use thermidor_model::mail::MailChange;
use thermidor_model::mail::relays::{RelaysChange, RelaysRecord};
use thermidor_model::name::UnixMs;
use thermidor_model::spec::{RelayUse, mail_domain};
use thermidor_services::recipe::mail_routes::{ADDRESS_REFUSED, RELAY_FAILS};
use thermidor_worker::{Stopped, Worker};
use tracing::{debug, warn};

const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Reads the queue of each service with a relay, and records refusals and failures that it shows.
pub(super) struct RelayMonitor {
    parts: MailParts,
    turns: Turns,
    errors: LastErrors<ServiceName>,
}

impl RelayMonitor {
    pub fn new(parts: MailParts) -> Self {
        let turns = Turns::new(&parts, POLL_INTERVAL, |_, _, settings| !settings.features.relays.is_empty());
        Self { parts, turns, errors: LastErrors::new() }
    }
}

impl Worker for RelayMonitor {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "mail-relays"
    }

    fn interval(&self) -> Option<Duration> {
        self.turns.interval()
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let Some(Turn { state, services }) = self.turns.begin() else { return Ok(()) };

        for (service, settings) in services {
            let queue = match read_queue(&self.parts, &service).await {
                Ok(queue) => queue,
                // The service is starting or stopping, which `status` shows.
                Err(e) => {
                    debug!(%service, "can't read the queue: {e}");
                    continue;
                }
            };

            let known = state.mail.get(&service).map(|records| records.relays.clone()).unwrap_or_default();
            let reroutes = settings.features.relays.iter().any(|relay| relay.used_for == RelayUse::Refused);
            let recorded = async {
                for change in changes(&known, &queue, reroutes, unix_ms()) {
                    record(&self.parts, &service, MailChange::Relays(change)).await?;
                }
                anyhow::Ok(())
            };
            if let Some(error) = self.errors.record(service.clone(), recorded.await) {
                warn!(%service, "can't record what the queue shows yet: {error}");
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.turns.wait_for_work().await
    }
}

/// What the queue shows that is not recorded yet. `reroutes` says whether a relay takes the mail that is refused.
fn changes(known: &RelaysRecord, queue: &MailQueue, reroutes: bool, now: UnixMs) -> Vec<RelaysChange> {
    let mut refusing: BTreeMap<String, &str> = BTreeMap::new();
    let mut failure = None;
    let mut is_being_tried = false;
    for to in queue.messages.iter().flat_map(|message| &message.recipients) {
        let Some(reason) = to.delay_reason.as_deref() else {
            is_being_tried = true;
            continue;
        };
        // Postfix puts a text of its own in front when it pauses a destination.
        let reason = reason.strip_prefix("delivery temporarily suspended: ").unwrap_or(reason);
        failure = failure.or(reason.strip_prefix(RELAY_FAILS));
        let domain = to.address.rsplit_once('@').and_then(|(_, domain)| mail_domain(domain));
        refusing.extend(domain.zip(reason.strip_prefix(ADDRESS_REFUSED)));
    }

    let mut changes = Vec::new();
    for (domain, error) in refusing {
        if reroutes && known.relayed().all(|relayed| relayed != domain) {
            changes.push(RelaysChange::Refused { domain, error: error.to_owned() });
        }
    }

    let known_error = known.failure.as_ref().map(|failure| failure.error.as_str());
    match failure {
        Some(error) if known_error != Some(error) => {
            changes.push(RelaysChange::Fails { error: error.to_owned() })
        }
        None if known_error.is_some() && !is_being_tried => changes.push(RelaysChange::Works),
        _ => {}
    }

    if known.has_expired(now) {
        changes.push(RelaysChange::TryDirectly);
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_api::mail::queue::{QueuedMessage, QueuedRecipient};
    use thermidor_model::mail::relays::RelayFailure;

    fn queue(waiting: &[(&str, Option<&str>)]) -> MailQueue {
        let to = |(address, reason): &(&str, Option<&str>)| QueuedRecipient {
            address: address.to_string(),
            delay_reason: reason.map(str::to_owned),
        };
        let recipients = waiting.iter().map(to).collect();
        let message =
            QueuedMessage { id: "1".into(), arrived_ms: 0, bytes: 1, sender: String::new(), recipients };
        MailQueue { messages: vec![message], held: Vec::new() }
    }

    #[test]
    fn only_marked_mail_changes_a_route_or_is_told() {
        let waiting = queue(&[
            ("a@Big.example", Some("this address is refused: 550")),
            ("b@known.example", Some("this address is refused: 550")),
            ("c@grey.example", Some("host x said: 450 this address is refused: greylisted")),
            ("d@other.example", Some("delivery temporarily suspended: the relay does not take it: 535")),
        ]);
        let mut known =
            RelaysRecord { refusing: [("known.example".to_owned(), Some(1))].into(), failure: None };
        let refused = RelaysChange::Refused { domain: "big.example".into(), error: "550".into() };
        assert_eq!(
            changes(&known, &waiting, true, 2),
            [refused, RelaysChange::Fails { error: "535".into() }]
        );

        known.failure = Some(RelayFailure { since_ms: 1, error: "535".into() });
        assert!(changes(&known, &waiting, false, 2).is_empty());
        assert!(changes(&known, &queue(&[("d@other.example", None)]), true, 2).is_empty());
        assert_eq!(changes(&known, &MailQueue::default(), true, 2), [RelaysChange::Works]);
    }
}
