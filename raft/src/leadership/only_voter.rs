//! Makes a home's only voter its leader. A leader that has given its vote away keeps leading, and openraft holds no
//! election while that leader's heartbeats arrive.

use crate::type_config::Raft;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use std::time::Duration;

/// Gives an election the time to show in the metrics, so that it is not started twice.
const ELECTION_DELAY: Duration = Duration::from_millis(200);

/// Runs from when this member may be elected until consensus stops.
pub(crate) async fn take_over(raft: Raft) {
    let mut server = raft.server_metrics();
    loop {
        let is_due = {
            let metrics = server.borrow_and_update();
            metrics.state == ServerState::Follower
                && metrics.committed_membership_config == metrics.membership_config
                && metrics.membership_config.voter_ids().eq([metrics.id])
        };

        if is_due {
            if raft.trigger().elect(false).await.is_err() {
                return;
            }
            tokio::time::sleep(ELECTION_DELAY).await;
        }
        if server.changed().await.is_err() {
            return;
        }
    }
}
