//! What is wrong with the backups, and how long each problem may last before the household is notified.

mod delays;
#[cfg(test)]
mod tests;

pub(super) use delays::allowed_age;

use super::turns;
use super::wanted::{complete_records, content_hash, declared, wanted_backups};
use delays::{LATE, ONLY_SHOWN, REPLACE_AFTER_MS, Records};
use thermidor_api::backups::ServiceBackupStatus;
use thermidor_api::format::listed;
use thermidor_backup::schedule::{BackupSchedule, last_cause, summarize};
use thermidor_host::clock::unix_ms;
use thermidor_model::backup::{BackupFailure, FailureEnds, Subject};
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::problem::{Delays, Problem, ProblemCode};
use thermidor_model::state::State;

/// Returns the state of each wanted backup, and the problems with them.
pub fn backup_statuses(state: &State) -> (Vec<ServiceBackupStatus>, Vec<Problem>) {
    let now = unix_ms();
    let known = turns::sharing_test_restores(state, complete_records(state));
    let all_schedules = wanted_backups(state);
    let schedules = turns::without_away_disks(state, all_schedules.clone());
    let review = Review { state, known: &known, schedules: &schedules, now };

    let mut problems = Vec::new();
    for name in state.friends_and_places() {
        let overdue = turns::overdue(state, name, now).map(|problem| problem.notified_after(LATE));
        problems.extend(
            overdue
                .or_else(|| review.failing_place(name))
                .or_else(|| open_to_old_kit(state, &all_schedules, name)),
        );
    }

    let mut statuses = Vec::new();
    for schedule in schedules.iter().filter(|schedule| !schedule.friends.is_empty()) {
        let mut status = ServiceBackupStatus::of(schedule, &known, now);
        match &schedule.subject {
            // The records of a recovered home may be older than its backups.
            Subject::Service(service) if state.blocked_by_restore(service).is_some() => {
                status.text = format!("{service}: its backups go on once it is restored");
                status.pending = true;
            }
            _ => {
                problems.extend(schedule.friends.iter().flat_map(|place| review.problems_at(schedule, place)))
            }
        }

        if let Subject::Service(service) = &schedule.subject {
            status.missing =
                state.declared_service(service).map(|it| it.missing_from_backup()).unwrap_or_default();
        }
        if !status.missing.is_empty() {
            status.text += &format!("; without {}", status.missing.join(" and "));
        }

        statuses.push(status);
    }

    problems.extend(unusable_names(state));
    problems.extend(wrong_clocks(state, &schedules));
    problems.extend(super::changes::unwanted_at_full_friends(state));
    let overlent = state.spec().into_iter().flat_map(|spec| spec.lending_warnings(state));
    problems.extend(overlent.map(|text| Problem::new(ProblemCode::Overlent, text)));
    problems.dedup();
    (statuses, problems)
}

/// Returns a problem of one subject's backups. `aspect` begins with the name of the place or friend.
pub(super) fn at_risk(subject: &Subject, aspect: String, text: &str) -> Problem {
    let problem = Problem::new(ProblemCode::BackupAtRisk, format!("backup: {text}")).with_aspect(aspect);
    match subject {
        Subject::Service(service) => problem.about(service),
        Subject::HomeItself => problem,
    }
}

/// What the problems are derived from.
struct Review<'a> {
    state: &'a State,
    known: &'a Records,
    /// The wanted backups, without the disks that are away in turn.
    schedules: &'a [BackupSchedule],
    now: UnixMs,
}

