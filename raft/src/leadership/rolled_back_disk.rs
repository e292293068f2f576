//! Notices when the disk of a home's only voter was rolled back to an older state. A home of two radiators has one
//! voter, which elects itself, and entries that its log lacks would be lost. So it asks each other member how much of
//! the log that member has. If one has more, the disk here was rolled back. A member that is off is asked when it
//! returns, and is sent nothing of the log before (`awaited_members`). The same request reveals a member that has led
//! the home meanwhile (`split_home`).
//!
//! A member that is one of several voters asks once, at its start. It then votes for nobody who lacks what another
//! member has committed, not even for itself.

use crate::leadership::split_home;
use crate::node::{Node, decode, encode};
use crate::rpc::connection::{Lane, RequestError};
use crate::storage::lineage::Lineage;
use crate::type_config::C;
use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::VoteRequest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_host::slowness;
use thermidor_host::ticks::tick;
use thermidor_model::NodeId;
use thermidor_model::{Problem, ProblemCode};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The request between members of any version.
pub(crate) const VERB: &str = "home/applied";
/// How long the other members have to answer before an election. If one is off, the home starts this much later.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay between two attempts to reach a member.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How often a member with a rolled-back disk checks whether it must still wait.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A member that was silent for so long is asked again.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a member must have had no message from a leader before it looks for the reason.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(10);

/// How much of the log a member has.
#[derive(Serialize, Deserialize)]
pub(crate) struct Applied {
    /// The index of the last log entry that the member knows to be valid.
    index: u64,
    /// The member's name, since the caller may not have read its own state yet.
    name: String,
    /// If the member leads alone and still awaits the caller, the index of its last log entry before it did so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    alone_from: Option<u64>,
    /// The member's lineage; the request carries the caller's. Releases before 0.2.0 send neither.
    #[serde(default)]
    pub(crate) lineage: Lineage,
}

/// What a member answered.
enum LogStatus {
    Has(Applied),
    OtherHistory,
}

/// Returns how much of the log this member has.
pub(crate) async fn handle_request(node: &Node, from: NodeId, body: &[u8]) -> Result<Bytes, RequestError> {
    let is_split = !body.is_empty() && split_home::compare(node, &decode(body)?);
    let index = if is_split { 0 } else { committed_index(node).await.map_err(RequestError::Failed)? };

    let state = node.state().borrow();
    let name = state.members.get(&node.id()).map_or_else(|| node.id().to_string(), |m| m.name.to_string());
    let alone_from = node.awaited_members().all().get(&from).copied();
    encode(&Applied { index, name, alone_from, lineage: node.0.machine.lineage() })
}

/// Refuses a message of consensus that may come from the other half of a split home.
pub(crate) async fn ensure_same_history(node: &Node, from: NodeId) -> Result<(), RequestError> {
    let is_awaited =
        Instant::now() < node.0.votes_from + REQUEST_TIMEOUT || node.awaited_members().contains(from);
    let is_doubtful = is_awaited
        && is_only_voter(node)
        && matches!(Box::pin(query_log(node, from)).await, None | Some(LogStatus::OtherHistory));
    if is_doubtful || split_home::has_stopped(node) {
        Err(RequestError::Failed("this member may have another history than the caller".into()))
    } else {
        Ok(())
    }
}

/// The index of the last log entry that this member knows to be valid.
async fn committed_index(node: &Node) -> Result<u64, String> {
    let index = node.raft().with_raft_state(|state| state.local_committed().map(|id| id.index)).await;
    index.map(|index| index.unwrap_or(0)).map_err(|e| e.to_string())
}

/// Asks the other members what they have committed. Only a stand-in waits for the result, so a member that is off
/// delays no other election.
pub(crate) async fn learn_committed(node: Node) {
    let others = node.pool().addresses.all().into_keys().filter(|id| *id != node.id());
    let node = &node;
    let queries = others.map(|id| async move {
        // The log of a member that leads alone may be long although its disk is the older one.
        if let Some(LogStatus::Has(Applied { index, alone_from: None, .. })) = query_log(node, id).await {
            node.0.committed_elsewhere.send_modify(|known| *known = index.max(*known));
        }
    });
    futures::future::join_all(queries).await;
}

