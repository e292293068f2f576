//! A home's only voter can't tell a blackout by its lost majority. It goes by whether it has run, and by its carrier.

use super::Leader;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use thermidor_host::clock::boottime_ns;
use thermidor_model::lease::PAUSE_MAX;
use thermidor_model::timing::Timing;
use thermidor_model::{NodeId, State};
use thermidor_network::floating_address::Netlink;
use thermidor_raft::Leadership;
use thermidor_worker::{Stopped, Worker};
use tokio::sync::watch;
use tracing::debug;

/// How often the only voter checks within the length of a lease.
const CHECKS_PER_LEASE: u64 = 4;

/// Records that the only voter runs and has its link. It only waits while this member is not the only voter.
pub(super) struct OwnLinkMonitor {
    leader: Leader,
    changes: watch::Receiver<Leadership>,
    is_only_voter: bool,
}

impl OwnLinkMonitor {
    pub(super) fn new(leader: Leader) -> Self {
        Self { changes: leader.node.leadership(), is_only_voter: false, leader }
    }
}

impl Worker for OwnLinkMonitor {
    fn name(&self) -> &'static str {
        "leader-own-link"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let leadership = self.changes.borrow_and_update().clone();
        self.is_only_voter = leadership.is_only_voter();
        if self.is_only_voter && !self.leader.is_link_down(&leadership).await {
            self.leader.node.record_only_voter_connected(&leadership);
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        if !self.is_only_voter {
            return Ok(self.changes.changed().await?);
        }

        let lease_ms = self.leader.node.state().borrow().timing.lease_ms;
        tokio::time::sleep(Timing::ms(lease_ms / CHECKS_PER_LEASE)).await;
        // This fails once the member has stopped.
        self.changes.has_changed()?;
        Ok(())
    }
}

impl Leader {
    pub(super) async fn is_link_down(&self, leadership: &Leadership) -> bool {
        let leading_ms = boottime_ns().saturating_sub(leadership.since_boottime_ns) / 1_000_000;
        let state = self.node.state().borrow();
        if !misses_a_member(&state, self.node.id(), &self.node.silent_ms(), leading_ms) {
            return false;
        }

        match has_carrier(self.node.address().ip()).await {
            Ok(has_carrier) => !has_carrier,
            Err(e) => {
                debug!("can't find out whether this machine's link is up: {e:#}");
                false
            }
        }
    }
}

async fn has_carrier(ip: IpAddr) -> anyhow::Result<bool> {
    Ok(ip.is_loopback() || Netlink::open()?.has_carrier(ip).await?)
}

/// Whether another member is silent, and its services may still be paused. Only then does the link matter.
fn misses_a_member(state: &State, me: NodeId, silent_ms: &BTreeMap<NodeId, u64>, leading_ms: u64) -> bool {
    let missed = Timing::ms(state.timing.lease_ms / CHECKS_PER_LEASE)..PAUSE_MAX;
    let mut others = state.members.keys().filter(|node| **node != me);
    others.any(|node| missed.contains(&Timing::ms(silent_ms.get(node).copied().unwrap_or(leading_ms))))
}

#[cfg(test)]
mod tests {
    use super::super::late_answer_tests::test_leader;
    use super::*;
    use std::time::Duration;
    use thermidor_model::lease::Connectivity;
    use thermidor_model::testing::joined;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_grace_begins_with_the_round_that_finds_the_link_down_however_recent_the_last_contact() {
        let dir = tempfile::tempdir().unwrap();
        let leader = test_leader(dir.path()).await;
        let leadership = leader.node.leadership().wait_for(Leadership::is_only_voter).await.unwrap().clone();

        let is_in_grace_when_steady = async || loop {
            leader.node.record_only_voter_connected(&leadership);
            if let (observed, Connectivity::Steady) = leader.observe(&leadership).unwrap() {
                break observed.is_in_grace;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        };
        assert!(!is_in_grace_when_steady().await);

        leader.memory(&leadership).unwrap().is_link_down = true;
        assert!(is_in_grace_when_steady().await);
        leader.run_round(&leadership).await.unwrap();
        assert!(!is_in_grace_when_steady().await, "each round looks at the link again");
    }

    #[test]
    fn a_lost_link_counts_only_while_another_member_may_be_paused() {
        let misses = |silent_ms: u64| misses_a_member(&joined(2), 1, &[(2, silent_ms)].into(), 3_600_000);
        assert_eq!([50, 300, 600_000, 660_000].map(misses), [false, true, true, false]);
        assert!(misses_a_member(&joined(2), 1, &BTreeMap::new(), 5_000), "it has not answered this leader");
        assert!(!misses_a_member(&joined(1), 1, &BTreeMap::new(), 5_000), "there is no other");
    }
}
