//! Friends: other homes that this one was paired with, and the recovery kit that they know.

use crate::name::{HomeName, UnixMs};
use crate::state::{Sealed, State};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most addresses that are stored of one friend.
pub const ADDRESSES_MAX: usize = 16;

/// The name of the secret that holds the kit's entropy. People can't set or remove it.
pub const KIT_SECRET: &str = "thermidor/kit";

/// The name of the secret that holds the old kit's entropy, as long as a friend accepts only that kit.
pub const OLD_KIT_SECRET: &str = "thermidor/kit-before";

/// The most unconfirmed new kits that are stored of one friend. The first ones are kept; a further one is refused and
/// replaces none.
pub const KIT_CLAIMS_MAX: usize = 4;

/// An Ed25519 public key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PublicKey(pub [u8; 32]);

/// What a friend's home sent about itself when the two were paired.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FriendIdentity {
    /// The key that signs the friend's statements to vaults.
    pub key: PublicKey,
    /// The key that identifies the friend on a connection.
    pub transport: PublicKey,
    /// The friend's generation, which `rescue` and `recover` raise.
    pub generation: u64,
    /// The addresses as host and port, the best first. There are none if the friend lends no space.
    pub addresses: Vec<String>,
    /// What the friend calls this home, if that is not the home's own name: see [`State::name_at`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub calls_us: Option<HomeName>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Friend {
    pub identity: FriendIdentity,
    /// Four words that both people compare.
    pub words: [String; 4],
    /// When a person here confirmed that the words are the same.
    pub confirmed_ms: Option<UnixMs>,
    /// A higher generation that the friend has reported. It is not accepted until a person has confirmed it.
    #[serde(rename = "claims")]
    pub claimed_generation: Option<u64>,
    /// The new recovery kits that the friend has reported. Its known keys stay valid until a person has confirmed one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kit_claims: Vec<KitClaim>,
}

/// A new kit that a friend reported, signed with the known one. A thief with the old paper could report the same.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KitClaim {
    /// The new signing key.
    pub key: PublicKey,
    /// The new key for connections.
    pub transport: PublicKey,
    /// Four words that the friend's person sees if the report is theirs.
    pub words: [String; 4],
    /// When the report first arrived.
    #[serde(rename = "heard_ms")]
    pub received_ms: UnixMs,
}

impl Friend {
    pub fn is_confirmed(&self) -> bool {
        self.confirmed_ms.is_some()
    }

    /// Whether the friend stores backups for this home: it is confirmed and has an address.
    pub fn lends(&self) -> bool {
        self.is_confirmed() && !self.identity.addresses.is_empty()
    }
}

/// Why a home can't take this one's backups or shares.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotLending {
    Unpaired,
    Unconfirmed,
    NoSpace,
}

impl State {
    /// Returns `None` if that friend can take backups and shares.
    pub fn not_lending_reason(&self, name: &HomeName) -> Option<NotLending> {
        match self.friends.get(name) {
            Some(friend) if friend.lends() => None,
            Some(friend) if friend.is_confirmed() => Some(NotLending::NoSpace),
            Some(_) => Some(NotLending::Unconfirmed),
            None => Some(NotLending::Unpaired),
        }
    }

    /// The name by which a friend knows this home; `None` before the home is created. Between two friends each goes by
    /// the name that the other has for it: in a vault's greeting and paths, in signed statements, and in the password
    /// of a repository.
    pub fn name_at(&self, friend: &HomeName) -> Option<&HomeName> {
        let given = self.friends.get(friend).and_then(|known| known.identity.calls_us.as_ref());
        given.or(self.home.as_ref())
    }
}

/// A pairing code that a person here created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairingInvitation {
    /// A random number, by which a guess names the invitation.
    pub id: u64,
    pub sealed: Sealed,
    pub expires_ms: UnixMs,
    /// Whether somebody has tried a code: only the first guess counts.
    pub burnt: bool,
    /// What this home will call the home that uses the code, if not by that home's own name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<HomeName>,
}

/// The home's recovery kit; its entropy is the secret [`KIT_SECRET`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KitRecord {
    /// When the kit was created.
    pub made_ms: UnixMs,
    /// When the kit was last printed.
    pub printed_ms: Option<UnixMs>,
    /// When a recovery was last rehearsed or done with the kit.
    pub rehearsed_ms: Option<UnixMs>,
    /// The signing key that is derived from the kit.
    pub key: PublicKey,
    /// The last split into shares.
    #[serde(default)]
    pub split: Option<KitSplit>,
}

/// A split of the kit into shares for several people: `needed` of them give the kit back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct KitSplit {
    pub at_ms: UnixMs,
    pub needed: u8,
    /// Shares that were made.
    pub of: u8,
}

/// The kit was replaced, but some friends still accept only the old one. Until their person confirms the new kit, this
/// home uses the old one with them: for connections, and to open its repositories there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KitChange {
    /// When the new kit was created.
    pub begun_ms: UnixMs,
    /// The old kit; its entropy is the secret [`OLD_KIT_SECRET`].
    pub before: KitRecord,
    /// The friends that accept only the old kit.
    pub waiting: BTreeMap<HomeName, KitAcceptance>,
    /// The spread backups that the new kit opens, by their folders. The old kit stays until that is all of them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub opens: BTreeSet<String>,
}

/// How far a friend is with accepting the new kit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KitAcceptance {
    /// The four words that the friend's person sees for the new kit.
    pub words: [String; 4],
    /// When the friend's vault first received the announcement.
    pub announced_ms: Option<UnixMs>,
}