/// Refuses a candidate that lacks a committed entry. Only the vote of a disk that was rolled back could elect it, so
/// this costs no other home an election.
pub(crate) fn ensure_has_committed(node: &Node, candidate: &VoteRequest<C>) -> Result<(), RequestError> {
    let index = candidate.last_log_id.map_or(0, |id| id.index);
    if index < *node.0.committed_elsewhere.borrow() {
        return Err(RequestError::Failed("the candidate lacks an entry that the home has committed".into()));
    }
    Ok(())
}

/// Whether this member lacks an entry that another has committed.
pub(crate) fn is_behind(node: &Node) -> bool {
    let index = node.raft().metrics().borrow_watched().last_log_index.unwrap_or(0);
    index < *node.0.committed_elsewhere.borrow()
}

/// Lets this member stand for election, except while it is behind. Unless a disk was rolled back, every majority has a
/// voter that is not behind. Runs until consensus stops.
pub(crate) async fn stand_unless_behind(node: Node) {
    let mut committed = node.0.committed_elsewhere.subscribe();
    let mut metrics = node.raft().metrics();
    loop {
        let must_wait = is_behind(&node);
        node.raft().runtime_config().elect(!must_wait);
        let is_running = tokio::select! {
            changed = committed.changed() => changed.is_ok(),
            changed = metrics.changed(), if must_wait => changed.is_ok(),
        };
        if !is_running {
            return;
        }
    }
}

/// Returns once this member may stand for election.
pub(crate) async fn wait_until_electable(node: &Node) {
    if is_only_voter(node) {
        let others = node.pool().addresses.all().into_keys().filter(|id| *id != node.id());
        let index = node.raft().metrics().borrow_watched().last_log_index.unwrap_or(0);
        node.awaited_members().begin(others, index);

        while let Some(name) = query_awaited_members(node).await {
            refuse_to_lead(node, &name);
            sleep(POLL_INTERVAL).await;
        }

        if !split_home::has_stopped(node) {
            node.0.rollback_warning.send_replace(None);
        }
    } else {
        node.awaited_members().begin([], 0);
    }

    store_awaited_members(node).await;
    if split_home::has_stopped(node) {
        std::future::pending::<()>().await;
    }
}

/// Whether no other member votes. Several voters decide together which log is valid.
fn is_only_voter(node: &Node) -> bool {
    node.raft().metrics().borrow_watched().membership_config.voter_ids().eq([node.id()])
}

async fn store_awaited_members(node: &Node) {
    if let Err(e) = node.awaited_members().store().await {
        tracing::warn!("can't record which members have not answered yet: {e}");
    }
}

