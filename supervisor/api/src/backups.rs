//! Backups as commands and `status` show them, and the requests that change them.

use crate::states::BackupState;
use serde::{Deserialize, Serialize};
use thermidor_backup::schedule::{BackupSchedule, Task, summarize};
use thermidor_model::State;
use thermidor_model::backup::{BackupRecord, FailureEnds, Subject, TestRestore};
use thermidor_model::backup_order::BackupOrder;
use thermidor_model::kept_backups::KeptBackup;
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::restore::RestoreSource;
use thermidor_model::spread::SpreadRecord;

/// The output of `backup ls`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct BackupList {
    /// One line for each service, and for the home itself, at each friend.
    pub items: Vec<BackupLine>,
    /// Radiators that did not report what they are doing, and why.
    pub silent: Vec<String>,
    /// The last requested task of each kind that has ended. A line's `ended` may belong to a later task.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended_requests: Vec<EndedRequest>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deletions: Vec<DeletedBackups>,
    /// For each reason to keep a backup: its subject, and a sentence.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<(String, String)>,
}

/// What the last `backup forget` of a subject has deleted at a friend or place.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DeletedBackups {
    pub subject: String,
    pub friend: String,
    pub begun_ms: UnixMs,
    pub count: usize,
}

/// What the test of a new place has found.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PreparedPlace {
    /// The disk or share of a folder.
    pub device: Option<String>,
    pub free_bytes: Option<u64>,
    pub is_append_only: bool,
    /// Whether the place is a bucket in which deleted files stay as old versions.
    #[serde(default)]
    pub keeps_versions: bool,
}

impl BackupList {
    /// The end of the task that was requested for this line at `at_ms`.
    pub fn ended_request(&self, line: &BackupLine, task: BackupTask, at_ms: UnixMs) -> Option<&EndedRequest> {
        let of_line =
            self.ended_requests.iter().filter(|it| it.subject == line.subject && it.friend == line.friend);
        of_line.filter(|it| it.task == task && it.begun_ms >= at_ms).min_by_key(|it| it.begun_ms)
    }
}

/// How a task of `backup run` or `backup check` has ended.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EndedRequest {
    pub subject: String,
    pub friend: String,
    pub task: BackupTask,
    pub begun_ms: UnixMs,
    pub failure: Option<String>,
}

/// The backup of one service, or of the home itself, at one friend.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct BackupLine {
    /// The service's name, or `home-itself`.
    pub subject: String,
    pub friend: String,
    pub state: BackupState,
    /// When the last snapshot was made.
    pub made_ms: Option<UnixMs>,
    /// When the last snapshot was made of which a part was read back.
    pub proved_ms: Option<UnixMs>,
    /// When a restore test last succeeded.
    pub drilled_ms: Option<UnixMs>,
    /// The last restore test, successful or not.
    pub drill: Option<TestRestoreLine>,
    /// When the vault was last asked for random ranges of the stored files.
    pub asked_ms: Option<UnixMs>,
    /// Number of ranges that it was asked for so far.
    pub asked_ranges: u64,
    /// Number of those ranges that it still had.
    pub kept_ranges: u64,
    /// restic's id of the last snapshot.
    pub snapshot: Option<String>,
    /// The radiator that made it.
    pub by: Option<String>,
    pub failure: Option<String>,
    /// Whether the failure lasts until a person does something.
    pub person: bool,
    /// Number of failures in a row.
    pub failures: u32,
    /// When the last task ended, by the clock of the radiator that ran it, and why it failed.
    pub ended: Option<(UnixMs, Option<String>)>,
    /// Bytes done, and bytes found so far, while a task runs.
    pub progress: Option<(u64, u64)>,
    /// Set if the backup is spread over friends; `friend` is then `spread`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<SpreadLine>,
    /// The paths with data of the service that the last snapshot lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
}

/// A backup that is spread over friends.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct SpreadLine {
    /// How many friends a restore needs.
    pub needed: u8,
    /// How many more of the friends that answer can be lost before some pack is. Negative: one can't be read now.
    pub bears: Option<i16>,
    /// Both in one sentence.
    pub text: String,
    pub friends: Vec<HolderLine>,
}

