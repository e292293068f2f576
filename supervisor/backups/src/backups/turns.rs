//! Lets disks that take turns count as one place in what the home says about its backups.

use super::wanted::wanted_backups;
use std::collections::BTreeMap;
use thermidor_api::format::listed;
use thermidor_backup::schedule::{BackupSchedule, JobKey};
use thermidor_model::backup::{BackupRecord, Subject};
use thermidor_model::disks_in_turn::AWAY_DAYS_MAX;
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::problem::{Problem, ProblemCode};
use thermidor_model::state::State;

const DAY_MS: u64 = 86_400_000;
/// Attempts at several disks that end within this many ms count as one.
const TOGETHER_MS: u64 = 60_000;

/// Returns the wanted backups without the disks that are away. If all of a group are, the last one that was here
/// stays.
pub(super) fn without_away_disks(state: &State, mut schedules: Vec<BackupSchedule>) -> Vec<BackupSchedule> {
    for BackupSchedule { subject, friends, .. } in &mut schedules {
        friends.retain(|place| {
            let rank = |disk: &&HomeName| (!state.is_away_in_turn(subject, disk), state.last_backup_at(disk));
            !state.is_away_in_turn(subject, place)
                || state.disks_in_turn(place).into_iter().max_by_key(rank) == Some(place)
        });
    }
    schedules
}

/// Returns the records, in which a test restore from one disk now counts for those that take turns with it.
pub(super) fn sharing_test_restores(
    state: &State,
    mut records: BTreeMap<JobKey, BackupRecord>,
) -> BTreeMap<JobKey, BackupRecord> {
    for ((subject, place), record) in &mut records {
        let of_group =
            state.disks_in_turn(place).into_iter().map(|disk| state.backup_record(subject, disk).last_tested);
        record.last_tested = of_group.fold(record.last_tested, Option::max);
    }
    records
}

/// Whether a disk has gone, and another one that may have replaced it has not been looked for since.
pub(super) fn may_have_been_swapped(state: &State, subject: &Subject, disk: &HomeName) -> bool {
    let failure = |disk| state.backup_record(subject, disk).failure;
    let Some(gone) = failure(disk) else { return false };
    if !state.is_away_in_turn(subject, disk) {
        return false;
    }

    let mut others = state.disks_in_turn(disk).into_iter().filter_map(failure);
    others.any(|other| other.at.saturating_add(TOGETHER_MS) < gone.since)
}

/// Returns the problem of a disk that has missed its turn, or has left before everything was backed up.
pub(super) fn overdue(state: &State, disk: &HomeName, now: UnixMs) -> Option<Problem> {
    if !state.takes_turns(disk) {
        return None;
    }

    let days_since = |at: UnixMs| now.saturating_sub(at) / DAY_MS;
    let waiting = |schedule: BackupSchedule| {
        let record = state.backup_record(&schedule.subject, disk);
        let since = record.made.or(record.failure.map(|failure| failure.since))?;
        let is_waiting = schedule.friends.contains(disk) && state.is_away_in_turn(&schedule.subject, disk);
        is_waiting.then(|| (days_since(since), schedule.subject))
    };
    let (days, subject) = wanted_backups(state).into_iter().filter_map(waiting).max()?;
    if days < AWAY_DAYS_MAX {
        return None;
    }

    let absence = match days_since(state.last_backup_at(disk)?) {
        away @ AWAY_DAYS_MAX.. => format!("has been away for {away} days"),
        _ => format!("has had no backup of {subject} for {days} days"),
    };
    let others: Vec<_> =
        state.disks_in_turn(disk).into_iter().filter(|it| *it != disk).map(HomeName::as_str).collect();
    let text = format!("{disk} takes turns with {}, but {absence}", listed(&others));
    let path = &state.backup_place(disk)?.address;
    let hint = format!("bring it home and mount it at {path}, then run `thermidor backup run --to {disk}`");
    Some(Problem::new(ProblemCode::BackupAtRisk, text).advise("; ", hint).about(disk))
}
