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

/// Default interval of backups, ms.
pub const EVERY_DEFAULT_MS: u64 = 3_600_000;
/// Default interval of test restores, ms.
pub const TEST_RESTORE_DEFAULT_MS: u64 = 7 * DAY_MS;
/// The home itself is backed up after each change of its state, and at least this often, ms.
pub const HOME_EVERY_MS: u64 = 24 * 3_600_000;
/// Default pause before a failure that passes automatically is tried again, ms.
pub const RETRY_DEFAULT_MS: u64 = 120_000;
/// The longest such pause, ms.
pub const RETRY_MAX_MS: u64 = 2 * 3_600_000;

/// What home.yaml says about backups apart from each service's settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeBackup {
    /// The top-level `backup:`. The reader has given it to the services already.
    pub inherited: Option<BackupSpec>,
    /// The services with `backup: none`.
    pub declined: BTreeSet<ServiceName>,
    /// The services that have taken their settings from another, because the home has no top-level `backup:`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub followers: BTreeSet<ServiceName>,
}

/// How a service is backed up: its own `backup:`, with the home's for the keys that it lacks.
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
    /// `while:`; `None`: see [`HomeSpec::backup_mode`](crate::spec::HomeSpec::backup_mode).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<BackupMode>,
    /// `exclude:`, as written.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
    #[serde(default, skip_serializing_if = "crate::spec::is_default")]
    pub keep: Retention,
    /// The `host:` folders that are backed up with the volumes. What an earlier release has stored has none.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub folders: BTreeSet<String>,
}

/// `keep:`, for how many days backups stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub all_days: u32,
    pub daily_days: u32,
    pub weekly_days: u32,
    pub monthly_days: u32,
}

impl Default for Retention {
    /// All for two days, then one per day for a month, one per week for a quarter, one per month for two years.
    fn default() -> Self {
        Self { all_days: 2, daily_days: 31, weekly_days: 92, monthly_days: 731 }
    }
}

impl Retention {
    /// The usual steps, of which the last ends after so many days.
    pub fn lasting(days: u32) -> Self {
        let usual = Self::default();
        Self {
            all_days: usual.all_days.min(days),
            daily_days: usual.daily_days.min(days),
            weekly_days: usual.weekly_days.min(days),
            monthly_days: days,
        }
    }

    /// Whether it may let a backup expire that the other one keeps.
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

/// The defaults of all keys. It names no place yet.
impl Default for BackupSpec {
    fn default() -> Self {
        Self {
            every_ms: EVERY_DEFAULT_MS,
            to: Vec::new(),
            spread: Vec::new(),
            windows: Vec::new(),
            drill_ms: TEST_RESTORE_DEFAULT_MS,
            retry_ms: RETRY_DEFAULT_MS,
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

    /// The word in home.yaml.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Stopped => "stopped",
        }
    }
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

impl Window {
    pub fn holds(self, minute: u16) -> bool {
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
    /// When it applies; `None`: all day.
    pub hours: Option<Window>,
    pub bytes_s: u64,
}

impl UploadLimit {
    /// The lowest of the limits that apply at a minute of the day, in bytes a second.
    pub fn lowest(limits: &[Self], minute: u16) -> Option<u64> {
        let applying = limits.iter().filter(|limit| limit.hours.is_none_or(|hours| hours.holds(minute)));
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

/// Names that no folder in a vault can have: they mean restic's own files there.
pub const NOT_FOLDERS: [&str; 6] = ["config", "data", "index", "keys", "locks", "snapshots"];

impl Subject {
    /// Its name for people. Its folder in a vault may have another one: see [`State::backup_folder`].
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
    /// The error of an earlier attempt that still needs a person, although the last one has failed for another cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier: Option<String>,
    /// This home's quota there is used up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub quota_used: bool,
    /// The error names the command that solves it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub names_command: bool,
    /// What has to succeed to end it.
    #[serde(default, skip_serializing_if = "crate::spec::is_default")]
    pub ended_by: Evidence,
    /// An earlier cause needs a person, but that of the last attempt passes by itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub last_passes: bool,
    /// Set if the place itself could not be used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place_fault: Option<PlaceFault>,
}

impl BackupFailure {
    /// The failure after `before`.
    pub fn next(before: Option<&BackupFailure>, at: UnixMs, passes: FailureEnds, why: String) -> Self {
        let since = before.map_or(at, |failure| failure.since.min(at));
        let count = before.map_or(0, |failure| failure.count).saturating_add(1);
        Self {
            at,
            since,
            count,
            passes,
            why,
            earlier: None,
            quota_used: false,
            names_command: false,
            ended_by: Evidence::Backup,
            last_passes: false,
            place_fault: None,
        }
    }

    /// An earlier failure that needs a person outlasts one that passes by itself: a disk that is away says nothing about
    /// the damage that was found on it.
    pub fn keeping_graver(self, earlier: Option<&Self>) -> Self {
        let graver =
            earlier.filter(|it| (it.passes, self.passes) == (FailureEnds::ByAPerson, FailureEnds::ByItself));
        let Some(graver) = graver else { return self };
        let earlier = Some(graver.earlier.as_ref().unwrap_or(&graver.why).clone());
        Self { why: self.why, earlier, at: self.at, count: self.count, last_passes: true, ..graver.clone() }
    }

    /// Whether the place or friend has no room, which fails all backups there alike.
    pub fn lacks_room(&self) -> bool {
        self.quota_used || self.place_fault == Some(PlaceFault::Full)
    }

    /// The last error, and an earlier one that still needs a person.
    pub fn describe(&self) -> String {
        match &self.earlier {
            Some(earlier) => format!("{}. Before that: {earlier}", self.why),
            None => self.why.clone(),
        }
    }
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
    /// All files came back, but a program of the user's did not start on them, and the cause is unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub did_not_start: bool,
    /// Set if the test did not pass.
    pub failure: Option<BackupFailure>,
}

impl TestRestore {
    /// Whether the test has shown neither that the backup works nor that it is bad.
    pub fn is_inconclusive(&self) -> bool {
        self.failure.as_ref().is_some_and(|it| self.did_not_start || it.passes == FailureEnds::ByItself)
    }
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
    /// Time of the last snapshot of which a part was read back without an error. It is later than `made` if backups
    /// were skipped since, because that snapshot still had everything.
    pub proven: Option<UnixMs>,
    /// The `host:` folders that the last snapshot has.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub folders: BTreeSet<String>,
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
    /// The radiator that had the disk for the last snapshot; `None`: the place is no disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_on: Option<NodeId>,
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
    /// What the snapshots there contain, by the beginnings of their ids, where restic does not store that in them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sizes: BTreeMap<String, BackupSize>,
    /// The bytes of all files that the repository had after the last snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_bytes: Option<u64>,
    /// The place of the last snapshot among those at all friends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<BackupOrder>,
    /// Where its replicated volumes were.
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
    /// With fewer files than this their number says nothing.
    const FEW: u64 = 16;

    /// Under half of the files, or under a tenth of the bytes: a database is one file, however much it contains.
    pub fn is_far_less_than(self, was: Self) -> bool {
        (was.files >= Self::FEW && self.files.saturating_mul(2) < was.files)
            || self.bytes.saturating_mul(10) < was.bytes
    }
}

/// Most names of doubtful packs that are stored.
pub const DOUBTS_MAX: usize = 16;

/// Results of asking a vault for random ranges of packs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChallengeResults {
    /// When it was last asked.
    pub at: UnixMs,
    /// Ranges that were requested so far.
    pub ranges: u64,
    /// Ranges for which it had the right bytes.
    pub kept: u64,
    /// Packs without the right bytes that were not read completely since, by name; at most [`DOUBTS_MAX`].
    #[serde(default)]
    pub doubtful: BTreeSet<String>,
}

impl ChallengeResults {
    /// For people: `64 spot checks passed`.
    pub fn describe(&self) -> String {
        match (self.ranges, self.kept) {
            (1, 1) => "1 spot check passed".into(),
            (ranges, kept) if ranges == kept => format!("{ranges} spot checks passed"),
            (ranges, kept) => format!("{kept} of {ranges} spot checks passed"),
        }
    }
}

impl BackupRecord {
    /// The sizes before and now, if this record has a new backup that contains far less than the one in `was`.
    pub fn shrinking_since(&self, was: &Self) -> Option<(BackupSize, BackupSize)> {
        let (before, now) = was.size.zip(self.size)?;
        (self.made != was.made && now.is_far_less_than(before)).then_some((before, now))
    }

