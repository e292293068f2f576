//! A leader that no majority answers stops sending for a while, so that the others can elect a new one (etcd calls this
//! CheckQuorum). Without this, if its messages arrive but the answers are lost, the others would follow it for ever.
//! openraft has such a mechanism (`quorum_loss_probe_interval`), but it starts too early: a leader that was frozen for
//! 400 ms would stop sending before it could receive an answer again.
//!
//! A leader whose daemon hangs stops sending too: it would plan no failover and accept no connection. So does one
//! whose disk hangs while a stand-in votes, because every commit needs that disk until the partner has won the round.

use crate::leadership::stand_in::StandIn;
use crate::leadership::tie::partners_round;
use crate::storage::log_store::LogStore;
use crate::type_config::Raft;
use crate::type_config::elapsed;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use thermidor_host::slowness::stretched;
use thermidor_model::tie_breaker::stand_in;
use thermidor_model::timing::Timing;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// How often a silent leader checks whether it has received answers or lost its leadership.
const SILENT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A disk hangs once a write has taken this long. Giving way may restart the leader's services, so a disk that is
/// merely busy must not count.
const HUNG_WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether this member is a leader that has stopped sending.
#[derive(Clone, Default)]
pub(crate) struct Silenced(Arc<AtomicBool>);

impl Silenced {
    pub(crate) fn is_silent(&self) -> bool {
        self.0.load(Relaxed)
    }
}

/// When a leader is silent.
#[derive(Clone, Copy)]
struct CheckQuorumTiming {
    /// How long a leader goes on without an answer from a majority.
    quorum_timeout: Duration,
    /// After the timeout the leader is silent for this long, sends for this long, and so on. An election fits into it.
    period: Duration,
    /// A daemon that has not run a new task for this long hangs.
    daemon_timeout: Duration,
}

impl CheckQuorumTiming {
    fn of(timing: &Timing) -> Self {
        Self {
            quorum_timeout: Duration::from_millis(timing.election_max_ms * 2),
            period: Duration::from_millis(timing.election_max_ms * 2 + timing.election_min_ms),
            daemon_timeout: Duration::from_millis(timing.election_max_ms * 3),
        }
    }

    /// Whether a leader is silent at this time after the last answer, and how long that lasts.
    fn at(&self, unanswered: Duration) -> (bool, Duration) {
        let Some(overdue) = unanswered.checked_sub(self.quorum_timeout) else {
            return (false, self.quorum_timeout - unanswered);
        };

        let period = self.period.as_nanos().max(1);
        let remaining = period - overdue.as_nanos() % period;
        let remaining = Duration::from_nanos(u64::try_from(remaining).unwrap_or(u64::MAX));
        ((overdue.as_nanos() / period).is_multiple_of(2), remaining)
    }
}

/// Checks that the daemon's runtime makes progress, by spawning empty tasks on it, one at a time.
struct DaemonProbe {
    runtime: Handle,
    last: Option<(JoinHandle<()>, Instant)>,
}

impl DaemonProbe {
    /// Returns how long the last task has waited to run. If it has run, the next one is spawned.
    fn current_wait(&mut self) -> Duration {
        self.last.take_if(|(task, _)| task.is_finished());
        let (_, since) = self.last.get_or_insert_with(|| (self.runtime.spawn(async {}), Instant::now()));
        since.elapsed()
    }
}

/// What the check needs to know of the member's disk.
pub(crate) struct OwnDisk {
    pub log: LogStore,
    pub stand_in: StandIn,
}

impl OwnDisk {
    /// Whether the disk hangs during a round that the partner may still win.
    fn blocks_round(&self, raft: &Raft) -> bool {
        if self.log.write_duration() < stretched(HUNG_WRITE_TIMEOUT) {
            return false;
        }

        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let round = partners_round(metrics.membership_config.membership().get_joint_config(), metrics.id);
        round.is_some_and(|round| !self.stand_in.is_played(stand_in(round)))
    }
}

/// Starts the check; it runs until the member stops.
pub(crate) fn start(
    raft: Raft,
    timing: &Timing,
    daemon: Handle,
    disk: OwnDisk,
    stop: CancellationToken,
) -> Silenced {
    let silenced = Silenced::default();
    let probe = DaemonProbe { runtime: daemon, last: None };
    let watching = watch(raft, CheckQuorumTiming::of(timing), probe, disk, silenced.clone());
    tokio::spawn(stop.run_until_cancelled_owned(watching));
    silenced
}

async fn watch(
    raft: Raft,
    timing: CheckQuorumTiming,
    mut probe: DaemonProbe,
    disk: OwnDisk,
    silenced: Silenced,
) {
    let metrics = raft.metrics();
    let mut server = raft.server_metrics();
    // This holds the term in which this member leads, and since when.
    let mut leading_since: Option<(u64, Instant)> = None;
    loop {
        let unanswered = {
            let current = metrics.borrow_watched();
            let has_other_voters = current.membership_config.voter_ids().any(|id| id != current.id);
            if current.state == ServerState::Leader && has_other_voters {
                let began = match leading_since {
                    Some((term, began)) if term == current.current_term => began,
                    _ => Instant::now(),
                };
                leading_since = Some((current.current_term, began));
                let answered = current.last_quorum_acked.map(|at| elapsed(&at));
                Some(answered.map_or(began.elapsed(), |ago| ago.min(began.elapsed())))
            } else {
                None
            }
        };

        let Some(unanswered) = unanswered else {
            leading_since = None;
            set_silenced(&silenced, None);
            if server.changed().await.is_err() {
                return;
            }
            continue;
        };

        let (is_silent, remaining) = timing.at(unanswered);
        let reason = if probe.current_wait() > timing.daemon_timeout {
            Some("the voters have a leader whose daemon hangs")
        } else if disk.blocks_round(&raft) {
            Some("the voters have a leader whose disk hangs")
        } else {
            is_silent.then_some("no majority of the voters answers this leader")
        };
        set_silenced(&silenced, reason);

        // During the silence a late answer may arrive, or another leader may be elected.
        let delay = if reason.is_some() { remaining.min(SILENT_POLL_INTERVAL) } else { remaining };
        sleep(delay).await;
    }
}

/// Silences the leader for a reason, or lets it send.
fn set_silenced(silenced: &Silenced, reason: Option<&str>) {
    match (silenced.0.swap(reason.is_some(), Relaxed), reason) {
        (false, Some(reason)) => tracing::info!("{reason}: it stops sending, so that they can elect another"),
        (true, None) => tracing::info!("this leader sends again"),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_leader_survives_a_short_freeze_and_then_allows_an_election() {
        let timing = CheckQuorumTiming::of(&Timing::default());
        assert_eq!(timing.at(ms(0)), (false, ms(600)));
        assert_eq!(timing.at(ms(450)), (false, ms(150)), "frozen for 400 ms, and a heartbeat");
        assert_eq!(timing.at(ms(600)), (true, ms(750)));
        assert_eq!(timing.at(ms(1349)), (true, ms(1)));
        assert_eq!(timing.at(ms(1350)), (false, ms(750)), "perhaps it is answered again");
        assert_eq!(timing.at(ms(2100)), (true, ms(750)));
    }

    #[test]
    fn a_silence_is_longer_than_an_election_takes() {
        let timing = Timing::default();
        // A follower waits for a lease and a random time, which ends at election_max_ms.
        assert!(CheckQuorumTiming::of(&timing).period >= ms(timing.election_max_ms * 2));
    }
}
