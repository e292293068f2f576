//! Notices a daemon that answers its guard but no longer reaches the leader, as when its consensus waits for a hung disk.
//! It can't be told to stop a service, so it counts as a daemon that is down.

use std::collections::BTreeMap;
use thermidor_model::NodeId;
use thermidor_model::timing::Timing;

const NS_PER_MS: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct Unreported(BTreeMap<NodeId, GuardRequests>);

/// A guard's requests since its daemon's last report.
struct GuardRequests {
    last_ns: u64,
    lasted_ns: u64,
}

impl Unreported {
    pub fn record_report(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// Returns whether the daemon still counts as alive. A gap counts as one lease at most, because after a cut the guard
    /// may be back before the daemon.
    pub fn record_request(&mut self, node: NodeId, now_ns: u64, timing: &Timing) -> bool {
        let requests = self.0.entry(node).or_insert(GuardRequests { last_ns: now_ns, lasted_ns: 0 });
        requests.lasted_ns += now_ns.saturating_sub(requests.last_ns).min(timing.lease_ms * NS_PER_MS);
        requests.last_ns = requests.last_ns.max(now_ns);
        requests.lasted_ns <= timing.daemon_absent_timeout_ms * NS_PER_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daemon_is_absent_once_its_guard_has_asked_for_long_without_a_report() {
        let mut unreported = Unreported::default();
        let timing = Timing::default();
        let after_a_cut_ms = 10 * timing.daemon_absent_timeout_ms;
        assert!(unreported.record_request(1, 0, &timing));

        let mut times_ms = (after_a_cut_ms..).step_by(100);
        let refused_ms = times_ms.find(|ms| !unreported.record_request(1, ms * NS_PER_MS, &timing)).unwrap();
        assert_eq!(refused_ms - after_a_cut_ms, timing.daemon_absent_timeout_ms - timing.lease_ms + 100);
        assert!(unreported.record_request(2, refused_ms * NS_PER_MS, &timing));

        unreported.record_report(1);
        assert!(unreported.record_request(1, refused_ms * NS_PER_MS, &timing));
    }
}
