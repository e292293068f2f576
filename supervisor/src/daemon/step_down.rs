//! A leader that is asked to stop passes the leadership on first. An election takes most of a lease, so on a busy machine
//! an upgrade or a reboot of the leader could end services on every radiator.

use crate::clock::within;
use std::time::Duration;
use thermidor_raft::Node;
use tracing::{info, warn};

/// Returns once another voter leads, or that has taken as long as an election. Does nothing unless this member leads.
pub async fn step_down(node: &Node) {
    let (mut leadership, state) = (node.leadership(), node.state().borrow().clone());
    let now = leadership.borrow().clone();
    let answering = node.silent_ms().into_iter().filter(|(_, ms)| *ms < state.timing.election_max_ms);
    let heir = answering.filter(|(id, _)| now.voters.contains(id)).min_by_key(|(_, ms)| *ms);
    let Some((heir, _)) = heir.filter(|_| now.is_me) else { return };
    let deadline = within(Duration::from_millis(2 * state.timing.election_max_ms));
    let transferred = node.transfer_leader(heir, deadline).await;
    // On a slow machine it may succeed after the call has given up.
    let other_leads = leadership.wait_for(|seen| seen.leader.is_some_and(|leader| leader != node.id()));
    if tokio::time::timeout_at(deadline, other_leads).await.is_ok() {
        info!("passed the leadership on before stopping");
    } else {
        warn!(?transferred, "can't pass the leadership on: the others will elect a leader");
    }
}
