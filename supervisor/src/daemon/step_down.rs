//! A leader that is asked to stop passes the leadership on first. An election takes most of a lease, so on a busy machine
//! an upgrade or a reboot of the leader could end services on every radiator.

use std::time::Duration;
use thermidor_host::ticks::within;
use thermidor_raft::Node;
use tracing::{info, warn};

/// Returns once another voter leads, or that has taken as long as an election. Does nothing unless this member leads.
pub async fn step_down(node: &Node) {
    let Some(heir) = node.best_heir() else { return };
    let deadline = within(Duration::from_millis(2 * node.state().borrow().timing.election_max_ms));
    match node.transfer_leader(heir, deadline).await {
        Ok(()) => info!("passed the leadership on before stopping"),
        Err(e) => warn!("can't pass the leadership on, so the others will elect a leader: {e}"),
    }
}
