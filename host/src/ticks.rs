//! Deadlines, and the common instants at which periodic work is done.

use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::Instant;

/// Returns the instant that is `span` from now.
pub fn within(span: Duration) -> Instant {
    Instant::now() + span
}

/// When periodic work is due next, at most one `interval` from now. All loops of a process count from one origin, so
/// those whose intervals are multiples of one another share a wake-up, which costs more than their work.
pub fn next_tick(interval: Duration) -> Instant {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    let origin = *ORIGIN;
    let now = Instant::now();
    now + until_tick(now.saturating_duration_since(origin), interval)
}

/// Sleeps until [`next_tick`].
pub async fn tick(interval: Duration) {
    tokio::time::sleep_until(next_tick(interval)).await;
}

fn until_tick(since_origin: Duration, interval: Duration) -> Duration {
    let past_ns = since_origin.as_nanos().checked_rem(interval.as_nanos()).unwrap_or(0);
    let remaining = interval - Duration::from_nanos(past_ns as u64);
    // Two measurements right after one another would say nothing. The tick after this delay is a common one again.
    if remaining < interval / 4 { interval / 2 } else { remaining }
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