impl Review<'_> {
    /// Returns a backup's failure if it is reported for the whole place. At a friend, only a lack of room is.
    fn shared_failure(&self, subject: &Subject, place: &HomeName) -> Option<BackupFailure> {
        let failure = self.state.backup_record(subject, place).failure?;
        (self.state.is_place(place) || failure.lacks_room()).then_some(failure)
    }

    /// Returns one problem for all backups that fail at a place.
    fn failing_place(&self, place: &HomeName) -> Option<Problem> {
        let there = self.schedules.iter().filter(|schedule| schedule.friends.contains(place));
        let there =
            there.filter(|schedule| !turns::may_have_been_swapped(self.state, &schedule.subject, place));
        let failing: Vec<_> = there
            .filter_map(|schedule| Some((schedule, self.shared_failure(&schedule.subject, place)?)))
            .collect();
        let (_, worst) = failing.iter().max_by_key(|(schedule, failure)| {
            (failure.ends == FailureEnds::ByAPerson, schedule.subject != Subject::HomeItself, failure.at)
        })?;

        let names = listed(&Vec::from_iter(failing.iter().map(|(schedule, _)| schedule.subject.as_str())));
        let text = format!("{names} can't be backed up to {place}: {}", last_cause(worst, self.now));
        let run = format!("`thermidor backup run --to {place}`");
        let problem = Problem::new(ProblemCode::BackupAtRisk, text).about(place);

        let problem = match worst.place_fault.zip(self.state.backup_place(place)) {
            Some((fault, spec)) => problem.advise("; ", fault.remedy(place, spec)),
            None if worst.names_command => {
                problem.with_hint(format!("after the command in the details, run {run}"))
            }
            // The error says how to make room.
            None if worst.lacks_room() => problem.advise("; ", format!("then run {run}")),
            // The cause is on the radiator that makes the backup.
            None => {
                problem.advise("; ", format!("{run} tries again, and `thermidor doctor` checks the radiator"))
            }
        };

        let delays = failing.iter().map(|(schedule, _)| self.delays(schedule, place));
        Some(problem.notified_after(delays.min_by_key(|delays| delays.begin_ms)?))
    }

    /// The problems of one subject's backups at one place or friend.
    fn problems_at(&self, schedule: &BackupSchedule, place: &HomeName) -> Vec<Problem> {
        let subject = &schedule.subject;
        let record = self.state.backup_record(subject, place);
        let summary = summarize(&delays::only_at(schedule, place), self.known, self.now);
        let is_shared = self.shared_failure(subject, place).is_some();
        let mut problems = Vec::new();

        // A first backup that is under way needs nobody, and neither does a friend that is away while another one has
        // a backup in time.
        let delays = self.delays(schedule, place);
        let is_shown = delays != ONLY_SHOWN
            || delays::is_late_everywhere(schedule, self.known, self.now)
            // A backup that succeeds elsewhere does not end a problem here of which the household has heard.
            || self.state.is_reported(&at_risk(subject, place.to_string(), "").id());
        let text = summary.failure.or_else(|| summary.too_old.map(|text| text + self.pause_remark(subject)));

        if is_shown
            && !is_shared
            && let Some(text) = text
        {
            let hint = format!(
                "`thermidor backup run {subject} --to {place}` tries again, and `thermidor backup ls` has the details"
            );
            let problem = at_risk(subject, place.to_string(), &text).notified_after(delays);
            let problem = problem.affecting(record.failure.as_ref().map(|_| place));
            let names_command = record.failure.as_ref().is_some_and(|failure| failure.names_command);
            problems.push(if names_command { problem.with_hint(hint) } else { problem.advise("; ", hint) });
        }

        let has_failed_test = record.test_restore.as_ref().is_some_and(|test| test.failure.is_some());
        if let Some(text) = summary.untested
            && (has_failed_test || (problems.is_empty() && !is_shared))
        {
            let hint = format!("`thermidor backup check {subject} --from {place} --drill` tries again");
            let problem = at_risk(subject, format!("{place}/test"), &text).advise("; ", hint);
            problems.push(problem.notified_after(if has_failed_test { Delays::SHORT } else { ONLY_SHOWN }));
        }

        if self.state.is_spread(place) {
            problems.extend(self.missing_holders(subject));
        }
        if summary.fragile
            && problems.is_empty()
            && let Some(spread) = &record.spread
        {
            let text = format!("{subject}: it is spread, and a friend lacks shares: {}", spread.describe());
            let problem = at_risk(subject, format!("{place}/margin"), &text);
            problems.push(
                problem.advise("; ", "`thermidor backup ls` has the details").notified_after(ONLY_SHOWN),
            );
        }
        problems
    }

    /// A spread backup is in time without one of its friends, so nothing else would report that one.
    fn missing_holders(&self, subject: &Subject) -> Vec<Problem> {
        let Some(spread) = self.state.spread_of(subject) else { return Vec::new() };
        let mut problems = Vec::new();
        for (friend, holder) in spread.present_holders() {
            let Some(failure) = &holder.failure else { continue };
            let cause = last_cause(failure, self.now);
            let problem =
                |text: String| at_risk(subject, format!("{friend}/shares"), &text).affecting([friend]);

            if failure.ends == FailureEnds::ByAPerson {
                let problem = problem(format!("{friend} takes no shares of {subject}: it {cause}"));
                let hint = format!("after that, run `thermidor backup run {subject} --to spread`");
                problems.push(problem.with_hint(hint).notified_after(Delays::SHORT));
            } else if self.now.saturating_sub(failure.since) >= REPLACE_AFTER_MS {
                let text = format!(
                    "{friend} has taken no shares of {subject} for a week: it {cause}. {}",
                    spread.describe()
                );
                let hint = "unless it returns soon, put another friend in its place in `spread:`";
                problems.push(problem(text).advise(". ", hint).notified_after(LATE));
            }
        }
        problems
    }

    fn delays(&self, schedule: &BackupSchedule, place: &HomeName) -> Delays {
        match &schedule.subject {
            // The service has nothing to back up yet.
            Subject::Service(service) if self.state.waits_for_restore(service) => ONLY_SHOWN,
            _ => delays::of_backup(schedule, place, self.known, self.now),
        }
    }

    fn pause_remark(&self, subject: &Subject) -> &'static str {
        match subject {
            Subject::Service(service) if self.state.is_between_versions(service) => {
                ". Its backups are paused while it is being updated"
            }
            Subject::Service(service) if self.state.pauses_backups(service) => {
                ". Its backups are paused while it is being restored"
            }
            _ => "",
        }
    }
}

