//! Workers with scripted rounds.

use super::*;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::Instant;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

type Round = fn() -> anyhow::Result<()>;

/// Does the rounds of its script, and then stays in the next one.
struct Scripted {
    script: std::vec::IntoIter<Round>,
    interval: Option<Duration>,
    backoff: Option<Backoff>,
    events: UnboundedReceiver<()>,
    begun: UnboundedSender<Instant>,
}

impl Worker for Scripted {
    fn name(&self) -> &'static str {
        "scripted"
    }

    fn interval(&self) -> Option<Duration> {
        self.interval
    }

    fn backoff(&self) -> Option<Backoff> {
        self.backoff
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        self.begun.send(Instant::now())?;
        match self.script.next() {
            Some(round) => spawn(async move { round() }).await.unwrap(),
            None => std::future::pending().await,
        }
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.events.recv().await.ok_or(Stopped)
    }
}

struct Running {
    workers: Workers,
    events: UnboundedSender<()>,
    begun: UnboundedReceiver<Instant>,
}

impl Running {
    fn start(script: Vec<Round>, interval: Option<Duration>, backoff: Option<Backoff>) -> Self {
        let (events, received) = unbounded_channel();
        let (begins, begun) = unbounded_channel();
        let workers = Workers::default();
        workers.spawn(Scripted {
            script: script.into_iter(),
            interval,
            backoff,
            events: received,
            begun: begins,
        });
        Self { workers, events, begun }
    }

    async fn next_round(&mut self) -> Instant {
        self.begun.recv().await.unwrap()
    }

    fn status(&self) -> WorkerStatus {
        self.workers.statuses().remove(0)
    }
}

const SUCCEEDS: Round = || Ok(());
const FAILS: Round = || Err(anyhow::anyhow!("no room").context("can't write"));

#[tokio::test]
async fn a_round_begins_at_a_tick_or_for_an_event() {
    let mut ticking = Running::start(vec![SUCCEEDS; 2], Some(Duration::from_millis(5)), None);
    for _ in 0..3 {
        ticking.next_round().await;
    }
    let status = ticking.status();
    assert_eq!((status.rounds, status.interval_ms, status.last_error), (2, Some(5), None));
    assert!(status.busy_since_ms.is_some());

    let mut waiting = Running::start(vec![SUCCEEDS], None, None);
    waiting.next_round().await;
    assert!(tokio::time::timeout(Duration::from_millis(50), waiting.next_round()).await.is_err());
    waiting.events.send(()).unwrap();
    waiting.next_round().await;
}

#[tokio::test]
async fn failed_rounds_back_off_despite_events_and_their_error_outlasts_a_success() {
    let mut running =
        Running::start(vec![FAILS, FAILS, SUCCEEDS], None, Some(Backoff::from_millis(20, 1000)));
    running.events.send(()).unwrap();

    let first = running.next_round().await;
    let second = running.next_round().await;
    let third = running.next_round().await;
    assert!(second - first >= Duration::from_millis(20) && third - second >= Duration::from_millis(40));

    running.next_round().await;
    let status = running.status();
    assert_eq!((status.rounds, status.failures), (3, 0));
    assert_eq!(status.last_error.unwrap().text, "can't write: no room");
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn a_warning_of_a_workers_own_task_names_it_and_is_its_last_error() {
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_env_filter("warn").with_ansi(false);
    let _guard = subscriber.with_writer(move || writer.clone()).finish().with(LastErrorLayer).set_default();
    let warns: Round = || {
        tracing::warn!(service = %"mail", "can't stop it");
        Ok(())
    };

    let mut running = Running::start(vec![FAILS, warns], Some(Duration::from_millis(5)), None);
    for _ in 0..3 {
        running.next_round().await;
    }
    tracing::warn!("this is no worker's line");

    assert_eq!(running.status().last_error.unwrap().text, "can't stop it service=mail");
    let log = String::from_utf8(log.0.lock().clone()).unwrap();
    assert_eq!(log.matches("WARN worker{name=scripted}: ").count(), 2, "{log}");
}

#[tokio::test]
async fn the_end_of_a_worker_is_noticed() {
    let Running { workers, events, begun: _begun } = Running::start(vec![SUCCEEDS], None, None);
    drop(events);
    assert!(matches!(workers.wait_for_end().await, WorkerEnded::Stopped("scripted")));

    let running = Running::start(vec![|| panic!("a defect")], None, None);
    assert!(matches!(running.workers.wait_for_end().await, WorkerEnded::Panicked(_)));
}

#[tokio::test]
async fn a_shutdown_ends_a_round_that_is_under_way() {
    let mut running = Running::start(Vec::new(), None, None);
    running.next_round().await;
    running.workers.shutdown().await;
    assert!(running.events.is_closed());
}
