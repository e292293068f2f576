//! Backup settings, and the records of what was backed up. The records are part of the home's state, so that any
//! radiator can continue. The crate `backup` decides when a backup is made.

use crate::backup_order::BackupOrder;
use crate::name::{HomeName, NodeId, ServiceName, UnixMs};
use crate::spread::SpreadRecord;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const DAY_MS: u64 = 86_400_000;

/// The home itself is backed up after each change of its state, and at least this often, ms.
pub const HOME_EVERY_MS: u64 = 24 * 3_600_000;
/// Default pause before a failure that passes automatically is tried again, ms.
pub const RETRY_DEFAULT_MS: u64 = 120_000;

/// `backup:` of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSpec {
    /// Interval, ms.
    pub every_ms: u64,
    /// Friends and places, in the order written.
    pub to: Vec<HomeName>,
    /// Friends that hold a share each; empty: there are only the full copies of `to`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub spread: Vec<HomeName>,
    /// Times of day at which backups may begin; empty: at any time.
    pub windows: Vec<Window>,
    /// Interval of test restores, ms; 0: never.
    pub drill_ms: u64,
    /// Pause before a failure that passes automatically is tried again, ms; doubles each time. Also the pause after a
    /// start.
    #[serde(default = "retry_default")]
    pub retry_ms: u64,
    /// `while:`; `None`: see `HomeSpec::backup_mode`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<BackupMode>,
}

/// What a service does while the snapshots of its volumes are taken and its folders are copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupMode {
    /// Its folders are not copied, but read while they change.
    Running,
    Paused,
    Stopped,
}

fn retry_default() -> u64 {
    RETRY_DEFAULT_MS
}

/// A part of the day, in minutes since midnight, local time. If it ends before it begins, it includes midnight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// The first minute of the window.
    pub from: u16,
    /// The first minute after it.
    pub to: u16,
}

/// A limit on what a radiator sends to all friends together, or on what a friend sends to the vault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadLimit {
    /// When it applies; `None`: all day.
    pub hours: Option<Window>,
    pub bytes_s: u64,
}

/// What a backup contains: a service, or the home itself (declaration, accounts, secrets, keys).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// What is needed to recover the home.
    HomeItself,
    Service(ServiceName),
}

/// The folder for the home itself in a friend's vault. No service may have this name.
pub const HOME_ITSELF: &str = "home-itself";

/// Names that no folder in a vault can have: they mean restic's own files there.
pub const NOT_FOLDERS: [&str; 6] = ["config", "data", "index", "keys", "locks", "snapshots"];

impl Subject {
    /// Its name for people. Its folder in a vault may have another one: see `State::backup_folder`.
    ///
    /// `State::backup_folder`: crate::State::backup_folder
    pub fn as_str(&self) -> &str {
        match self {
            Self::HomeItself => HOME_ITSELF,
            Self::Service(name) => name.as_str(),
        }
    }
}

impl std::fmt::Display for Subject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}

/// When a failure ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureEnds {
    /// Automatically: a friend is away, or a connection broke.
    ByItself,
    /// When a person has done something about it.
    ByAPerson,
}

/// How much a task shows if it succeeds. Each includes those before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Evidence {
    SpotCheck,
    Proof,
    #[default]
    Backup,
}

/// The last failure of a backup at one friend.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupFailure {
    pub at: UnixMs,
    /// The first failure in this row.
    pub since: UnixMs,
    /// Failures in a row.
    pub count: u32,
    pub passes: FailureEnds,
    pub why: String,
    /// This home's quota there is used up. Ask `Self::is_for_quota`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub quota_used: bool,
    /// What has to succeed to end it.
    #[serde(default, skip_serializing_if = "crate::spec::is_default")]
    pub ended_by: Evidence,
    /// An earlier cause needs a person, but that of the last attempt passes by itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub last_passes: bool,
}

/// The result of a test restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestRestore {
    pub at: UnixMs,
    /// Restored files, each compared with the repository.
    pub files: u64,
    pub bytes: u64,
    /// Message files in the restored mailboxes; `None`: the service is not mail, or they were not counted.
    pub message_files: Option<u64>,
    /// Messages that the restored service shows over IMAP.
    pub by_imap: Option<u64>,
    /// How long the service took to start with the restored files, ms; `None`: it was not started, or did not start.
    pub started_ms: Option<u64>,
    /// The bytes of the whole backup, if only a random part was restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part_of: Option<u64>,
    /// Set if the test failed.
    pub failure: Option<BackupFailure>,
}

