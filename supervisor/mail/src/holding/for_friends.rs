//! Takes the requests of the friends in `holds_for` from the vault, and checks their domains in the DNS.

use super::{OrderPace, POLL_INTERVAL};
use crate::daemon_parts::MailParts;
use crate::dns::lookup;
use crate::turns::{LastErrors, Turn, Turns, keep_secret, record};
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_dns::Kind;
use thermidor_friends::friends::vault_status;
use thermidor_model::mail::MailChange;
use thermidor_model::mail::holding::{HeldHome, HoldOrder, HoldRequest, HoldingChange, sealing_key};
use thermidor_model::name::HomeName;
use thermidor_model::spec::MailSpec;
use thermidor_model::{ServiceName, State};
use thermidor_worker::{Stopped, Worker};
use tracing::{debug, info, warn};

/// Takes friends' requests to hold their mail from the vault, and records which of their domains are proved.
pub(crate) struct HoldRequestReceiver {
    parts: MailParts,
    turns: Turns,
    pace: OrderPace,
    errors: LastErrors<(ServiceName, HomeName)>,
}

impl HoldRequestReceiver {
    pub fn new(parts: MailParts) -> Self {
        let turns =
            Turns::new(&parts, POLL_INTERVAL, |_, _, settings| !settings.features.holds_for.is_empty());
        Self { parts, turns, pace: OrderPace::default(), errors: LastErrors::new() }
    }
}

impl Worker for HoldRequestReceiver {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "mail-held-for-friends"
    }

    fn interval(&self) -> Option<Duration> {
        self.turns.interval()
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let Some(Turn { state, services }) = self.turns.begin() else { return Ok(()) };

        let mut friends = match vault_status(&self.parts.node, &self.parts.paths, &state).await {
            Some(Ok(status)) => status.friends,
            Some(Err(e)) => {
                debug!("can't read the requests to hold mail: {e}");
                Default::default()
            }
            // That the home has no vault is among its problems.
            None => return Ok(()),
        };

        for (service, settings) in &services {
            for friend in &settings.features.holds_for {
                let first =
                    state.mail_services().find(|(_, other)| other.features.holds_for.contains(friend));
                if first.is_some_and(|(other, _)| other != service) {
                    continue;
                }

                let request = friends.remove(friend).and_then(|status| status.hold_request);
                let key = (service.clone(), friend.clone());
                let outcome =
                    maintain(&self.parts, &state, &mut self.pace, key.clone(), settings, request).await;
                if let Some(error) = self.errors.record(key, outcome) {
                    warn!(%service, %friend, "can't take this friend's request to hold mail: {error}");
                }
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.turns.wait_for_work().await
    }
}

/// Checks which domains of one friend's order name this home, and records that if it has changed.
async fn maintain(
    parts: &MailParts,
    state: &State,
    pace: &mut OrderPace,
    key: (ServiceName, HomeName),
    settings: &MailSpec,
    request: Option<HoldRequest>,
) -> anyhow::Result<()> {
    let (service, friend) = key.clone();
    let known = state.mail.get(&service).and_then(|records| records.holding.holds_for.get(&friend));

    // A vault forgets requests when it restarts.
    let order = request.as_ref().map(|request| &request.order).or(known.map(|known| &known.order));
    let Some(order) = order.filter(|order| pace.is_due(&key, order)).cloned() else { return Ok(()) };
    if let Some(request) = &request {
        request.check()?;
        keep_secret(parts, state, sealing_key(&friend), &request.key).await?;
    }

    let mut proved = BTreeSet::new();
    for domain in &order.domains {
        let is_proved = match lookup::values(settings, domain, Kind::MX).await {
            Ok(records) => comes_after(&records, &order, &settings.hostname),
            Err(e) => {
                info!(%service, %friend, "can't look up the MX records of {domain}: {e}");
                known.is_some_and(|known| {
                    known.order.hostname == order.hostname && known.proved.contains(domain)
                })
            }
        };
        if is_proved {
            proved.insert(domain.clone());
        }
    }

    let is_settled = proved == order.domains;
    let held = HeldHome { order: order.clone(), proved };
    if known != Some(&held) {
        record(parts, &service, MailChange::Holding(HoldingChange::HoldsFor { friend, held })).await?;
    }
    pace.record_check(key, order, is_settled);
    Ok(())
}

/// Whether the records name the friend's server, and after it this home's.
fn comes_after(records: &[String], order: &HoldOrder, own_host: &str) -> bool {
    let rank = |host: &str| {
        let named =
            records.iter().filter_map(|record| record.split_once(' ')).filter(|(_, name)| *name == host);
        named.filter_map(|(rank, _)| rank.parse::<u16>().ok()).min()
    };
    rank(&order.hostname).zip(rank(own_host)).is_some_and(|(theirs, own)| theirs < own)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_domain_must_name_the_friend_first_and_this_home_after_it() {
        let order = HoldOrder {
            hostname: "mail.alpes.example".into(),
            mailbox: String::new(),
            chunk_bytes: 0,
            domains: BTreeSet::new(),
            recipients: BTreeSet::new(),
        };
        let proves =
            |records: [&str; 2]| comes_after(&records.map(str::to_owned), &order, "mail.example.org");
        assert!(proves(["20 mail.example.org", "10 mail.alpes.example"]));
        assert!(!proves(["10 mail.example.org", "10 mail.alpes.example"]));
        assert!(!proves(["20 mail.example.org", "10 mx.big.example"]));
        assert!(!proves(["20 mx.big.example", "10 mail.alpes.example"]));
    }
}
