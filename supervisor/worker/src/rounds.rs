//! The loop that all workers share.

use crate::status::{LoggedError, SharedStatus};
use crate::{Stopped, Worker};
use std::convert::Infallible;
use thermidor_host::clock::unix_ms;
use thermidor_host::ticks::tick;
use tracing::{debug, warn};

/// Runs a worker until it has stopped.
pub(crate) async fn run(mut worker: impl Worker, status: SharedStatus) {
    worker.start().await;
    let Err(Stopped) = repeat_rounds(&mut worker, &status).await;
    worker.stop().await;
}

async fn repeat_rounds<W: Worker>(worker: &mut W, status: &SharedStatus) -> Result<Infallible, Stopped> {
    if W::WAITS_FIRST {
        wait_for_round(worker, status).await?;
    }

    loop {
        status.lock().busy_since_ms = Some(unix_ms());
        let result = worker.work().await;
        let failures = record_round(status, result, W::EXPECTS_FAILURES);

        match worker.backoff() {
            Some(backoff) if failures > 0 => tokio::time::sleep(backoff.delay(failures)).await,
            _ => wait_for_round(worker, status).await?,
        }
    }
}

/// Logs a round's error, and returns how many rounds have now failed in a row.
fn record_round(status: &SharedStatus, result: anyhow::Result<()>, expects_failures: bool) -> u32 {
    // The status must not be locked yet, because `LastErrorLayer` locks it for a warning.
    let error = result.err().map(|error| format!("{error:#}"));
    match &error {
        Some(text) if expects_failures => debug!("{text}"),
        Some(text) => warn!("{text}"),
        None => {}
    }

    let mut status = status.lock();
    status.rounds += 1;
    status.busy_since_ms = None;
    match error {
        Some(text) => {
            status.failures = status.failures.saturating_add(1);
            status.last_error = Some(LoggedError { at_ms: unix_ms(), text });
        }
        None => status.failures = 0,
    }
    status.failures
}

async fn wait_for_round(worker: &mut impl Worker, status: &SharedStatus) -> Result<(), Stopped> {
    let interval = worker.interval();
    status.lock().interval_ms = interval.map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX));

    let Some(interval) = interval else { return worker.wait_for_work().await };
    tokio::select! {
        () = tick(interval) => Ok(()),
        waited = worker.wait_for_work() => waited,
    }
}
