//! The pause between the end of a lease and its renewal. The primary keeps its sessions alive, but answers
//! nothing, and begins no request, resync, scrub or change of the in-sync set.

use super::{Primary, PrimaryEffect};
use thermidor_model::lease;
use thermidor_model::timing::Timing;

/// How long a session may take to work again once its link is back: TCP repeats packets at growing intervals.
pub(super) const RECONNECT_MS: u64 = 2_000;

/// How long members keep their place after an outage of this length. A short outage is probably an election, for
/// example after a member's death, so flushes must not wait long for that member.
fn grace_ms(outage_ms: u64) -> u64 {
    lease::grace_ms(outage_ms, &Timing::default()) + outage_ms.min(RECONNECT_MS)
}

impl Primary {
    /// Whether the lease has run out, and may still be renewed.
    pub fn is_paused(&self) -> bool {
        self.paused_since_ms.is_some()
    }

    /// Sets the time. During a pause the deadline for members that may have later writes moves along, so that the
    /// pause does not use up their time.
    pub(super) fn advance_clock(&mut self, now_ms: u64) {
        let passed_ms = now_ms.saturating_sub(self.now_ms);
        if self.is_paused() && self.waits_for_members() {
            self.doubt_until_ms = self.doubt_until_ms.map(|until_ms| until_ms + passed_ms);
        }
        self.now_ms += passed_ms;
    }

    /// Pauses, resumes or fences the primary, according to its lease.
    pub(super) fn follow_lease(&mut self) {
        let until_ms = self.lease_until_ms;
        if until_ms == 0 || self.now_ms >= until_ms.saturating_add(self.limits.pause_max_ms) {
            self.fence("the lease ended".into());
        } else if self.now_ms >= until_ms && !self.fenced {
            self.paused_since_ms.get_or_insert(until_ms);
        } else if let Some(since_ms) = self.paused_since_ms.take() {
            self.resume(since_ms);
        }
    }

    /// Ends a pause: sends the replies that were held back, and gives the members time to reconnect.
    fn resume(&mut self, paused_since_ms: u64) {
        let kept = self.kept_replies.drain(..);
        self.out.extend(kept.map(|request| PrimaryEffect::Reply { request, ok: true }));

        if self.rules.restart_clocks {
            let outage_ms = self.now_ms - paused_since_ms + self.limits.lease_ms;
            let members = self.peers.iter_mut().filter(|(node, _)| self.config.in_sync.contains(node));
            for (_, peer) in members {
                peer.grace_until_ms = peer.grace_until_ms.max(self.now_ms + grace_ms(outage_ms));
            }
        }
    }
}
