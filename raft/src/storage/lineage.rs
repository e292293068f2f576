//! The elections that a member's log has gone through. Two members can tell from these whether they have the same
//! history, also after their logs were cut.

use crate::type_config::C;
use openraft::EntryPayload;
use openraft::alias::EntryOf;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thermidor_model::name::UnixMs;

const ELECTIONS_MAX: usize = 128;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Election {
    term: u64,
    /// The time of the next proposal. A member whose disk was put back may win the same term again.
    at_ms: Option<UnixMs>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Lineage {
    /// The elections among several voters, by the index of the leader's first entry.
    elections: BTreeMap<u64, Election>,
    /// The index from which on all such elections are listed.
    since: Option<u64>,
    /// The last index at which the home had several voters.
    until: u64,
}

impl Lineage {
    /// Records an applied entry. `voters` is the number of voters before this entry.
    pub(crate) fn apply(&mut self, entry: &EntryOf<C>, voters: usize) {
        let index = entry.log_id.index;
        let term = entry.log_id.leader_id.term;
        self.since.get_or_insert(index);
        if voters > 1 {
            self.until = index;
        }

        match &entry.payload {
            EntryPayload::Blank if voters > 1 => {
                self.elections.insert(index, Election { term, at_ms: None });
                if self.elections.len() > ELECTIONS_MAX {
                    self.since = self.elections.pop_first().map(|(oldest, _)| oldest + 1);
                }
            }
            EntryPayload::Normal(proposal) => {
                let undated =
                    self.elections.values_mut().rev().take_while(|election| election.at_ms.is_none());
                for election in undated {
                    election.at_ms = Some(proposal.at_ms);
                }
            }
            _ => {}
        }
    }

    /// Whether this log has an election in a place where the other has something else.
    pub(crate) fn has_split_from(&self, other: &Self) -> bool {
        let is_covered = |index: u64| other.since.is_some_and(|since| (since..=other.until).contains(&index));
        let differs = |ours: &Election, theirs: &Election| {
            ours.term != theirs.term || ours.at_ms.zip(theirs.at_ms).is_some_and(|(one, two)| one != two)
        };

        let mut comparable = self.elections.iter().filter(|(index, _)| is_covered(**index));
        comparable.any(|(index, ours)| other.elections.get(index).is_none_or(|theirs| differs(ours, theirs)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::log_entry::Logged;
    use openraft::alias::{LeaderIdOf, LogIdOf};
    use openraft::vote::RaftLeaderId;

    /// `E` is an election, a digit is a proposal at that time, and after `|` there is one voter. `-` was not applied.
    fn lineage(log: &str) -> Lineage {
        let mut lineage = Lineage::default();
        for (index, sign) in log.char_indices().filter(|(_, sign)| *sign != '-') {
            let text = format!(r#"{{ "at_ms": {}, "command": "EndTargets" }}"#, u64::from(sign));
            let proposal: Logged = serde_json::from_str(&text).unwrap();
            let payload = if sign == 'E' { EntryPayload::Blank } else { EntryPayload::Normal(proposal) };
            let log_id = LogIdOf::<C>::new(LeaderIdOf::<C>::new(1, 1).to_committed(), index as u64);
            lineage.apply(&EntryOf::<C> { log_id, payload }, if log[..index].contains('|') { 1 } else { 3 });
        }
        lineage
    }

    fn split(one: &str, other: &str) -> [bool; 2] {
        let one = lineage(one);
        let other = lineage(other);
        [one.has_split_from(&other), other.has_split_from(&one)]
    }

    #[test]
    fn parts_of_one_history_never_count_as_split() {
        let log = format!("E1EE23{}|E5", "E4".repeat(ELECTIONS_MAX));
        for at in 0..log.len() - 3 {
            assert_eq!(split(&log[..at], &log), [false; 2], "it is behind, at {at}");
            assert_eq!(
                split(&("-".repeat(at) + &log[at..]), &log[..9]),
                [false; 2],
                "it was upgraded at {at}"
            );
        }
    }

    #[test]
    fn an_election_that_the_other_log_lacks_is_a_split() {
        assert_eq!(split("E1E7", "E12|E3"), [true, false]);
        assert_eq!(split("E1E7", "E1E2|3"), [true, true]);
    }
}
