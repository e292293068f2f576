//! The leader keeps the Raft group equal to the members in the state: a new member becomes a learner, until the
//! planner gives it a vote, and one that left is removed. So a join, a leave or a change of voters that a crash
//! interrupted is completed automatically.

use crate::membership::voters::MembershipError;
use crate::node::Node;
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_model::NodeId;
use tokio::time::{Instant, timeout};

/// The longest time between two comparisons on the leader.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest that one change may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The difference between the home's members and the Raft group.
#[derive(Debug, PartialEq, Eq)]
struct Difference {
    missing: Vec<NodeId>,
    gone: BTreeSet<NodeId>,
}

/// A voter that is no longer a member stays in the group until the planner takes its vote.
fn difference(members: &BTreeSet<NodeId>, group: &BTreeSet<NodeId>, voters: &BTreeSet<NodeId>) -> Difference {
    Difference {
        missing: members.difference(group).copied().collect(),
        gone: group.iter().filter(|id| !members.contains(id) && !voters.contains(id)).copied().collect(),
    }
}

/// Runs until the member stops.
pub(crate) async fn follow(node: Node) {
    let mut state = node.state();
    let mut leadership = node.leadership();
    loop {
        let leads = leadership.borrow_and_update().is_me;
        let members: BTreeSet<NodeId> = state.borrow_and_update().members.keys().copied().collect();
        if leads
            && !members.is_empty()
            && let Err(e) = update_group(&node, &members).await
        {
            tracing::debug!(error = %e, "can't update the Raft group to the home's members yet");
        }

        let change = async {
            tokio::select! {
                changed = state.changed() => changed.is_ok(),
                changed = leadership.changed() => changed.is_ok(),
            }
        };
        let wait = if leads { POLL_INTERVAL } else { Duration::MAX };
        if timeout(wait, change).await == Ok(false) {
            return;
        }
    }
}

async fn update_group(node: &Node, members: &BTreeSet<NodeId>) -> Result<(), MembershipError> {
    // Whoever holds the lock is changing the voters, or has the next leader do this.
    if let Ok(_membership_guard) = node.membership_lock().try_lock() {
        node.finish_change(Instant::now() + CHANGE_TIMEOUT).await?;
    }

    let (group, voters) = {
        let metrics = node.raft().metrics();
        let metrics = metrics.borrow_watched();
        let group: BTreeSet<NodeId> = metrics.membership_config.nodes().map(|(id, _)| *id).collect();
        (group, metrics.membership_config.voter_ids().collect())
    };
    let Difference { missing, gone } = difference(members, &group, &voters);
    if missing.is_empty() && gone.is_empty() {
        return Ok(());
    }

    let _membership_guard = node.membership_lock().lock().await;
    for id in missing {
        node.add_learner(id, Instant::now() + CHANGE_TIMEOUT).await?;
        tracing::info!(member = id, "added to the Raft group");
    }
    if !gone.is_empty() {
        node.change(ChangeMembers::RemoveNodes(gone.clone()), Instant::now() + CHANGE_TIMEOUT).await?;
        tracing::info!(members = ?gone, "removed from the Raft group");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_added_and_former_ones_removed_once_they_do_not_vote() {
        let found = difference(&[1, 2, 5].into(), &[1, 2, 3, 4].into(), &[1, 3].into());
        assert_eq!(found, Difference { missing: vec![5], gone: [4].into() });
    }
}
