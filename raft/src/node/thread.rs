//! The thread on which a member's consensus runs. A heartbeat or a proposal passes through half a dozen tasks: on one
//! thread none of them has to wake another thread, and a task of the daemon that blocks holds up none of them.

use super::start::StartError;
use std::io;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

#[derive(Clone)]
pub(crate) struct ConsensusThread {
    /// The runtime that started the member, for work that may block or compute for long.
    pub(crate) aside: Handle,
    /// Probes of whether the thread runs. It responds by dropping the sender that it receives.
    probes: mpsc::Sender<oneshot::Sender<()>>,
    stop: CancellationToken,
    ended: CancellationToken,
}

fn not_started(error: io::Error) -> StartError {
    StartError::Io("can't start the thread for consensus".into(), error)
}

impl ConsensusThread {
    /// Runs `first` on a new thread. If that succeeds, the tasks that it has spawned go on until [`Self::end`], or
    /// until the caller's runtime ends.
    pub(crate) async fn start<T, F>(first: impl FnOnce(Self) -> F + Send + 'static) -> Result<T, StartError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, StartError>> + 'static,
    {
        let (probes, mut probe_receiver) = mpsc::channel(1);
        let this = Self {
            aside: Handle::current(),
            probes,
            stop: CancellationToken::new(),
            ended: CancellationToken::new(),
        };
        let stop_on_drop = this.stop.clone().drop_guard();

        let on_thread = this.clone();
        let (result_sender, result_receiver) = oneshot::channel();
        let run = move || {
            let _ended = on_thread.ended.clone().drop_guard();
            // An error of `send` means that the caller has stopped waiting, which has ended this thread too.
            match Builder::new_current_thread().enable_all().build() {
                Err(e) => drop(result_sender.send(Err(not_started(e)))),
                Ok(runtime) => runtime.block_on(async move {
                    let stop = on_thread.stop.clone();
                    tokio::spawn(async move { while probe_receiver.recv().await.is_some() {} });
                    drop(result_sender.send(first(on_thread).await));
                    stop.cancelled().await;
                }),
            }
        };
        std::thread::Builder::new().name("consensus".into()).spawn(run).map_err(not_started)?;

        let started = result_receiver.await.unwrap_or_else(|e| Err(not_started(io::Error::other(e))));
        if started.is_ok() {
            tokio::spawn(async move {
                this.stop.cancelled().await;
                drop(stop_on_drop);
            });
        } else {
            this.end().await;
        }
        started
    }

    /// Returns when the thread has run a task, or has ended.
    pub(crate) async fn turn(&self) {
        let (sender, receiver) = oneshot::channel();
        if self.probes.send(sender).await.is_ok() {
            drop(receiver.await);
        }
    }

    /// Drops the thread's tasks, and waits for the files that they were writing. None of these tasks may call this.
    pub(crate) async fn end(&self) {
        self.stop.cancel();
        self.ended.cancelled().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts a thread with a task that never ends; the receiver fails when that task is dropped.
    async fn with_a_task(succeeds: bool) -> (Option<ConsensusThread>, oneshot::Receiver<()>) {
        let (held, dropped) = oneshot::channel::<()>();
        let started = ConsensusThread::start(move |thread| async move {
            tokio::spawn(async move {
                std::future::pending::<()>().await;
                drop(held);
            });
            if succeeds { Ok(thread) } else { Err(StartError::Raft("refused".into())) }
        });
        (started.await.ok(), dropped)
    }

    #[tokio::test]
    async fn tasks_end_with_the_thread_or_with_a_failed_start() {
        let (thread, mut dropped) = with_a_task(true).await;
        assert_eq!(dropped.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        thread.unwrap().end().await;
        assert_eq!(dropped.try_recv(), Err(oneshot::error::TryRecvError::Closed));

        let (thread, mut dropped) = with_a_task(false).await;
        assert!(thread.is_none());
        assert_eq!(dropped.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }

    #[tokio::test]
    async fn a_thread_has_no_turn_while_it_is_blocked() {
        let (release, released) = std::sync::mpsc::channel::<()>();
        let (block, blocks) = oneshot::channel::<()>();
        let started = ConsensusThread::start(move |thread| async move {
            tokio::spawn(async move {
                block.send(()).unwrap();
                released.recv().unwrap();
            });
            Ok(thread)
        });
        let thread = started.await.unwrap();

        blocks.await.unwrap();
        assert!(tokio::time::timeout(std::time::Duration::from_millis(50), thread.turn()).await.is_err());

        release.send(()).unwrap();
        thread.turn().await;
        thread.end().await;
        thread.turn().await;
    }

    #[test]
    fn tasks_end_with_the_runtime_that_started_the_thread() {
        let runtime = Builder::new_current_thread().build().unwrap();
        let (_thread, dropped) = runtime.block_on(with_a_task(true));
        drop(runtime);
        assert!(dropped.blocking_recv().is_err());
    }
}
