//! The daemon's background work. Each job that goes on for as long as the daemon lives is a [`Worker`].
//!
//! [`Workers`] runs each of them in rounds, inside a tracing span with its name, and keeps its [`WorkerStatus`] for
//! `thermidor doctor`.
//!
//! ```no_run
//! use std::time::Duration;
//! use thermidor_model::Backoff;
//! use thermidor_worker::{Worker, Workers};
//!
//! struct CacheCleaner;
//!
//! impl Worker for CacheCleaner {
//!     fn name(&self) -> &'static str {
//!         "cache-cleaner"
//!     }
//!
//!     fn interval(&self) -> Option<Duration> {
//!         Some(Duration::from_hours(1))
//!     }
//!
//!     fn backoff(&self) -> Option<Backoff> {
//!         Some(Backoff::from_secs(5, 600))
//!     }
//!
//!     async fn work(&mut self) -> anyhow::Result<()> {
//!         Ok(tokio::fs::write("cache", "").await?)
//!     }
//! }
//!
//! # async fn daemon() {
//! let workers = Workers::default();
//! workers.spawn(CacheCleaner);
//! let ended = workers.wait_for_end().await;
//! # }
//! ```

#![forbid(unsafe_code)]

mod last_error;
mod rounds;
mod status;
#[cfg(test)]
mod tests;
mod workers;

pub use last_error::LastErrorLayer;
pub use status::{LoggedError, WorkerStatus};
pub use workers::{WorkerEnded, Workers};

use std::time::Duration;
use thermidor_model::Backoff;
use tokio::sync::watch::error::RecvError;
use tokio::task::JoinHandle;
use tracing::Instrument as _;

/// A job of the daemon that is done in rounds.
///
/// A round is one call of [`work`](Self::work). The next one begins at the next tick of the
/// [`interval`](Self::interval), or as soon as [`wait_for_work`](Self::wait_for_work) returns.
pub trait Worker: Send + 'static {
    /// Whether the first round is waited for like all others. By default it begins at once.
    const WAITS_FIRST: bool = false;

    /// Whether rounds often fail for a moment, as during an election. Their errors are then only logged for debugging.
    const EXPECTS_FAILURES: bool = false;

    /// The name in log lines and in `thermidor doctor`.
    fn name(&self) -> &'static str;

    /// The longest time between two rounds, or `None` if only `wait_for_work` begins one. It is read after each round.
    ///
    /// Ticks are [shared by all workers](thermidor_host::ticks), so the wait may be as short as a quarter of this.
    fn interval(&self) -> Option<Duration>;

    /// The delays after failed rounds. They replace the usual wait, and nothing shortens them. Without a backoff, a
    /// failed round is followed by the usual wait.
    fn backoff(&self) -> Option<Backoff> {
        None
    }

    /// Prepares the first round.
    fn start(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Does one round, and is never cancelled before the daemon ends. An error is logged with all of its context.
    fn work(&mut self) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Returns when there is something to do. It is cancelled at each tick of the interval.
    fn wait_for_work(&mut self) -> impl Future<Output = Result<(), Stopped>> + Send {
        std::future::pending()
    }

    /// Cleans up after `wait_for_work` has returned [`Stopped`]. It is not called if the worker's task is aborted.
    fn stop(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }
}

/// No more work will come, because the daemon is ending.
#[derive(Debug, Clone, Copy)]
pub struct Stopped;

impl From<RecvError> for Stopped {
    fn from(_: RecvError) -> Self {
        Self
    }
}

/// Starts a task that does a part of the present worker's job. Its log lines name that worker.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(task.in_current_span())
}
