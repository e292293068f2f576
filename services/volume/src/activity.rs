//! Records how long the requests to an attached device wait, so that the daemon can tell a volume that has stalled
//! from one that is only busy.

use crate::device::{Device, Done, Fault};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Shows whether a volume's device makes progress with its requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activity {
    /// How long the oldest unanswered request has waited since the last pause; zero if there is none.
    pub longest_wait: Duration,
    /// The number of writes that were answered since the process started. Flushes do not count, because a frozen file
    /// system still sends them.
    pub writes_answered: u64,
}

/// The requests of one volume process. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Requests(Arc<Mutex<RequestTable>>);

#[derive(Debug, Default)]
struct RequestTable {
    next_number: u64,
    /// When each unanswered request arrived, by its number.
    unanswered: BTreeMap<u64, Instant>,
    writes_answered: u64,
}

impl Requests {
    pub fn activity(&self) -> Activity {
        let table = self.0.lock();
        let oldest = table.unanswered.values().next();
        Activity {
            longest_wait: oldest.map_or(Duration::ZERO, Instant::elapsed),
            writes_answered: table.writes_answered,
        }
    }

    fn begin(&self, is_write: bool) -> OpenRequest {
        let mut table = self.0.lock();
        let number = table.next_number;
        table.next_number += 1;
        table.unanswered.insert(number, Instant::now());
        OpenRequest { requests: self.clone(), number, is_write }
    }
}

/// A request counts as unanswered until this is dropped.
struct OpenRequest {
    requests: Requests,
    number: u64,
    is_write: bool,
}

impl OpenRequest {
    /// Keeps the request open until `done` is called.
    fn until(self, done: Done) -> Done {
        Box::new(move |outcome| {
            done(outcome);
            drop(self);
        })
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        let mut table = self.requests.0.lock();
        table.unanswered.remove(&self.number);
        table.writes_answered += u64::from(self.is_write);
    }
}

/// A device whose requests are recorded in [`Requests`].
pub struct TrackedDevice {
    pub device: Arc<dyn Device>,
    pub requests: Requests,
}

impl Device for TrackedDevice {
    fn size_bytes(&self) -> u64 {
        self.device.size_bytes()
    }

    fn read(&self, into: &mut [u8], offset: u64) -> Result<(), Fault> {
        let _request = self.requests.begin(false);
        self.device.read(into, offset)
    }

    fn write(&self, data: &[u8], offset: u64, done: Done) {
        self.device.write(data, offset, self.requests.begin(true).until(done));
    }

    fn punch(&self, offset: u64, length: u64, done: Done) {
        self.device.punch(offset, length, self.requests.begin(true).until(done));
    }

    fn flush(&self, done: Done) {
        self.device.flush(self.requests.begin(false).until(done));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Answers everything at once, except flushes.
    #[derive(Default)]
    struct HeldFlushes(Mutex<Vec<Done>>);

    impl Device for HeldFlushes {
        fn size_bytes(&self) -> u64 {
            4096
        }

        fn read(&self, _: &mut [u8], _: u64) -> Result<(), Fault> {
            Ok(())
        }

        fn write(&self, _: &[u8], _: u64, done: Done) {
            done(Ok(()));
        }

        fn punch(&self, _: u64, _: u64, done: Done) {
            done(Ok(()));
        }

        fn flush(&self, done: Done) {
            self.0.lock().push(done);
        }
    }

    #[test]
    fn a_flush_that_waits_shows_although_later_requests_are_answered() {
        let held = Arc::new(HeldFlushes::default());
        let requests = Requests::default();
        let device = TrackedDevice { device: held.clone(), requests: requests.clone() };
        let pause = Duration::from_millis(5);

        device.flush(Box::new(drop));
        std::thread::sleep(pause);
        device.write(&[1], 0, Box::new(drop));
        device.read(&mut [0], 0).unwrap();
        assert!(requests.activity().longest_wait >= pause);
        assert_eq!(requests.activity().writes_answered, 1);

        held.0.lock().pop().unwrap()(Ok(()));
        assert_eq!(requests.activity(), Activity { longest_wait: Duration::ZERO, writes_answered: 1 });
    }
}
