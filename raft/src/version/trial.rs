//! A member whose program is newer than its state is on trial. It takes part in elections and settles the end of the
//! old log, but adds nothing to it that the old program could not read. The trial ends when the home commits a `Begin`.

use super::{Version, VersionFile};
use crate::identity::Identity;
use crate::node::{Node, decode, encode};
use crate::rpc::connection::{Lane, RequestError};
use crate::rpc::connection_pool::ConnectionPool;
use crate::rpc::member_calls::CallError;
use bytes::Bytes;
use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;
use thermidor_host::slowness;
use thermidor_model::NodeId;
use tokio::time::{Instant, sleep, timeout};

/// The request for a member's [`Standing`]. Every version answers it.
pub(crate) const VERB: &str = "home/version";
/// Why a member on trial refuses a request.
pub(crate) const ON_TRIAL: &str = "the home is switching to a new version";

/// The time between two queries to members that are not known to have the home's version.
const QUERY_INTERVAL: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The time between two checks of a trial, during which no service runs.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How far a member is with its version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    pub version: Version,
    /// The member's daemon has found that it can run this version.
    pub is_ready: bool,
    /// The member knows that the home has begun with this version. There is no way back then.
    pub has_begun: bool,
}

impl Node {
    pub fn version(&self) -> Version {
        self.identity().version
    }

    /// False while this member is on trial. It refuses all proposals then, and all calls but those for the upgrade.
    pub fn has_begun(&self) -> bool {
        *self.0.has_begun.borrow()
    }

    /// Waits for the end of the trial, if there is one.
    pub async fn wait_until_begun(&self) {
        // The wait can't fail, because this member has the sender.
        drop(self.0.has_begun.subscribe().wait_for(|has_begun| *has_begun).await);
    }

    /// Lets the home begin with this version, as far as this member is concerned.
    pub fn set_ready_to_begin(&self) {
        self.0.is_ready.store(true, Ordering::Relaxed);
    }

    /// Asks a member of any version for its upgrade status. Returns `None` if the member runs 0.2.0 or an earlier
    /// release, or refuses this member.
    pub async fn standing(&self, member: NodeId, deadline: Instant) -> Result<Option<Standing>, CallError> {
        if member == self.id() {
            Ok(Some(own_standing(self)))
        } else {
            Ok(query_standing(self.pool(), member, deadline).await?)
        }
    }

    /// On the leader: the members that answer with an older version than the home's.
    pub fn older_members(&self) -> BTreeSet<NodeId> {
        self.0.older_members.borrow().clone()
    }
}

fn own_standing(node: &Node) -> Standing {
    let has_begun = node.has_begun();
    let is_ready = has_begun || node.0.is_ready.load(Ordering::Relaxed);
    Standing { version: node.version(), is_ready, has_begun }
}

pub(crate) fn handle_request(node: &Node) -> Result<Bytes, RequestError> {
    encode(&own_standing(node))
}

pub(crate) async fn query_standing(
    pool: &ConnectionPool,
    member: NodeId,
    deadline: Instant,
) -> Result<Option<Standing>, RequestError> {
    match pool.call(member, Lane::App, VERB, Bytes::new(), deadline).await {
        Ok(response) => decode(&response).map(Some),
        Err(RequestError::Failed(_)) => Ok(None),
        Err(e) => Err(e),
    }
}

/// Returns the members that must be ready. They are read once, at the start: a switcher that gives up changes the file
/// first, and ends the daemon afterwards.
pub(crate) fn participants(data: &Path, identity: &Identity) -> io::Result<BTreeSet<NodeId>> {
    let file = VersionFile::read(data)?.filter(|file| file.version == identity.version);
    Ok(file.into_iter().flat_map(|file| file.participants).chain([identity.node()]).collect())
}

/// Leads through the trial, and then watches for members that return with an older version.
pub(crate) async fn follow(node: Node, participants: BTreeSet<NodeId>) {
    while !node.has_begun() {
        let step = if node.0.machine.version() == node.version() {
            finish(&node).await
        } else {
            begin_if_ready(&node, &participants).await
        };
        if let Err(e) = step {
            tracing::warn!(error = %e, "the home can't begin with this version yet");
        }
        sleep(POLL_INTERVAL).await;
    }
    watch_for_older_members(&node).await;
}

/// Proposes the `Begin` once all participants are ready, if this member leads.
async fn begin_if_ready(node: &Node, participants: &BTreeSet<NodeId>) -> io::Result<()> {
    if !node.leadership().borrow().is_me {
        return Ok(());
    }

    let deadline = Instant::now() + slowness::stretched(REQUEST_TIMEOUT);
    let standings = join_all(participants.iter().map(|member| node.standing(*member, deadline))).await;
    let is_ready = |standing: Standing| standing.version == node.version() && standing.is_ready;
    if !standings.into_iter().all(|response| response.is_ok_and(|standing| standing.is_some_and(is_ready))) {
        return Ok(());
    }

    // Once a leader has applied its own first entry, the state can't change during its term.
    let settled = {
        let metrics = node.raft().metrics();
        let metrics = metrics.borrow_watched();
        metrics.last_applied.filter(|applied| {
            Some(applied.index) == metrics.last_log_index && applied.leader_id.term == metrics.current_term
        })
    };
    let Some(last) = settled else { return Ok(()) };

    let begin = node.0.machine.begin_entry(last.index)?;
    tracing::info!(version = %node.version(), "all members that take part are ready: the home begins with this version");
    node.raft().write(begin).with_leader(last.leader_id).await.map_err(io::Error::other)
}

/// Ends the trial after the `Begin`. The old entries are dropped first, so that they are sent to no member that joins.
async fn finish(node: &Node) -> io::Result<()> {
    node.compact_log().await?;
    node.0.has_begun.send_replace(true);
    Ok(())
}

/// Keeps the set of members with an older version up to date, until this member stops. Only the leader asks.
async fn watch_for_older_members(node: &Node) {
    let mut leadership = node.leadership();
    let mut up_to_date = BTreeSet::new();
    loop {
        if leadership.borrow_and_update().is_me {
            node.0.older_members.send_replace(find_older(node, &mut up_to_date).await);
        } else {
            up_to_date.clear();
            node.0.older_members.send_replace(BTreeSet::new());
        }
        if let Ok(Err(_)) = timeout(QUERY_INTERVAL, leadership.changed()).await {
            return;
        }
    }
}

/// Asks the members that are not in `up_to_date` yet.
async fn find_older(node: &Node, up_to_date: &mut BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let members: BTreeSet<NodeId> = node.state().borrow().members.keys().copied().collect();
    let deadline = Instant::now() + slowness::stretched(REQUEST_TIMEOUT);
    let queries =
        members.difference(up_to_date).map(|id| async move { (*id, node.standing(*id, deadline).await) });

    let mut older = BTreeSet::new();
    for (id, response) in join_all(queries).await {
        match response {
            Ok(Some(standing)) if standing.version >= node.version() && standing.has_begun => {
                up_to_date.insert(id);
            }
            Ok(standing) if standing.is_none_or(|standing| standing.version < node.version()) => {
                older.insert(id);
            }
            // The member is off, busy or on trial, and is asked again.
            _ => {}
        }
    }
    older
}
