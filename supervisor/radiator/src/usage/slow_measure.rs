//! A measurement that may take longer than anybody waits for it, or hang with its disk.

use std::io;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};

/// Runs blocking work on a thread of its own, at the usual priority. On one of the runtime's threads, counting files
/// would keep the daemon from ending.
pub(super) async fn detached<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let (sender, result) = oneshot::channel();
    std::thread::Builder::new().name("measure".into()).spawn(move || {
        if let Err(e) = rustix::process::setpriority_process(None, 0) {
            tracing::debug!("a measurement keeps the daemon's priority: {e}");
        }
        // Nobody waits for it any more if the daemon is ending.
        sender.send(work()).ok();
    })?;
    result.await.map_err(io::Error::other)
}

/// At most one measurement runs at a time, and it goes on for whoever asks next. Clones share it.
#[derive(Debug, Clone)]
pub(super) struct SlowMeasure<T>(watch::Sender<MeasureProgress<T>>);

#[derive(Debug)]
struct MeasureProgress<T> {
    is_running: bool,
    /// The last result, with the time at which it was ready.
    last: Option<(Instant, T)>,
}

impl<T> Default for SlowMeasure<T> {
    fn default() -> Self {
        Self(watch::Sender::new(MeasureProgress { is_running: false, last: None }))
    }
}

impl<T: Clone + Send + Sync + 'static> SlowMeasure<T> {
    /// Returns a result that is younger than `age_max`, or else a new one. Returns `None` if that takes longer than
    /// `wait_timeout`.
    pub async fn get(
        &self,
        age_max: Duration,
        wait_timeout: Duration,
        measure: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let begins = self.0.send_if_modified(|progress| {
            let is_fresh = progress.last.as_ref().is_some_and(|(at, _)| at.elapsed() < age_max);
            let begins = !is_fresh && !progress.is_running;
            progress.is_running |= begins;
            begins
        });
        if begins {
            let progress = self.0.clone();
            thermidor_worker::spawn(async move {
                let result = measure.await;
                progress.send_replace(MeasureProgress {
                    is_running: false,
                    last: Some((Instant::now(), result)),
                });
            });
        }

        let mut progress = self.0.subscribe();
        let has_ended = timeout(wait_timeout, progress.wait_for(|it| !it.is_running)).await.is_ok();
        if has_ended { self.last() } else { None }
    }

    /// The last result, however old.
    pub fn last(&self) -> Option<T> {
        self.0.borrow().last.as_ref().map(|(_, result)| result.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::ready;

    #[tokio::test]
    async fn a_measurement_that_hangs_is_not_begun_again_and_serves_the_next_question() {
        let measure = SlowMeasure::default();
        let long = Duration::from_hours(1);
        let (finish, finished) = oneshot::channel();
        assert_eq!(measure.get(long, Duration::ZERO, async { finished.await.unwrap() }).await, None);
        assert_eq!(measure.get(Duration::ZERO, Duration::ZERO, ready(2)).await, None);

        finish.send(1).unwrap();
        assert_eq!(measure.get(long, long, ready(3)).await, Some(1));
        assert_eq!(measure.get(long, long, ready(4)).await, Some(1));
        assert_eq!(measure.get(Duration::ZERO, long, ready(5)).await, Some(5));
    }
}
