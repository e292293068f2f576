//! Backup settings, and the records of what was backed up. The records are part of the home's state, so that any
//! radiator can continue. The crate `backup` decides when a backup is made.

use crate::backup_order::BackupOrder;
use crate::name::{HomeName, NodeId, ServiceName, UnixMs};
use crate::place_fault::PlaceFault;
use crate::problem::{Delays, Problem, ProblemCode};
use crate::spread::SpreadRecord;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const DAY_MS: u64 = 86_400_000;

/// The default interval of backups.
pub const INTERVAL_DEFAULT_MS: u64 = 3_600_000;
/// The default interval of test restores.
pub const TEST_RESTORE_INTERVAL_DEFAULT_MS: u64 = 7 * DAY_MS;
/// The home itself is backed up after each change of its state, and at least this often.
pub const HOME_INTERVAL_MS: u64 = 24 * 3_600_000;

/// The default delay before a task is retried after a transient failure.
pub const RETRY_DELAY_DEFAULT_MS: u64 = 120_000;
/// The longest delay before such a retry.
pub const RETRY_DELAY_MAX_MS: u64 = 2 * 3_600_000;

/// What home.yaml says about backups apart from each service's settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeBackup {
    /// The top-level `backup:`. The reader of home.yaml has already applied it to the services.
    pub inherited: Option<BackupSpec>,
    /// The services with `backup: none`.
    pub declined: BTreeSet<ServiceName>,
    /// The services that take their settings from another once they have data, because the home has no top-level
    /// `backup:`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub followers: BTreeSet<ServiceName>,
}

/// How a service is backed up: its own `backup:`, with the home's for the keys that it lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSpec {
    /// The interval between backups.
    #[serde(rename = "every_ms")]
    pub interval_ms: u64,
    /// The friends and places that get full copies, in the order written.
    pub to: Vec<HomeName>,
    /// The friends that hold a share each. If it is empty, there are only the full copies of `to`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub spread: Vec<HomeName>,
    /// The times of day at which backups may begin. If it is empty, they may begin at any time.
    pub windows: Vec<Window>,
    /// The interval between test restores, or 0 if there are none.
    #[serde(rename = "drill_ms")]
    pub test_restore_interval_ms: u64,
    /// The delay before a task is retried after a transient failure. It doubles each time. It is also the delay after
    /// a start.
    #[serde(default = "retry_default")]
    pub retry_ms: u64,
    /// The value of `while:`. If it is `None`, [`HomeSpec::backup_mode`](crate::spec::HomeSpec::backup_mode) decides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<BackupMode>,
    /// The entries of `exclude:`, as written.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
    #[serde(default, skip_serializing_if = "crate::spec::is_default")]
    pub keep: Retention,
    /// The `host:` folders that are backed up with the volumes. Settings that an earlier release has stored have none.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub folders: BTreeSet<String>,
}

/// The value of `keep:`, which says for how many days backups stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub all_days: u32,
    pub daily_days: u32,
    pub weekly_days: u32,
    pub monthly_days: u32,
}

impl Default for Retention {
    /// Keeps all for two days, then one per day for a month, one per week for a quarter, one per month for two years.
    fn default() -> Self {
        Self { all_days: 2, daily_days: 31, weekly_days: 92, monthly_days: 731 }
    }
}

impl Retention {
    /// Returns the default steps, with the last one ending after this many days.
    pub fn lasting(days: u32) -> Self {
        let usual = Self::default();
        Self {
            all_days: usual.all_days.min(days),
            daily_days: usual.daily_days.min(days),
            weekly_days: usual.weekly_days.min(days),
            monthly_days: days,
        }
    }

    /// Whether this retention may let a backup expire that `other` keeps.
    pub fn is_shorter_than(self, other: Self) -> bool {
        self.all_days < other.all_days
            || self.daily_days < other.daily_days
            || self.weekly_days < other.weekly_days
            || self.monthly_days < other.monthly_days
    }
}

impl std::fmt::Display for Retention {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { all_days, daily_days, weekly_days, monthly_days } = self;
        write!(f, "all {all_days}d, daily {daily_days}d, weekly {weekly_days}d, monthly {monthly_days}d")
    }
}

