//! The threads on which sessions run. Each has a runtime of its own, and a session stays on its thread: handing tasks
//! between the threads of one runtime makes a short connection a fifth dearer.

use std::io;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// More threads would take memory for traffic that no household has.
const THREADS_MAX: usize = 4;

/// Each session holds a clone of its thread's handle, which counts the sessions.
pub struct SessionThreads(Vec<Arc<Handle>>);

impl SessionThreads {
    /// Starts a thread for each core, with the caller's runtime as the first. The other threads and their sessions end
    /// with `ending`.
    pub fn for_each_core(ending: &CancellationToken) -> Self {
        Self::start(std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX), ending)
    }

    pub(super) fn start(count: usize, ending: &CancellationToken) -> Self {
        let others = (1..count).map_while(|_| {
            let warn = |e: &io::Error| tracing::warn!(error = %e, "can't start a thread: the ingress uses fewer cores");
            start_thread(ending.clone()).inspect_err(warn).ok()
        });
        Self(std::iter::once(Handle::current()).chain(others).map(Arc::new).collect())
    }

    /// Gives an empty task to the first thread, which accepts connections, and to each one that has sessions.
    pub fn request_turns(&self) -> Vec<JoinHandle<()>> {
        let in_use =
            self.0.iter().enumerate().filter(|(index, thread)| *index == 0 || Arc::strong_count(thread) > 1);
        in_use.map(|(_, thread)| thread.spawn(async {})).collect()
    }

    /// Serves a connection on the thread that has the fewest sessions. The socket must not block.
    pub fn spawn<F>(&self, socket: std::net::TcpStream, serve: impl FnOnce(TcpStream) -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send,
    {
        let Some(thread) = self.0.iter().min_by_key(|thread| Arc::strong_count(thread)) else { return };
        let counted = thread.clone();

        // The future is boxed, because the runtime moves a task's future many times.
        thread.spawn(Box::pin(async move {
            match TcpStream::from_std(socket) {
                Ok(stream) => serve(stream).await,
                Err(e) => tracing::warn!(error = %e, "closed a connection that can't be watched"),
            }
            drop(counted);
        }));
    }
}

fn start_thread(ending: CancellationToken) -> io::Result<Handle> {
    let (started, handle) = std::sync::mpsc::channel();

    // The runtime is built on its thread, because it must not be dropped inside another runtime.
    let run = move || match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            drop(started.send(Ok(runtime.handle().clone())));
            runtime.block_on(ending.cancelled());
        }
        Err(e) => drop(started.send(Err(e))),
    };
    std::thread::Builder::new().name("sessions".into()).spawn(run)?;

    handle.recv().map_err(io::Error::other)?
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread::{ThreadId, current};
    use std::time::Duration;
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;
    use tokio::sync::oneshot;

    /// A session that lasts as long as its client, and the thread on which it runs.
    async fn open(threads: &SessionThreads) -> (TcpStream, ThreadId) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (id_sender, thread_id) = oneshot::channel();
        threads.spawn(listener.accept().await.unwrap().0.into_std().unwrap(), |mut stream| async move {
            id_sender.send(current().id()).unwrap();
            assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
        });
        (client, thread_id.await.unwrap())
    }

    #[tokio::test]
    async fn a_session_goes_to_the_thread_with_the_fewest_and_ends_with_it() {
        let ending = CancellationToken::new();
        let threads = SessionThreads::start(2, &ending);
        let (first, here) = open(&threads).await;
        let (mut second, there) = open(&threads).await;
        assert!(here == current().id() && there != here);
        let (third, on) = open(&threads).await;
        assert_eq!(on, here);

        drop((first, third));
        while Arc::strong_count(&threads.0[0]) > 1 {
            tokio::task::yield_now().await;
        }
        let fourth = open(&threads).await;
        let fifth = open(&threads).await;
        assert_eq!([fourth.1, fifth.1], [here; 2]);

        ending.cancel();
        let closed = tokio::time::timeout(Duration::from_secs(20), second.read(&mut [0])).await;
        assert_eq!(closed.unwrap().unwrap(), 0);
    }
}
