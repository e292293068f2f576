//! Keeps a flow of bytes below a rate.

use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// A token bucket. A caller that takes more than it holds has to wait.
#[derive(Debug, Clone, Default)]
pub struct TokenBucket {
    /// What the bucket holds, in millionths of a byte. It is negative while the bucket is in debt.
    level: i128,
    updated_us: u64,
}

impl TokenBucket {
    /// Takes bytes, and returns how many microseconds to wait for them. The bucket holds what comes in a quarter of a
    /// second, so idle time does not allow a long burst.
    pub fn take(&mut self, bytes: u64, rate: u64, now_us: u64) -> u64 {
        let rate = i128::from(rate.max(1));
        let elapsed_us = i128::from(now_us.saturating_sub(self.updated_us));
        self.updated_us = self.updated_us.max(now_us);
        self.level = (self.level + elapsed_us * rate).min(rate * 250_000) - i128::from(bytes) * 1_000_000;
        u64::try_from(-self.level / rate).unwrap_or(0)
    }
}

/// A token bucket that goes by the real time.
#[derive(Debug)]
pub struct Pacer {
    bucket: Mutex<TokenBucket>,
    begun: Instant,
}

impl Default for Pacer {
    fn default() -> Self {
        Self { bucket: Mutex::default(), begun: Instant::now() }
    }
}

impl Pacer {
    /// How long to wait for `bytes` at `rate` bytes a second. A rate of `None` is unlimited.
    pub fn delay(&self, bytes: usize, rate: Option<u64>) -> Duration {
        let now_us = self.begun.elapsed().as_micros() as u64;
        let Some(rate) = rate else { return Duration::ZERO };
        Duration::from_micros(self.bucket.lock().take(bytes as u64, rate, now_us))
    }
}

/// Sleeps, unless the delay is zero.
pub async fn sleep_unless_zero(delay: Duration) {
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_bucket_keeps_its_rate() {
        let mut bucket = TokenBucket::default();
        let mut now = 1_000_000;
        let begun = now;
        let mut sent = 0;
        for _ in 0..1000 {
            now += bucket.take(16_384, 1_000_000, now);
            sent += 16_384;
        }

        let seconds = (now - begun) as f64 / 1e6;
        assert!((seconds - (sent as f64 - 250_000.0) / 1e6).abs() < 0.01, "{seconds} s for {sent} bytes");
    }

    #[test]
    fn a_token_bucket_does_not_accumulate_without_limit() {
        let mut bucket = TokenBucket::default();
        assert_eq!(bucket.take(250_000, 1_000_000, 1 << 50), 0);
        assert_eq!(bucket.take(1_000_000, 1_000_000, 1 << 50), 1_000_000);
        // A clock that stands still or goes back adds nothing.
        assert_eq!(bucket.take(1_000_000, 1_000_000, 0), 2_000_000);
    }
}
