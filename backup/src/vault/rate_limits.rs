//! Bandwidth limits, and the hours at which a friend may send.
//! Reading is never refused, since the friend's house may have burnt down.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use thermidor_model::backup::UploadLimit;
pub use thermidor_model::backup::Window;

/// How fast and when a friend may send and fetch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TransferLimits {
    /// Bytes per second that the vault accepts; `None` is unlimited.
    pub up: Option<u64>,
    /// Further limits like `up`, each for a span of the day.
    pub up_by_hours: Vec<UploadLimit>,
    /// Bytes per second that the vault sends; `None` is unlimited.
    pub down: Option<u64>,
    /// The windows of the day in which backups are accepted. Without any, they are accepted all day.
    pub windows: Vec<Window>,
}

const MINUTES_PER_DAY: u16 = 24 * 60;

impl TransferLimits {
    /// Bytes per second that the vault accepts at a minute of the day.
    pub fn up_at(&self, minute: u16) -> Option<u64> {
        self.up.into_iter().chain(UploadLimit::lowest(&self.up_by_hours, minute)).min()
    }

    /// Checks that backups are accepted at a minute of the day. The error is the number of minutes until they are.
    pub fn check_open(&self, minute: u16) -> Result<(), u16> {
        if self.windows.is_empty() || self.windows.iter().any(|window| window.contains(minute)) {
            return Ok(());
        }
        let until = |window: &Window| (window.from + MINUTES_PER_DAY - minute) % MINUTES_PER_DAY;
        Err(self.windows.iter().map(until).min().unwrap_or(MINUTES_PER_DAY))
    }
}

/// The minute of the day in which a Unix time in milliseconds falls.
pub(crate) fn minute_of_day(time: u64, zone: &TimeZone) -> u16 {
    let time = i64::try_from(time).unwrap_or(i64::MAX);
    let Ok(time) = Timestamp::from_millisecond(time) else { return 0 };
    let time = time.to_zoned_datetime(zone.clone());
    time.hour() as u16 * 60 + time.minute() as u16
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
        assert_eq!(hours(&[]).check_open(0), Ok(()));

        let night = hours(&[(22 * 60, 6 * 60)]);
        assert_eq!(night.check_open(22 * 60), Ok(()));
        assert_eq!(night.check_open(5 * 60 + 59), Ok(()));
        assert_eq!(night.check_open(6 * 60), Err(16 * 60));
        assert_eq!(night.check_open(21 * 60 + 59), Err(1));

        let two = hours(&[(60, 120), (600, 660)]);
        assert_eq!(two.check_open(119), Ok(()));
        assert_eq!(two.check_open(120), Err(480));
        assert_eq!(two.check_open(700), Err(MINUTES_PER_DAY - 640));
    }
}
