//! Parses restic's JSON output.

use super::error::ResticError;
use crate::vault::BlobName;
use jiff::{SignedDuration, Timestamp};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use std::collections::{HashMap, HashSet};
use thermidor_model::backup_order::BackupOrder;
use thermidor_model::name::UnixMs;

/// How far the clocks of two radiators may differ.
pub(super) const AHEAD_MAX: SignedDuration = SignedDuration::from_hours(1);

/// The prefix of a snapshot's order, which is stored as an excluded path that does not exist. A tag would put each
/// snapshot into a group of its own, of which `forget` deletes nothing.
const ORDER_PREFIX: &str = "/.thermidor-order/";
/// The excluded path that marks a snapshot in which a repair has replaced damaged files.
pub(super) const DAMAGED: &str = "/.thermidor-damaged";

/// Progress of a backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Progress {
    pub files_done: u64,
    /// The bytes that restic has found so far.
    pub total_bytes: u64,
    pub bytes_done: u64,
}

/// The result of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    pub snapshot: SnapshotId,
    pub files: u64,
    pub bytes: u64,
    /// New bytes that were added to the repository.
    pub added: u64,
    /// Whether the repository had the content of all its files already. Names, times and inodes may differ.
    pub is_unchanged: bool,
}

/// A snapshot's name: the SHA-256 of its record in hexadecimal digits, or at least the first eight of them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize, derive_more::Display)]
#[serde(try_from = "String")]
pub struct SnapshotId(String);

