//! Invitations: creating one, and finding out for which role and until when it is valid.

use crate::identity::IdentityError;
use crate::membership::join_code::OpenCode;
use crate::membership::join_token::{Token, TokenError};
use crate::node::Node;
use ring::rand::{SecureRandom, SystemRandom};
use std::net::SocketAddr;
use std::time::Duration;
use thermidor_host::clock::{boottime_ns, unix_ms};
use thermidor_model::name::UnixMs;
use thermidor_model::state::Role;
use thermidor_model::{Command, Outcome, Problem, ProblemCode, State};
use tokio::time::Instant;

const SECRET_BYTES: usize = 20;
/// The most members that a token names.
const ADDRESSES_MAX: usize = 5;

/// How long the home has to agree on a new token. Without a quorum this ends in an error.
const INVITE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a member that does not know an invitation waits for the home's latest state.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);

/// The hash of a secret; the home's state holds nothing else of it. A witness's invitation has another kind of hash, so
/// that no member of any version finds it for a machine that wants to be a radiator.
fn hash_of(secret: &str, role: Role) -> String {
    let hash = match role {
        Role::Radiator => blake3::hash(secret.as_bytes()),
        Role::Witness => {
            blake3::derive_key("thermidor invitation of a witness, version 1", secret.as_bytes()).into()
        }
    };
    hash.to_hex().to_string()
}

/// The role for which this secret is an open invitation.
fn invited_role(state: &State, secret: &str) -> Option<Role> {
    [Role::Radiator, Role::Witness]
        .into_iter()
        .find(|role| state.tokens.contains_key(&hash_of(secret, *role)))
}

/// The time to give a join, by which the home decides whether its invitation has expired. The member that created the
/// invitation knows that better, whatever has happened to the wall clocks since.
fn time_of_join(now_ms: UnixMs, expires_ms: UnixMs, is_in_time: Option<bool>) -> UnixMs {
    match is_in_time {
        Some(true) => now_ms.min(expires_ms.saturating_sub(1)),
        Some(false) => now_ms.max(expires_ms),
        None => now_ms,
    }
}

/// An invitation that a machine has shown.
pub(super) struct ShownInvitation {
    pub(super) token_hash: String,
    /// Whether the home's state has this invitation. If not, the join is refused with the reason.
    pub(super) is_known: bool,
    /// The time with which the join is proposed.
    pub(super) at_ms: UnixMs,
}

impl Node {
    /// Creates a token with which one machine can join within `ttl`, and a [code](Self::join_code) for it. The machine
    /// may join as a radiator, or as a witness.
    pub async fn invite(&self, ttl: Duration) -> Result<Token, TokenError> {
        self.invite_as(Role::Radiator, ttl).await
    }

    /// Like [`Self::invite`], for a machine that may only be a witness.
    pub async fn invite_witness(&self, ttl: Duration) -> Result<Token, TokenError> {
        self.invite_as(Role::Witness, ttl).await
    }

    async fn invite_as(&self, role: Role, ttl: Duration) -> Result<Token, TokenError> {
        let identity = self.identity();
        if identity.own.keys != self.state().borrow().keys.number {
            return Err(TokenError::OldKeys);
        }

        let mut bytes = [0; SECRET_BYTES];
        SystemRandom::new().fill(&mut bytes).map_err(|_| IdentityError::Random)?;
        let secret = hex::encode(bytes);
        let token_hash = hash_of(&secret, role);

        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        let now_ms = self.home_time_ms().await;
        let ends_ns = boottime_ns().saturating_add(ttl_ms.saturating_mul(1_000_000));
        let command =
            Command::Invite { token_hash: token_hash.clone(), expires_ms: now_ms.saturating_add(ttl_ms) };
        let outcome = self.propose_once_at(now_ms, command, Instant::now() + INVITE_TIMEOUT).await?;
        if let Outcome::Refused(refusal) = outcome {
            return Err(TokenError::Refused(refusal));
        }

        let state = self.state().borrow();
        {
            let mut ends = self.0.invitation_ends_ns.lock();
            ends.retain(|hash, _| state.tokens.contains_key(hash));
            ends.insert(token_hash.clone(), ends_ns);
        }

        let token = Token {
            home: identity.own.home.clone(),
            fingerprint: identity.fingerprint(),
            role,
            secret,
            addresses: self.admitting_addresses(&state),
        };
        *self.0.join_code.lock() = Some(OpenCode::new(token.text(), token_hash, ttl));
        Ok(token)
    }

