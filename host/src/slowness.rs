//! Stretches timeouts and delays on a slow machine, by the factor that its home was given with `init --slow`.
//! Timeouts that fit a fast machine make a slow one begin the same work again and again, and frequent polls leave it
//! no time for that work.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// The largest factor that [`stretched_less`] applies.
const LESS_TIMES_MAX: u32 = 5;

static TIMES: AtomicU32 = AtomicU32::new(1);

/// Sets the factor for the whole process, at its start.
pub fn set(times: u32) {
    TIMES.store(times.max(1), Ordering::Relaxed);
}

/// Scales a timeout or a delay from a usual machine to this one.
pub fn stretched(usual: Duration) -> Duration {
    usual * TIMES.load(Ordering::Relaxed)
}

/// Like [`stretched`], but five times as long at most. It is for delays that others wait for, and for timeouts that
/// are long already.
pub fn stretched_less(usual: Duration) -> Duration {
    usual * TIMES.load(Ordering::Relaxed).min(LESS_TIMES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_machine_waits_longer_and_polls_less_often() {
        let second = Duration::from_secs(1);
        assert_eq!((stretched(second), stretched_less(second)), (second, second));
        set(20);
        assert_eq!((stretched(second), stretched_less(second)), (20 * second, 5 * second));
    }
}