/// The default settings, which name no place yet.
impl Default for BackupSpec {
    fn default() -> Self {
        Self {
            interval_ms: INTERVAL_DEFAULT_MS,
            to: Vec::new(),
            spread: Vec::new(),
            windows: Vec::new(),
            test_restore_interval_ms: TEST_RESTORE_INTERVAL_DEFAULT_MS,
            retry_ms: RETRY_DELAY_DEFAULT_MS,
            mode: None,
            exclude: Vec::new(),
            keep: Retention::default(),
            folders: BTreeSet::new(),
        }
    }
}

impl BackupSpec {
    /// The places and friends in `to:` and `spread:`.
    pub fn names(&self) -> impl Iterator<Item = &HomeName> {
        self.to.iter().chain(&self.spread)
    }

    /// Where the backups go: the friends with full copies, and `spread` for all that hold shares.
    pub fn places(&self) -> impl Iterator<Item = HomeName> {
        self.to.iter().cloned().chain((!self.spread.is_empty()).then(HomeName::spread))
    }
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

impl BackupMode {
    pub const ALL: [Self; 3] = [Self::Running, Self::Paused, Self::Stopped];

    /// Returns the mode's name in home.yaml.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Stopped => "stopped",
        }
    }
}

fn retry_default() -> u64 {
    RETRY_DELAY_DEFAULT_MS
}

/// A part of the day, in minutes since midnight, local time. If it ends before it begins, it includes midnight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// The first minute of the window.
    pub from: u16,
    /// The first minute after it.
    pub to: u16,
}

impl Window {
    pub fn contains(self, minute: u16) -> bool {
        if self.from <= self.to {
            (self.from..self.to).contains(&minute)
        } else {
            minute >= self.from || minute < self.to
        }
    }
}

/// A limit on what a radiator sends to all friends together, or on what a friend sends to the vault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadLimit {
    /// The hours in which the limit applies, or `None` for all day.
    pub hours: Option<Window>,
    pub bytes_s: u64,
}

impl UploadLimit {
    /// The lowest of the limits that apply at a minute of the day, in bytes a second.
    pub fn lowest(limits: &[Self], minute: u16) -> Option<u64> {
        let applying = limits.iter().filter(|limit| limit.hours.is_none_or(|hours| hours.contains(minute)));
        applying.map(|limit| limit.bytes_s).min()
    }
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

/// The names that no folder in a vault can have, because restic uses them for its own files.
pub const RESERVED_FOLDER_NAMES: [&str; 6] = ["config", "data", "index", "keys", "locks", "snapshots"];

impl Subject {
    /// Returns the name that people see. The folder in a vault may have another name: see [`State::backup_folder`].
    ///
    /// [`State::backup_folder`]: crate::State::backup_folder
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

/// What it takes to end a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureEnds {
    /// The failure is transient, as when a friend is away or a connection broke.
    ByItself,
    /// A person has to do something about the failure.
    ByAPerson,
}

/// How much a successful task proves. Each variant includes those before it.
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
    /// The time of the first failure in this row.
    pub since: UnixMs,
    /// The number of failures in a row.
    pub count: u32,
    #[serde(rename = "passes")]
    pub ends: FailureEnds,
    #[serde(rename = "why")]
    pub error: String,
    /// The error of an earlier attempt that still needs a person, although the last one has failed for another cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier: Option<String>,
    /// Whether this home's quota at the friend is used up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub quota_used: bool,
    /// Whether the error names the command that solves it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub names_command: bool,
    /// The kind of task that has to succeed to end the failure.
    #[serde(default, skip_serializing_if = "crate::spec::is_default")]
    pub ended_by: Evidence,
    /// Whether the last attempt's cause is transient, although an earlier cause needs a person.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "last_passes")]
    pub last_is_transient: bool,
    /// Set if the place itself could not be used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place_fault: Option<PlaceFault>,
}

