//! Makes events of crashes. The home keeps only its last events, so a container that keeps crashing gets one for each of
//! its first crashes, and then one an hour that counts the others.

use crate::command_support::record_event;
use crate::containers::Containers;
use crate::observed::Crash;
use futures::future::OptionFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use thermidor_host::clock::unix_ms;
use thermidor_model::event::{CrashSeries, RadiatorEvent};
use thermidor_model::name::UnixMs;
use thermidor_raft::Node;
use thermidor_worker::{Stopped, Worker};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

const SINGLE_EVENTS_MAX: u32 = 10;
const SUMMARY_INTERVAL: Duration = Duration::from_hours(1);
const RETRY_DELAY: Duration = Duration::from_secs(20);

/// The recent crashes of a container. A series ends when a whole interval has no crash to sum up.
#[derive(Debug)]
struct Series {
    single_events: u32,
    summary_at: Instant,
    unrecorded: Option<CrashSummary>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct CrashSummary {
    count: u32,
    exit_codes: BTreeSet<i64>,
    last_ms: UnixMs,
}

#[derive(Debug, Default)]
struct CrashLedger(BTreeMap<CrashSeries, Series>);

impl CrashLedger {
    /// Returns whether the crash gets an event of its own.
    fn record(&mut self, key: CrashSeries, exit_code: i64, now: Instant, now_ms: UnixMs) -> bool {
        let first = Series { single_events: 0, summary_at: now + SUMMARY_INTERVAL, unrecorded: None };
        let series = self.0.entry(key).or_insert(first);
        if series.single_events < SINGLE_EVENTS_MAX {
            series.single_events += 1;
            return true;
        }

        let (count, mut exit_codes) =
            series.unrecorded.take().map(|it| (it.count, it.exit_codes)).unwrap_or_default();
        exit_codes.insert(exit_code);
        series.unrecorded = Some(CrashSummary { count: count + 1, exit_codes, last_ms: now_ms });
        false
    }

    fn next_summary_at(&self) -> Option<Instant> {
        self.0.values().map(|series| series.summary_at).min()
    }

    fn take_summaries(&mut self, now: Instant) -> Vec<(CrashSeries, CrashSummary)> {
        let mut due = Vec::new();
        self.0.retain(|key, series| {
            if series.summary_at > now {
                return true;
            }
            let Some(summary) = series.unrecorded.take() else { return false };
            due.push((key.clone(), summary));
            series.summary_at = now + SUMMARY_INTERVAL;
            true
        });
        due
    }
}

/// Records an event. Retries while the home has no majority, for at most one summary interval.
async fn record(node: Node, mut event: RadiatorEvent) {
    let began = Instant::now();
    let began_ms = unix_ms();
    while !record_event(&node, event.clone()).await && began.elapsed() < SUMMARY_INTERVAL {
        tokio::time::sleep(RETRY_DELAY).await;
        if let RadiatorEvent::Crashed { noticed_ms, .. } = &mut event {
            *noticed_ms = Some(began_ms);
        }
    }
}

/// Records the crashes of containers as events, and sums up those that repeat.
pub struct CrashRecorder {
    containers: Containers,
    crashes: mpsc::Receiver<Crash>,
    /// The crash that the next round records. If it is `None`, that round records the summaries.
    received: Option<Crash>,
    ledger: CrashLedger,
}

impl CrashRecorder {
    pub fn new(containers: Containers) -> Self {
        let crashes = containers.shared.lock().listen_for_crashes();
        Self { crashes, received: None, ledger: CrashLedger::default(), containers }
    }

    fn record_crash(&mut self, crash: Crash) {
        let Crash { service, part, epoch, exit_code, is_out_of_memory } = crash;
        // The guard kills what has lost its lease.
        if !self.containers.keeps_epoch(&service, epoch) {
            return;
        }

        let series = CrashSeries { service, part, is_out_of_memory };
        if self.ledger.record(series.clone(), exit_code, Instant::now(), unix_ms()) {
            let radiator = self.radiator_name();
            self.spawn_recording(RadiatorEvent::Crashed { series, radiator, exit_code, noticed_ms: None });
        }
    }

    fn record_summaries(&mut self) {
        for (series, summary) in self.ledger.take_summaries(Instant::now()) {
            let CrashSummary { count, exit_codes, last_ms } = summary;
            let radiator = self.radiator_name();
            self.spawn_recording(RadiatorEvent::CrashedAgain {
                series,
                radiator,
                count,
                exit_codes,
                last_ms,
            });
        }
    }

    /// Recording may wait for a majority, and the next crash must be judged by the lease of its own moment.
    fn spawn_recording(&self, event: RadiatorEvent) {
        thermidor_worker::spawn(record(self.containers.node.clone(), event));
    }

    fn radiator_name(&self) -> String {
        let node = &self.containers.node;
        node.state().borrow().name_of(node.id())
    }
}

impl Worker for CrashRecorder {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "crash-events"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        match self.received.take() {
            Some(crash) => self.record_crash(crash),
            None => self.record_summaries(),
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        let summary_due = OptionFuture::from(self.ledger.next_summary_at().map(sleep_until));
        tokio::select! {
            crash = self.crashes.recv() => self.received = Some(crash.ok_or(Stopped)?),
            Some(()) = summary_due => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(is_out_of_memory: bool) -> CrashSeries {
        CrashSeries { service: "wiki".parse().unwrap(), part: Some("db".into()), is_out_of_memory }
    }

    #[test]
    fn a_night_of_crashes_is_counted_in_full_by_a_few_events() {
        let mut ledger = CrashLedger::default();
        let began = Instant::now();
        let mut counts = Vec::new();
        for minute in 0..12 * 60 {
            let now = began + Duration::from_mins(minute);
            counts.extend(ledger.take_summaries(now).iter().map(|(_, summary)| summary.count));
            if minute < 150 && ledger.record(key(false), 3, now, 7) {
                counts.push(1);
            }
        }

        assert_eq!(counts, [vec![1; 10], vec![50, 60, 30]].concat());
        assert_eq!(ledger.next_summary_at(), None, "the next crash is recorded at once");
    }

    #[test]
    fn lack_of_memory_gets_its_event_also_among_other_crashes() {
        let mut ledger = CrashLedger::default();
        let now = Instant::now();
        let mut has_event = |code| ledger.record(key(false), code, now, 7);
        assert!((0..SINGLE_EVENTS_MAX).all(|_| has_event(1)));
        assert_eq!([139, 3].map(has_event), [false, false]);
        assert!(ledger.record(key(true), 137, now, 7));

        let summary = CrashSummary { count: 2, exit_codes: [3, 139].into(), last_ms: 7 };
        assert_eq!(ledger.take_summaries(now + SUMMARY_INTERVAL), [(key(false), summary)]);
    }
}
