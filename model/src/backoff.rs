//! Delays between attempts that double up to a limit.

use std::time::Duration;

/// An exponential backoff. It has no state: the caller keeps the last delay, or the number of failures. If `max` is
/// less than `first`, `max` wins.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    pub first: Duration,
    pub max: Duration,
}

impl Backoff {
    pub const fn from_millis(first: u64, max: u64) -> Self {
        Self { first: Duration::from_millis(first), max: Duration::from_millis(max) }
    }

    pub const fn from_secs(first: u64, max: u64) -> Self {
        Self { first: Duration::from_secs(first), max: Duration::from_secs(max) }
    }

    /// The same delay after every failure.
    pub const fn constant(delay: Duration) -> Self {
        Self { first: delay, max: delay }
    }

    pub const fn up_to(self, max: Duration) -> Self {
        Self { max, ..self }
    }

    /// Returns the delay that follows `last`. Pass zero to get the first delay.
    pub fn after(self, last: Duration) -> Duration {
        last.saturating_mul(2).max(self.first).min(self.max)
    }

    /// Returns the delay after this many failures in a row, counted from 1.
    pub fn delay(self, failures: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(failures.saturating_sub(1))).min(self.max)
    }

    pub fn delay_ms(self, failures: u32) -> u64 {
        u64::try_from(self.delay(failures).as_millis()).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_limit_and_never_overflow() {
        let backoff = Backoff::from_millis(500, 3000);
        assert_eq!(
            [0, 1, 2, 3, 4, u32::MAX].map(|n| backoff.delay_ms(n)),
            [500, 500, 1000, 2000, 3000, 3000]
        );

        let mut delay = Duration::ZERO;
        for failures in 1..100 {
            delay = backoff.after(delay);
            assert_eq!(delay, backoff.delay(failures));
        }
        assert_eq!(backoff.after(Duration::MAX), backoff.max);

        let hasty = backoff.up_to(Duration::from_millis(100));
        assert_eq!((hasty.after(Duration::ZERO), hasty.delay(1)), (hasty.max, hasty.max));
    }
}