impl SnapshotId {
    pub fn new(text: &str) -> Option<Self> {
        let is_hex = text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        (is_hex && (8..=64).contains(&text.len())).then(|| Self(text.to_owned()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The first eight digits, as restic shows them.
    pub fn short(&self) -> &str {
        &self.0[..8]
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a snapshot's name: it has 8 to 64 digits of 0-9 and a-f")]
pub struct NotASnapshotId(String);

impl TryFrom<String> for SnapshotId {
    type Error = NotASnapshotId;
    fn try_from(text: String) -> Result<Self, NotASnapshotId> {
        Self::new(&text).ok_or(NotASnapshotId(text))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Snapshot {
    pub id: SnapshotId,
    /// The start of the backup, by the clock of the machine that made it.
    #[serde(deserialize_with = "time")]
    pub time: Timestamp,
    pub hostname: String,
    /// The name of the repository's folder.
    #[serde(default)]
    pub tags: Vec<String>,
    #[serde(default)]
    pub paths: Vec<String>,
    #[serde(default)]
    pub(super) excludes: Vec<String>,
    /// The latest snapshot when this one was made, if it was known.
    #[serde(default)]
    pub parent: Option<SnapshotId>,
    /// The snapshot that this one has replaced.
    #[serde(default)]
    pub original: Option<SnapshotId>,
    /// The snapshot's root folder.
    #[serde(default)]
    pub tree: Option<BlobName>,
    /// The number and size of the files, which restic 0.17 and newer records.
    #[serde(default)]
    pub summary: Option<SnapshotSummary>,
}

/// The regular files of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct SnapshotSummary {
    #[serde(default, rename = "total_files_processed")]
    pub files: u64,
    #[serde(default, rename = "total_bytes_processed")]
    pub bytes: u64,
}

/// Returns the argument of `backup` that stores an order in the snapshot.
pub(super) fn order_argument(BackupOrder { generation, number, restore }: BackupOrder) -> String {
    format!("--exclude={ORDER_PREFIX}{generation}-{number}-{restore}")
}

impl Snapshot {
    /// Returns the snapshot's position among the backups at all friends. Returns `None` if an earlier version made it,
    /// which puts it before all that have an order.
    pub fn order(&self) -> Option<BackupOrder> {
        let text = self.excludes.iter().find_map(|path| path.strip_prefix(ORDER_PREFIX))?;
        let mut numbers = text.split('-').map(|number| number.parse::<u64>().ok());
        Some(BackupOrder {
            generation: numbers.next()??,
            number: numbers.next()??,
            restore: numbers.next()??,
        })
    }

    /// Whether a repair could not heal all of its files.
    pub fn is_damaged(&self) -> bool {
        self.excludes.iter().any(|path| path == DAMAGED)
    }

    /// Whether a home of this generation made it, or a later one.
    pub fn is_of_generation(&self, generation: u64) -> bool {
        self.order().is_some_and(|order| order.generation >= generation)
    }

    /// Whether the snapshot was made after a loss. A home of this generation has dated the loss, by a clock that may
    /// have been ahead.
    pub fn is_after_loss(&self, lost: Timestamp, generation: u64) -> bool {
        self.time >= lost || self.is_of_generation(generation)
    }

    /// Returns a rank that is higher for the newer of two snapshots, also at different friends. Times decide only where
    /// orders do not, and a time that is ahead of `now` loses.
    pub fn rank(&self, now: UnixMs) -> (Option<BackupOrder>, bool, Timestamp) {
        (self.order(), !self.is_ahead(now), self.time)
    }

    /// Whether the snapshot's time is well after `now`. It was then made while a clock was ahead, and may be older than
    /// all others.
    pub fn is_ahead(&self, now: UnixMs) -> bool {
        let now = i64::try_from(now).unwrap_or(i64::MAX);
        self.time.as_millisecond().saturating_sub(now) > AHEAD_MAX.as_millis() as i64
    }
}

fn time<'de, D: Deserializer<'de>>(from: D) -> Result<Timestamp, D::Error> {
    String::deserialize(from)?.parse().map_err(D::Error::custom)
}

/// Content of a snapshot or of a folder in it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ContentSize {
    /// The number of files, folders and links.
    pub files: u64,
    pub bytes: u64,
}

/// A file, folder or link in the output of `ls --json`.
#[derive(Debug, Deserialize)]
pub(super) struct ListedEntry {
    /// The kind of line, since restic 0.17, which deprecates `struct_type`.
    message_type: Option<String>,
    struct_type: Option<String>,
    #[serde(default, rename = "type")]
    pub kind: String,
    #[serde(default)]
    pub path: String,
    #[serde(default)]
    pub size: u64,
}

/// Parses a line of `ls --json`. Returns `None` if it is not about a file.
pub(super) fn parse_file(text: &str) -> Option<ListedEntry> {
    let entry: ListedEntry = serde_json::from_str(text).ok()?;
    let is_node = entry.message_type.as_deref().or(entry.struct_type.as_deref()) == Some("node");
    is_node.then_some(entry)
}

/// A line of a backup's output.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Line {
    Progress(Progress),
    Made(Backup),
    /// A file that can't be read, with the reason.
    Unread(String),
}

#[derive(Deserialize)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Message {
    Status(Progress),
    Summary {
        snapshot_id: SnapshotId,
        total_files_processed: u64,
        total_bytes_processed: u64,
        data_added: u64,
        data_blobs: Option<u64>,
    },
    Error {
        #[serde(default)]
        item: String,
        #[serde(default)]
        error: serde_json::Value,
    },
}

/// Parses a line of `backup --json`. Returns `None` if the line does not matter.
pub(super) fn parse_progress(text: &str) -> Option<Line> {
    Some(match serde_json::from_str(text).ok()? {
        Message::Status(progress) => Line::Progress(progress),
        Message::Summary {
            snapshot_id,
            total_files_processed,
            total_bytes_processed,
            data_added,
            data_blobs,
        } => {
            let files = total_files_processed;
            let bytes = total_bytes_processed;
            let is_unchanged = data_blobs == Some(0);
            Line::Made(Backup { snapshot: snapshot_id, files, bytes, added: data_added, is_unchanged })
        }
        Message::Error { item, error } => {
            let reason = error.get("message").or_else(|| error.get("Err")).unwrap_or(&error);
            let reason = reason.as_str().map_or_else(|| reason.to_string(), str::to_owned);
            Line::Unread(format!("{item} ({reason})"))
        }
    })
}

/// Parses the output of `snapshots --json`, the oldest first.
pub(super) fn parse_snapshots(text: &str) -> Result<Vec<Snapshot>, ResticError> {
    let all: Option<Vec<Snapshot>> = json(text)?;
    Ok(sort_snapshots(all.unwrap_or_default()))
}

/// Sorts by order and then by time, but no snapshot before its parent, since a clock may have been wrong for a while.
fn sort_snapshots(mut all: Vec<Snapshot>) -> Vec<Snapshot> {
    all.sort_by(|one, other| (one.order(), one.time, &one.id).cmp(&(other.order(), other.time, &other.id)));

    let mut waiting: HashMap<SnapshotId, Vec<Snapshot>> = HashMap::new();
    let mut unplaced: HashSet<SnapshotId> = all.iter().map(|snapshot| snapshot.id.clone()).collect();
    let mut ordered = Vec::with_capacity(all.len());
    for snapshot in all {
        if let Some(parent) = snapshot.parent.as_ref().filter(|parent| unplaced.contains(*parent)) {
            waiting.entry(parent.clone()).or_default().push(snapshot);
            continue;
        }

        // Place the snapshot, and then the descendants that have waited for it.
        let mut next = vec![snapshot];
        while let Some(snapshot) = next.pop() {
            unplaced.remove(&snapshot.id);
            next.extend(waiting.remove(&snapshot.id).into_iter().flatten().rev());
            ordered.push(snapshot);
        }
    }
    ordered
}

/// Parses the output of `forget --dry-run --json` into the snapshots that it would remove.
pub(super) fn parse_forgotten(text: &str) -> Result<Vec<Snapshot>, ResticError> {
    #[derive(Deserialize)]
    struct ForgetGroup {
        remove: Option<Vec<Snapshot>>,
    }
    let groups: Option<Vec<ForgetGroup>> = json(text)?;
    Ok(groups.unwrap_or_default().into_iter().flat_map(|group| group.remove.unwrap_or_default()).collect())
}

pub(super) fn json<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, ResticError> {
    // Newer versions print other lines around the JSON.
    let line = text.lines().find(|line| line.starts_with(['[', '{']) || line.trim() == "null");
    serde_json::from_str(line.unwrap_or_default()).map_err(|e| ResticError::Unreadable(e.to_string()))
}

/// Parses the output of `restic version`: `restic 0.14.0 compiled with ...`.
pub(super) fn parse_version(text: &str) -> Option<(u32, u32)> {
    let mut parts = text.strip_prefix("restic ")?.split(['.', '-', ' ']);
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_output_of_old_and_new_restic_versions_is_parsed() {
        let status = r#"{"message_type":"status","percent_done":0.5,"total_files":4,"files_done":2,"total_bytes":30,"bytes_done":15,"current_files":["/a"]}"#;
        let progress = Progress { files_done: 2, total_bytes: 30, bytes_done: 15 };
        assert_eq!(parse_progress(status), Some(Line::Progress(progress)));

        let made = r#"{"message_type":"summary","files_new":2,"data_added":300,"total_files_processed":2,"total_bytes_processed":30,"total_duration":0.27,"snapshot_id":"c172cae9"}"#;
        let backup = Backup {
            snapshot: SnapshotId::new("c172cae9").unwrap(),
            files: 2,
            bytes: 30,
            added: 300,
            is_unchanged: false,
        };
        assert_eq!(parse_progress(made), Some(Line::Made(backup)));

        let old = r#"{"message_type":"error","error":{"Op":"open","Path":"/x","Err":13},"during":"archival","item":"/x"}"#;
        assert_eq!(parse_progress(old), Some(Line::Unread("/x (13)".into())));
        let new = r#"{"message_type":"error","error":{"message":"permission denied"},"during":"archival","item":"/x"}"#;
        assert_eq!(parse_progress(new), Some(Line::Unread("/x (permission denied)".into())));

        for other in ["", "nonsense", "{}", r#"{"message_type":"verbose_status"}"#] {
            assert_eq!(parse_progress(other), None, "{other}");
        }
    }

    #[test]
    fn snapshots_are_ordered_by_parent_despite_a_wrong_clock() {
        let snapshot = |id: &str, time: &str, parent: Option<&str>| {
            let parent = parent.map(|parent| parent.repeat(64));
            serde_json::json!({ "id": id.repeat(64), "time": time, "hostname": "bob", "parent": parent })
        };
        let order = |all: &[serde_json::Value]| {
            let all = parse_snapshots(&serde_json::to_string(all).unwrap()).unwrap();
            all.iter().map(|s| s.id.as_str()[..1].to_owned()).collect::<String>()
        };

        let right = [
            snapshot("c", "2026-12-19T12:00:00Z", Some("b")),
            snapshot("a", "2026-12-19T10:00:00Z", None),
            snapshot("b", "2026-12-19T11:00:00Z", Some("a")),
        ];
        assert_eq!(order(&right), "abc");

        let ahead = [
            snapshot("a", "2026-12-19T10:00:00Z", None),
            snapshot("b", "2027-12-19T11:00:00Z", Some("a")),
            snapshot("c", "2026-12-19T12:00:00Z", Some("b")),
            snapshot("d", "2026-12-19T13:00:00Z", Some("c")),
        ];
        assert_eq!(order(&ahead), "abcd");

        let behind = [
            snapshot("a", "2026-12-19T10:00:00Z", Some("f")),
            snapshot("b", "2020-01-01T00:00:00Z", Some("a")),
        ];
        assert_eq!(order(&behind), "ab", "a parent that was deleted does not matter");
    }

    #[test]
    fn the_restic_version_is_parsed() {
        assert_eq!(parse_version("restic 0.14.0 compiled with go1.19.8 on linux/amd64"), Some((0, 14)));
        assert_eq!(parse_version("restic 0.18.1-dev (compiled manually)"), Some((0, 18)));
        for none in ["", "restic", "restic x.y", "rustic 0.9.0"] {
            assert_eq!(parse_version(none), None, "{none}");
        }
    }

    #[test]
    fn only_valid_snapshot_ids_are_accepted() {
        assert!(SnapshotId::new(&"a".repeat(64)).is_some());
        for bad in ["", "latest", "--help12", "ABCDEF12", "abc", &"a".repeat(65)] {
            assert_eq!(SnapshotId::new(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_listed_file_is_recognized_by_the_old_or_the_new_field() {
        let size = |fields: &str| parse_file(&format!(r#"{{{fields},"size":7}}"#)).map(|entry| entry.size);
        assert_eq!(size(r#""struct_type":"node""#), Some(7));
        assert_eq!(size(r#""message_type":"node""#), Some(7));
        assert_eq!(size(r#""message_type":"node","struct_type":"node""#), Some(7));
        assert_eq!(size(r#""message_type":"snapshot""#), None);
    }
}
