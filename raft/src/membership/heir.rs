//! Whom a leader that has to stop offers the leadership.

use crate::node::Node;
use std::cmp::Reverse;
use thermidor_model::NodeId;

/// Another voter, as the leader knows it.
struct HeirCandidate {
    id: NodeId,
    /// The last entry that it has.
    log_index: Option<u64>,
    silent_ms: u64,
}

/// Nobody votes for an heir that lacks an entry, so the log counts before the last answer.
fn best(voters: impl Iterator<Item = HeirCandidate>, silent_max_ms: u64) -> Option<NodeId> {
    let answering = voters.filter(|voter| voter.silent_ms < silent_max_ms);
    answering.max_by_key(|voter| (voter.log_index, Reverse(voter.silent_ms))).map(|voter| voter.id)
}

impl Node {
    /// `None` unless this member leads and another voter answers.
    pub fn best_heir(&self) -> Option<NodeId> {
        let now = Some(self.leadership().borrow().clone()).filter(|now| now.is_me)?;
        let voters = self.silent_ms().into_iter().filter(|(id, _)| now.voters.contains(id));
        let candidates =
            voters.map(|(id, silent_ms)| HeirCandidate { id, log_index: self.matched_index(id), silent_ms });
        let silent_max_ms = self.state().borrow().timing.election_max_ms;
        best(candidates, silent_max_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heir(voters: [(u64, u64); 2]) -> Option<NodeId> {
        let candidate = |(id, (index, silent_ms))| HeirCandidate { id, log_index: Some(index), silent_ms };
        best((2..).zip(voters).map(candidate), 500)
    }

    #[test]
    fn the_heir_answers_and_has_most_of_the_log() {
        assert_eq!(heir([(9, 1), (10, 90)]), Some(3));
        assert_eq!(heir([(10, 1), (10, 90)]), Some(2));
        assert_eq!(heir([(9, 1), (10, 500)]), Some(2));
        assert_eq!(heir([(9, 500), (10, 500)]), None);
    }
}