/// On the only voter: asks the members that are away, until each has answered. If one has a longer log than the disk
/// had at the start, this member stops: its daemon starts again, and waits in [`wait_until_electable`].
pub(crate) async fn follow(node: Node) {
    let mut awaited_at = BTreeMap::new();
    loop {
        await_silent_members(&node, &mut awaited_at);
        if node.awaited_members().is_empty() {
            tick(POLL_INTERVAL).await;
            continue;
        }

        let member_ahead = query_awaited_members(&node).await;
        if !is_only_voter(&node) {
            // Another leader may have sent the log to those members since.
            node.awaited_members().begin([], 0);
            store_awaited_members(&node).await;
        } else if let Some(name) = member_ahead {
            refuse_to_lead(&node, &name);
            if let Err(e) = node.raft().shutdown().await {
                tracing::error!("consensus did not shut down cleanly: {e}");
            }
            return;
        }

        if node.awaited_members().is_empty() && !split_home::has_stopped(&node) {
            node.0.rollback_warning.send_replace(None);
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Awaits the members that have fallen silent. `awaited_at` has when each member was last awaited, because a member
/// that has just responded needs time to acknowledge the log.
fn await_silent_members(node: &Node, awaited_at: &mut BTreeMap<NodeId, Instant>) {
    if !is_only_voter(node) {
        return;
    }

    let silent_ms = node.silent_ms();
    let timeout = slowness::stretched(SILENCE_TIMEOUT);
    for id in node.state().borrow().members.keys().filter(|id| **id != node.id()) {
        let last_awaited = awaited_at.entry(*id).or_insert_with(Instant::now);
        let is_silent = silent_ms.get(id).is_none_or(|ms| Duration::from_millis(*ms) > timeout);
        if node.awaited_members().contains(*id) || (is_silent && last_awaited.elapsed() > timeout) {
            node.awaited_members().add_silent(*id);
            *last_awaited = Instant::now();
        }
    }
}

/// Reports why nobody leads, if the only voter's disk was rolled back. This acts on a member that does not vote.
pub(crate) async fn watch_voter(node: Node) {
    loop {
        sleep(LEADERLESS_TIMEOUT).await;
        let voters: Vec<NodeId> =
            node.raft().metrics().borrow_watched().membership_config.voter_ids().collect();
        if let [voter] = voters[..]
            && voter != node.id()
        {
            let is_leaderless = node.0.last_append.silence() > LEADERLESS_TIMEOUT;
            let older = if is_leaderless { name_if_older(&node, voter).await } else { None };
            let warning = older.map(|name| {
                let text = format!(
                    "nobody leads the home, because {name}'s disk was rolled back to an older state. This radiator has \
                     the newer state"
                );
                let hint = format!("run `thermidor rescue` here, then let {name} join again");
                Problem::new(ProblemCode::DiskRolledBack, text).advise(": ", hint)
            });
            node.0.rollback_warning.send_replace(warning);
        }
    }
}

/// Returns the name of the member `id` if it has less of the log than this member.
async fn name_if_older(node: &Node, id: NodeId) -> Option<String> {
    match (query_log(node, id).await?, committed_index(node).await) {
        (LogStatus::Has(other), Ok(here)) if other.index < here => Some(other.name),
        _ => None,
    }
}

/// Reports that this member does not lead, because another has the newer state.
fn refuse_to_lead(node: &Node, name: &str) {
    let text = format!(
        "this radiator's disk was rolled back to an older state, so it does not lead the home. {name} has the newer state"
    );
    let hint = "run `thermidor rescue` there, then let this radiator join again";
    let warning = Problem::new(ProblemCode::DiskRolledBack, text).advise(": ", hint);
    if node.0.rollback_warning.send_replace(Some(warning.clone())).is_none() {
        tracing::error!("{warning}");
    }
}

/// Queries each awaited member, and returns the name of one that has more of the log than the disk here had. The others
/// that respond are no longer awaited, except for a member whose own disk is the older one.
async fn query_awaited_members(node: &Node) -> Option<String> {
    let awaited_members = node.awaited_members();
    let mut queries: JoinSet<(NodeId, u64, Option<LogStatus>)> = JoinSet::new();
    for (id, own_index) in awaited_members.all() {
        let node = node.clone();
        queries.spawn(async move { (id, own_index, query_log(&node, id).await) });
    }

    let mut member_ahead = None;
    while let Some(response) = queries.join_next().await {
        match response {
            // That member led alone with an older log, and has entries of its own now. It will stop once it has this
            // member's response.
            Ok((_, own_index, Some(LogStatus::Has(other))))
                if other.alone_from.is_some_and(|from| from < own_index) => {}
            Ok((_, own_index, Some(LogStatus::Has(other)))) if other.index > own_index => {
                member_ahead = Some(other.name)
            }
            Ok((id, _, None | Some(LogStatus::OtherHistory))) if !has_left(node, id) => {}
            Ok((id, _, _)) => {
                if let Err(e) = awaited_members.remove(id).await {
                    tracing::warn!(member = %id, "it is not sent the log yet, because its answer can't be recorded: {e}");
                }
            }
            Err(e) => tracing::error!("asking a member failed: {e}"),
        }
    }
    member_ahead
}

fn has_left(node: &Node, id: NodeId) -> bool {
    let state = node.state().borrow();
    id < state.next_node && !state.members.contains_key(&id)
}

async fn query_log(node: &Node, id: NodeId) -> Option<LogStatus> {
    let deadline = Instant::now() + slowness::stretched_less(REQUEST_TIMEOUT);
    let request = encode(&node.0.machine.lineage()).inspect_err(|e| tracing::error!("{e}")).ok()?;

    loop {
        match node.pool().call(id, Lane::App, VERB, request.clone(), deadline).await {
            Ok(response) => {
                let other: Applied = decode(&response).inspect_err(|e| tracing::error!("{e}")).ok()?;
                let is_split = split_home::compare(node, &other.lineage);
                return Some(if is_split { LogStatus::OtherHistory } else { LogStatus::Has(other) });
            }
            Err(RequestError::Lost(_)) => return None,
            // A member that refuses counts as off.
            Err(_) if Instant::now() + RETRY_DELAY < deadline => sleep(RETRY_DELAY).await,
            Err(_) => return None,
        }
    }
}
