//! Makes events of crashes. The home keeps only its last events, so a container that keeps crashing gets one for each of
//! its first crashes, and then one an hour that counts the others.

use crate::command_support::tell;
use crate::containers::Containers;
use crate::observed::Crash;
use futures::future::OptionFuture;
use jiff::ZonedDateTime;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use thermidor_api::format::listed;
use thermidor_host::time_zone;
use thermidor_model::ServiceName;
use thermidor_model::spec::PartName;
use thermidor_model::state::Weight;
use thermidor_raft::Node;
use tokio::time::{Instant, sleep_until};

const SINGLE_EVENTS_MAX: u32 = 10;
const SUMMARY_INTERVAL: Duration = Duration::from_hours(1);
const RETRY_DELAY: Duration = Duration::from_secs(20);

/// Lack of memory counts apart from other crashes, because it has a remedy that a person must hear of.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SeriesKey {
    service: ServiceName,
    part: Option<PartName>,
    is_out_of_memory: bool,
}

/// The crashes of a container, until a whole interval has none to sum up.
#[derive(Debug)]
struct Series {
    single_events: u32,
    summary_at: Instant,
    untold: Option<CrashSummary>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct CrashSummary {
    count: u32,
    exit_codes: BTreeSet<i64>,
    last_at: ZonedDateTime,
}

#[derive(Debug, Default)]
struct CrashLedger(BTreeMap<SeriesKey, Series>);

impl CrashLedger {
    /// Returns whether the crash gets an event of its own.
    fn note(&mut self, key: SeriesKey, exit_code: i64, now: Instant, clock: ZonedDateTime) -> bool {
        let first = Series { single_events: 0, summary_at: now + SUMMARY_INTERVAL, untold: None };
        let series = self.0.entry(key).or_insert(first);
        if series.single_events < SINGLE_EVENTS_MAX {
            series.single_events += 1;
            return true;
        }

        let (count, mut exit_codes) =
            series.untold.take().map(|it| (it.count, it.exit_codes)).unwrap_or_default();
        exit_codes.insert(exit_code);
        series.untold = Some(CrashSummary { count: count + 1, exit_codes, last_at: clock });
        false
    }

    fn next_summary_at(&self) -> Option<Instant> {
        self.0.values().map(|series| series.summary_at).min()
    }

    fn take_summaries(&mut self, now: Instant) -> Vec<(SeriesKey, CrashSummary)> {
        let mut due = Vec::new();
        self.0.retain(|key, series| {
            if series.summary_at > now {
                return true;
            }
            let Some(summary) = series.untold.take() else { return false };
            due.push((key.clone(), summary));
            series.summary_at = now + SUMMARY_INTERVAL;
            true
        });
        due
    }
}

impl SeriesKey {
    fn name(&self) -> String {
        match &self.part {
            Some(part) => format!("{}/{part}", self.service),
            None => self.service.to_string(),
        }
    }

    fn event_key(&self) -> String {
        format!("{}/{}", if self.is_out_of_memory { "memory" } else { "crash" }, self.service)
    }

    /// A service that crashes is started again, and is a problem only if it stays down. So only lack of memory is sent.
    fn single_event(&self, exit_code: i64, here: &str) -> (Weight, String) {
        let name = self.name();
        if self.is_out_of_memory {
            let what =
                format!("{name} has run out of memory on {here}, and was killed with exit code {exit_code}");
            (Weight::Mail, format!("{what}: raise its `mem_limit`"))
        } else {
            (Weight::Note, format!("{name} has crashed on {here} with exit code {exit_code}"))
        }
    }

