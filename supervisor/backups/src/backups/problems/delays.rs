//! When the household is notified of a backup that fails or is late.

use std::collections::BTreeMap;
use thermidor_backup::schedule::{BackupSchedule, JobKey, age_max, summarize};
use thermidor_model::backup::{
    BackupFailure, BackupRecord, FailureEnds, HOME_INTERVAL_MS, RETRY_DELAY_MAX_MS, Subject,
};
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::problem::Delays;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// A home that was off has an hour to catch up.
pub(super) const LATE: Delays = Delays { begin_ms: HOUR_MS, ..Delays::USUAL };
/// The delays of a problem that `status` shows, but that is worth no message unless it gets worse.
pub(super) const ONLY_SHOWN: Delays = Delays { begin_ms: 365 * DAY_MS, ..Delays::USUAL };

/// How much later one friend may be while another has a backup in time: its machine may be off for a weekend.
const ONE_OF_SEVERAL_MS: u64 = 3 * DAY_MS;
/// How long a friend of a spread backup may be away before it should be replaced.
pub(super) const REPLACE_AFTER_MS: u64 = 7 * DAY_MS;

pub(super) type Records = BTreeMap<JobKey, BackupRecord>;

/// Returns the schedule by which a backup's age is judged. After a change the home itself is due at once, which does
/// not make its last backup old.
fn schedule_for_age(schedule: &BackupSchedule) -> BackupSchedule {
    let interval_ms =
        if schedule.subject == Subject::HomeItself { HOME_INTERVAL_MS } else { schedule.interval_ms };
    BackupSchedule { interval_ms, ..schedule.clone() }
}

pub(super) fn only_at(schedule: &BackupSchedule, place: &HomeName) -> BackupSchedule {
    BackupSchedule { friends: vec![place.clone()], ..schedule_for_age(schedule) }
}

pub(super) fn is_late_everywhere(schedule: &BackupSchedule, known: &Records, now: UnixMs) -> bool {
    summarize(&schedule_for_age(schedule), known, now).late
}

/// Returns how old a subject's backup at each place may get before the household is notified, in milliseconds.
pub fn allowed_age(schedule: &BackupSchedule, known: &Records, now: UnixMs) -> u64 {
    let grace = if is_late_everywhere(schedule, known, now) { 0 } else { ONE_OF_SEVERAL_MS };
    age_max(&schedule_for_age(schedule)).saturating_add(grace)
}

/// Returns when the household is notified of a problem with the backup at `place`: soon if it needs a person, after an
/// hour if the backup is overdue, and otherwise in effect never.
pub(super) fn of_backup(schedule: &BackupSchedule, place: &HomeName, known: &Records, now: UnixMs) -> Delays {
    let record = known.get(&(schedule.subject.clone(), place.clone()));
    let failure = record.and_then(|record| record.failure.as_ref());
    if failure.is_some_and(|failure| failure.ends == FailureEnds::ByAPerson) {
        return Delays::SHORT;
    }

    let allowed = allowed_age(schedule, known, now);
    let is_overdue = match summarize(&only_at(schedule, place), known, now).age {
        Some(age) => age > allowed,
        None => failure.is_some_and(|failure| {
            now.saturating_sub(failure.since) > allowed && !makes_progress(schedule, failure)
        }),
    };
    if is_overdue { LATE } else { ONLY_SHOWN }
}

/// Whether a first upload runs for long between its failures. restic is stopped when it makes no progress, so attempts
/// that are further apart than the retry delays explain have sent something.
fn makes_progress(schedule: &BackupSchedule, failure: &BackupFailure) -> bool {
    let mean_interval =
        failure.at.saturating_sub(failure.since) / u64::from(failure.count.saturating_sub(1).max(1));
    let longest_delay = age_max(&BackupSchedule {
        interval_ms: RETRY_DELAY_MAX_MS.max(schedule.retry_delay_ms),
        ..schedule.clone()
    });
    failure.count == 1 || mean_interval > longest_delay
}