    /// The problem of old snapshots that stay at that friend because of a clock.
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

    /// The record after a task that has failed and changed nothing else.
    pub fn after_failure(&self, at: UnixMs, passes: FailureEnds, why: String) -> Self {
        Self { failure: Some(BackupFailure::next(self.failure.as_ref(), at, passes, why)), ..self.clone() }
    }

    /// The record after a test restore. `failed`: why the restore counts as failed, and when that ends.
    pub fn after_test_restore(
        &self,
        mut test_restore: TestRestore,
        failed: Option<(FailureEnds, String)>,
        now: UnixMs,
    ) -> Self {
        test_restore.at = now;
        let before = self.drill.as_ref().and_then(|test_restore| test_restore.failure.as_ref());
        test_restore.failure =
            failed.map(|(passes, why)| BackupFailure::next(before, now, passes, why).keeping_graver(before));
        let drilled = if test_restore.failure.is_none() { Some(now) } else { self.drilled };
        Self { drilled, drill: Some(test_restore), ..self.clone() }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_may_go_over_midnight() {
        let night = Window { from: 22 * 60, to: 6 * 60 };
        assert!(night.holds(0) && night.holds(22 * 60) && !night.holds(6 * 60) && !night.holds(12 * 60));
        assert!(!Window { from: 60, to: 120 }.holds(120));
    }

    #[test]
    fn a_failed_test_restore_is_recorded_until_one_succeeds() {
        let whole =
            BackupRecord { made: Some(1), proven: Some(1), drilled: Some(5), ..BackupRecord::default() };
        let said = || Some((FailureEnds::ByAPerson, "mail does not start".to_owned()));
        let first = whole.after_test_restore(TestRestore { files: 3, ..TestRestore::default() }, said(), 10);
        let second = first.after_test_restore(TestRestore::default(), said(), 20);
        assert_eq!((&second.failure, second.proven, second.drilled), (&None, Some(1), Some(5)));
        let failure = second.drill.as_ref().unwrap().failure.clone().unwrap();
        assert_eq!((failure.since, failure.at, failure.count), (10, 20, 2));
        let well = second.after_test_restore(TestRestore::default(), None, 30);
        assert_eq!((well.drilled, well.drill.unwrap().failure), (Some(30), None));
    }

    #[test]
    fn a_test_restore_shows_both_message_counts_if_they_differ() {
        let mut test_restore = TestRestore { files: 214, bytes: 3 << 20, ..TestRestore::default() };
        assert_eq!(test_restore.to_string(), "214 files, 3 MiB");
        assert_eq!(
            TestRestore { part_of: Some(80 << 30), ..test_restore.clone() }.to_string(),
            "214 files, 3 MiB, a random part of 81920 MiB, so the service was not started"
        );
        (test_restore.message_files, test_restore.by_imap, test_restore.started_ms) =
            (Some(57), Some(57), Some(2140));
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
        assert_eq!((read.drilled, &read.drill), (Some(2), &None));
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