    fn summary_event(&self, summary: &CrashSummary, here: &str) -> (Weight, String) {
        let what = if self.is_out_of_memory { "run out of memory" } else { "crashed" };
        let often =
            if summary.count == 1 { "once more".into() } else { format!("{} more times", summary.count) };
        let codes = Vec::from_iter(summary.exit_codes.iter().map(i64::to_string));
        let codes = format!("exit code{} {}", if codes.len() > 1 { "s" } else { "" }, listed(&codes));
        let last = summary.last_at.strftime("%H:%M:%S");
        (Weight::Note, format!("{} has {what} {often} on {here} with {codes}, last at {last}", self.name()))
    }
}

/// Tries again while the home has no majority, for as long as one series lasts.
async fn record(node: Node, weight: Weight, key: String, text: String) {
    let (began, at) = (Instant::now(), time_zone::now());
    let mut is_told = tell(&node, weight, key.clone(), text.clone()).await;
    while !is_told && began.elapsed() < SUMMARY_INTERVAL {
        tokio::time::sleep(RETRY_DELAY).await;
        let late = format!("{text} (noticed at {})", at.strftime("%H:%M:%S"));
        is_told = tell(&node, weight, key.clone(), late).await;
    }
}

/// Runs for as long as the daemon lives.
pub async fn run(containers: Containers) {
    let node = &containers.node;
    let mut crashes = containers.shared.lock().crashes.listen();
    let mut ledger = CrashLedger::default();
    // Recording may wait for a majority, and the next crash must be judged by the lease of its own moment.
    let record = |key: &SeriesKey, (weight, text)| {
        tokio::spawn(record(node.clone(), weight, key.event_key(), text));
    };
    let here = || node.state().borrow().name_of(node.id());

    loop {
        tokio::select! {
            crash = crashes.recv() => {
                let Some(Crash { service, part, epoch, exit_code, is_out_of_memory }) = crash else { return };
                // The guard kills what has lost its lease.
                if !containers.keeps_epoch(&service, epoch) {
                    continue;
                }
                let key = SeriesKey { service, part, is_out_of_memory };
                if ledger.note(key.clone(), exit_code, Instant::now(), time_zone::now()) {
                    record(&key, key.single_event(exit_code, &here()));
                }
            }
            Some(()) = OptionFuture::from(ledger.next_summary_at().map(sleep_until)) => {
                for (key, summary) in ledger.take_summaries(Instant::now()) {
                    record(&key, key.summary_event(&summary, &here()));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(is_out_of_memory: bool) -> SeriesKey {
        SeriesKey { service: "wiki".parse().unwrap(), part: Some("db".into()), is_out_of_memory }
    }

    fn clock() -> ZonedDateTime {
        jiff::Timestamp::from_second(11_520).unwrap().to_zoned_datetime(jiff::tz::TimeZone::UTC)
    }

    #[test]
    fn a_night_of_crashes_is_counted_in_full_by_a_few_events() {
        let (mut ledger, began) = (CrashLedger::default(), Instant::now());
        let mut counts = Vec::new();
        for minute in 0..12 * 60 {
            let now = began + Duration::from_mins(minute);
            counts.extend(ledger.take_summaries(now).iter().map(|(_, summary)| summary.count));
            if minute < 150 && ledger.note(key(false), 3, now, clock()) {
                counts.push(1);
            }
        }
        assert_eq!(counts, [vec![1; 10], vec![50, 60, 30]].concat());
        assert_eq!(ledger.next_summary_at(), None, "the next crash is told at once");
    }

    #[test]
    fn lack_of_memory_is_sent_also_among_other_crashes_and_nothing_else_is() {
        let (mut ledger, now) = (CrashLedger::default(), Instant::now());
        let mut is_told = |code| ledger.note(key(false), code, now, clock());
        assert!((0..SINGLE_EVENTS_MAX).all(|_| is_told(1)));
        assert_eq!([139, 3].map(is_told), [false, false]);
        assert!(ledger.note(key(true), 137, now, clock()));
        assert_eq!(
            [false, true].map(|oom| key(oom).single_event(137, "salon").0),
            [Weight::Note, Weight::Mail]
        );

        let [(key, summary)] = &ledger.take_summaries(now + SUMMARY_INTERVAL)[..] else { panic!("not one") };
        let text = "wiki/db has crashed 2 more times on salon with exit codes 3 and 139, last at 03:12:00";
        assert_eq!(key.summary_event(summary, "salon"), (Weight::Note, text.to_owned()));
    }
}
