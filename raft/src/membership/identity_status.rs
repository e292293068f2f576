//! A machine that has an identity and a token asks the token's home whether that identity still counts.

use crate::identity::Identity;
use crate::membership::join::{JoinError, ask_anyone};
use crate::membership::join_token::Token;
use crate::node::{Node, Refusal, decode, encode};
use crate::rpc::connection::RequestError;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thermidor_model::NodeId;

/// The request needs no certificate: the caller's may be refused. A member of an earlier version does not know it.
pub(crate) const VERB: &str = "home/standing";

#[derive(Serialize, Deserialize)]
struct StandingRequest {
    node: NodeId,
    /// BLAKE3 of its public key, hex.
    key: String,
}

#[derive(Serialize, Deserialize)]
struct StandingAnswer {
    generation: u64,
    /// The home has a member with this number and this key.
    is_member: bool,
    /// The home had a member with this number.
    has_left: bool,
}

/// What a home says about a machine's identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    Member,
    Refused(Refusal),
    /// It is another home, or can't tell.
    Unknown,
}

impl StandingAnswer {
    /// Numbers and generations of another home mean nothing for this identity.
    fn standing(&self, own_generation: u64, is_own_home: bool) -> Standing {
        match self.generation {
            generation if generation == own_generation && self.is_member => Standing::Member,
            generation if !is_own_home || generation < own_generation => Standing::Unknown,
            generation if generation > own_generation => Standing::Refused(Refusal::Outdated),
            _ if self.has_left => Standing::Refused(Refusal::Left),
            _ => Standing::Unknown,
        }
    }
}

/// Asks the home of a token about this identity. The token is not used up, and its secret is not sent.
pub async fn standing(identity: &Identity, token: &Token) -> Result<Standing, JoinError> {
    let request = StandingRequest { node: identity.node(), key: identity.member_key.clone() };
    match ask_anyone::<StandingAnswer>(token, VERB, &request).await {
        Ok(answer) => Ok(answer.standing(identity.generation, token.fingerprint == identity.fingerprint())),
        // A member of an earlier version.
        Err(JoinError::Refused(_)) => Ok(Standing::Unknown),
        Err(e) => Err(e),
    }
}

pub(crate) fn answer(node: &Node, body: &[u8]) -> Result<Bytes, RequestError> {
    let asked: StandingRequest = decode(body)?;
    let state = node.state().borrow().clone();
    let is_listed = state.members.contains_key(&asked.node);
    encode(&StandingAnswer {
        generation: node.identity().generation,
        is_member: is_listed && state.keys.members.get(&asked.node) == Some(&asked.key),
        has_left: !is_listed && asked.node < state.next_node,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_home_can_refuse_a_machine_and_no_earlier_generation_of_it() {
        let standing = |generation, is_member, has_left, is_own_home| {
            StandingAnswer { generation, is_member, has_left }.standing(2, is_own_home)
        };
        assert_eq!(standing(2, true, false, true), Standing::Member);
        assert_eq!(standing(2, true, false, false), Standing::Member, "it was off while keys were replaced");
        assert_eq!(standing(2, false, true, true), Standing::Refused(Refusal::Left));
        assert_eq!(standing(3, true, false, true), Standing::Refused(Refusal::Outdated));
        assert_eq!(standing(2, false, false, true), Standing::Unknown, "that member has not heard of it yet");
        assert_eq!(standing(1, false, true, true), Standing::Unknown);
        assert_eq!(standing(3, false, true, false), Standing::Unknown);
    }
}
