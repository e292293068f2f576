//! Bandwidth limits (a token bucket) and the hours at which a friend may send. Pure, but for `Pacer` and `pause`.
//! Reading is never refused, since the friend's house may have burnt down.

use parking_lot::Mutex;
use std::time::{Duration, Instant};
use thermidor_model::backup::UploadLimit;
pub use thermidor_model::backup::Window;

/// How fast and when a friend may send and fetch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TransferLimits {
    /// Bytes per second that the vault accepts; `None` is unlimited.
    pub up: Option<u64>,
    /// The same by spans of the day.
    pub up_by_hours: Vec<UploadLimit>,
    /// Bytes per second that the vault sends; `None` is unlimited.
    pub down: Option<u64>,
    /// Windows of the day in which backups are accepted; none at all is the whole day.
    pub windows: Vec<Window>,
}

/// Minutes of a day.
const DAY: u16 = 24 * 60;

impl TransferLimits {
    /// Bytes per second that the vault accepts at a minute of the day.
    pub fn up_at(&self, minute: u16) -> Option<u64> {
        self.up.into_iter().chain(UploadLimit::lowest(&self.up_by_hours, minute)).min()
    }

    /// Whether backups are accepted at a minute of the day; the error is the number of minutes until they are.
    pub fn open(&self, minute: u16) -> Result<(), u16> {
        if self.windows.is_empty() || self.windows.iter().any(|window| window.holds(minute)) {
            return Ok(());
        }
        let until = |window: &Window| (window.from + DAY - minute) % DAY;
        Err(self.windows.iter().map(until).min().unwrap_or(DAY))
    }
}

/// A token bucket. A caller that takes more than it holds has to wait.
#[derive(Debug, Clone, Default)]
pub struct TokenBucket {
    /// Bytes times 10^6; negative while the bucket is in debt.
    level: i128,
    seen_us: u64,
}

impl TokenBucket {
    /// Takes bytes at a time in µs; returns how long to wait for them, in µs. The bucket holds what comes in a quarter
    /// of a second, so a pause does not allow a long burst.
    pub fn take(&mut self, bytes: u64, rate: u64, now_us: u64) -> u64 {
        let rate = i128::from(rate.max(1));
        let gone = i128::from(now_us.saturating_sub(self.seen_us));
        self.seen_us = self.seen_us.max(now_us);
        self.level = (self.level + gone * rate).min(rate * 250_000) - i128::from(bytes) * 1_000_000;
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
    /// How long to wait for bytes at so many a second; `None` is unlimited.
    pub fn delay(&self, bytes: usize, rate: Option<u64>) -> Duration {
        let now_us = self.begun.elapsed().as_micros() as u64;
        Duration::from_micros(rate.map_or(0, |rate| self.bucket.lock().take(bytes as u64, rate, now_us)))
    }
}

pub async fn pause(delay: Duration) {
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hours(windows: &[(u16, u16)]) -> TransferLimits {
        let windows = windows.iter().map(|&(from, to)| Window { from, to }).collect();
        TransferLimits { windows, ..TransferLimits::default() }
    }

    #[test]
    fn backups_are_accepted_only_within_the_allowed_hours() {
        assert_eq!(hours(&[]).open(0), Ok(()));
        let night = hours(&[(22 * 60, 6 * 60)]);
        assert_eq!(night.open(22 * 60), Ok(()));
        assert_eq!(night.open(5 * 60 + 59), Ok(()));
        assert_eq!(night.open(6 * 60), Err(16 * 60));
        assert_eq!(night.open(21 * 60 + 59), Err(1));
        let two = hours(&[(60, 120), (600, 660)]);
        assert_eq!(two.open(119), Ok(()));
        assert_eq!(two.open(120), Err(480));
        assert_eq!(two.open(700), Err(DAY - 640));
    }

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
