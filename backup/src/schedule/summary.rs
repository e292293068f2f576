//! The summary of a service's backups for `status`, based on the last backup that was proved, at any friend.

use super::{
    BackupFailure, BackupRecord, BackupSchedule, DAY, FailureEnds, HOUR, JobKey, MINUTE, duration_text,
    plausible_time,
};
use crate::vault::TransferLimits;
use std::collections::BTreeMap;
use thermidor_model::name::HomeName;
use thermidor_model::spread::SpreadRecord;

/// How long a friend of a spread backup is named after it has lost or changed something.
const FAULT_SHOWN_MS: u64 = 30 * DAY;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSummary {
    /// The age of the last proved backup, in milliseconds.
    pub age: Option<u64>,
    /// Whether the last proved backup is older than it should be.
    pub late: bool,
    /// Whether the last test restore failed, or is too long ago.
    pub untried: bool,
    /// Whether a spread backup can't bear the loss of another friend.
    pub fragile: bool,
    /// How much loss a spread backup can bear, and what is wrong with its friends.
    pub spread: Option<String>,
    /// Friends whose last task failed.
    pub failing: Vec<HomeName>,
    /// Whether a person has to solve a failure.
    pub needs_person: bool,
    /// The gravest failure, in one sentence.
    pub failure: Option<String>,
    /// The sentence about a backup that is too old. A first backup that is under way is not too old.
    pub too_old: Option<String>,
    /// The sentence about a test restore that has failed, or is too long ago.
    pub untested: Option<String>,
    /// Everything as text.
    pub text: String,
}

impl BackupSummary {
    /// Whether anything is wrong. A first backup or a first test that is still to come is no problem.
    pub fn has_problem(&self) -> bool {
        let is_behind = self.too_old.is_some() || (self.late && self.failure.is_some());
        is_behind || self.needs_person || self.fragile || self.untested.is_some()
    }
}

/// Summarises the backups of a schedule's subject at all of its friends.
pub fn summarize(
    schedule: &BackupSchedule,
    records: &BTreeMap<JobKey, BackupRecord>,
    now: u64,
) -> BackupSummary {
    let backups = SubjectBackups { schedule, records, now };
    let newest =
        schedule.friends.iter().filter_map(|friend| Some((backups.proven_age(friend)?, friend))).min();
    let age = newest.map(|(age, _)| age);
    let late = age.is_none_or(|age| age > age_max(schedule)) && !schedule.friends.is_empty();
    let text = backups.age_text(newest, late);
    let too_old = (late && backups.has_any_proof()).then(|| text.clone());
    let mut summary = BackupSummary {
        age,
        late,
        untried: false,
        fragile: false,
        spread: None,
        failing: Vec::new(),
        needs_person: false,
        failure: None,
        too_old,
        untested: None,
        text,
    };

    let spot_checks = newest.and_then(|(_, friend)| backups.record(friend)?.challenges.as_ref());
    if let Some(spot_checks) = spot_checks
        && spot_checks.ranges > 0
    {
        summary.text += &format!("; {}", spot_checks.describe());
    }
    for friend in &schedule.friends {
        backups.add_friend(&mut summary, friend);
    }
    backups.add_spread(&mut summary);
    for friend in &schedule.friends {
        backups.add_test_restore(&mut summary, friend);
    }
    summary
}

/// The records of one subject's backups, as they are at the time `now`.
struct SubjectBackups<'a> {
    schedule: &'a BackupSchedule,
    records: &'a BTreeMap<JobKey, BackupRecord>,
    now: u64,
}

