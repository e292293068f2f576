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
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay between two queries, so that a stranger with invalid certificates can't keep this member busy.
const QUERY_DELAY: Duration = Duration::from_millis(500);

/// Asks the known members about each refused certificate with an unknown number, until this member stops.
pub(crate) async fn follow(node: Node) {
    let mut newcomers = node.identity().credentials().refused_certificates();
    while newcomers.changed().await.is_ok() {
        let refused = newcomers.borrow_and_update().clone();
        if let Some((newcomer, key)) = refused
            && any_member_vouches(&node, newcomer, &key).await
        {
            tracing::info!(
                member = newcomer,
                "accepts a member that joined while this one was away: another member vouches for its key"
            );
            node.identity().credentials().vouch(newcomer, key);
        }
        tokio::time::sleep(QUERY_DELAY).await;
    }
}

/// Whether any known member confirms that this key belongs to the newcomer.
async fn any_member_vouches(node: &Node, newcomer: NodeId, key: &str) -> bool {
    let state = node.state().borrow();
    let Ok(body) = encode(&newcomer) else { return false };

    for member_id in state.keys.members.keys().filter(|id| **id != node.id()) {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let response = node.pool().call(*member_id, Lane::App, "home/key", body.clone(), deadline).await;
        let response = response.and_then(|bytes| decode::<Option<String>>(&bytes));
        match response {
            Ok(known_key) if known_key.as_deref() == Some(key) => return true,
            Ok(_) => {}
            Err(e) => {
                tracing::debug!(member = member_id, error = %e, "a member did not confirm the new key")
            }
        }
    }
    false
}

/// Returns the key by which this member knows another.
pub(crate) fn handle_request(node: &Node, body: &[u8]) -> Result<Bytes, RequestError> {
    let member: NodeId = decode(body)?;
    let key = node.state().borrow().keys.members.get(&member).cloned();
    encode(&key)
}
