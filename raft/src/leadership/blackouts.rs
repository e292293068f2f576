//! What a leader knows of blackouts. The signs of a working leader are recorded where they arise: in
//! [`follow`](super::follow) for a leader, and in [`previous_leaders`](super::previous_leaders) for the others.

use crate::leadership::Leadership;
use crate::node::Node;
use thermidor_host::clock::boottime_ns;
use thermidor_model::lease::Connectivity;

impl Node {
    /// Returns how far the leader can take a member's silence for a failure.
    pub fn connectivity(&self, leadership: &Leadership) -> Connectivity {
        let blackouts = self.0.blackouts.lock();
        blackouts.connectivity(leadership.since_boottime_ns, leadership.is_only_voter(), boottime_ns())
    }

    /// Returns when the leader's last blackout ended, or else when its leadership began, in ns of CLOCK_BOOTTIME.
    pub fn resumed_ns(&self, leadership: &Leadership) -> u64 {
        self.0.blackouts.lock().resumed_ns(leadership.since_boottime_ns)
    }

    /// Records that a home's only voter runs and has its link. No majority acknowledges an only voter, so it calls this
    /// several times in each lease.
    pub fn record_only_voter_connected(&self, leadership: &Leadership) {
        self.0.blackouts.lock().record_leading(leadership.since_boottime_ns, boottime_ns(), true);
    }
}
