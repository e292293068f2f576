//! Sends a leader's heartbeats. openraft's own timer is off, since it would also send them while
//! [`check_quorum`](super::check_quorum) has silenced the leader.

use crate::leadership::check_quorum::Silenced;
use crate::type_config::Raft;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use thermidor_model::timing::Timing;
use tokio::time::{Instant, sleep_until};

/// Sends heartbeats while this member leads and is not silenced. Runs until consensus stops.
pub(crate) async fn send(raft: Raft, timing: Timing, silenced: Silenced) {
    let mut server = raft.server_metrics();
    let mut heartbeat_at = Instant::now();
    loop {
        let leads = server.borrow_and_update().state == ServerState::Leader;
        let now = Instant::now();
        if leads && now >= heartbeat_at {
            heartbeat_at = now + Timing::ms(timing.heartbeat_ms);
            if !silenced.is_silent() && raft.trigger().heartbeat().await.is_err() {
                return;
            }
        }

        tokio::select! {
            changed = server.changed() => if changed.is_err() { return },
            () = sleep_until(heartbeat_at), if leads => {}
        }
    }
}
