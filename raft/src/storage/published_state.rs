//! The applied state for the rest of the daemon. Readers always see the latest one. In a burst, the many tasks that
//! wait for changes are woken once for several.

use crate::run_length::Run;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::State;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long after a change in a burst the waiting tasks are woken.
const WAKE_DELAY: Duration = Duration::from_millis(10);

pub(super) struct PublishedState {
    sender: watch::Sender<Arc<State>>,
    pace: Mutex<Pace>,
}

#[derive(Default)]
struct Pace {
    burst: Burst,
    /// Whether a task has been spawned that will wake the waiting ones.
    will_wake: bool,
}

impl PublishedState {
    pub(super) fn new(state: Arc<State>) -> Arc<Self> {
        Arc::new(Self { sender: watch::Sender::new(state), pace: Mutex::default() })
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<State>> {
        self.sender.subscribe()
    }

    pub(super) fn publish(self: &Arc<Self>, state: Arc<State>, now: Instant) {
        if Arc::ptr_eq(&self.sender.borrow(), &state) {
            return;
        }

        let mut pace = self.pace.lock();
        let is_burst = pace.burst.record(now);
        self.sender.send_if_modified(|published| {
            *published = state;
            !is_burst
        });

        if is_burst && !pace.will_wake {
            pace.will_wake = true;
            tokio::spawn(self.clone().wake_later());
        }
    }

    async fn wake_later(self: Arc<Self>) {
        tokio::time::sleep(WAKE_DELAY).await;
        self.pace.lock().will_wake = false;
        self.sender.send_modify(|_| ());
    }
}

/// A longer gap between two changes ends a burst.
const BURST_GAP_MAX: Duration = Duration::from_millis(10);
/// So many changes are no burst yet.
const FEW_CHANGES: u32 = 32;

/// Distinguishes a long, close series of changes from the few that a home makes otherwise.
#[derive(Default)]
struct Burst(Run);

impl Burst {
    /// Counts a change, and returns whether it is part of a burst.
    fn record(&mut self, now: Instant) -> bool {
        self.0 = self.0.extended(now, BURST_GAP_MAX);
        self.0.length > FEW_CHANGES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_change_is_seen_at_once_and_those_of_a_burst_wake_together() {
        let published = PublishedState::new(Arc::default());
        let mut seen = published.subscribe();
        let now = Instant::now();
        let mut next_event = 1000;

        for expected in [FEW_CHANGES, 0] {
            let mut woken = 0;
            for _ in 0..3 * FEW_CHANGES {
                next_event += 1;
                published.publish(Arc::new(State { next_event, ..State::default() }), now);
                woken += u32::from(seen.has_changed().unwrap());
                assert_eq!(seen.borrow_and_update().next_event, next_event);
            }
            assert_eq!(woken, expected);
            tokio::time::timeout(Duration::from_secs(60), seen.changed()).await.unwrap().unwrap();
        }
    }

    #[test]
    fn a_burst_begins_after_many_close_changes_and_ends_with_a_pause() {
        let mut burst = Burst::default();
        let start = Instant::now();
        assert!((0..FEW_CHANGES).all(|nth| !burst.record(start + BURST_GAP_MAX * nth)));
        assert!(burst.record(start + BURST_GAP_MAX * FEW_CHANGES));
        assert!(!burst.record(start + BURST_GAP_MAX * (FEW_CHANGES + 2)));
    }
}
