//! On the radiator that runs mail: follows the home's address, writes what has changed, and runs the nightly checks.

use super::service_dns::{ServiceDns, WriteScope, inputs_of};
use crate::daemon_parts::MailParts;
use jiff::tz::TimeZone;
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::format::timestamp;
use thermidor_host::clock::unix_ms;
use thermidor_host::ticks::within;
use thermidor_model::mail::checks::{ChecksChange, WriteFailure, certificate_awaits_records};
use thermidor_model::mail::dns_records::RecordInputs;
use thermidor_model::name::UnixMs;
use thermidor_model::spec::MailSpec;
use thermidor_model::{NodeId, ServiceName, State};
use thermidor_raft::StateWatch;
use thermidor_worker::{Stopped, Worker};
use tokio::time::{Instant, sleep_until};
use tracing::warn;

/// How often the address is looked up, and a failed write is tried again.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(300);

/// Time until the first check, if the certificate of the host name waits for it.
const FIRST_CHECK_DELAY: Duration = Duration::from_secs(60);

/// How many failed writes in a row are a problem.
const FAILURES_REPORTED: u32 = 3;

/// The hour of the nightly checks, by the local clock.
const NIGHT_HOUR: i8 = 3;

/// What the records of a service depend on in the home's state.
type DnsDuties = BTreeMap<ServiceName, (MailSpec, RecordInputs)>;

#[derive(Default)]
struct WriteMemory {
    /// What the provider is known to have.
    written: Option<(MailSpec, RecordInputs)>,
    failures: u32,
}

fn duties(state: &State, me: NodeId) -> DnsDuties {
    let mut all = DnsDuties::new();
    for (service, settings) in state.mail_services() {
        if settings.features.dns.is_some() && state.is_active_on(service, me) {
            all.insert(service.clone(), (settings.clone(), inputs_of(state, service)));
        }
    }
    all
}

/// Keeps the DNS records of the mail services that are active here, and runs their nightly checks.
pub(crate) struct DnsKeeper {
    parts: MailParts,
    states: StateWatch,
    memories: BTreeMap<ServiceName, WriteMemory>,
    /// The duties at the last maintenance.
    duties: DnsDuties,
    next_due: Instant,
    maintained_ms: UnixMs,
}

impl DnsKeeper {
    pub fn new(parts: MailParts) -> Self {
        Self {
            states: parts.node.state(),
            parts,
            memories: BTreeMap::new(),
            duties: DnsDuties::new(),
            next_due: Instant::now(),
            maintained_ms: unix_ms(),
        }
    }

    fn is_due(&self) -> bool {
        // `next_due` is late after a sleep of the machine, or once its clock has been set.
        Instant::now() >= self.next_due
            || Duration::from_millis(unix_ms().abs_diff(self.maintained_ms)) >= MAINTENANCE_INTERVAL
    }
}

impl Worker for DnsKeeper {
    fn name(&self) -> &'static str {
        "mail-dns"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let present = duties(&self.states.borrow_and_update(), self.parts.node.id());
        let is_unchanged = present == self.duties;
        if is_unchanged && !self.is_due() {
            return Ok(());
        }

        // The checks wait for the timer, because a service that has just come here may not answer yet.
        let may_check = is_unchanged;
        self.maintained_ms = unix_ms();
        self.memories.retain(|service, _| present.contains_key(service));
        for service in present.keys() {
            let memory = self.memories.entry(service.clone()).or_default();
            if let Err(e) = maintain(&self.parts, service, memory, may_check).await {
                warn!(%service, "can't look after its DNS records: {e}");
            }
        }

        let is_first =
            present.keys().any(|service| certificate_awaits_records(&self.states.borrow(), service));
        self.duties = present;
        self.next_due = within(if is_first { FIRST_CHECK_DELAY } else { MAINTENANCE_INTERVAL });
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        tokio::select! {
            changed = self.states.changed() => Ok(changed?),
            () = sleep_until(self.next_due), if !self.duties.is_empty() => Ok(()),
        }
    }
}

/// Writes a service's records if they may differ, and runs its checks if they are due.
async fn maintain(
    parts: &MailParts,
    service: &ServiceName,
    memory: &mut WriteMemory,
    may_check: bool,
) -> Result<(), CommandError> {
    let mut dns = ServiceDns::of(parts, service).await?;
    dns.record_own_values().await?;
    let record = dns.checks_record();
    let now_ms = unix_ms();
    let is_check_due =
        may_check && record.is_due(now_ms, last_night_ms(now_ms, thermidor_host::time_zone::get()));

    let goal = |dns: &ServiceDns<'_>| Some((dns.settings.clone(), dns.inputs.clone()));
    if dns.provider().is_some() && (is_check_due || memory.written != goal(&dns)) {
        let failure = match dns.write(WriteScope::Automatic).await {
            Ok(outcome) => dns.write_failure(outcome),
            Err(e) => Some(WriteFailure::Failed { error: e.text }),
        };
        *memory = match &failure {
            Some(reason) => {
                warn!(%service, ?reason, "can't write its DNS records");
                WriteMemory { written: None, failures: memory.failures.saturating_add(1) }
            }
            None => WriteMemory { written: goal(&dns), failures: 0 },
        };

        let has_lasted = record.unwritten.is_some() || memory.failures >= FAILURES_REPORTED;
        if has_lasted && failure != record.unwritten {
            dns.record_change(ChecksChange::Written { failure }).await?;
        }
    }

    if is_check_due {
        dns.check(false).await?;
    }
    Ok(())
}

/// The last time that the clock showed [`NIGHT_HOUR`].
fn last_night_ms(now_ms: UnixMs, zone: TimeZone) -> UnixMs {
    let night = || {
        let now = timestamp(now_ms)?.to_zoned_datetime(zone.clone());
        let day = if now.hour() < NIGHT_HOUR { now.date().yesterday().ok()? } else { now.date() };
        let night = day.at(NIGHT_HOUR, 0, 0, 0).to_zoned_datetime(zone).ok()?;
        u64::try_from(night.timestamp().as_millisecond()).ok()
    };
    night().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::home_with_mail_dns;

    #[test]
    fn the_night_begins_at_three_by_the_local_clock() {
        let hour_ms = 3_600_000;
        let night = |hour: u64| last_night_ms(hour * hour_ms, TimeZone::fixed(jiff::tz::offset(1))) / hour_ms;
        assert_eq!([25, 26, 49, 50].map(night), [2, 26, 26, 50]);
    }

    #[test]
    fn only_the_radiator_that_runs_mail_has_work_and_only_with_dns() {
        let counts = |has_dns: bool| {
            let state = home_with_mail_dns(has_dns.then(Default::default));
            [1, 2].map(|node| duties(&state, node).len())
        };
        assert_eq!([false, true].map(counts), [[0, 0], [1, 0]]);
    }
}