impl BackupFailure {
    /// Returns the failure that follows `before`, or the first of a row.
    pub fn next(before: Option<&BackupFailure>, at: UnixMs, ends: FailureEnds, error: String) -> Self {
        let since = before.map_or(at, |failure| failure.since.min(at));
        let count = before.map_or(0, |failure| failure.count).saturating_add(1);
        Self {
            at,
            since,
            count,
            ends,
            error,
            earlier: None,
            quota_used: false,
            names_command: false,
            ended_by: Evidence::Backup,
            last_is_transient: false,
            place_fault: None,
        }
    }

    /// An earlier failure that needs a person outlasts one that passes by itself: a disk that is away says nothing
    /// about the damage that was found on it.
    pub fn keeping_graver(self, earlier: Option<&Self>) -> Self {
        let Some(graver) = earlier else { return self };
        let is_graver = graver.ends == FailureEnds::ByAPerson && self.ends == FailureEnds::ByItself;
        if !is_graver {
            return self;
        }

        let earlier = Some(graver.earlier.as_ref().unwrap_or(&graver.error).clone());
        Self {
            error: self.error,
            earlier,
            at: self.at,
            count: self.count,
            last_is_transient: true,
            ..graver.clone()
        }
    }

    /// Whether the place or friend has no room, which fails all backups there alike.
    pub fn lacks_room(&self) -> bool {
        self.quota_used || self.place_fault == Some(PlaceFault::Full)
    }

    /// The last error, and an earlier one that still needs a person.
    pub fn describe(&self) -> String {
        match &self.earlier {
            Some(earlier) => format!("{}. Before that: {earlier}", self.error),
            None => self.error.clone(),
        }
    }
}

/// The result of a test restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestRestore {
    pub at: UnixMs,
    /// The number of restored files, each of which was compared with the repository.
    pub files: u64,
    pub bytes: u64,
    /// The message files in the restored mailboxes; `None` if the service is not mail, or they were not counted.
    pub message_files: Option<u64>,
    /// The number of messages that the restored service shows over IMAP.
    pub by_imap: Option<u64>,
    /// How long the service took to start with the restored files; `None` if it was not started, or did not start.
    pub started_ms: Option<u64>,
    /// The bytes of the whole backup, if only a random part was restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part_of: Option<u64>,
    /// All files came back, but a program of the user's did not start on them, and the cause is unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub did_not_start: bool,
    /// Set if the test did not pass.
    pub failure: Option<BackupFailure>,
}

impl TestRestore {
    /// Whether the test has shown neither that the backup works nor that it is bad.
    pub fn is_inconclusive(&self) -> bool {
        self.failure.as_ref().is_some_and(|it| self.did_not_start || it.ends == FailureEnds::ByItself)
    }
}

