//! Stops members that have led the home without a part of its log. That takes a disk which was put back, and which then
//! forms a majority with members that were off. Each half may have acknowledged writes, so neither is ever sent the
//! other's log.

use crate::leadership::last_append::LeaderTerm;
use crate::membership::rescue::raft_dir;
use crate::node::Node;
use crate::rpc::connection::RequestError;
use crate::storage::lineage::Lineage;
use crate::type_config::C;
use openraft::alias::LogIdOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use thermidor_host::durable_file;
use thermidor_model::{Problem, ProblemCode};
use tokio::sync::watch;

pub(crate) fn warning() -> Problem {
    let text = "the home has run as two halves, because a disk was put back to an older state. The data of both is kept";
    let hint = "run `thermidor rescue` on a radiator that was away while the home ran with that disk, then let the others \
                join again";
    Problem::new(ProblemCode::DiskRolledBack, text).advise(". ", hint)
}

/// Returns the path of the file that marks a member which has stopped. `rescue` and `join` replace its folder.
pub(crate) fn marker(data: &Path) -> PathBuf {
    raft_dir(data).join("split")
}

pub(crate) fn has_stopped(node: &Node) -> bool {
    node.0.has_split.load(Ordering::Relaxed)
}

/// Returns whether another member has another history. If this one has an election that the other lacks, its consensus
/// ends, and it takes no part after the next start.
pub(crate) fn compare(node: &Node, theirs: &Lineage) -> bool {
    let ours = node.0.machine.lineage();
    let must_stop = ours.has_split_from(theirs);
    if !must_stop && !theirs.has_split_from(&ours) {
        return false;
    }

    if node.0.rollback_warning.send_replace(Some(warning())).is_none() {
        tracing::error!("{}", warning());
    }
    if must_stop && !node.0.has_split.swap(true, Ordering::Relaxed) {
        node.spawn_on_daemon(stop(node.clone()));
    }
    true
}

/// Compares with the other histories that this member finds when it is about to send its log.
pub(crate) async fn follow(node: Node, mut other_histories: watch::Receiver<Lineage>) {
    while other_histories.changed().await.is_ok() {
        let theirs = other_histories.borrow_and_update().clone();
        compare(&node, &theirs);
    }
}

/// Refuses to replace a committed entry. A leader's election is in its lineage only once it is applied, so the
/// comparison before its first entries finds nothing. The leader compares again after this refusal.
pub(crate) fn ensure_keeps_committed(
    node: &Node,
    request: &AppendEntriesRequest<C>,
) -> Result<(), RequestError> {
    let Some(committed) = node.0.log.committed() else { return Ok(()) };
    let mut sent = request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id));
    if !sent.any(|id| contradicts(id, committed)) {
        return Ok(());
    }

    // A leader that was replaced may well have other entries, and learns of its successor from openraft.
    let vote = node.raft().metrics().borrow_watched().vote;
    if LeaderTerm::of(&request.vote) < LeaderTerm::of(&vote) {
        return Ok(());
    }
    Err(RequestError::Failed("the caller lacks an entry that the home has committed".into()))
}

/// Whether no log can have both entries. Along a log, the leaders only rise.
fn contradicts(one: LogIdOf<C>, other: LogIdOf<C>) -> bool {
    (one.index <= other.index && one > other) || (one.index >= other.index && one < other)
}

async fn stop(node: Node) {
    let file = marker(&node.0.data);
    let written = thermidor_host::threads::blocking(move || durable_file::write_atomic(&file, b"")).await;
    if let Err(e) = written {
        tracing::error!("can't record that this member takes no part any more: {e}");
    }
    if let Err(e) = node.raft().shutdown().await {
        tracing::error!("consensus did not shut down cleanly: {e}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::alias::LeaderIdOf;
    use openraft::vote::RaftLeaderId;

    #[test]
    fn entries_contradict_each_other_unless_terms_rise_with_the_index() {
        let id = |term, index| LogIdOf::<C>::new(LeaderIdOf::<C>::new(term, 1).to_committed(), index);
        for (term, index) in [(5, 10), (5, 9), (4, 9), (5, 11), (6, 11)] {
            assert!(!contradicts(id(term, index), id(5, 10)), "{term}, {index}");
        }
        for (term, index) in [(6, 10), (6, 9), (4, 10), (4, 11)] {
            assert!(contradicts(id(term, index), id(5, 10)), "{term}, {index}");
        }
    }
}