impl SubjectBackups<'_> {
    fn record(&self, friend: &HomeName) -> Option<&BackupRecord> {
        self.records.get(&(self.schedule.subject.clone(), friend.clone()))
    }

    /// The age of a friend's last proved backup; `None` if there is none, or if a clock was ahead at that time.
    fn proven_age(&self, friend: &HomeName) -> Option<u64> {
        Some(self.now - plausible_time(self.record(friend)?.proven?, self.now)?)
    }

    /// Whether a backup was proved at any friend, at whatever time.
    fn has_any_proof(&self) -> bool {
        self.schedule
            .friends
            .iter()
            .any(|friend| self.record(friend).is_some_and(|record| record.proven.is_some()))
    }

    /// Puts the subject's name before a message.
    fn about_subject(&self, message: &str) -> String {
        format!("{}: {message}", self.schedule.subject)
    }

    /// The sentence about the newest proved backup, which is given by its age and its friend.
    fn age_text(&self, newest: Option<(u64, &HomeName)>, late: bool) -> String {
        match newest {
            _ if self.schedule.friends.is_empty() => {
                format!("{}: no backups are configured", self.schedule.subject)
            }
            None if self.has_any_proof() => format!(
                "{}: the age of the last verified backup is unknown, since a clock was ahead then; a new backup is due",
                self.schedule.subject
            ),
            None => format!("{}: no backup has been verified yet", self.schedule.subject),
            Some((age, friend)) => {
                let warning = if late { ", which is too old" } else { "" };
                format!(
                    "{}: the last verified backup is {} old, at {friend}{warning}",
                    self.schedule.subject,
                    duration_text(age)
                )
            }
        }
    }

    /// Adds a friend whose last task has failed, or that is behind, with the command that helps.
    fn add_friend(&self, summary: &mut BackupSummary, friend: &HomeName) {
        let run = format!("`thermidor backup run {} --to {friend}`", self.schedule.subject);
        let Some(failure) = self.record(friend).and_then(|record| record.failure.as_ref()) else {
            if let Some(behind) = self.behind_text(friend, summary.age) {
                summary.text += &format!(
                    "; {behind}: `thermidor backup ls` shows an upload's progress, {run} starts one"
                );
            }
            return;
        };

        // The first failure that needs a person is the gravest.
        let span = duration_text(self.now.saturating_sub(failure.since));
        if !summary.needs_person {
            let message = format!("{friend} has failed for {span}: {}", last_cause(failure, self.now));
            summary.failure = Some(self.about_subject(&message));
        }
        summary.needs_person |= failure.ends == FailureEnds::ByAPerson;
        summary.failing.push(friend.clone());

        summary.text += &format!(
            "; {friend} has failed for {span} ({}): {}",
            times_text(failure.count),
            last_cause(failure, self.now)
        );
        if !failure.names_command {
            summary.text += &format!("; {run} tries again at once");
        }
    }

    /// The text about a friend that has no backup, or one that is too old and not the newest.
    fn behind_text(&self, friend: &HomeName, newest_age: Option<u64>) -> Option<String> {
        match self.proven_age(friend) {
            None if self.record(friend).is_none_or(|record| record.made.is_none()) => {
                Some(format!("{friend} has no backup yet"))
            }
            Some(age) if age > age_max(self.schedule) && Some(age) != newest_age => {
                Some(format!("the one at {friend} is {} old", duration_text(age)))
            }
            _ => None,
        }
    }

    /// Adds the state of the spread backup, if there is one.
    fn add_spread(&self, summary: &mut BackupSummary) {
        let Some(spread) =
            self.schedule.friends.iter().find_map(|friend| self.record(friend)?.spread.as_deref())
        else {
            return;
        };

        summary.fragile = spread.tolerable_losses.is_some_and(|bears| bears < 1);
        let mut failures = spread.present_holders().flat_map(|(_, holder)| &holder.failure);
        summary.needs_person |= failures.any(|failure| failure.ends == FailureEnds::ByAPerson);

        let message = spread_text(spread, self.now);
        summary.text += &format!("; spread: {message}");
        summary.spread = Some(message);
    }

    /// Adds what there is to say about test restores from a friend.
    fn add_test_restore(&self, summary: &mut BackupSummary, friend: &HomeName) {
        let Some(record) = self.record(friend) else { return };
        let Some((is_warning, message)) = test_restore_text(self.schedule, friend, record, self.now) else {
            return;
        };
        summary.text += &format!("; {message}");
        if !is_warning {
            return;
        }

        summary.untried = true;
        if record.test_restore.as_ref().is_some_and(|test| test.failure.is_some()) {
            summary.text += &format!(
                "; `thermidor backup check {} --from {friend} --drill` tries again",
                self.schedule.subject
            );
        }
        // The first test follows the first backup, so it is no problem that there was none yet.
        if record.test_restore.is_some() || record.last_tested.is_some() {
            summary.untested = Some(self.about_subject(&message));
        }
    }
}

