//! Learns the keys of members that joined while this one was away. If the authority was replaced meanwhile, this
//! member can't verify their certificates, so a member that it knows vouches for them. Otherwise a new member that
//! leads could never send it the log.

use crate::node::{Node, decode, encode};
use crate::rpc::connection::{Lane, RequestError};
use bytes::Bytes;
use std::time::Duration;
use thermidor_model::NodeId;
use tokio::time::Instant;

/// How long one member has to answer.
const ASK_MAX: Duration = Duration::from_secs(1);
/// Pause between two inquiries, so that a stranger with invalid certificates can't keep this member busy.
const PAUSE: Duration = Duration::from_millis(500);

/// Asks the known members about each refused certificate with an unknown number, until this member stops.
pub(crate) async fn follow(node: Node) {
    let mut newcomers = node.identity().credentials().refused_certificates();
    while newcomers.changed().await.is_ok() {
        let refused = newcomers.borrow_and_update().clone();
        if let Some((newcomer, key)) = refused
            && vouched(&node, newcomer, &key).await
        {
            tracing::info!(
                member = newcomer,
                "accepts a member that joined while this one was away: another member vouches for its key"
            );
            node.identity().credentials().vouch(newcomer, key);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Whether any known member confirms that this key belongs to the newcomer.
async fn vouched(node: &Node, newcomer: NodeId, key: &str) -> bool {
    let state = node.state().borrow();
    let Ok(body) = encode(&newcomer) else { return false };
    for known in state.keys.members.keys().filter(|id| **id != node.id()) {
        let deadline = Instant::now() + ASK_MAX;
        let answer = node.pool().call(*known, Lane::App, "home/key", body.clone(), deadline).await;
        let answer = answer.and_then(|bytes| decode::<Option<String>>(&bytes));
        match answer {
            Ok(known_key) if known_key.as_deref() == Some(key) => return true,
            Ok(_) => {}
            Err(e) => {
                tracing::debug!(member = known, error = %e, "a member did not confirm the new key")
            }
        }
    }
    false
}

/// Returns the key by which this member knows another.
pub(crate) fn answer(node: &Node, body: &[u8]) -> Result<Bytes, RequestError> {
    let asked: NodeId = decode(body)?;
    let key = node.state().borrow().keys.members.get(&asked).cloned();
    encode(&key)
}
