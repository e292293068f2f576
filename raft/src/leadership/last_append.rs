//! When this member last accepted a message from each leader.

use crate::type_config::C;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use thermidor_host::clock::boottime_ns;
use thermidor_model::NodeId;

/// One leadership: the term, then the leader. A later one is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub(crate) struct LeaderTerm {
    pub(crate) term: u64,
    pub(crate) leader: NodeId,
}

impl LeaderTerm {
    pub(crate) fn of(vote: &openraft::alias::VoteOf<C>) -> Self {
        Self { term: vote.leader_id.term, leader: vote.leader_id.node_id }
    }
}

/// When this member last accepted a message from a leader, or led itself. Times are in ns of CLOCK_BOOTTIME.
pub(crate) struct LastAppend(Mutex<AppendTimes>);

struct AppendTimes {
    latest: LeaderTerm,
    latest_ns: u64,
    /// When a message of any leadership before `latest` was last accepted.
    before_ns: u64,
}

impl LastAppend {
    /// Starts with the time of the member's start, since it does not know what it accepted before.
    pub(crate) fn since(started_ns: u64) -> Self {
        let latest = LeaderTerm::default();
        Self(Mutex::new(AppendTimes { latest, latest_ns: started_ns, before_ns: started_ns }))
    }

    /// Records a leader's message. Must be called before the message is accepted.
    pub(crate) fn record(&self, leader_term: LeaderTerm, now_ns: u64) {
        let mut last = self.0.lock();
        if leader_term > last.latest {
            last.before_ns = last.before_ns.max(last.latest_ns);
            last.latest = leader_term;
            last.latest_ns = now_ns;
        } else if leader_term == last.latest {
            last.latest_ns = last.latest_ns.max(now_ns);
        } else {
            last.before_ns = last.before_ns.max(now_ns);
        }
    }

    /// How long this member has accepted no message from any leader.
    pub(crate) fn silence(&self) -> Duration {
        let last = self.0.lock();
        Duration::from_nanos(boottime_ns().saturating_sub(last.latest_ns.max(last.before_ns)))
    }

    /// When this member last accepted a message from any leader before this one.
    pub(crate) fn last_before(&self, leader_term: LeaderTerm) -> u64 {
        let last = self.0.lock();
        if last.latest < leader_term { last.before_ns.max(last.latest_ns) } else { last.before_ns }
    }
}

/// When the current leadership began, and since when earlier leaders are silent.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PreviousLeaders {
    pub(crate) since_ns: u64,
    pub(crate) quiet_ns: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader_term(term: u64, leader: NodeId) -> LeaderTerm {
        LeaderTerm { term, leader }
    }

    #[test]
    fn messages_of_a_later_leader_do_not_count_for_earlier_ones() {
        let last_append = LastAppend::since(100);
        assert_eq!(last_append.last_before(leader_term(1, 1)), 100, "what was before the start is forgotten");
        last_append.record(leader_term(3, 1), 200);
        last_append.record(leader_term(3, 1), 250);
        assert_eq!(last_append.last_before(leader_term(4, 2)), 250);
        assert_eq!(
            last_append.last_before(leader_term(3, 2)),
            250,
            "two may lead in one term, one after the other"
        );

        last_append.record(leader_term(4, 2), 300);
        last_append.record(leader_term(4, 2), 400);
        assert_eq!(last_append.last_before(leader_term(4, 2)), 250);

        last_append.record(leader_term(5, 3), 500);
        assert_eq!(last_append.last_before(leader_term(5, 3)), 400);
    }

    #[test]
    fn a_late_message_of_an_earlier_leader_counts() {
        let last_append = LastAppend::since(100);
        last_append.record(leader_term(4, 2), 300);
        last_append.record(leader_term(3, 1), 350);
        assert_eq!(last_append.last_before(leader_term(4, 2)), 350);
    }
}
