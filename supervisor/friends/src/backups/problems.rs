//! What `status` says about backups.

use super::turns;
use super::wanted::{complete_records, content_hash, declared, wanted_backups};
use thermidor_api::backups::ServiceBackupStatus;
use thermidor_api::format::listed;
use thermidor_backup::schedule::{BackupSchedule, last_cause, summarize};
use thermidor_host::clock::unix_ms;
use thermidor_model::backup::{FailureEnds, HOME_EVERY_MS, Subject};
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::problem::{Problem, ProblemCode, marked_command};
use thermidor_model::state::State;

/// The state of each wanted backup, and the problems with them.
pub fn backup_statuses(state: &State) -> (Vec<ServiceBackupStatus>, Vec<Problem>) {
    let now = unix_ms();
    let known = turns::sharing_test_restores(state, complete_records(state));
    let all_wishes = wanted_backups(state);
    let wishes = turns::without_away_disks(state, all_wishes.clone());

    let mut problems = Vec::from_iter(state.backup_places().filter_map(|(name, _)| {
        turns::overdue(state, name, now)
            .or_else(|| failing_place(state, &wishes, name, now))
            .or_else(|| open_to_old_kit(state, &all_wishes, name))
    }));
    let mut statuses = Vec::new();
    for wish in wishes.iter().filter(|wish| !wish.friends.is_empty()) {
        let mut status = ServiceBackupStatus::of(wish, &known, now);
        let mut rest = wish.clone();
        rest.friends
            .retain(|at| !state.is_place(at) || state.backup_record(&wish.subject, at).failure.is_none());
        match &wish.subject {
            // The records of a recovered home may be older than its backups.
            Subject::Service(service) if state.blocked_by_restore(service).is_some() => {
                (status.text, status.pending) =
                    (format!("{service}: its backups go on once it is restored"), true);
                rest.friends.clear();
            }
            Subject::Service(_) => {}
            // After a change it is due at once, which does not make the last one old.
            Subject::HomeItself => rest.every = HOME_EVERY_MS,
        }
        if let Some(text) = summarize(&rest, &known, now).problem {
            let problem = at_risk(
                format!("backup: {text}"),
                format!(
                    "`thermidor backup run {}` tries again, and `thermidor backup ls` has the details",
                    wish.subject
                ),
            );
            let problem = problem.affecting(
                rest.friends.iter().filter(|at| state.backup_record(&wish.subject, at).failure.is_some()),
            );
            problems.push(match &wish.subject {
                Subject::Service(service) => problem.about(service),
                Subject::HomeItself => problem,
            });
        }
        if let Subject::Service(service) = &wish.subject {
            status.missing =
                state.declared_service(service).map(|it| it.missing_from_backup()).unwrap_or_default();
        }
        if !status.missing.is_empty() {
            status.text += &format!("; without {}", status.missing.join(" and "));
        }
        statuses.push(status);
    }
    for (service, spec) in declared(state) {
        let has_begun = state.recorded_spread(&Subject::Service(service.clone())).is_some();
        for name in spec.to.iter().chain(&spec.spread) {
            let Some((why, hint)) = state.why_no_backups(name) else { continue };
            let result =
                if spec.spread.contains(name) && !has_begun { ", so no friend gets shares" } else { "" };
            let text = format!("{service} can't be backed up to {name}: {why}{result}");
            problems.push(Problem::new(ProblemCode::FriendUnusable, text).about(name).advise(": ", hint));
        }
    }
    // One for each friend. The record of a backup that is no longer made would keep its warning for ever.
    let spread = Some(HomeName::spread()).filter(|name| state.is_spread(name));
    for friend in state.friends.keys().chain(&spread) {
        let there = wishes.iter().filter(|wish| wish.friends.contains(friend));
        let mut kept = there.filter_map(|wish| state.backups.get(&wish.subject)?.get(friend));
        let text = kept.find_map(|record| record.clock_warning(friend));
        problems.extend(text.map(|text| Problem::new(ProblemCode::FriendClock, text).about(friend)));
    }
    problems.extend(super::changes::ways_to_room(state));
    let overlent = state.spec().into_iter().flat_map(|spec| spec.lending_warnings(state));
    problems.extend(overlent.map(|text| Problem::new(ProblemCode::Overlent, text)));
    problems.dedup();
    (statuses, problems)
}

/// The hint is for a text that names no command itself.
fn at_risk(text: String, hint: String) -> Problem {
    let has_remedy = marked_command(&text).is_some();
    let problem = Problem::new(ProblemCode::BackupAtRisk, text);
    if has_remedy { problem } else { problem.advise("; ", hint) }
}

/// One problem for all backups that fail at a place.
fn failing_place(state: &State, wishes: &[BackupSchedule], place: &HomeName, now: UnixMs) -> Option<Problem> {
    let subjects = wishes.iter().filter(|wish| wish.friends.contains(place)).map(|wish| &wish.subject);
    let subjects = subjects.filter(|subject| !turns::may_have_been_swapped(state, subject, place));
    let failing =
        Vec::from_iter(subjects.filter_map(|it| Some((it, state.backup_record(it, place).failure?))));
    let (_, worst) = failing.iter().max_by_key(|(subject, failure)| {
        (failure.passes == FailureEnds::ByAPerson, **subject != Subject::HomeItself, failure.at)
    })?;

    let names = listed(&Vec::from_iter(failing.iter().map(|(subject, _)| subject.as_str())));
    let text = format!("{names} can't be backed up to {place}: {}", last_cause(worst, now));
    let run = format!("`thermidor backup run --to {place}`");
    let problem = match worst.place_fault {
        Some(fault) => Problem::new(ProblemCode::BackupAtRisk, text)
            .advise("; ", fault.remedy(place, state.backup_place(place)?)),
        // The text says how to make room.
        None if worst.quota_used => at_risk(text, format!("then run {run}")),
        // The cause is on the radiator that makes the backup.
        None => at_risk(text, format!("{run} tries again, and `thermidor doctor` checks the radiator")),
    };
    Some(problem.about(place))
}

/// Keys of a replaced recovery kit that no coming backup will delete.
fn open_to_old_kit(state: &State, wishes: &[BackupSchedule], place: &HomeName) -> Option<Problem> {
    // A backup that began sooner after the export may not have known of it.
    const MARGIN_MS: u64 = 600_000;
    let export = state.backup_record(&Subject::HomeItself, place);
    let deletable_since = export.made.filter(|_| export.old_keys.is_empty()).map(|made| made + MARGIN_MS);
    state.backups.iter().find_map(|(subject, records)| {
        let record = records.get(place).filter(|it| !it.old_keys.is_empty() && !state.accepts_only_old_kit(place))?;
        let hint = if !super::due::is_wanted(wishes, &(subject.clone(), place.clone())) {
            format!("if you no longer need them, run `thermidor backup forget {subject} --at {place}`")
        } else if *subject == Subject::HomeItself && record.content == Some(content_hash(state)) || deletable_since.is_some_and(|since| record.made > Some(since)) {
            format!("if it is append-only, allow deletions there while you run `thermidor backup run --to {place}` twice")
        } else {
            return None;
        };
        Some(at_risk(format!("the old recovery kit still opens the backups of {subject} at {place}"), hint).about(place))
    })
}