/// Describes what was restored, whether the test has passed or not.
impl std::fmt::Display for TestRestore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} files, {} MiB", self.files, self.bytes >> 20)?;
        if let Some(whole) = self.part_of {
            write!(f, ", a random part of {} MiB, so the service was not started", whole >> 20)?;
        }

        match (self.by_imap, self.message_files) {
            (Some(shown), Some(files)) if shown == files => write!(f, ", {shown} messages by IMAP")?,
            (Some(shown), Some(files)) => write!(f, ", {shown} messages by IMAP, {files} message files")?,
            (None, Some(files)) => write!(f, ", {files} message files")?,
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
    /// The time of the last snapshot.
    pub made: Option<UnixMs>,
    /// The time of the last snapshot of which a part was read back without an error. It is later than `made` if
    /// backups were skipped since, because that snapshot still had everything.
    pub proven: Option<UnixMs>,
    /// The `host:` folders that the last snapshot has.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub folders: BTreeSet<String>,
    /// The time of the last successful test restore.
    #[serde(rename = "drilled")]
    pub last_tested: Option<UnixMs>,
    /// The last test restore. Its failure does not count as one of the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "drill")]
    pub test_restore: Option<TestRestore>,
    /// When old snapshots were last looked for and deleted.
    #[serde(default)]
    pub tidied: Option<UnixMs>,
    /// How far the friend's clock was ahead, if old snapshots stayed because of that; negative if it was behind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_ahead_ms: Option<i64>,
    /// The last failure, unless a task has disproved it since.
    pub failure: Option<BackupFailure>,
    /// The radiator whose replica was backed up last.
    pub by: Option<NodeId>,
    /// The radiator that had the disk for the last snapshot; `None` if the place is not a disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_on: Option<NodeId>,
    /// restic's id of the last snapshot.
    pub snapshot: Option<String>,
    /// The BLAKE3 hash of what was backed up, in hex, for subjects where it shows whether anything has changed.
    pub content: Option<String>,
    /// The last signed head: if the vault shows an older one, it has lost something.
    pub head: Option<HeadMark>,
    /// The results of challenging the vault for random ranges of packs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "asked")]
    pub challenges: Option<ChallengeResults>,
    /// The names of keys that belong to an old recovery kit. The vault has not been asked to delete them yet.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub old_keys: BTreeSet<String>,
    /// What the last snapshot contains.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<BackupSize>,
    /// The sizes of the snapshots in which restic does not store them, by the beginnings of the snapshots' ids.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sizes: BTreeMap<String, BackupSize>,
    /// The bytes of all files that the repository had after the last snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_bytes: Option<u64>,
    /// The position of the last snapshot among those at all friends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<BackupOrder>,
    /// The positions of the replicated volumes in the last snapshot.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub positions: Vec<crate::volume_history::VolumePosition>,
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
    /// With fewer files than this, a drop in their number means nothing.
    const SIGNIFICANT_FILES_MIN: u64 = 16;

    /// Whether this backup has under half of the files of `before`, or under a tenth of its bytes. The bytes count
    /// too, because a database is one file, however much it contains.
    pub fn is_far_less_than(self, before: Self) -> bool {
        let has_far_fewer_files =
            before.files >= Self::SIGNIFICANT_FILES_MIN && self.files.saturating_mul(2) < before.files;
        has_far_fewer_files || self.bytes.saturating_mul(10) < before.bytes
    }
}

/// The most names of doubtful packs that are stored.
pub const DOUBTFUL_PACKS_MAX: usize = 16;

/// The results of challenging a vault for random ranges of packs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChallengeResults {
    /// When the vault was last challenged.
    pub at: UnixMs,
    /// The number of ranges that were requested so far.
    pub ranges: u64,
    /// The number of ranges for which the vault had the right bytes.
    pub kept: u64,
    /// The names of packs that lacked the right bytes, and were not read completely since. There are at most
    /// [`DOUBTFUL_PACKS_MAX`].
    #[serde(default)]
    pub doubtful: BTreeSet<String>,
}

impl ChallengeResults {
    /// Returns a summary for people, such as `64 spot checks passed`.
    pub fn describe(&self) -> String {
        match (self.ranges, self.kept) {
            (1, 1) => "1 spot check passed".into(),
            (ranges, kept) if ranges == kept => format!("{ranges} spot checks passed"),
            (ranges, kept) => format!("{kept} of {ranges} spot checks passed"),
        }
    }
}

impl BackupRecord {
    /// Returns the sizes before and now, if this record has a new backup that contains far less than the one in `was`.
    pub fn shrinking_since(&self, was: &Self) -> Option<(BackupSize, BackupSize)> {
        let (before, now) = was.size.zip(self.size)?;
        (self.made != was.made && now.is_far_less_than(before)).then_some((before, now))
    }

    /// Returns a problem if old snapshots stay at the friend because the two homes' clocks differ.
    pub fn clock_problem(&self, friend: &HomeName) -> Option<Problem> {
        let ahead_ms = self.clock_ahead_ms?;
        let span = match ahead_ms.unsigned_abs().saturating_add(DAY_MS / 2) / DAY_MS {
            0 | 1 => "more than a day".to_owned(),
            days => format!("{days} days"),
        };
        let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
        let text = format!(
            "old backups at {friend} are not deleted, and will fill the space there: its clock is {span} {side} the one here"
        );
        let hint = "check the clocks with `thermidor doctor`, ask its person to do the same, then run `thermidor backup run`";

        Some(
            Problem::new(ProblemCode::FriendClock, text)
                .about(friend)
                .advise(". ", hint)
                .notified_after(Delays::SHORT),
        )
    }

    /// Returns the record after a task that has failed and changed nothing else.
    pub fn after_failure(&self, at: UnixMs, ends: FailureEnds, error: String) -> Self {
        Self { failure: Some(BackupFailure::next(self.failure.as_ref(), at, ends, error)), ..self.clone() }
    }

