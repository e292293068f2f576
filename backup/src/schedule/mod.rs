//! Decides when a service is backed up to a friend, and when its backup is proved, restored as a test, or spot-checked.
//! The code is pure: records and times are arguments. Times are in milliseconds since the Unix epoch.

mod admission;
mod outcome;
mod summary;
#[cfg(test)]
mod tests;

pub use admission::{ActiveTask, AdmittedTask, TaskSlot, WaitingTask, admit};
pub use outcome::settle;
pub use summary::{BackupSummary, age_max, last_cause, summarize};
pub use thermidor_model::backup::{BackupFailure, BackupRecord, FailureEnds, Subject};

use crate::job::Forget;
use crate::vault::rate_limits::minute_of_day;
use crate::vault::{TransferLimits, Window};
use jiff::tz::TimeZone;
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::Backoff;
use thermidor_model::backup::{Evidence, RETRY_DELAY_MAX_MS};
use thermidor_model::name::HomeName;
use thermidor_model::place_fault::PlaceFault;
use thermidor_model::spread::{HolderRecord, SpreadRecord};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// The retry delay after a failure that a person has to solve.
const PERSON_RETRY_DELAY: u64 = 6 * HOUR;
/// The longest retry delay for a disk that is not mounted. Checking for it costs little, and disks are swapped by hand.
const DISK_RETRY_DELAY_MAX: u64 = 30 * MINUTE;
/// The delay after a failed test restore is long, since each test transfers everything again.
const TEST_RESTORE_BACKOFF: Backoff = Backoff::from_millis(30 * MINUTE, DAY);

/// How often a vault is asked for proofs about random ranges, which cost a few hundred bytes each.
const SPOT_CHECK_INTERVAL: u64 = 6 * HOUR;

/// Backups start earlier by up to their interval divided by this, so that not all start at the same time; never later.
const JITTER_DIVISOR: u64 = 10;
/// The most by which a backup starts earlier.
const JITTER_MAX: u64 = 30 * MINUTE;

/// How far the clocks of two radiators may differ. A time further ahead was recorded by a wrong clock, so its real
/// value is unknown.
const CLOCK_SKEW_MAX: u64 = 10 * MINUTE;

/// The configured backups of a service or of the home itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSchedule {
    pub subject: Subject,
    pub friends: Vec<HomeName>,
    /// The time between two backups.
    pub interval_ms: u64,
    /// Times of the day at which backups may start; empty is the whole day.
    pub windows: Vec<Window>,
    /// The time between two test restores; 0 means never.
    pub test_restore_interval_ms: u64,
    /// The first delay after a failure that ends by itself; it doubles each time. It is also the delay after a start or
    /// wake-up, so that the network and other work come first.
    pub retry_delay_ms: u64,
}

/// A service, or the home itself, at a friend.
pub type JobKey = (Subject, HomeName);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Task {
    Backup,
    /// Read a part of the repository back.
    Prove,
    /// Make a test restore.
    TestRestore,
    /// Ask the vault for proofs about random ranges of its packs.
    SpotCheck,
    /// Delete backups, as a person has requested.
    Forget(Forget),
    /// Repair the repository and make a backup, as a person has requested.
    Repair,
    /// Give the friends of a spread backup what they lack.
    Fill,
}

