//! Join tokens: `thermidor invite` prints one on a member, and `thermidor join` takes it on the new machine.

use crate::identity::IdentityError;
use crate::propose::ProposeError;
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use thermidor_model::name::HomeName;
use thermidor_model::state::Role;

/// The beginning of every token: its kind and version.
const PREFIX: &str = "thermidor-1";
/// Follows the prefix in a witness's token.
const WITNESS_SUFFIX: &str = "-witness";

/// Why a token is invalid, or could not be created.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error("this is not a join token, which begins with `{PREFIX}/`")]
    Form,
    /// The checksum at the token's end is wrong.
    #[error("this token was not copied whole")]
    Damaged,
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("the home's keys are being replaced and this member does not have the new ones yet")]
    OldKeys,
    #[error(transparent)]
    Refused(thermidor_model::Refusal),
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

impl TokenError {
    /// Returns what the user can do about this error.
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Form | Self::Damaged => Some("copy the whole line that `thermidor invite` printed"),
            Self::OldKeys => Some("try again in a moment"),
            Self::Identity(error) => error.hint(),
            _ => None,
        }
    }
}

/// A join token: home, fingerprint of its authority, one-time secret, and addresses of members.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    pub home: HomeName,
    /// The BLAKE3 hash of the authority's certificate, in hex.
    pub fingerprint: String,
    /// The highest role that the machine may get. The home enforces that; here it only spares the machine a flag.
    pub role: Role,
    /// Members that can admit the new machine.
    pub addresses: Vec<SocketAddr>,
    pub(crate) secret: String,
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token")
            .field("home", &self.home)
            .field("addresses", &self.addresses)
            .finish_non_exhaustive()
    }
}

fn checksum_of(body: &str) -> String {
    blake3::hash(body.as_bytes()).to_hex()[..8].to_string()
}

impl Token {
    /// The text to print. It is a secret: with it any machine can join until it expires.
    pub fn text(&self) -> String {
        let addresses: Vec<String> = self.addresses.iter().map(ToString::to_string).collect();
        let role = if self.role == Role::Witness { WITNESS_SUFFIX } else { "" };
        let body = format!(
            "{PREFIX}{role}/{}/{}/{}/{}",
            self.home,
            self.fingerprint,
            self.secret,
            addresses.join(",")
        );
        format!("{body}/{}", checksum_of(&body))
    }
}

impl FromStr for Token {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let text = text.trim();
        if !text.starts_with(PREFIX) {
            return Err(TokenError::Form);
        }

        let (body, checksum) = text.rsplit_once('/').ok_or(TokenError::Form)?;
        if checksum != checksum_of(body) {
            return Err(TokenError::Damaged);
        }

        let parts: Vec<&str> = body.split('/').collect();
        let [kind, home, fingerprint, secret, addresses] = parts.as_slice() else {
            return Err(TokenError::Form);
        };
        let addresses: Result<Vec<SocketAddr>, _> = addresses.split(',').map(str::parse).collect();
        Ok(Self {
            home: HomeName::new(*home).map_err(|_| TokenError::Form)?,
            fingerprint: (*fingerprint).to_string(),
            role: if kind.ends_with(WITNESS_SUFFIX) { Role::Witness } else { Role::Radiator },
            secret: (*secret).to_string(),
            addresses: addresses.map_err(|_| TokenError::Form)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_survives_encoding_and_any_wrong_character_is_detected() {
        let token = Token {
            home: HomeName::new("maison").unwrap(),
            fingerprint: "ab".repeat(32),
            role: Role::Radiator,
            secret: "cd".repeat(20),
            addresses: vec!["10.0.0.1:7600".parse().unwrap(), "[fe80::1]:7600".parse().unwrap()],
        };

        let text = token.text();
        assert_eq!(text.parse::<Token>().unwrap(), token);
        let witness = Token { role: Role::Witness, ..token.clone() };
        assert_eq!(witness.text().parse::<Token>().unwrap(), witness);
        assert!(!format!("{token:?}").contains(&token.secret));

        for at in 0..text.len() {
            let mut wrong = text.clone().into_bytes();
            wrong[at] = if wrong[at] == b'0' { b'1' } else { b'0' };
            assert!(String::from_utf8(wrong).unwrap().parse::<Token>().is_err(), "{at}");
            assert!(text[..at].parse::<Token>().is_err(), "{at}");
        }
    }
}
