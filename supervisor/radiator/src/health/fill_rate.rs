//! How long a disk or a volume lasts if it goes on filling as it has. Pure: time comes in as an argument.

use std::collections::VecDeque;
use std::time::{Duration, Instant};
use thermidor_host::disk_space::DiskSpace;

/// A disk or a volume is nearly full from the first percentage on, and stays so until it is below the second.
const NEARLY_FULL_PERCENT: u64 = 90;
const ROOMY_PERCENT: u64 = 89;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(3600);

/// The samples cover a week, so that the rate does not depend on one day's habits.
const SAMPLES_MAX: usize = 7 * 24;

/// A longer forecast says nothing.
const DAYS_MAX: f64 = 365.0;

#[derive(Debug, Default)]
pub struct FillRate {
    /// The used bytes, oldest first.
    samples: VecDeque<(Instant, u64)>,
    is_nearly_full: bool,
}

impl FillRate {
    /// Takes a measurement. Returns how full it is, with the time that is left, if that is worth a warning.
    pub fn warning(&mut self, space: DiskSpace, now: Instant) -> Option<String> {
        if self.samples.back().is_none_or(|(at, _)| now - *at >= SAMPLE_INTERVAL) {
            self.samples.push_back((now, space.used));
            self.samples.drain(..self.samples.len().saturating_sub(SAMPLES_MAX));
        }

        let percent = space.percent_used();
        let threshold = if self.is_nearly_full { ROOMY_PERCENT } else { NEARLY_FULL_PERCENT };
        self.is_nearly_full = percent >= threshold;

        let forecast = match self.days_left(space, now) {
            None => String::new(),
            Some(..1.5) => ", which lasts for a day at most at the present rate".to_owned(),
            Some(days) => format!(", which lasts for {days:.0} days at the present rate"),
        };
        self.is_nearly_full.then(|| format!(" ({percent} % is used){forecast}"))
    }

    fn days_left(&self, space: DiskSpace, now: Instant) -> Option<f64> {
        let (since, used_then) = self.samples.front().filter(|(at, _)| now - *at >= SAMPLE_INTERVAL)?;
        let per_day = space.used.checked_sub(*used_then)? as f64 * 86_400.0 / (now - *since).as_secs_f64();
        Some(space.free as f64 / per_day).filter(|days| *days <= DAYS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_reported_from_nine_tenths_on_with_the_days_that_are_left() {
        let mut rate = FillRate::default();
        let began = Instant::now();
        let mut after = |hours: u32, used: u64| {
            let space = DiskSpace { used, free: 24_000 - used, size: 25_000, free_files: None };
            rate.warning(space, began + SAMPLE_INTERVAL * hours)
        };
        assert_eq!(after(0, 21_120), None);
        assert_eq!(after(24, 21_360), None);
        assert_eq!(
            after(48, 21_600).unwrap(),
            " (90 % is used), which lasts for 10 days at the present rate"
        );
        assert_eq!(after(49, 21_120).as_deref(), None, "it is below 89 %");
        assert!(after(50, 23_900).unwrap().ends_with("a day at most at the present rate"));
    }

    #[test]
    fn there_is_no_forecast_without_growth_or_in_the_first_hour() {
        let mut rate = FillRate::default();
        let began = Instant::now();
        for (minutes, used) in [(0, 920), (30, 950), (90, 920), (200, 910)] {
            let space = DiskSpace { used, free: 1000 - used, size: 1000, free_files: None };
            assert!(
                rate.warning(space, began + Duration::from_secs(minutes * 60))
                    .unwrap()
                    .ends_with("% is used)")
            );
        }
    }
}