impl Task {
    /// Whether the task reads the subject's files.
    pub fn needs_source(self) -> bool {
        matches!(self, Self::Backup | Self::Repair)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    pub subject: Subject,
    pub friend: HomeName,
    pub task: Task,
    /// When the task can start. This is not later than the present time if it can start already.
    pub at: u64,
    pub reason: String,
}

/// The next task of a subject at a friend.
struct NextTask {
    task: Task,
    due: u64,
    reason: String,
}

/// When to try again after a failure.
fn next_attempt(schedule: &BackupSchedule, failure: &BackupFailure) -> u64 {
    let is_unplugged = failure.place_fault == Some(PlaceFault::NotMounted);
    let delay_max =
        if is_unplugged { DISK_RETRY_DELAY_MAX.max(schedule.retry_delay_ms) } else { RETRY_DELAY_MAX_MS };
    let delay = match outcome::how_last_cause_ends(failure) {
        FailureEnds::ByItself => {
            Backoff::from_millis(schedule.retry_delay_ms, delay_max).delay_ms(failure.count)
        }
        FailureEnds::ByAPerson => PERSON_RETRY_DELAY,
    };
    failure.at.saturating_add(delay)
}

/// The next task of every pair: those that are due first, the most overdue of them at the front. Skips the pairs in
/// `running`; `awake` is when this radiator started or woke up.
pub fn decide(
    schedules: &[BackupSchedule],
    records: &BTreeMap<JobKey, BackupRecord>,
    running: &BTreeSet<JobKey>,
    awake: u64,
    now: u64,
    zone: &TimeZone,
) -> Vec<Decision> {
    let mut decisions: Vec<(u64, Decision)> = Vec::new();
    for schedule in schedules {
        for friend in &schedule.friends {
            let pair = (schedule.subject.clone(), friend.clone());
            if running.contains(&pair) {
                continue;
            }

            let mut record = records.get(&pair).cloned().unwrap_or_default();
            if let Some(failure) = &mut record.failure
                && has_place_worked_since(failure, friend, records)
            {
                // The cause has probably ended, so the delay is the same as after a first failure.
                failure.count = 1;
            }

            let NextTask { task, due, reason } = next_task(schedule, friend, &record, now);
            let ready = earliest_start(schedule, &record, task, due, awake, now, zone);
            let overdue = now.saturating_sub(due).saturating_mul(1000) / schedule.interval_ms.max(1);
            let (subject, friend) = pair;
            decisions.push((overdue, Decision { subject, friend, task, at: ready, reason }));
        }
    }

    decisions.sort_by_key(|(overdue, decision)| {
        let start = decision.at.max(now);
        (start, std::cmp::Reverse(*overdue), decision.task, decision.subject.clone(), decision.friend.clone())
    });
    decisions.into_iter().map(|(_, decision)| decision).collect()
}

/// Whether a place that could not be used has taken a backup of something else since.
fn has_place_worked_since(
    failure: &BackupFailure,
    place: &HomeName,
    records: &BTreeMap<JobKey, BackupRecord>,
) -> bool {
    let mut records_there = records.iter().filter(|((_, at), _)| at == place).map(|(_, record)| record);
    failure.place_fault.is_some()
        && records_there.any(|record| record.failure.is_none() && record.made > Some(failure.at))
}

/// A recorded time; `None` if a clock was ahead when it was recorded.
fn plausible_time(at: u64, now: u64) -> Option<u64> {
    (at <= now.saturating_add(CLOCK_SKEW_MAX)).then_some(at.min(now))
}

/// The next task of a pair, when it is due, and why.
fn next_task(schedule: &BackupSchedule, friend: &HomeName, record: &BackupRecord, now: u64) -> NextTask {
    let subject = &schedule.subject;
    let Some(made) = record.made else {
        let reason = format!("{subject} has never been backed up to {friend}");
        return NextTask { task: Task::Backup, due: 0, reason };
    };

    // A backup that has failed may be waiting for the filling, but gets its turn when its own delay is over.
    let is_delayed = |failure: &BackupFailure| failure.at <= now && now < next_attempt(schedule, failure);
    if record.failure.as_ref().is_some_and(is_delayed)
        && let Some(fill) = due_fill(schedule, record, now)
    {
        return fill;
    }

    let Some(made) = plausible_time(made, now) else {
        let reason =
            format!("it is unknown when {subject} was last backed up to {friend}, since a clock was ahead");
        return NextTask { task: Task::Backup, due: 0, reason };
    };

    // A backup that was skipped has only moved the time of the proof.
    let last = record.proven.and_then(|proven| plausible_time(proven, now)).unwrap_or_default().max(made);
    let backup_due = last.saturating_add(schedule.interval_ms).saturating_sub(jitter(schedule, friend, last));
    if backup_due <= now {
        let age = duration_text(now - last);
        let reason = format!("{subject} was last backed up to {friend} {age} ago");
        return NextTask { task: Task::Backup, due: backup_due, reason };
    }

    if record.proven.is_none_or(|proven| proven < made) {
        let reason = format!("the last backup of {subject} at {friend} is not verified yet");
        return NextTask { task: Task::Prove, due: made, reason };
    }

    if let Some(failure) = &record.failure {
        let task = match failure.ended_by {
            Evidence::SpotCheck => Task::SpotCheck,
            Evidence::Proof => Task::Prove,
            Evidence::Backup => Task::Backup,
        };
        let reason = format!("the last task for {subject} at {friend} has failed");
        return NextTask { task, due: failure.at.min(now), reason };
    }

    if let Some(next) = due_fill(schedule, record, now).or_else(|| due_check(schedule, friend, record, now)) {
        return next;
    }

    let reason = format!("{subject} is backed up to {friend} every {}", duration_text(schedule.interval_ms));
    NextTask { task: Task::Backup, due: backup_due, reason }
}

/// The filling of a spread backup's friends, if it is due.
fn due_fill(schedule: &BackupSchedule, record: &BackupRecord, now: u64) -> Option<NextTask> {
    let subject = &schedule.subject;
    let due = next_fill_time(schedule, record.spread.as_deref()?, now).filter(|due| *due <= now)?;
    Some(NextTask { task: Task::Fill, due, reason: format!("a friend may lack shares of {subject}") })
}

/// A test restore or else a spot check, if one of them is due.
fn due_check(
    schedule: &BackupSchedule,
    friend: &HomeName,
    record: &BackupRecord,
    now: u64,
) -> Option<NextTask> {
    let subject = &schedule.subject;

    // A recovered home knows of no snapshot before its first backup.
    if schedule.test_restore_interval_ms > 0 && record.snapshot.is_some() {
        let due = test_restore_due(schedule, record, now);
        if due <= now {
            let reason = format!("it is time to try a restore of {subject} from {friend}");
            return Some(NextTask { task: Task::TestRestore, due, reason });
        }
    }

    if record.head.is_some() {
        let last_check = record.challenges.as_ref().and_then(|challenges| plausible_time(challenges.at, now));
        let due = last_check.map_or(0, |at| at.saturating_add(SPOT_CHECK_INTERVAL));
        if due <= now {
            let reason =
                format!("it is time to ask {friend} for proofs that it still has the backups of {subject}");
            return Some(NextTask { task: Task::SpotCheck, due, reason });
        }
    }
    None
}

/// When the friends of a spread backup are to be filled, if any needs it. The delay for a friend that is away or full
/// grows with the time that this has lasted.
fn next_fill_time(schedule: &BackupSchedule, spread: &SpreadRecord, now: u64) -> Option<u64> {
    let checked_at = plausible_time(spread.checked_ms, now).unwrap_or_default();
    let delay = |holder: &HolderRecord| match &holder.failure {
        _ if spread.is_filling => Some(0),
        Some(failure) => Some(
            checked_at.saturating_sub(failure.since).min(RETRY_DELAY_MAX_MS).max(schedule.retry_delay_ms),
        ),
        None => (!spread.is_complete(holder)).then_some(schedule.retry_delay_ms),
    };
    let shortest_delay = spread.present_holders().filter_map(|(_, holder)| delay(holder)).min()?;
    Some(checked_at.saturating_add(shortest_delay))
}

/// When the next test restore is due, after the last successful one or the last failure.
fn test_restore_due(schedule: &BackupSchedule, record: &BackupRecord, now: u64) -> u64 {
    let drilled = record.last_tested.and_then(|drilled| plausible_time(drilled, now));
    let regular = drilled.map_or(0, |drilled| drilled.saturating_add(schedule.test_restore_interval_ms));
    match record.test_restore.as_ref().and_then(|test_restore| test_restore.failure.as_ref()) {
        Some(failure) if failure.at <= now => {
            let delay = TEST_RESTORE_BACKOFF.delay_ms(failure.count);
            regular.max(failure.at.saturating_add(delay))
        }
        _ => regular,
    }
}

/// When a due task can start: after the delay that follows a failure or a wake-up, and within the allowed hours.
fn earliest_start(
    schedule: &BackupSchedule,
    record: &BackupRecord,
    task: Task,
    due: u64,
    awake: u64,
    now: u64,
    zone: &TimeZone,
) -> u64 {
    let mut ready = due.max(now);
    if let Some(failure) = &record.failure
        && task != Task::Fill
    {
        // A failure in the future means that the clock was set back.
        ready = ready.max(if failure.at > now { now } else { next_attempt(schedule, failure) });
    }
    if awake <= now {
        ready = ready.max(awake.saturating_add(schedule.retry_delay_ms));
    }

    // Only backups are bound to the hours.
    if task == Task::Backup {
        let hours = TransferLimits { windows: schedule.windows.clone(), ..TransferLimits::default() };
        if let Err(minutes) = hours.check_open(minute_of_day(ready, zone)) {
            let minute_start = ready - ready % MINUTE;
            ready = minute_start + u64::from(minutes) * MINUTE;
        }
    }

    if ready <= now { due } else { ready }
}

/// The most by which a backup may start before its interval is over, in milliseconds.
pub fn jitter_max(schedule: &BackupSchedule) -> u64 {
    (schedule.interval_ms / JITTER_DIVISOR).min(JITTER_MAX)
}

/// How much earlier a backup starts: always the same for a pair and its last backup.
fn jitter(schedule: &BackupSchedule, friend: &HomeName, made: u64) -> u64 {
    let jitter_limit = jitter_max(schedule);
    let text = format!("{}\n{friend}\n{made}", schedule.subject);
    let hash = blake3::hash(text.as_bytes());
    let mut drawn = [0; 8];
    drawn.copy_from_slice(&hash.as_bytes()[..8]);
    u64::from_le_bytes(drawn) % (jitter_limit + 1)
}

/// A duration as text.
fn duration_text(ms: u64) -> String {
    match ms {
        0..MINUTE => "less than a minute".into(),
        MINUTE..HOUR => format!("{} min", ms / MINUTE),
        HOUR..172_800_000 => format!("{} h", ms / HOUR),
        _ => format!("{} days", ms / DAY),
    }
}
