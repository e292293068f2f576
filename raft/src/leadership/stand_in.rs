//! Answers for the [stand-in](thermidor_model::tie_breaker) on the member that has won its round, its *player*.
//!
//! The stand-in stores nothing: its vote and its log are those on its player's disk. No other member ever reaches it.

use crate::codec;
use crate::leadership::{rolled_back_disk, split_home};
use crate::node::Node;
use crate::storage::disk_reserve::Reserve;
use crate::type_config::C;
use openraft::alias::{LogIdOf, VoteOf};
use openraft::raft::{FlushPoint, VoteRequest, VoteResponse};
use parking_lot::Mutex;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thermidor_host::durable_file;
use thermidor_model::NodeId;
use thermidor_model::tie_breaker::round_of;
use tokio::sync::watch;

pub(crate) fn is_stand_in(voter: NodeId) -> bool {
    round_of(voter).is_some()
}

fn is_played(voter: NodeId, won: Option<u64>) -> bool {
    won.is_some_and(|round| round_of(voter) == Some(round))
}

#[derive(Debug, thiserror::Error)]
#[error("nobody answers for the stand-in here")]
pub(crate) struct NoAnswer;

/// What the stand-in knows of this member.
struct Player {
    flushed: Option<FlushPoint<C>>,
    /// See [`learn_committed`](super::rolled_back_disk::learn_committed).
    committed_elsewhere: u64,
}

impl Player {
    fn has_flushed(&self, vote: VoteOf<C>, last: Option<LogIdOf<C>>) -> bool {
        self.flushed.as_ref().is_some_and(|flushed| flushed.vote == vote && flushed.last_log_id >= last)
    }
}

/// The tie-breaker's stand-in, as far as this member answers for it. Clones share it.
#[derive(Clone)]
pub(crate) struct StandIn {
    /// The file of the last won round. It is locked while the file is written.
    file: Arc<Mutex<PathBuf>>,
    /// The last round that this member has won, as it is in the file.
    won: watch::Sender<Option<u64>>,
    /// `None` until [`play`] has begun.
    player: watch::Sender<Option<Player>>,
}

impl StandIn {
    /// The file is in Raft's folder, so that `rescue`, `recover` and `join` drop it with the log.
    pub(crate) fn open(raft_dir: &Path) -> io::Result<Self> {
        let file = raft_dir.join("won-round");
        let won: Option<u64> =
            durable_file::read_if_there(&file)?.map(|bytes| codec::decode(&bytes)).transpose()?;
        Ok(Self {
            file: Arc::new(Mutex::new(file)),
            won: watch::Sender::new(won),
            player: watch::Sender::new(None),
        })
    }

    /// Stores a win, and blocks meanwhile. A late win of an earlier round does not replace a later one.
    pub(crate) fn store_win(&self, round: u64, reserve: &Reserve) -> io::Result<()> {
        let file = self.file.lock();
        if *self.won.borrow() >= Some(round) {
            return Ok(());
        }

        let bytes = codec::encode(&round)?;
        reserve.write_with_reserve(|| durable_file::write_atomic(&file, &bytes))?;
        self.won.send_replace(Some(round));
        Ok(())
    }

    pub(crate) fn is_played(&self, voter: NodeId) -> bool {
        is_played(voter, *self.won.borrow())
    }

    /// Returns once this member has won that stand-in's round.
    pub(crate) async fn played(&self, voter: NodeId) {
        // The wait can't fail, because `self` has the sender.
        drop(self.won.subscribe().wait_for(|won| is_played(voter, *won)).await);
    }

    /// Answers a request for a vote or a pre-vote. openraft asks for a vote only once it has flushed its own.
    pub(crate) fn vote(&self, voter: NodeId, request: &VoteRequest<C>) -> Result<VoteResponse<C>, NoAnswer> {
        let index = request.last_log_id.map_or(0, |id| id.index);
        let is_electable =
            self.player.borrow().as_ref().is_some_and(|player| index >= player.committed_elsewhere);
        if !is_electable || !self.is_played(voter) {
            return Err(NoAnswer);
        }
        Ok(VoteResponse::new(request.vote, request.last_log_id, true))
    }

