//! When the household is notified of a backup that fails or is late.

use std::collections::BTreeMap;
use thermidor_backup::schedule::{BackupSchedule, JobKey, age_max, summarize};
use thermidor_model::backup::{
    BackupFailure, BackupRecord, FailureEnds, HOME_EVERY_MS, RETRY_MAX_MS, Subject,
};
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::problem::Delays;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// A home that was off has an hour to catch up.
pub(super) const LATE: Delays = Delays { begin_ms: HOUR_MS, ..Delays::USUAL };
/// For what `status` shows, but is worth no message unless it gets worse.
pub(super) const ONLY_SHOWN: Delays = Delays { begin_ms: 365 * DAY_MS, ..Delays::USUAL };
/// How much later one friend may be while another has a backup in time: its machine may be off for a weekend.
const ONE_OF_SEVERAL_MS: u64 = 3 * DAY_MS;
/// After how long a friend of a spread backup should be replaced.
pub(super) const REPLACE_AFTER_MS: u64 = 7 * DAY_MS;

pub(super) type Records = BTreeMap<JobKey, BackupRecord>;

/// The schedule by which a backup's age is judged. After a change the home itself is due at once, which does not make its
/// last backup old.
fn judged(wish: &BackupSchedule) -> BackupSchedule {
    let every = if wish.subject == Subject::HomeItself { HOME_EVERY_MS } else { wish.every };
    BackupSchedule { every, ..wish.clone() }
}

pub(super) fn only_at(wish: &BackupSchedule, place: &HomeName) -> BackupSchedule {
    BackupSchedule { friends: vec![place.clone()], ..judged(wish) }
}

pub(super) fn is_late_everywhere(wish: &BackupSchedule, known: &Records, now: UnixMs) -> bool {
    summarize(&judged(wish), known, now).late
}

/// How old the backup at each of a subject's places may get before the household hears of it, ms.
pub fn allowed_age(wish: &BackupSchedule, known: &Records, now: UnixMs) -> u64 {
    let grace = if is_late_everywhere(wish, known, now) { 0 } else { ONE_OF_SEVERAL_MS };
    age_max(&judged(wish)).saturating_add(grace)
}

pub(super) fn of_backup(wish: &BackupSchedule, place: &HomeName, known: &Records, now: UnixMs) -> Delays {
    let record = known.get(&(wish.subject.clone(), place.clone()));
    let failure = record.and_then(|record| record.failure.as_ref());
    if failure.is_some_and(|failure| failure.passes == FailureEnds::ByAPerson) {
        return Delays::SHORT;
    }

    let allowed = allowed_age(wish, known, now);
    let is_overdue = match summarize(&only_at(wish, place), known, now).age {
        Some(age) => age > allowed,
        None => failure
            .is_some_and(|failure| now.saturating_sub(failure.since) > allowed && !gets_on(wish, failure)),
    };
    if is_overdue { LATE } else { ONLY_SHOWN }
}

/// Whether a first upload runs for long between its failures. restic is stopped when it makes no progress, so attempts
/// that are further apart than their pauses explain have sent something.
fn gets_on(wish: &BackupSchedule, failure: &BackupFailure) -> bool {
    let mean_interval =
        failure.at.saturating_sub(failure.since) / u64::from(failure.count.saturating_sub(1).max(1));
    let longest_pause = age_max(&BackupSchedule { every: RETRY_MAX_MS.max(wish.retry), ..wish.clone() });
    failure.count == 1 || mean_interval > longest_pause
}