    /// Returns the addresses of the radiators that a token names. This member comes first: it is certainly reachable,
    /// and it knows best when the invitation ends.
    fn admitting_addresses(&self, state: &State) -> Vec<SocketAddr> {
        let mut radiators: Vec<_> =
            state.members.iter().filter(|(_, member)| member.role == Role::Radiator).collect();
        radiators.sort_by_key(|(id, _)| **id != self.id());
        radiators.into_iter().map(|(_, member)| member.address).take(ADDRESSES_MAX).collect()
    }

    /// Finds the invitation of a machine that wants to join in this role. Fails if the invitation is for a lesser role.
    pub(super) async fn invitation(
        &self,
        secret: &str,
        wanted: Role,
    ) -> Result<ShownInvitation, Box<Problem>> {
        let mut state = self.state().borrow();
        if invited_role(&state, secret).is_none() {
            // Without a leader the join fails too, and reports the reason.
            state = self.current_state(Instant::now() + CATCH_UP_TIMEOUT).await.unwrap_or(state);
        }

        let role = invited_role(&state, secret).unwrap_or(Role::Radiator);
        if role == Role::Witness && wanted == Role::Radiator {
            let problem = Problem::new(ProblemCode::Refused, "this token is for a witness");
            return Err(Box::new(
                problem.advise(": ", "add `--witness`, or ask for another one with `thermidor invite`"),
            ));
        }

        let token_hash = hash_of(secret, role);
        let expires_ms = state.tokens.get(&token_hash).map(|invitation| invitation.expires_ms);
        let is_in_time = self.0.invitation_ends_ns.lock().get(&token_hash).map(|ends| boottime_ns() < *ends);
        let at_ms = match expires_ms {
            Some(expires_ms) => time_of_join(self.home_time_ms().await, expires_ms, is_in_time),
            None => unix_ms(),
        };
        Ok(ShownInvitation { token_hash, is_known: expires_ms.is_some(), at_ms })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{done, joined};
    use thermidor_model::{Proposal, RadiatorName};

    const YEAR_MS: u64 = 365 * 24 * 3_600_000;

    #[test]
    fn a_clock_that_is_set_by_years_neither_ends_an_invitation_nor_prolongs_it() {
        let admits = |now_ms, is_in_time| {
            let mut state = joined(1);
            let expires_ms = 50 * YEAR_MS;
            done(&mut state, Command::Invite { token_hash: "t".into(), expires_ms });
            let command = Command::Join {
                token_hash: "t".into(),
                name: RadiatorName::new("bureau").unwrap(),
                address: "10.0.0.2:7470".parse().unwrap(),
                role: Role::Radiator,
            };
            let at_ms = time_of_join(now_ms, expires_ms, is_in_time);
            matches!(state.apply(&Proposal { at_ms, command }), Outcome::Joined(_))
        };

        for now_ms in [45 * YEAR_MS, 55 * YEAR_MS] {
            assert!(admits(now_ms, Some(true)) && !admits(now_ms, Some(false)), "{now_ms}");
        }
        assert!(admits(45 * YEAR_MS, None) && !admits(55 * YEAR_MS, None));
    }

    #[test]
    fn a_radiators_invitation_has_the_hash_that_earlier_versions_look_for() {
        assert_eq!(hash_of("secret", Role::Radiator), blake3::hash(b"secret").to_hex().as_str());
        assert_ne!(hash_of("secret", Role::Witness), hash_of("secret", Role::Radiator));
    }
}
