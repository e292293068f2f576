//! After each commit openraft sends every member an append without entries, and the next entries wait for its response.
//! While one write follows another, such a notice waits a moment instead, since the next entries carry the same news.

use crate::run_length::Run;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a notice waits for the next append.
const HOLD_TIMEOUT: Duration = Duration::from_millis(1);
/// Appends with entries belong to one run if no longer gap is between them.
const RUN_GAP_MAX: Duration = Duration::from_millis(20);
/// Notices wait only in a run of this many, so that the few writes of a failover take effect at once.
const RUN_MIN: u32 = 16;

/// Returns the same appends, without the notices that a later append replaces. None is taken before the caller asks for
/// the next, so a response never counts for an append that openraft made after the answered one was sent.
pub(crate) fn merged<T: Send + 'static>(
    appends: BoxStream<'static, T>,
    is_notice: fn(&T) -> bool,
) -> BoxStream<'static, T> {
    merged_in(Run::default(), appends, is_notice)
}

fn merged_in<T: Send + 'static>(
    run: Run,
    appends: BoxStream<'static, T>,
    is_notice: fn(&T) -> bool,
) -> BoxStream<'static, T> {
    let merging = stream::unfold((appends.fuse(), run), move |(mut appends, mut run)| async move {
        let mut append = appends.next().await?;
        if is_notice(&append)
            && run.length >= RUN_MIN
            && let Ok(Some(later)) = timeout(HOLD_TIMEOUT, appends.next()).await
        {
            append = later;
        }

        if !is_notice(&append) {
            run = run.extended(Instant::now(), RUN_GAP_MAX);
        }
        Some((append, (appends, run)))
    });
    merging.boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first appends that are sent in a run of this length, when openraft makes `made` and then waits. A 0
    /// stands for a notice.
    async fn sent(length: u32, made: Vec<u8>, count: usize) -> Vec<u8> {
        let run = Run { length, last: Some(Instant::now() + Duration::from_secs(3600)) };
        let made = stream::iter(made).chain(stream::pending()).boxed();
        merged_in(run, made, |append| *append == 0).take(count).collect().await
    }

    #[tokio::test]
    async fn only_in_a_run_is_a_notice_replaced_and_the_last_one_is_always_sent() {
        assert_eq!(sent(0, vec![1, 0, 2, 0], 4).await, [1, 0, 2, 0]);
        assert_eq!(sent(RUN_MIN, vec![1, 0, 2, 0], 3).await, [1, 2, 0]);
    }

    #[test]
    fn a_pause_ends_a_run() {
        let last = Instant::now();
        let run = Run { length: 7, last: Some(last) };
        assert_eq!(run.extended(last + RUN_GAP_MAX, RUN_GAP_MAX).length, 8);
        assert_eq!(run.extended(last + RUN_GAP_MAX * 2, RUN_GAP_MAX).length, 1);
    }
}
