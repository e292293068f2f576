//! Friends as the `friend` commands show them.

use serde::{Deserialize, Serialize};
use thermidor_model::backup::Subject;
use thermidor_model::name::UnixMs;

/// A new code with which another home can pair.
#[derive(Clone, Serialize, Deserialize)]
pub struct FriendInvitation {
    pub id: u64,
    /// Three words, which the other person types.
    pub code: String,
    /// When the code expires.
    pub until_ms: UnixMs,
    /// Addresses of this home, to which the other one connects.
    pub addresses: Vec<String>,
}

/// A home that has paired with this one. It becomes a friend once both people have compared the words.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PairedHome {
    pub home: String,
    /// Words that both people must see.
    pub words: [String; 4],
    /// Its addresses; empty if it lends no space.
    pub addresses: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FriendList {
    pub items: Vec<FriendLine>,
    /// The newest code.
    pub invitation: Option<InvitationLine>,
    /// Why the space that friends use here is unknown.
    #[serde(rename = "vault_trouble")]
    pub vault_error: Option<String>,
    /// Removed friends whose backups are still here.
    #[serde(default)]
    #[serde(rename = "left")]
    pub removed: Vec<RemovedFriendLine>,
}

/// The backups of a removed friend.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedFriendLine {
    pub home: String,
    /// The size of the backups; `None` if the vault did not report it.
    pub used_bytes: Option<u64>,
    pub deleting: bool,
}

/// A code, without its words.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct InvitationLine {
    pub id: u64,
    /// When the code expires.
    pub until_ms: UnixMs,
    /// Whether somebody has tried the code: it is valid for one try.
    pub burnt: bool,
    /// Why the home that tried the code did not become a friend, if that was because of a name or a wrong code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// What to do about that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct FriendLine {
    pub home: String,
    pub addresses: Vec<String>,
    /// Words that both people must see.
    pub words: [String; 4],
    pub confirmed: bool,
    /// The generation that was confirmed.
    pub generation: u64,
    /// A higher generation that the friend reports.
    pub claims: Option<u64>,
    /// New recovery kits that it reports, each with the words that its person must read.
    #[serde(default)]
    pub kit_claims: Vec<[String; 4]>,
    /// Whether it answered just now.
    pub reachable: Option<bool>,
    /// `reachable` as a sentence, with the reason if the friend did not answer.
    pub reach: String,
    /// The space that is lent to the friend.
    pub lent_bytes: Option<u64>,
    /// The space that the friend's backups use here.
    pub used_bytes: Option<u64>,
    /// The part of `used_bytes` that will be deleted.
    pub waiting_bytes: Option<u64>,
    /// When it last connected to this home's vault.
    pub last_seen_ms: Option<UnixMs>,
    /// When its newest backup arrived here.
    pub newest_here_ms: Option<UnixMs>,
    /// When this home's newest backup there was made.
    pub newest_there_ms: Option<UnixMs>,
    /// The time up to which all of this home's backups there are proved.
    pub proven_there_ms: Option<UnixMs>,
    /// This home's spread backups of which it has all shares.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shares: Vec<HeldShares>,
}

/// A friend's part in a spread backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct HeldShares {
    pub subject: String,
    /// How many other friends have all of their shares.
    pub others: usize,
    /// How many friends a restore needs.
    pub needed: usize,
}

impl From<(&Subject, usize, usize)> for HeldShares {
    fn from((subject, others, needed): (&Subject, usize, usize)) -> Self {
        Self { subject: subject.to_string(), others, needed }
    }
}
