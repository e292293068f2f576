//! Decides when a service is backed up to a friend, and when its backup is proved, restored as a test, or asked about.
//! Pure: records and times are arguments, times in ms since the Unix epoch.

mod admission;
mod outcome;
mod summary;
#[cfg(test)]
mod tests;

pub use admission::{ActiveTask, Admitted, Place, Waiting, admit};
pub use outcome::settle;
pub use summary::{BackupSummary, age_max, last_cause, summarize};
pub use thermidor_model::backup::{BackupFailure, BackupRecord, FailureEnds, Subject};

use crate::job::Forget;
use crate::vault::rate_limits::minute_of_day;
use crate::vault::{TransferLimits, Window};
use jiff::tz::TimeZone;
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::Backoff;
use thermidor_model::backup::{Evidence, RETRY_MAX_MS};
use thermidor_model::name::HomeName;
use thermidor_model::place_fault::PlaceFault;
use thermidor_model::spread::{HolderRecord, SpreadRecord};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// The wait after a failure that a person has to solve.
const PERSON: u64 = 6 * HOUR;
/// The longest wait for a disk that is not mounted. Looking for it costs little, and disks are swapped by hand.
const DISK_RETRY_MAX: u64 = 30 * MINUTE;
/// The wait after a failed test restore is long, since each test transfers everything again.
const TEST_RESTORE_BACKOFF: Backoff = Backoff::from_millis(30 * MINUTE, DAY);
/// How often a vault is asked for proofs about random ranges, which cost a few hundred bytes each.
const ASK_EVERY: u64 = 6 * HOUR;
/// Backups start earlier by up to this part of `every`, so that not all start at the same time; never later.
const JITTER_PART: u64 = 10;
/// Upper limit of that.
const JITTER_MAX: u64 = 30 * MINUTE;
/// How far the clocks of two radiators may differ. A time further ahead was recorded by a wrong clock, so its real
/// value is unknown.
const AHEAD_MAX: u64 = 10 * MINUTE;

/// The configured backups of a service or of the home itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSchedule {
    pub subject: Subject,
    pub friends: Vec<HomeName>,
    /// In ms.
    pub every: u64,
    /// Times of the day at which backups may start; empty is the whole day.
    pub windows: Vec<Window>,
    /// How often to make a test restore, in ms; 0 is never.
    pub test_restore_every: u64,
    /// The first wait after a failure that passes automatically, in ms; it doubles each time. Also the wait after a
    /// start or wake-up, so that the network and other work come first.
    pub retry: u64,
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
    Ask,
    /// Delete backups, as a person has requested.
    Forget(Forget),
    /// Repair the repository and make a backup, as a person has requested.
    Repair,
    /// Give the friends of a spread backup what they lack.
    Fill,
}