/// What was restored, whether that is enough or not.
impl std::fmt::Display for TestRestore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} files, {} MiB", self.files, self.bytes >> 20)?;
        if let Some(whole) = self.part_of {
            write!(f, ", a random part of {} MiB, so the service was not started", whole >> 20)?;
        }
        match (self.by_imap, self.message_files) {
            (Some(shown), Some(lie)) if shown == lie => write!(f, ", {shown} messages by IMAP")?,
            (Some(shown), Some(lie)) => write!(f, ", {shown} messages by IMAP, {lie} message files")?,
            (None, Some(lie)) => write!(f, ", {lie} message files")?,
            (_, None) => {}
        }
        match self.started_ms {
            Some(ms) => write!(f, ", the service started in {}.{} s", ms / 1000, ms % 1000 / 100),
            None => Ok(()),
        }
    }
}

/// What is known of a backup at one friend. Unknown fields of later versions are ignored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRecord {
    /// Time of the last snapshot.
    pub made: Option<UnixMs>,
    /// Time of the last snapshot of which a part was read back without an error.
    pub proven: Option<UnixMs>,
    /// Time of the last successful test restore.
    pub drilled: Option<UnixMs>,
    /// The last test restore. Its failure does not count as one of the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill: Option<TestRestore>,
    /// When old snapshots were last looked for and deleted.
    #[serde(default)]
    pub tidied: Option<UnixMs>,
    /// How far the friend's clock was ahead, ms, if old snapshots stayed because of that; negative if it was behind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_ahead_ms: Option<i64>,
    /// The last failure, unless a task has disproved it since.
    pub failure: Option<BackupFailure>,
    /// The radiator whose replica was backed up last.
    pub by: Option<NodeId>,
    /// restic's id of the last snapshot.
    pub snapshot: Option<String>,
    /// BLAKE3 of what was backed up, hex, where that shows whether anything changed.
    pub content: Option<String>,
    /// The last signed head: if the vault shows an older one, it has lost something.
    pub head: Option<HeadMark>,
    /// Results of asking the vault for random ranges of packs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asked: Option<ChallengeResults>,
    /// Names of keys that belong to an old recovery kit. The vault has not been asked to delete them yet.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub old_keys: BTreeSet<String>,
    /// What the last snapshot contains.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<BackupSize>,
    /// The place of the last snapshot among those at all friends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<BackupOrder>,
    /// The friends of a spread backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<Box<SpreadRecord>>,
}

/// How much a backup contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display, Serialize, Deserialize)]
#[display("{files} files, {} MiB", self.bytes >> 20)]
pub struct BackupSize {
    pub files: u64,
    pub bytes: u64,
}

impl BackupSize {
    /// With fewer files than this their number says nothing.
    const FEW: u64 = 16;

    /// Under half of the files, or under a tenth of the bytes: a database is one file, however much it contains.
    pub fn is_far_less_than(self, was: Self) -> bool {
        (was.files >= Self::FEW && self.files.saturating_mul(2) < was.files)
            || self.bytes.saturating_mul(10) < was.bytes
    }
}

/// Results of asking a vault for random ranges of packs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChallengeResults {
    /// When it was last asked.
    pub at: UnixMs,
    /// Ranges that were requested so far.
    pub ranges: u64,
    /// Ranges for which it had the right bytes.
    pub kept: u64,
    /// Packs without the right bytes that were not read completely since, by name; at most `DOUBTS_MAX`.
    #[serde(default)]
    pub doubtful: BTreeSet<String>,
}

impl BackupRecord {
    /// What to tell a person if old snapshots stay at that friend because of a clock.
    pub fn clock_warning(&self, friend: &HomeName) -> Option<String> {
        let ahead_ms = self.clock_ahead_ms?;
        let span = match ahead_ms.unsigned_abs().saturating_add(DAY_MS / 2) / DAY_MS {
            0 | 1 => "more than a day".to_owned(),
            days => format!("{days} days"),
        };
        let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
        Some(format!(
            "old backups at {friend} are not deleted, and will fill the space there: its clock is {span} {side} the one \
             here. Check the clocks with `thermidor doctor`, ask its person to do the same, then run `thermidor backup run`"
        ))
    }
}

/// Identifies a signed head.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeadMark {
    /// Number of the statement.
    pub number: u64,
    /// BLAKE3 of the statement, hex.
    pub hash: String,
}