/// One friend of a spread backup.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct HolderLine {
    pub friend: String,
    /// Whether it had all of its shares when it last answered.
    pub complete: bool,
    /// What is wrong with it now, as words that follow its name.
    pub trouble: Option<String>,
    /// When it was last found to have lost or changed something, and what.
    pub fault: Option<(UnixMs, String)>,
}

impl From<&SpreadRecord> for SpreadLine {
    fn from(spread: &SpreadRecord) -> Self {
        let friends = spread.present_holders().map(|(friend, holder)| HolderLine {
            friend: friend.to_string(),
            complete: spread.is_complete(holder),
            trouble: spread.shortcoming(holder),
            fault: holder.fault.clone(),
        });
        Self {
            needed: spread.needed,
            bears: spread.tolerable_losses,
            text: spread.describe(),
            friends: friends.collect(),
        }
    }
}

/// A restore test.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct TestRestoreLine {
    pub at_ms: UnixMs,
    /// Restored files, each compared with its checksum.
    pub files: u64,
    pub bytes: u64,
    /// Messages in the restored mailboxes.
    pub message_files: Option<u64>,
    /// Messages that the mail service shows by IMAP when it runs on them.
    pub by_imap: Option<u64>,
    /// How long the service took to start on the restored data, ms.
    pub started_ms: Option<u64>,
    /// The result in one sentence.
    pub text: String,
    /// Why the test did not pass.
    pub failure: Option<String>,
    /// Whether the failure leaves open if the backup is good.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub inconclusive: bool,
    /// Number of failures in a row.
    pub failures: u32,
}

impl From<&TestRestore> for TestRestoreLine {
    fn from(test_restore: &TestRestore) -> Self {
        Self {
            at_ms: test_restore.at,
            files: test_restore.files,
            bytes: test_restore.bytes,
            message_files: test_restore.message_files,
            by_imap: test_restore.by_imap,
            started_ms: test_restore.started_ms,
            text: test_restore.to_string(),
            failure: test_restore.failure.as_ref().map(|f| f.describe()),
            inconclusive: test_restore.is_inconclusive(),
            failures: test_restore.failure.as_ref().map_or(0, |f| f.count),
        }
    }
}

/// What `backup run` and `backup check` start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BackupTask {
    Make,
    /// Reads a part of the last backup back.
    Prove,
    /// Tests a restore of the last backup, with a second copy of the service.
    Drill,
}

impl From<BackupTask> for Task {
    fn from(task: BackupTask) -> Self {
        match task {
            BackupTask::Make => Self::Backup,
            BackupTask::Prove => Self::Prove,
            BackupTask::Drill => Self::TestRestore,
        }
    }
}

impl BackupLine {
    /// Returns the line of a subject at a friend, as far as the home's state knows it.
    pub fn in_state(state: &State, subject: &Subject, friend: &HomeName) -> Self {
        let record = state.backup_record(subject, friend);
        let by = record.by.map(|node| state.name_of(node));
        let mut line = Self::of(subject.as_str(), friend.as_str(), &record, by);

        if let Subject::Service(service) = subject
            && let Some(spec) = state.declared_service(service)
        {
            let awaited = spec.backed_up_folders().filter(|folder| !record.folders.contains(*folder));
            line.missing = awaited.cloned().chain(spec.missing_from_backup()).collect();
        }
        line
    }

    /// Whether there is a snapshot, and it lacks some of the service's data.
    pub fn is_partial(&self) -> bool {
        self.made_ms.is_some() && !self.missing.is_empty()
    }

    /// `by` is the name of the radiator that made the last snapshot.
    pub fn of(subject: &str, friend: &str, record: &BackupRecord, by: Option<String>) -> Self {
        let state = match record {
            BackupRecord { failure: Some(_), .. } => BackupState::Failing,
            BackupRecord { made: None, .. } => BackupState::Never,
            BackupRecord { made, proven, .. } if proven >= made => BackupState::Proved,
            _ => BackupState::NotProved,
        };

        let failure = record.failure.as_ref();
        let challenges = record.challenges.as_ref();
        Self {
            subject: subject.into(),
            friend: friend.into(),
            state,
            made_ms: record.made,
            proved_ms: record.proven,
            drilled_ms: record.last_tested,
            drill: record.test_restore.as_ref().map(TestRestoreLine::from),
            asked_ms: challenges.map(|challenges| challenges.at),
            asked_ranges: challenges.map_or(0, |challenges| challenges.ranges),
            kept_ranges: challenges.map_or(0, |challenges| challenges.kept),
            missing: Vec::new(),
            snapshot: record.snapshot.clone(),
            by,
            failure: failure.map(|f| f.describe()),
            person: failure.is_some_and(|f| f.ends == FailureEnds::ByAPerson),
            failures: failure.map_or(0, |f| f.count),
            ended: None,
            progress: None,
            spread: record.spread.as_deref().map(SpreadLine::from),
        }
    }
}