impl Task {
    /// Whether it reads the subject's files.
    pub fn needs_source(self) -> bool {
        matches!(self, Self::Backup | Self::Repair)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    pub subject: Subject,
    pub friend: HomeName,
    pub task: Task,
    /// The present time if it is due already.
    pub at: u64,
    pub why: String,
}

/// When to try again after a failure.
fn next_attempt(wish: &BackupSchedule, failure: &BackupFailure) -> u64 {
    let is_unplugged = failure.place_fault == Some(PlaceFault::NotMounted);
    let longest = if is_unplugged { DISK_RETRY_MAX.max(wish.retry) } else { RETRY_MAX_MS };
    let wait = match outcome::last_cause_passes(failure) {
        FailureEnds::ByItself => Backoff::from_millis(wish.retry, longest).delay_ms(failure.count),
        FailureEnds::ByAPerson => PERSON,
    };
    failure.at.saturating_add(wait)
}

/// The next task of every pair: those that are due first, the most overdue of them at the front. Skips the pairs in
/// `running`; `awake` is when this radiator started or woke up.
pub fn decide(
    wishes: &[BackupSchedule],
    records: &BTreeMap<JobKey, BackupRecord>,
    running: &BTreeSet<JobKey>,
    awake: u64,
    now: u64,
    zone: &TimeZone,
) -> Vec<Decision> {
    let mut all: Vec<(u64, Decision)> = Vec::new();
    for wish in wishes {
        for friend in &wish.friends {
            let pair = (wish.subject.clone(), friend.clone());
            if running.contains(&pair) {
                continue;
            }
            let mut record = records.get(&pair).cloned().unwrap_or_default();
            if let Some(failure) = &mut record.failure
                && has_place_worked_since(failure, friend, records)
            {
                // The cause has probably ended, so the wait is that after a first failure.
                failure.count = 1;
            }
            let (task, due, why) = next_task(wish, friend, &record, now);
            let ready = earliest_start(wish, &record, task, due, awake, now, zone);
            let overdue = now.saturating_sub(due).saturating_mul(1000) / wish.every.max(1);
            let (subject, friend) = pair;
            all.push((overdue, Decision { subject, friend, task, at: ready, why }));
        }
    }
    all.sort_by_key(|(overdue, decision)| {
        let waits = decision.at.max(now);
        (waits, std::cmp::Reverse(*overdue), decision.task, decision.subject.clone(), decision.friend.clone())
    });
    all.into_iter().map(|(_, decision)| decision).collect()
}

/// Whether a place that could not be used has taken a backup of something else since.
fn has_place_worked_since(
    failure: &BackupFailure,
    place: &HomeName,
    records: &BTreeMap<JobKey, BackupRecord>,
) -> bool {
    let mut there = records.iter().filter(|((_, at), _)| at == place).map(|(_, record)| record);
    failure.place_fault.is_some()
        && there.any(|record| record.failure.is_none() && record.made > Some(failure.at))
}

/// A recorded time; `None` if a clock was ahead when it was recorded.
fn plausible_time(at: u64, now: u64) -> Option<u64> {
    (at <= now.saturating_add(AHEAD_MAX)).then_some(at.min(now))
}

/// The next task of a pair, when it is due, and why.
fn next_task(
    wish: &BackupSchedule,
    friend: &HomeName,
    record: &BackupRecord,
    now: u64,
) -> (Task, u64, String) {
    let subject = &wish.subject;
    let Some(made) = record.made else {
        return (Task::Backup, 0, format!("{subject} has never been backed up to {friend}"));
    };
    let fill =
        record.spread.as_deref().and_then(|spread| fill_due(wish, spread, now)).filter(|due| *due <= now);
    let fill = fill.map(|due| (Task::Fill, due, format!("a friend may lack shares of {subject}")));
    // A backup that has failed may wait for that, but gets its turn when its own wait is over.
    let waits = |failure: &BackupFailure| failure.at <= now && now < next_attempt(wish, failure);
    if let Some(fill) = fill.clone().filter(|_| record.failure.as_ref().is_some_and(waits)) {
        return fill;
    }
    let Some(made) = plausible_time(made, now) else {
        let why =
            format!("it is unknown when {subject} was last backed up to {friend}, since a clock was ahead");
        return (Task::Backup, 0, why);
    };
    // A backup that was skipped has only moved the time of the proof.
    let last = record.proven.and_then(|proven| plausible_time(proven, now)).unwrap_or_default().max(made);
    let backup = last.saturating_add(wish.every).saturating_sub(jitter(wish, friend, last));
    if backup <= now {
        let age = duration_text(now - last);
        return (Task::Backup, backup, format!("{subject} was last backed up to {friend} {age} ago"));
    }
    if record.proven.is_none_or(|proven| proven < made) {
        return (Task::Prove, made, format!("the last backup of {subject} at {friend} is not verified yet"));
    }
    if let Some(failure) = &record.failure {
        let task = match failure.ended_by {
            Evidence::SpotCheck => Task::Ask,
            Evidence::Proof => Task::Prove,
            Evidence::Backup => Task::Backup,
        };
        return (task, failure.at.min(now), format!("the last task for {subject} at {friend} has failed"));
    }
    if let Some(fill) = fill {
        return fill;
    }
    // A recovered home knows of no snapshot before its first backup.
    if wish.test_restore_every > 0 && record.snapshot.is_some() {
        let test_due = test_restore_due(wish, record, now);
        if test_due <= now {
            return (
                Task::TestRestore,
                test_due,
                format!("it is time to try a restore of {subject} from {friend}"),
            );
        }
    }
    if record.head.is_some() {
        let ask = record.asked.as_ref().and_then(|asked| plausible_time(asked.at, now));
        let ask = ask.map_or(0, |asked| asked.saturating_add(ASK_EVERY));
        if ask <= now {
            return (
                Task::Ask,
                ask,
                format!("it is time to ask {friend} for proofs that it still has the backups of {subject}"),
            );
        }
    }
    (Task::Backup, backup, format!("{subject} is backed up to {friend} every {}", duration_text(wish.every)))
}

/// When the friends of a spread backup are to be filled, if any needs it. The wait for one that is away or full grows
/// with the time that this has lasted.
fn fill_due(wish: &BackupSchedule, spread: &SpreadRecord, now: u64) -> Option<u64> {
    let looked = plausible_time(spread.looked, now).unwrap_or_default();
    let wait = |holder: &HolderRecord| match &holder.trouble {
        _ if spread.is_filling => Some(0),
        Some(trouble) => Some(looked.saturating_sub(trouble.since).min(RETRY_MAX_MS).max(wish.retry)),
        None => (!spread.is_complete(holder)).then_some(wish.retry),
    };
    spread
        .present_holders()
        .filter_map(|(_, holder)| wait(holder))
        .min()
        .map(|wait| looked.saturating_add(wait))
}

/// When the next test restore is due, after the last successful one or the last failure.
fn test_restore_due(wish: &BackupSchedule, record: &BackupRecord, now: u64) -> u64 {
    let drilled = record.drilled.and_then(|drilled| plausible_time(drilled, now));
    let regular = drilled.map_or(0, |drilled| drilled.saturating_add(wish.test_restore_every));
    match record.drill.as_ref().and_then(|test_restore| test_restore.failure.as_ref()) {
        Some(failure) if failure.at <= now => {
            let wait = TEST_RESTORE_BACKOFF.delay_ms(failure.count);
            regular.max(failure.at.saturating_add(wait))
        }
        _ => regular,
    }
}

/// When a due task can start: after the wait that follows a failure or a wake-up, and within the allowed hours.
fn earliest_start(
    wish: &BackupSchedule,
    record: &BackupRecord,
    task: Task,
    due: u64,
    awake: u64,
    now: u64,
    zone: &TimeZone,
) -> u64 {
    let mut ready = due.max(now);
    if let Some(failure) = record.failure.as_ref().filter(|_| task != Task::Fill) {
        // A failure in the future: the clock was set back.
        ready = ready.max(if failure.at > now { now } else { next_attempt(wish, failure) });
    }
    if awake <= now {
        ready = ready.max(awake.saturating_add(wish.retry));
    }
    // Only backups are bound to the hours.
    if task == Task::Backup {
        let hours = TransferLimits { windows: wish.windows.clone(), ..TransferLimits::default() };
        if let Err(minutes) = hours.open(minute_of_day(ready, zone)) {
            let begun = ready - ready % MINUTE;
            ready = begun + u64::from(minutes) * MINUTE;
        }
    }
    if ready <= now { due } else { ready }
}

/// How much earlier than after its interval a backup may start, in ms.
pub fn jitter_max(wish: &BackupSchedule) -> u64 {
    (wish.every / JITTER_PART).min(JITTER_MAX)
}

/// How much earlier a backup starts: always the same for a pair and its last backup.
fn jitter(wish: &BackupSchedule, friend: &HomeName, made: u64) -> u64 {
    let most = jitter_max(wish);
    let text = format!("{}\n{friend}\n{made}", wish.subject);
    let hash = blake3::hash(text.as_bytes());
    let mut drawn = [0; 8];
    drawn.copy_from_slice(&hash.as_bytes()[..8]);
    u64::from_le_bytes(drawn) % (most + 1)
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
