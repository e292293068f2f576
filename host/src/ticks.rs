//! Deadlines, and the common instants at which periodic work is done.

use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::Instant;

/// A moment from now.
pub fn within(span: Duration) -> Instant {
    Instant::now() + span
}

/// When work that is done `every` so often is due next, at most that long from now. All loops of a process count from one
/// origin, so those whose intervals are multiples of one another share a wake-up, which costs more than their work.
pub fn next_tick(every: Duration) -> Instant {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    let origin = *ORIGIN;
    let now = Instant::now();
    now + until_tick(now.saturating_duration_since(origin), every)
}

/// Sleeps until [`next_tick`].
pub async fn tick(every: Duration) {
    tokio::time::sleep_until(next_tick(every)).await;
}

fn until_tick(since_origin: Duration, every: Duration) -> Duration {
    let past_ns = since_origin.as_nanos().checked_rem(every.as_nanos()).unwrap_or(0);
    let left = every - Duration::from_nanos(past_ns as u64);
    // Two measurements right after one another would say nothing. The tick after this pause is a common one again.
    if left < every / 4 { every / 2 } else { left }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loops_that_begin_at_any_time_come_to_wake_together_and_never_pause_for_longer() {
        for every in [100, 500, 3_000].map(Duration::from_millis) {
            for begin_ms in (0..7_000).step_by(13) {
                let mut at = Duration::from_millis(begin_ms);
                for _ in 0..2 {
                    let pause = until_tick(at, every);
                    assert!(every / 4 <= pause && pause <= every, "{pause:?} of {every:?}");
                    at += pause;
                }
                assert_eq!(at.as_nanos() % every.as_nanos(), 0, "{every:?} from {begin_ms} ms");
            }
        }
        assert_eq!(until_tick(Duration::from_secs(1), Duration::ZERO), Duration::ZERO);
    }
}
