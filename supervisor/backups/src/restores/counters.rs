//! How many bytes of each restore on this radiator are done, and how long the rest will take.

use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::ServiceName;

/// How long the speed is measured before the time left is estimated.
const MEASUREMENT_MIN: Duration = Duration::from_secs(5);
/// The speed is averaged over this time.
const SPEED_WINDOW: Duration = Duration::from_secs(600);
/// There is no estimate if nothing has arrived for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// Bytes restored, bytes in all, and seconds left if that can be estimated.
pub(crate) type ByteProgress = (u64, u64, Option<u64>);

/// The restores on this radiator. Clones share them.
#[derive(Clone, Default)]
pub struct RestoreProgress(Arc<Mutex<BTreeMap<ServiceName, ByteProgress>>>);

/// The service counts as being restored as long as this lives.
pub(crate) struct RestoreCounter {
    all: RestoreProgress,
    service: ServiceName,
}

impl RestoreProgress {
    pub fn lock(&self) -> MutexGuard<'_, BTreeMap<ServiceName, ByteProgress>> {
        self.0.lock()
    }

    /// Registers a restore of that many bytes.
    pub(super) fn begin(&self, service: &ServiceName, total: u64) -> RestoreCounter {
        self.lock().insert(service.clone(), (0, total, None));
        RestoreCounter { all: self.clone(), service: service.clone() }
    }
}

impl RestoreCounter {
    pub(super) fn set(&self, counted: ByteProgress) {
        self.all.lock().insert(self.service.clone(), counted);
    }
}

impl Drop for RestoreCounter {
    fn drop(&mut self) {
        self.all.lock().remove(&self.service);
    }
}

/// Measures the recent speed of a download. It reads no clock: times are arguments.
#[derive(Default)]
pub(super) struct DownloadSpeed {
    /// The times at which the number of downloaded bytes had grown, each with that number.
    samples: VecDeque<(Duration, u64)>,
}

impl DownloadSpeed {
    /// Takes the bytes that were downloaded until now, and returns the seconds for the `missing` ones. What an earlier
    /// attempt has left says nothing about the speed.
    pub fn seconds_left(&mut self, now: Duration, fetched: u64, missing: u64) -> Option<u64> {
        if fetched > self.samples.back().map_or(0, |(_, bytes)| *bytes) {
            self.samples.push_back((now, fetched));
        }
        while self.samples.len() > 2 && self.samples.front().is_some_and(|(at, _)| now - *at > SPEED_WINDOW) {
            self.samples.pop_front();
        }

        let (begun, first) = *self.samples.front()?;
        let (last, _) = *self.samples.back()?;
        let is_known = now - begun >= MEASUREMENT_MIN && now - last < STALL_TIMEOUT && fetched > first;
        is_known.then(|| ((now - begun).as_secs_f64() * missing as f64 / (fetched - first) as f64) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::mail;

    #[test]
    fn progress_is_known_only_during_the_restore() {
        let all = RestoreProgress::default();
        let counting = all.begin(&mail(), 100);
        assert_eq!(all.lock().get(&mail()), Some(&(0, 100, None)));
        counting.set((40, 100, Some(9)));
        assert_eq!(all.lock().get(&mail()), Some(&(40, 100, Some(9))));
        drop(counting);
        assert_eq!(all.lock().get(&mail()), None);
    }

    #[test]
    fn the_time_left_follows_the_recent_speed_of_the_download() {
        let mut speed = DownloadSpeed::default();
        let mut left = |second, fetched| speed.seconds_left(Duration::from_secs(second), fetched, 6000);
        assert_eq!(left(300, 0), None, "the files of an earlier attempt were compared until now");
        assert_eq!((left(301, 10), left(303, 30)), (None, None), "too early");
        assert_eq!(left(311, 110), Some(600));
        assert_eq!(left(500, 110), None, "the friend is away");
        let later = (1..=700).map(|second| left(500 + second, 110 + second * 100)).last();
        assert_eq!(later, Some(Some(60)), "the break is forgotten");
    }
}