    /// Returns the record after a test restore. If the test has failed, `failed` has what ends the failure, and the
    /// error.
    pub fn after_test_restore(
        &self,
        mut test_restore: TestRestore,
        failed: Option<(FailureEnds, String)>,
        now: UnixMs,
    ) -> Self {
        test_restore.at = now;
        let before = self.test_restore.as_ref().and_then(|test_restore| test_restore.failure.as_ref());
        test_restore.failure =
            failed.map(|(ends, error)| BackupFailure::next(before, now, ends, error).keeping_graver(before));
        let last_tested = if test_restore.failure.is_none() { Some(now) } else { self.last_tested };
        Self { last_tested, test_restore: Some(test_restore), ..self.clone() }
    }
}

/// Identifies a signed head.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeadMark {
    /// The number of the statement.
    pub number: u64,
    /// The BLAKE3 hash of the statement, in hex.
    pub hash: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_may_go_over_midnight() {
        let night = Window { from: 22 * 60, to: 6 * 60 };
        assert!(
            night.contains(0)
                && night.contains(22 * 60)
                && !night.contains(6 * 60)
                && !night.contains(12 * 60)
        );
        assert!(!Window { from: 60, to: 120 }.contains(120));
    }

    #[test]
    fn a_failed_test_restore_is_recorded_until_one_succeeds() {
        let whole =
            BackupRecord { made: Some(1), proven: Some(1), last_tested: Some(5), ..BackupRecord::default() };
        let failed = || Some((FailureEnds::ByAPerson, "mail does not start".to_owned()));
        let first =
            whole.after_test_restore(TestRestore { files: 3, ..TestRestore::default() }, failed(), 10);
        let second = first.after_test_restore(TestRestore::default(), failed(), 20);
        assert_eq!((&second.failure, second.proven, second.last_tested), (&None, Some(1), Some(5)));
        let failure = second.test_restore.as_ref().unwrap().failure.clone().unwrap();
        assert_eq!((failure.since, failure.at, failure.count), (10, 20, 2));

        let well = second.after_test_restore(TestRestore::default(), None, 30);
        assert_eq!((well.last_tested, well.test_restore.unwrap().failure), (Some(30), None));
    }

    #[test]
    fn a_test_restore_shows_both_message_counts_if_they_differ() {
        let mut test_restore = TestRestore { files: 214, bytes: 3 << 20, ..TestRestore::default() };
        assert_eq!(test_restore.to_string(), "214 files, 3 MiB");
        assert_eq!(
            TestRestore { part_of: Some(80 << 30), ..test_restore.clone() }.to_string(),
            "214 files, 3 MiB, a random part of 81920 MiB, so the service was not started"
        );

        test_restore.message_files = Some(57);
        test_restore.by_imap = Some(57);
        test_restore.started_ms = Some(2140);
        assert_eq!(
            test_restore.to_string(),
            "214 files, 3 MiB, 57 messages by IMAP, the service started in 2.1 s"
        );
        test_restore.by_imap = Some(3);
        assert!(test_restore.to_string().contains("3 messages by IMAP, 57 message files"), "{test_restore}");
    }

    #[test]
    fn backup_records_of_earlier_and_later_versions_are_read() {
        let before = r#"{"made":1,"proven":1,"drilled":2,"failure":null,"by":1,"snapshot":null,"content":null,"head":null}"#;
        let read: BackupRecord = serde_json::from_str(before).unwrap();
        assert_eq!((read.last_tested, &read.test_restore), (Some(2), &None));
        let later = before.replace("\"made\"", "\"later\":7,\"made\"");
        assert_eq!(serde_json::from_str::<BackupRecord>(&later).unwrap(), read);
    }

    #[test]
    fn failures_in_a_row_are_counted_from_the_first() {
        let first = BackupFailure::next(None, 10, FailureEnds::ByItself, "away".into());
        let second = BackupFailure::next(Some(&first), 20, FailureEnds::ByItself, "away".into());
        assert_eq!((second.since, second.at, second.count), (10, 20, 2));
    }
}