/// Why the last attempt has failed, and when that was unless it was just now: the cause may have ended since.
pub fn last_cause(failure: &BackupFailure, now: u64) -> String {
    match now.saturating_sub(failure.at) {
        0..MINUTE => failure.describe(),
        age => format!("{} (at the last attempt, {} ago)", failure.describe(), duration_text(age)),
    }
}

fn spread_text(spread: &SpreadRecord, now: u64) -> String {
    let mut text = spread.describe();
    for (friend, holder) in spread.present_holders() {
        if let Some(what) = spread.shortcoming(holder) {
            text += &format!("; {friend} {what}");
        }
        if let Some((at, what)) =
            holder.fault.as_ref().filter(|(at, _)| now.saturating_sub(*at) < FAULT_SHOWN_MS)
        {
            text += &format!(
                "; {} ago it was found that {friend} {what}",
                duration_text(now.saturating_sub(*at))
            );
        }
    }
    text
}

fn times_text(count: u32) -> String {
    if count == 1 { "once".into() } else { format!("{count} times") }
}

/// The text about test restores from a friend, and whether it is a warning.
fn test_restore_text(
    schedule: &BackupSchedule,
    friend: &HomeName,
    record: &BackupRecord,
    now: u64,
) -> Option<(bool, String)> {
    let age = |at: u64| duration_text(now.saturating_sub(at));
    let failure = record.test_restore.as_ref().and_then(|test_restore| test_restore.failure.as_ref());

    if let Some(failure) = failure
        && record.test_restore.as_ref().is_some_and(|test| test.is_inconclusive())
    {
        let age = age(failure.at);
        return Some((
            false,
            format!("a test restore from {friend} was inconclusive {age} ago: {}", failure.error),
        ));
    }
    if let Some(failure) = failure {
        let message = format!(
            "the last restore tried from {friend} failed {} ago ({}): {}",
            age(failure.at),
            times_text(failure.count),
            failure.describe()
        );
        return Some((true, message));
    }

    match record.last_tested {
        // Without a proved backup there is nothing to restore.
        None if schedule.test_restore_interval_ms == 0 || record.proven.is_none() => None,
        None => Some((true, format!("no restore from {friend} has been tried yet"))),
        Some(at) if plausible_time(at, now).is_none() => (schedule.test_restore_interval_ms > 0).then(|| {
            (
                true,
                format!("it is unknown when a restore from {friend} was last tried, since a clock was ahead"),
            )
        }),
        Some(at) => {
            let allowed = schedule.test_restore_interval_ms.saturating_mul(2).saturating_add(HOUR);
            let is_old = schedule.test_restore_interval_ms > 0 && now.saturating_sub(at) > allowed;
            let warning = if is_old { ", which is too long ago" } else { "" };
            Some((is_old, format!("a restore from {friend} was last tried {} ago{warning}", age(at))))
        }
    }
}

/// The allowed age of a proved backup, in milliseconds: one backup may fail, and none can start outside the allowed
/// hours.
pub fn age_max(schedule: &BackupSchedule) -> u64 {
    let hours = TransferLimits { windows: schedule.windows.clone(), ..TransferLimits::default() };
    let closed_minutes =
        (0..(DAY / MINUTE) as u16).filter_map(|minute| hours.check_open(minute).err()).max().unwrap_or(0);
    schedule
        .interval_ms
        .saturating_mul(2)
        .saturating_add(u64::from(closed_minutes) * MINUTE)
        .saturating_add(HOUR)
}
