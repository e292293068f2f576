//! Sends numbered items over several connections and records which were acknowledged. If an acknowledgement is lost,
//! the item is sent again under the same name, as a mail server would do: it must arrive at least once.

use super::{Stop, pause, stopped};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
pub use thermidor_cli::lab::Load;

/// How long a connection waits before it tries again.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How often to check whether all connections are finished.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Why an item was not acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SendError {
    /// The connection broke, or the response was a temporary error, so the item is sent again.
    Again(String),
    /// The response was a permanent error.
    Refused(String),
}

impl From<std::io::Error> for SendError {
    fn from(error: std::io::Error) -> Self {
        SendError::Again(error.to_string())
    }
}

/// An open connection over which items are sent.
pub trait Session {
    /// Sends one item; `Ok` once it is acknowledged.
    fn put(&mut self, name: &str) -> Result<(), SendError>;
}

/// The results of all items.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct DeliveryReport {
    /// Acknowledged names, in this order.
    pub acknowledged: Vec<String>,
    /// Names that were sent again because an acknowledgement may have been lost, and how often.
    pub resent: BTreeMap<String, u32>,
    /// Permanently refused names, with the answer.
    pub refused: BTreeMap<String, String>,
    /// Names that were sent and never acknowledged: they may have arrived.
    pub unknown: Vec<String>,
    /// How many connections could not be opened, by reason.
    pub not_opened: BTreeMap<String, u64>,
    /// The longest time without an acknowledgement. If the client was stopped, the time until then counts too.
    pub longest_gap_ms: u64,
    /// The duration of the whole run.
    pub took_ms: u64,
}

struct Progress {
    delivered: DeliveryReport,
    last: Instant,
}

impl Progress {
    fn acknowledge(&mut self, name: String) {
        self.record_gap(Instant::now());
        self.delivered.acknowledged.push(name);
    }

    /// Records that nothing was acknowledged between `self.last` and `until`.
    fn record_gap(&mut self, until: Instant) {
        let gap = until.saturating_duration_since(self.last).as_millis() as u64;
        self.delivered.longest_gap_ms = self.delivered.longest_gap_ms.max(gap);
        self.last = until;
    }
}

/// Sends items until the count or the time limit is reached, or `stop` is set.
pub fn run<S: Session>(
    load: &Load,
    stop: &Stop,
    open: impl Fn() -> Result<S, SendError> + Sync,
) -> DeliveryReport {
    let began = Instant::now();
    let next = AtomicU64::new(0);
    let progress = Mutex::new(Progress { delivered: DeliveryReport::default(), last: began });
    let is_over = || stopped(stop) || began.elapsed() > Duration::from_secs(load.limit_s);

    std::thread::scope(|scope| {
        let worker = || work(load, stop, &open, &next, &progress, &is_over);
        let workers: Vec<_> = (0..load.parallel.max(1)).map(|_| scope.spawn(worker)).collect();

        // The time from the last acknowledgement to the end counts as a gap. It ends here, not when the workers return.
        while !is_over() && !workers.iter().all(|worker| worker.is_finished()) {
            std::thread::sleep(POLL_INTERVAL);
        }
        if is_over() {
            progress.lock().record_gap(Instant::now());
        }
    });

    let mut progress = progress.into_inner();
    progress.delivered.took_ms = began.elapsed().as_millis() as u64;
    progress.delivered
}