/// A backup that waits for a friend to be paired is in no schedule, so it would never be late.
fn unusable_names(state: &State) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (service, spec) in declared(state) {
        let has_begun = state.recorded_spread(&Subject::Service(service.clone())).is_some();
        for name in spec.names() {
            let Some((reason, hint)) = state.no_backups_reason(name) else { continue };
            let result =
                if spec.spread.contains(name) && !has_begun { ", so no friend gets shares" } else { "" };
            let text = format!("{service} can't be backed up to {name}: {reason}{result}");
            problems.push(Problem::new(ProblemCode::FriendUnusable, text).about(name).advise(": ", hint));
        }
    }
    problems
}

/// Returns at most one clock problem for each friend or place. Only wanted backups count, because the record of one
/// that is no longer made would keep its problem for ever.
fn wrong_clocks(state: &State, schedules: &[BackupSchedule]) -> Vec<Problem> {
    let spread_name = HomeName::spread();
    let spread = state.is_spread(&spread_name).then_some(spread_name);
    let problem = |friend: &HomeName| {
        let there = schedules.iter().filter(|schedule| schedule.friends.contains(friend));
        let mut records = there.filter_map(|schedule| state.backups.get(&schedule.subject)?.get(friend));
        records.find_map(|record| record.clock_problem(friend))
    };
    state.friends_and_places().chain(&spread).filter_map(problem).collect()
}

/// Returns a problem if a place has keys of a replaced recovery kit that no coming backup will delete.
fn open_to_old_kit(state: &State, schedules: &[BackupSchedule], place: &HomeName) -> Option<Problem> {
    // A backup that began sooner after the export may not have known of it.
    const MARGIN_MS: u64 = 600_000;

    if !state.is_place(place) || state.accepts_only_old_kit(place) {
        return None;
    }

    let export = state.backup_record(&Subject::HomeItself, place);
    let deletable_since =
        if export.old_keys.is_empty() { export.made.map(|made| made + MARGIN_MS) } else { None };
    state.backups.iter().find_map(|(subject, records)| {
        let record = records.get(place).filter(|it| !it.old_keys.is_empty())?;
        let is_exported = *subject == Subject::HomeItself && record.content == Some(content_hash(state));
        let hint = if !super::due::is_wanted(schedules, &(subject.clone(), place.clone())) {
            format!("if you no longer need them, run `thermidor backup forget {subject} --at {place}`")
        } else if is_exported || deletable_since.is_some_and(|since| record.made > Some(since)) {
            format!("if it is append-only, allow deletions there while you run `thermidor backup run --to {place}` twice")
        } else {
            return None;
        };

        let text = format!("the old recovery kit still opens the backups of {subject} at {place}");
        let problem = Problem::new(ProblemCode::BackupAtRisk, text).about(place).with_aspect("old-kit");
        Some(problem.advise("; ", hint).notified_after(ONLY_SHOWN))
    })
}
