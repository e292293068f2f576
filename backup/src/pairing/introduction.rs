//! What a home sends its friend about itself, to be pinned. It is read only after both have proved that they know the
//! code, and limited in size all the same.

use crate::vault::HomeKey;
use serde::{Deserialize, Serialize};
use thermidor_model::name::HomeName;
use thermidor_model::refusal::FriendRefusal;
use thermidor_transport::TransportKey;

/// Maximum number of addresses.
const ADDRESSES_MAX: usize = 16;
/// Maximum length of an address, in bytes.
const ADDRESS_MAX: usize = 255;

/// The byte that follows the JSON. Without it, a home of version 0.2.0 would refuse to give this home another name.
const END: u8 = b'\n';

/// A home's description of itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    /// The version of this record's format.
    pub version: u8,
    pub home: HomeName,
    /// The home's generation, which rises when it is recovered or rescued.
    pub generation: u64,
    /// The key that verifies the home's statements to vaults.
    pub key: HomeKey,
    /// The key that identifies the home in TLS.
    pub transport: TransportKey,
    /// The home's addresses as host and port, the best first.
    pub addresses: Vec<String>,
    /// What this home calls the other one, if not by that home's own name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub calls_you: Option<HomeName>,
}

/// Why a friend's introduction is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IntroductionError {
    #[error("can't read the friend's introduction: {0}")]
    Unreadable(String),
    #[error("the friend's introduction has format {0}, which this home does not know")]
    Version(u8),
    #[error("{}", FriendRefusal::SameName(.0.clone()).problem())]
    SameName(HomeName),
    /// This home has an [`Objection`](super::Objection).
    #[error("{}", .0.problem())]
    Objected(FriendRefusal),
    #[error("this is the home itself: it can't be its own friend")]
    Myself,
    #[error("the friend sent an invalid address")]
    Address,
}

impl Introduction {
    pub const VERSION: u8 = 1;

    /// The name that this home has for the other one.
    pub fn name_for<'a>(&'a self, other: &'a Self) -> &'a HomeName {
        self.calls_you.as_ref().unwrap_or(&other.home)
    }

    /// The bytes that are sent.
    pub(super) fn text(&self) -> Result<Vec<u8>, IntroductionError> {
        let mut text = serde_json::to_vec(self).map_err(|e| IntroductionError::Unreadable(e.to_string()))?;
        text.push(END);
        Ok(text)
    }

    /// Reads and checks a friend's introduction; `own` is this home's.
    pub(super) fn read(text: &[u8], own: &Self) -> Result<Self, IntroductionError> {
        let friend: Self =
            serde_json::from_slice(text).map_err(|e| IntroductionError::Unreadable(e.to_string()))?;
        if friend.version != Self::VERSION {
            return Err(IntroductionError::Version(friend.version));
        }
        if friend.key == own.key || friend.transport == own.transport {
            return Err(IntroductionError::Myself);
        }

        // Neither home may call the other by its own name.
        for (naming, named) in [(own, &friend), (&friend, own)] {
            let name = naming.name_for(named);
            if *name == naming.home {
                return Err(IntroductionError::SameName(name.clone()));
            }
        }

        let is_address = |text: &String| {
            (1..=ADDRESS_MAX).contains(&text.len()) && text.chars().all(|c| c.is_ascii_graphic())
        };
        if friend.addresses.len() > ADDRESSES_MAX || !friend.addresses.iter().all(is_address) {
            return Err(IntroductionError::Address);
        }
        Ok(friend)
    }
}
