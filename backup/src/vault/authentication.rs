//! Authenticates a request by what the transport has proved.

use super::Vault;
use super::error::Refusal;
use super::friend_space::FriendSpace;
use super::request_path;
use std::sync::Arc;
use thermidor_model::name::HomeName;

/// The other end of a connection, as far as the transport knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caller {
    /// The transport has proved that the caller is this friend.
    Proved(HomeName),
    /// Like `Proved`, but read-only: the friend's home claims a generation that nobody has confirmed here. Locks are
    /// accepted and forgotten, so that restic restores without any flag.
    ProvedToRead(HomeName),
}

impl Caller {
    pub(super) fn friend(&self) -> &HomeName {
        match self {
            Self::Proved(friend) | Self::ProvedToRead(friend) => friend,
        }
    }

    pub(super) fn is_read_only(&self) -> bool {
        matches!(self, Self::ProvedToRead(_))
    }
}

/// Returns the caller's space, if the path names that friend's repository.
pub(super) fn authenticate(vault: &Vault, caller: &Caller, path: &str) -> Result<Arc<FriendSpace>, Refusal> {
    let named = request_path::friend_of(path).and_then(|name| vault.space(name));
    named.filter(|space| space.friend == *caller.friend()).ok_or(Refusal::Unknown)
}
