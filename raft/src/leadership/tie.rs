//! What the daemon needs to break a tie: whether a win would help this member, and how long its partner is silent.

use crate::leadership::partner_log::Behind;
use crate::leadership::split_home;
use crate::leadership::stand_in::is_stand_in;
use crate::node::Node;
use crate::type_config::elapsed;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;
use thermidor_host::slowness::stretched;
use thermidor_host::threads;
use thermidor_model::NodeId;
use thermidor_model::tie_breaker::{round_of, stand_in};
use tokio::time::Instant;

/// A partner that stores no entry for this long counts as silent, even if it answers heartbeats.
const STANDSTILL_TIMEOUT: Duration = Duration::from_secs(3);

/// A member whose own write has taken this long claims nothing for now. It could not store a win, which would only
/// block its partner.
const OWN_WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// A round whose win lets this member lead without its partner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tie {
    pub round: u64,
    pub partner: NodeId,
    /// The time since the partner last led this member or followed it, or else since this member's start. For a partner
    /// that has stopped storing entries, it counts from the first call of [`Node::tie`] that found it so.
    pub partner_silent: Duration,
    pub is_won: bool,
}

impl Node {
    /// Returns the tie under the newest membership, committed or not. Returns `None` if there is none, or if this
    /// member could not lead anyway: its consensus has stopped, its disk hangs, or it lacks an entry that its partner
    /// has committed. Its win would only keep the partner from leading.
    pub fn tie(&self) -> Option<Tie> {
        let is_published_as_leader = self.0.leadership.borrow().is_me;
        let flushed =
            self.raft().watch_log_progress().get().and_then(|point| point.last_log_id).map(|id| id.index);
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let sets = metrics.membership_config.membership().get_joint_config();
        let (round, partner) = round_and_partner(sets, self.id())?;

        let is_won = self.0.stand_in.is_played(stand_in(round));
        let has_stopped = metrics.running_state.is_err() || split_home::has_stopped(self);
        let gives_way = !is_won && self.0.log.write_duration() > stretched(OWN_WRITE_TIMEOUT);
        let committed_elsewhere = *self.0.committed_elsewhere.borrow();
        if has_stopped || gives_way || metrics.last_log_index.unwrap_or(0) < committed_elsewhere {
            return None;
        }

        let leaderless = self.0.last_append.silence();
        let acknowledged =
            metrics.heartbeat.as_ref().and_then(|acknowledgements| *acknowledgements.get(&partner)?);
        let silence = match acknowledged {
            Some(at) => elapsed(&at).min(leaderless),
            // This member has just given way to its partner, and the end of its leadership is not recorded yet.
            None if is_published_as_leader && metrics.state != ServerState::Leader => Duration::ZERO,
            None => leaderless,
        };

        // Only a leader replicates.
        let matched = metrics.replication.as_ref().and_then(|all| all.get(&partner).copied());
        let behind = matched
            .map(|entry| Behind { term: metrics.current_term, round, matched: entry.map(|id| id.index) })
            .filter(|position| position.matched < flushed);
        let standstill = self.0.partner_log.lock().observe(behind, Instant::now());
        let partner_silent =
            if standstill < stretched(STANDSTILL_TIMEOUT) { silence } else { silence.max(standstill) };
        Some(Tie { round, partner, partner_silent, is_won })
    }

    /// Stores that this member has won the round at the tie-breaker's place. From then on it answers for that round's
    /// stand-in, also after a restart. **At most one member may ever call this for a round.**
    pub async fn win_round(&self, round: u64) -> io::Result<()> {
        let stand_in = self.0.stand_in.clone();
        let reserve = self.reserve().clone();
        threads::blocking(move || stand_in.store_win(round, &reserve)).await
    }

    /// Whether one of the voters is a stand-in for which this member answers.
    pub fn plays_stand_in(&self) -> bool {
        let membership = self.raft().metrics().borrow_watched().membership_config.clone();
        let mut voters = membership.voter_ids();
        voters.any(|voter| self.0.stand_in.is_played(voter))
    }
}

/// The round in which this member's partner could take over.
pub(super) fn partners_round(sets: &[BTreeSet<NodeId>], me: NodeId) -> Option<u64> {
    let mut others = sets.iter().flatten().filter(|id| **id != me && !is_stand_in(**id));
    others.find_map(|id| round_and_partner(sets, *id)).map(|(round, _)| round)
}

/// The round whose stand-in forms a majority of every set with this member.
fn round_and_partner(sets: &[BTreeSet<NodeId>], me: NodeId) -> Option<(u64, NodeId)> {
    sets.iter().find_map(|set| {
        let round = set.iter().copied().find_map(round_of)?;
        let partner = set.iter().copied().find(|id| *id != me && !is_stand_in(*id))?;
        let together = BTreeSet::from([me, stand_in(round)]);
        let is_enough = sets.iter().all(|set| set.intersection(&together).count() * 2 > set.len());
        is_enough.then_some((round, partner))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_has_a_tie_only_if_a_win_gives_it_a_majority_of_every_set() {
        let armed = |round| BTreeSet::from([1, 2, stand_in(round)]);
        let cases = [
            (vec![armed(7)], [Some((7, 2)), Some((7, 1)), None]),
            (vec![BTreeSet::from([1]), armed(7)], [Some((7, 2)), None, None]),
            (vec![armed(7), BTreeSet::from([2])], [None, Some((7, 1)), None]),
            (vec![armed(7), armed(8)], [None; 3]),
            (vec![armed(7), BTreeSet::from([1, 2, 3])], [None; 3]),
            (vec![BTreeSet::from([1, 2, 3])], [None; 3]),
        ];
        for (sets, expected) in cases {
            assert_eq!([1, 2, 3].map(|me| round_and_partner(&sets, me)), expected, "{sets:?}");
            assert_eq!(partners_round(&sets, 1), expected[1].map(|(round, _)| round), "{sets:?}");
        }
    }
}
