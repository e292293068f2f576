//! Notices a daemon that answers its guard but no longer reaches the leader, as when its consensus waits for a hung disk.
//! It can't be told to stop a service, so it counts as a daemon that is down.

use std::collections::BTreeMap;
use thermidor_model::NodeId;
use thermidor_model::timing::Timing;

const MS: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct Unreported(BTreeMap<NodeId, Asking>);

/// A guard's requests since its daemon's last report. Times are in ns.
struct Asking {
    last: u64,
    lasted: u64,
}

impl Unreported {
    pub fn note_report(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// Returns whether the daemon still counts as alive. A gap counts as one lease at most, because after a cut the guard
    /// may be back before the daemon.
    pub fn note_request(&mut self, node: NodeId, now_ns: u64, timing: &Timing) -> bool {
        let asking = self.0.entry(node).or_insert(Asking { last: now_ns, lasted: 0 });
        asking.lasted += now_ns.saturating_sub(asking.last).min(timing.lease_ms * MS);
        asking.last = asking.last.max(now_ns);
        asking.lasted <= timing.daemon_absent_max_ms * MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daemon_is_absent_once_its_guard_has_asked_for_long_without_a_report() {
        let mut unreported = Unreported::default();
        let timing = Timing::default();
        let after_a_cut_ms = 10 * timing.daemon_absent_max_ms;
        assert!(unreported.note_request(1, 0, &timing));

        let mut times_ms = (after_a_cut_ms..).step_by(100);
        let refused_ms = times_ms.find(|ms| !unreported.note_request(1, ms * MS, &timing)).unwrap();
        assert_eq!(refused_ms - after_a_cut_ms, timing.daemon_absent_max_ms - timing.lease_ms + 100);
        assert!(unreported.note_request(2, refused_ms * MS, &timing));

        unreported.note_report(1);
        assert!(unreported.note_request(1, refused_ms * MS, &timing));
    }
}
