//! Stops members that have led the home beside its only voter. That takes a disk which was put back to a time when its
//! member still voted. Each half may have acknowledged writes, so neither is ever sent the other's log.

use crate::membership::rescue::raft_dir;
use crate::node::Node;
use crate::storage::lineage::Lineage;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use thermidor_host::durable_file;

pub(crate) const WARNING: &str = "the home has run as two halves, because a disk was put back to an older state. The data \
    of both is kept. Run `thermidor rescue` on the radiator that had the only vote when that disk was put back, then let \
    the others join again";

/// It exists on a member that has stopped. `rescue` and `join` replace its folder.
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
    if node.0.reverted.send_replace(Some(WARNING.into())).is_none() {
        tracing::error!("{WARNING}");
    }
    if must_stop && !node.0.has_split.swap(true, Ordering::Relaxed) {
        node.spawn_aside(stop(node.clone()));
    }
    true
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
