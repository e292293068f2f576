//! Raises the home's feature level. During an upgrade the members run different versions of this program. What a new
//! version adds to commands and to the state is used only once every member understands it. One that is off counts too:
//! it must be able to follow the home when it returns, or it could not be upgraded from another machine.

use crate::node::{Node, decode, encode};
use crate::rpc::connection::{Lane, RequestError};
use bytes::Bytes;
use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_host::durable_file::read_if_there;
use thermidor_model::{NodeId, Outcome};
use tokio::time::{Instant, timeout};

/// The request between members: the answer is the highest level that the member understands. A member of an earlier
/// version does not know the request.
pub(crate) const VERB: &str = "home/feature-level";
/// Pause between two questions to members whose level is not known to be high enough.
const ASK_EVERY: Duration = Duration::from_secs(5);
const ANSWER_MAX: Duration = Duration::from_secs(2);
const RAISE_MAX: Duration = Duration::from_secs(10);

/// While this file is in the state folder, the member offers no higher level than the number in it. A new version is on
/// trial then, and the previous one must be able to follow the home if it is put back.
pub const LIMIT_FILE: &str = "feature-level-limit";

/// The highest level that the home may use as far as this member is concerned.
fn offered(node: &Node) -> u32 {
    let limit = match read_if_there(&node.0.data.join(LIMIT_FILE)) {
        Ok(None) => return node.feature_level(),
        Ok(Some(text)) => String::from_utf8_lossy(&text).trim().parse().ok(),
        Err(e) => {
            tracing::warn!("can't read {LIMIT_FILE}, so the home keeps its feature level: {e}");
            None
        }
    };
    limit.unwrap_or_else(|| node.state().borrow().feature_level).min(node.feature_level())
}

/// Runs until the member stops. Only the leader asks.
pub(crate) async fn follow(node: Node) {
    let mut leadership = node.leadership();
    let mut up_to_date = BTreeSet::new();
    loop {
        if leadership.borrow_and_update().is_me {
            let older = ask(&node, &mut up_to_date).await;
            raise(&node, &up_to_date).await;
            node.0.older.send_replace(older);
        } else {
            up_to_date.clear();
            node.0.older.send_replace(BTreeSet::new());
        }
        if let Ok(Err(_)) = timeout(ASK_EVERY, leadership.changed()).await {
            return;
        }
    }
}

/// Asks the members that are not in `up_to_date` yet. Returns those whose program is older than this one.
async fn ask(node: &Node, up_to_date: &mut BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let members: BTreeSet<NodeId> = node.state().borrow().members.keys().copied().collect();
    up_to_date.retain(|id| members.contains(id));
    up_to_date.insert(node.id());
    let asked = members.difference(up_to_date).map(|id| async move {
        let deadline = Instant::now() + ANSWER_MAX;
        let answer = node.pool().call(*id, Lane::App, VERB, Bytes::new(), deadline).await;
        (*id, answer)
    });
    let mut older = BTreeSet::new();
    for (id, answer) in join_all(asked).await {
        match answer.and_then(|bytes| decode::<u32>(&bytes)) {
            Ok(level) if level >= node.feature_level() => drop(up_to_date.insert(id)),
            Ok(_) | Err(RequestError::Failed(_)) => drop(older.insert(id)),
            // It is off, or busy: it counts again when it answers.
            Err(_) => {}
        }
    }
    older
}

/// Raises the level if every member understands it.
async fn raise(node: &Node, up_to_date: &BTreeSet<NodeId>) {
    let level = node.feature_level();
    // The index first: if entries are applied in between, the command is refused, and this is tried again.
    let after = node.raft().metrics().borrow_watched().last_applied.map_or(0, |id| id.index);
    let state = node.state().borrow();
    let all_do = state.members.keys().all(|id| up_to_date.contains(id));
    if state.feature_level >= level || state.home.is_none() || !all_do || offered(node) < level {
        return;
    }
    let command = state.feature_level_raised(level, after);
    match node.propose_as_leader(command, Instant::now() + RAISE_MAX).await {
        Ok(Outcome::Done) => {
            tracing::info!(level, "all members have this version: the home uses what it adds")
        }
        other => tracing::debug!(?other, "the home's feature level was not raised yet"),
    }
}

pub(crate) fn answer(node: &Node) -> Result<Bytes, RequestError> {
    encode(&offered(node))
}
