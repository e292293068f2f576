//! Keeps time for openraft. Its own timer ticks five times in each heartbeat interval, only to see whether a heartbeat
//! or an election is due. Here it runs only while an election may be, and heartbeats are sent when they are due.

use crate::leadership::check_quorum::Silenced;
use crate::leadership::last_append::LastAppend;
use crate::type_config::Raft;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::timing::Timing;
use tokio::time::{Instant, sleep_until};

/// How much longer a member that does not lead needs no ticks, after this `silence` of all leaders.
///
/// openraft stands for election no sooner than `election_min_ms` after a leader's message, and its first tick comes
/// within a quarter of a heartbeat interval. The only voter stands at once, whoever it hears.
fn rest(timing: &Timing, silence: Duration, is_only_voter: bool) -> Option<Duration> {
    let whole = Timing::ms(timing.election_min_ms).saturating_sub(Timing::ms(timing.heartbeat_ms) / 4);
    (!is_only_voter && silence < whole).then(|| whole - silence)
}

/// Runs until consensus stops.
pub(crate) async fn follow(raft: Raft, timing: Timing, taken: Arc<LastAppend>, muted: Silenced) {
    // They change with each message of a leader, which so puts the timer off before it wakes the thread.
    let mut metrics = raft.metrics();
    // A leader has only its next heartbeat to wait for, and the end of its leadership.
    let mut server = raft.server_metrics();
    let mut heartbeat_at = Instant::now();
    loop {
        let (leads, is_only_voter) = {
            let seen = metrics.borrow_and_update();
            (seen.state == ServerState::Leader, seen.membership_config.voter_ids().eq([seen.id]))
        };
        let now = Instant::now();
        if leads && now >= heartbeat_at {
            heartbeat_at = now + Timing::ms(timing.heartbeat_ms);
            if !muted.is_silent() && raft.trigger().heartbeat().await.is_err() {
                return;
            }
        }
        let due = match leads {
            true => Some(heartbeat_at),
            false => rest(&timing, taken.silence(), is_only_voter).map(|left| now + left),
        };
        raft.runtime_config().tick(due.is_none());
        tokio::select! {
            changed = server.changed(), if leads => if changed.is_err() { return },
            changed = metrics.changed(), if !leads => if changed.is_err() { return },
            () = sleep_until(due.unwrap_or(now)), if due.is_some() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_begin_before_an_election_can_be_due() {
        let after = |ms, is_only_voter| rest(&Timing::default(), Timing::ms(ms), is_only_voter);
        assert_eq!(after(0, false), Some(Duration::from_micros(137_500)));
        assert_eq!(after(100, false), Some(Duration::from_micros(37_500)));
        assert_eq!(after(138, false), None);
        assert_eq!(after(0, true), None, "the only voter may still hear the leader that gave it the vote");
    }
}
