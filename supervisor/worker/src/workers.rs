//! The set of a daemon's workers.

use crate::status::{SharedStatus, WorkerStatus};
use crate::{Worker, last_error, rounds};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use tokio::task::{JoinError, JoinSet};
use tracing::Instrument as _;

/// Runs workers, and knows how each is doing. All clones share the same set.
#[derive(Clone, Default)]
pub struct Workers {
    statuses: Arc<Mutex<BTreeMap<&'static str, SharedStatus>>>,
    /// Each task returns the name of its worker.
    tasks: Arc<Mutex<JoinSet<&'static str>>>,
}

/// Why a worker has ended. This is an error, because workers are meant to run until the daemon ends them.
#[derive(Debug, thiserror::Error)]
pub enum WorkerEnded {
    #[error("the daemon's worker {0} ended unexpectedly")]
    Stopped(&'static str),
    #[error("a worker of the daemon ended unexpectedly")]
    Panicked(#[source] JoinError),
}

impl Workers {
    /// Runs a worker in a task of its own.
    pub fn spawn(&self, worker: impl Worker) {
        let run = self.register(worker);
        self.tasks.lock().spawn(run);
    }

    /// Runs two workers in one task, so that their common tick wakes only one thread. The task ends when both have.
    pub fn spawn_together(&self, first: impl Worker, second: impl Worker) {
        let first = self.register(first);
        let second = self.register(second);
        self.tasks.lock().spawn(async { tokio::join!(first, second).0 });
    }

    fn register<W: Worker>(&self, worker: W) -> impl Future<Output = &'static str> + use<W> {
        let name = worker.name();
        let status = Arc::new(Mutex::new(WorkerStatus { name: name.into(), ..WorkerStatus::default() }));
        let namesake = self.statuses.lock().insert(name, status.clone());
        debug_assert!(namesake.is_none(), "two workers are called {name}");

        // The span has the highest level, so that it is shown however little is logged.
        let span = tracing::error_span!(parent: None, "worker", name = %name);
        last_error::attach(&span, &status);
        let rounds = Box::pin(rounds::run(worker, status)).instrument(span);
        async move {
            rounds.await;
            name
        }
    }

    /// The status of each worker, sorted by name.
    pub fn statuses(&self) -> Vec<WorkerStatus> {
        self.statuses.lock().values().map(|status| status.lock().clone()).collect()
    }

    /// Waits until any worker has stopped or panicked. Call it after the first one was spawned.
    pub async fn wait_for_end(&self) -> WorkerEnded {
        poll_fn(|context| match self.tasks.lock().poll_join_next(context) {
            Poll::Ready(Some(Ok(name))) => Poll::Ready(WorkerEnded::Stopped(name)),
            Poll::Ready(Some(Err(panic))) => Poll::Ready(WorkerEnded::Panicked(panic)),
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        })
        .await
    }

    /// Aborts all workers, and waits until they are gone.
    pub async fn shutdown(&self) {
        // A worker that is starting may spawn others until it is aborted.
        loop {
            let mut tasks = std::mem::take(&mut *self.tasks.lock());
            if tasks.is_empty() {
                return;
            }
            tasks.shutdown().await;
        }
    }
}