/// The tasks that a command has started.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StartedTasks {
    /// Subject, friend, and start time by the clock of the radiator that runs the task: the first task of the pair that
    /// ends after that time is this one.
    pub pairs: Vec<(String, String, UnixMs)>,
}

/// The line of `status` about the backups of one service.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ServiceBackupStatus {
    /// The service's name, or `home-itself`.
    pub subject: String,
    /// Age of the last proved backup, ms.
    pub age_ms: Option<u64>,
    /// Whether that is too old.
    pub late: bool,
    /// Whether the backup to a friend fails until a person does something.
    #[serde(default)]
    pub person: bool,
    /// Whether the last restore test failed, or was too long ago.
    pub untried: bool,
    /// Whether a spread backup bears no more loss.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fragile: bool,
    /// Whether it is late or untried only because the first backup or restore test is still to come.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pending: bool,
    /// The part of `text` about a spread backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<String>,
    /// The paths with data of the service that its backups lack.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
    pub text: String,
}

impl ServiceBackupStatus {
    /// Compares the schedule in home.yaml with the backups that were made.
    pub fn of(
        schedule: &BackupSchedule,
        records: &std::collections::BTreeMap<thermidor_backup::schedule::JobKey, BackupRecord>,
        now: UnixMs,
    ) -> Self {
        let summary = summarize(schedule, records, now);
        Self {
            subject: schedule.subject.to_string(),
            age_ms: summary.age,
            late: summary.late,
            person: summary.needs_person,
            untried: summary.untried,
            fragile: summary.fragile,
            pending: (summary.late || summary.untried) && !summary.has_problem(),
            spread: summary.spread,
            missing: Vec::new(),
            text: summary.text,
        }
    }

    /// Whether the line is a warning. One friend may have lost something although the others' backups are in time.
    pub fn is_warning(&self) -> bool {
        !self.pending && (self.late || self.person || self.untried || self.fragile)
    }
}

/// The request of `backup forget` and `backup repair`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRequest {
    pub subject: Subject,
    /// The friend or place; `None` for every one that has backups of the subject.
    pub at: Option<HomeName>,
    pub change: BackupChange,
    /// Only check the request, and name the friends.
    pub dry_run: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BackupChange {
    ForgetAll,
    /// Deletes the backups from before that time, except the newest and those that are kept.
    ForgetBefore(UnixMs),
    Repair,
}

/// The backup that a restore would use.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FoundBackup {
    pub source: RestoreSource,
    /// The number and size of the wanted files in it.
    pub files: u64,
    pub bytes: u64,
    /// A remark about a later backup that is skipped; usually empty.
    pub remark: String,
}

/// The output of `backup ls SERVICE`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct BackupHistory {
    /// The oldest first.
    pub items: Vec<StoredBackupLine>,
    /// Why the list lacks something.
    pub warnings: Vec<String>,
}

/// One backup at one friend.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredBackupLine {
    /// restic's id; `restore --snapshot` takes its first eight characters too.
    pub snapshot: String,
    pub friend: String,
    pub made_ms: UnixMs,
    /// Whether every file could be read for it, and the home has signed it.
    pub complete: bool,
    /// The number of files; `None` if they are not counted yet.
    pub files: Option<u64>,
    pub bytes: Option<u64>,
    /// How many more files it has than the one before it at this friend.
    pub files_change: Option<i64>,
    /// Its position among the backups at all friends; `None` if an earlier version made it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<BackupOrder>,
    /// Whether it lacks files that `backup repair` could not heal.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub damaged: bool,
    /// Why it does not expire.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<KeptBackup>,
}