    /// Returns once the stand-in has this leader's log up to `last`, which may be never. If it confirmed more than its
    /// player has flushed, it could commit an entry with the loser that the winner then loses in a power cut.
    pub(crate) async fn confirm(&self, voter: NodeId, vote: VoteOf<C>, last: Option<LogIdOf<C>>) {
        self.played(voter).await;
        let has_flushed =
            |player: &Option<Player>| player.as_ref().is_some_and(|player| player.has_flushed(vote, last));
        // The wait can't fail, because `self` has the sender.
        drop(self.player.subscribe().wait_for(has_flushed).await);
    }
}

/// Reports to the stand-in what this member has flushed, and acts on each win. Runs from when this member may vote, and
/// has asked the others what they have committed, until consensus stops.
pub(crate) async fn play(node: Node) {
    if split_home::has_stopped(&node) {
        return;
    }

    let committed_elsewhere = *node.0.committed_elsewhere.borrow();
    let mut leadership = node.leadership();
    let mut progress = node.raft().watch_log_progress();
    let mut won = node.0.stand_in.won.subscribe();
    // The win may be from before the start.
    won.mark_changed();

    loop {
        let is_armed = leadership.borrow_and_update().voters.iter().copied().any(is_stand_in);
        node.0.stand_in.player.send_replace(Some(Player { flushed: progress.get(), committed_elsewhere }));
        let is_running = tokio::select! {
            changed = progress.changed(), if is_armed => changed.is_ok(),
            changed = leadership.changed() => changed.is_ok(),
            changed = won.changed() => changed.is_ok() && use_win(&node).await,
        };
        if !is_running {
            return;
        }
    }
}

/// Triggers a heartbeat and an election, which saves the wait for a timer. openraft ignores whichever of the two does
/// not fit this member's role. Returns false if consensus has stopped.
async fn use_win(node: &Node) -> bool {
    if !node.plays_stand_in() || rolled_back_disk::is_behind(node) {
        return true;
    }

    // The response to the heartbeat ends a silence that `check_quorum` has begun.
    if node.raft().trigger().heartbeat().await.is_err() {
        return false;
    }

    // The election begins with a pre-vote, which is not held while this member has promised a leader to vote for no
    // other.
    node.raft().trigger().elect(true).await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use openraft::testing::log_id;
    use thermidor_model::tie_breaker::stand_in;

    fn winner_of(round: u64, dir: &Path) -> StandIn {
        let winner = StandIn::open(dir).unwrap();
        winner.store_win(round, &Reserve::open(dir).unwrap()).unwrap();
        winner
    }

    fn entry(index: u64) -> Option<LogIdOf<C>> {
        Some(log_id::<C>(3, 1, index))
    }

    #[test]
    fn only_the_last_round_that_was_won_is_played_also_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!StandIn::open(dir.path()).unwrap().is_played(stand_in(0)));
        for round in [1, 2, 1] {
            winner_of(round, dir.path());
        }
        let restarted = StandIn::open(dir.path()).unwrap();
        assert_eq!([1, 2, 3].map(|round| restarted.is_played(stand_in(round))), [false, true, false]);
    }

    #[test]
    fn it_confirms_only_what_its_player_has_flushed() {
        let dir = tempfile::tempdir().unwrap();
        let winner = winner_of(1, dir.path());
        let flushed = Some(FlushPoint::new(VoteOf::<C>::new_committed(3, 1), entry(7)));
        winner.player.send_replace(Some(Player { flushed, committed_elsewhere: 0 }));

        let confirms = |round, term, last| {
            let vote = VoteOf::<C>::new_committed(term, 1);
            winner.confirm(stand_in(round), vote, last).now_or_never().is_some()
        };
        assert!(confirms(1, 3, None));
        assert!(confirms(1, 3, entry(7)));
        assert!(!confirms(1, 3, entry(8)));
        assert!(!confirms(1, 2, None), "an earlier leadership");
        assert!(!confirms(2, 3, entry(7)), "another round");
    }

    #[test]
    fn it_votes_only_for_a_winner_that_has_all_that_the_others_have_committed() {
        let dir = tempfile::tempdir().unwrap();
        let winner = winner_of(1, dir.path());
        let grants = |round, index| {
            let request = VoteRequest::<C>::new(VoteOf::<C>::new(4, 1), entry(index));
            winner.vote(stand_in(round), &request).is_ok_and(|response| response.vote_granted)
        };
        assert!(!grants(1, 7), "the others were not asked yet");

        winner.player.send_replace(Some(Player { flushed: None, committed_elsewhere: 7 }));
        assert_eq!([grants(1, 7), grants(1, 6), grants(2, 7)], [true, false, false]);
    }
}
