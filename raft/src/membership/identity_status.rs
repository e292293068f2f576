//! A machine that has an identity and a token asks the token's home whether that identity still counts.

use crate::identity::Identity;
use crate::membership::join::{JoinError, request_any_member};
use crate::membership::join_token::Token;
use crate::node::{Node, Refusal, decode, encode};
use crate::rpc::connection::RequestError;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thermidor_model::NodeId;

/// The request needs no certificate: the caller's may be refused.
pub(crate) const VERB: &str = "home/standing";

#[derive(Serialize, Deserialize)]
struct IdentityRequest {
    node: NodeId,
    /// The BLAKE3 hash of the machine's public key, in hex.
    key: String,
}

#[derive(Serialize, Deserialize)]
struct IdentityResponse {
    generation: u64,
    /// The home has a member with this number and this key.
    is_member: bool,
    /// The home had a member with this number.
    has_left: bool,
}

/// The status of a machine's identity, as a home reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdentityStatus {
    Member,
    Refused(Refusal),
    /// The home that was asked is another one, or does not know.
    Unknown,
}

impl IdentityResponse {
    /// Numbers and generations of another home mean nothing for this identity.
    fn status(&self, own_generation: u64, is_own_home: bool) -> IdentityStatus {
        match self.generation {
            generation if generation == own_generation && self.is_member => IdentityStatus::Member,
            generation if !is_own_home || generation < own_generation => IdentityStatus::Unknown,
            generation if generation > own_generation => IdentityStatus::Refused(Refusal::Outdated),
            _ if self.has_left => IdentityStatus::Refused(Refusal::Left),
            _ => IdentityStatus::Unknown,
        }
    }
}

/// Asks the home of a token about this identity. The token is not used up, and its secret is not sent.
pub async fn identity_status(identity: &Identity, token: &Token) -> Result<IdentityStatus, JoinError> {
    let request = IdentityRequest { node: identity.node(), key: identity.member_key.clone() };
    let response: IdentityResponse = request_any_member(token, VERB, &request).await?;
    Ok(response.status(identity.generation, token.fingerprint == identity.fingerprint()))
}

pub(crate) fn handle_request(node: &Node, body: &[u8]) -> Result<Bytes, RequestError> {
    let request: IdentityRequest = decode(body)?;
    let state = node.state().borrow();
    let is_listed = state.members.contains_key(&request.node);
    encode(&IdentityResponse {
        generation: node.identity().generation,
        is_member: is_listed && state.keys.members.get(&request.node) == Some(&request.key),
        has_left: !is_listed && request.node < state.next_node,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_home_can_refuse_a_machine_and_no_earlier_generation_of_it() {
        let status = |generation, is_member, has_left, is_own_home| {
            IdentityResponse { generation, is_member, has_left }.status(2, is_own_home)
        };
        assert_eq!(status(2, true, false, true), IdentityStatus::Member);
        assert_eq!(
            status(2, true, false, false),
            IdentityStatus::Member,
            "it was off while keys were replaced"
        );
        assert_eq!(status(2, false, true, true), IdentityStatus::Refused(Refusal::Left));
        assert_eq!(status(3, true, false, true), IdentityStatus::Refused(Refusal::Outdated));

        assert_eq!(
            status(2, false, false, true),
            IdentityStatus::Unknown,
            "that member has not heard of it yet"
        );
        assert_eq!(status(1, false, true, true), IdentityStatus::Unknown);
        assert_eq!(status(3, false, true, false), IdentityStatus::Unknown);
    }
}