fn work<S: Session>(
    load: &Load,
    stop: &Stop,
    open: &impl Fn() -> Result<S, SendError>,
    next: &AtomicU64,
    progress: &Mutex<Progress>,
    is_over: &impl Fn() -> bool,
) {
    let with = |edit: &dyn Fn(&mut Progress)| edit(&mut progress.lock());
    let mut session: Option<S> = None;

    while !is_over() {
        let number = next.fetch_add(1, Ordering::Relaxed);
        if load.count.is_some_and(|count| number >= count) {
            return;
        }

        // Each item is sent until it is acknowledged or refused.
        let name = format!("{}-{number}", load.prefix);
        let mut sent = false;
        loop {
            if is_over() {
                if sent {
                    with(&|a| a.delivered.unknown.push(name.clone()));
                }
                return;
            }

            let mut opened = match session.take().map_or_else(open, Ok) {
                Ok(opened) => opened,
                Err(SendError::Again(reason) | SendError::Refused(reason)) => {
                    with(&|a| *a.delivered.not_opened.entry(reason.clone()).or_default() += 1);
                    pause(stop, RETRY_DELAY);
                    continue;
                }
            };

            if sent {
                with(&|a| *a.delivered.resent.entry(name.clone()).or_default() += 1);
            }
            sent = true;
            match opened.put(&name) {
                Ok(()) => {
                    with(&|a| a.acknowledge(name.clone()));
                    session = Some(opened);
                    break;
                }
                Err(SendError::Refused(reason)) => {
                    with(&|a| {
                        a.delivered.refused.insert(name.clone(), reason.clone());
                    });
                    break;
                }
                Err(SendError::Again(_)) => pause(stop, RETRY_DELAY),
            }
        }

        if load.pause_ms > 0 {
            pause(stop, Duration::from_millis(load.pause_ms));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    fn load(count: u64) -> Load {
        Load { count: Some(count), prefix: "m".into(), parallel: 1, pause_ms: 0, limit_s: 60 }
    }

    struct Scripted<'a> {
        calls: &'a AtomicU64,
        respond: fn(u64) -> Result<(), SendError>,
    }

    impl Session for Scripted<'_> {
        fn put(&mut self, _: &str) -> Result<(), SendError> {
            (self.respond)(self.calls.fetch_add(1, Ordering::Relaxed))
        }
    }

    #[test]
    fn a_lost_acknowledgement_is_sent_again_under_the_same_name() {
        let calls = AtomicU64::new(0);
        let respond = |n| if n == 1 { Err(SendError::Again("reset".into())) } else { Ok(()) };
        let report = run(&load(3), &Stop::default(), || Ok(Scripted { calls: &calls, respond }));

        assert_eq!(report.acknowledged, ["m-0", "m-1", "m-2"]);
        assert_eq!(report.resent, BTreeMap::from([("m-1".to_owned(), 1)]));
        assert!(report.refused.is_empty() && report.unknown.is_empty());
    }

    #[test]
    fn a_refusal_is_final_and_a_home_not_reached_is_counted() {
        let calls = AtomicU64::new(0);
        let respond = |n| if n == 0 { Err(SendError::Refused("550 no".into())) } else { Ok(()) };
        let opens = AtomicU64::new(0);
        let report = run(&load(2), &Stop::default(), || match opens.fetch_add(1, Ordering::Relaxed) {
            0 => Err(SendError::Again("connection refused".into())),
            _ => Ok(Scripted { calls: &calls, respond }),
        });

        assert_eq!(report.acknowledged, ["m-1"]);
        assert_eq!(report.refused["m-0"], "550 no");
        assert_eq!(report.not_opened["connection refused"], 1);
    }

    #[test]
    fn a_home_that_falls_silent_for_good_is_a_gap_up_to_the_end() {
        struct Waits<'a>(&'a Stop);
        impl Session for Waits<'_> {
            fn put(&mut self, name: &str) -> Result<(), SendError> {
                if name == "m-0" {
                    return Ok(());
                }
                std::thread::sleep(Duration::from_millis(60));
                self.0.store(true, Ordering::Relaxed);
                Err(SendError::Again("gone".into()))
            }
        }

        let stop = Stop::default();
        let report = run(&load(5), &stop, || Ok(Waits(&stop)));
        assert_eq!(report.acknowledged, ["m-0"]);
        assert!(report.longest_gap_ms >= 60, "{report:?}");
    }

    #[test]
    fn what_was_sent_but_never_acknowledged_is_unknown_not_lost() {
        let stop = Stop::default();
        struct Ends<'a>(&'a Stop, Cell<bool>);
        impl Session for Ends<'_> {
            fn put(&mut self, _: &str) -> Result<(), SendError> {
                self.1.set(true);
                self.0.store(true, Ordering::Relaxed);
                Err(SendError::Again("gone".into()))
            }
        }

        let report = run(&load(5), &stop, || Ok(Ends(&stop, Cell::new(false))));
        assert_eq!(report.unknown, ["m-0"]);
        assert!(report.acknowledged.is_empty());
    }
}
