//! `backup forget` and `backup repair`: checks a request, sends it to the radiator that carries it out, and records
//! what was deleted as an event.

use super::commands::{BackupRequest, ensure_lends, ensure_not_superseded, running, send_to_first};
use super::due::is_wanted;
use super::wanted::{backup_candidates, home_backup_radiator, records, wanted_backups};
use std::collections::BTreeSet;
use thermidor_api::CommandError;
use thermidor_api::backups::{BackupChange, ChangeRequest, StartedTasks};

use thermidor_backup::job::{Forget, Repaired};
use thermidor_backup::restic::Snapshot;
use thermidor_backup::schedule::{BackupSchedule, JobKey};
use thermidor_model::backup::{BackupRecord, Subject};
use thermidor_model::event::{BackupEvent, DeletedBackups};
use thermidor_model::problem::{Problem, ProblemCode};
use thermidor_model::state::State;
use thermidor_radiator::command_support::{ensure_clock_agrees, record_event};
use thermidor_raft::Node;

/// Starts the deletion or repair at each friend that the request names.
pub async fn start_change(
    node: &Node,
    state: &State,
    change_request: ChangeRequest,
) -> Result<StartedTasks, CommandError> {
    ensure_not_superseded(state)?;
    let pairs = pairs_to_change(state, &change_request)?;
    if matches!(change_request.change, BackupChange::ForgetBefore(_)) {
        ensure_clock_agrees(node, "--older-than").await?;
    }

    let busy = running(node, state, &BTreeSet::new()).await;
    if let Some((subject, friend)) = pairs.iter().find(|pair| busy.contains(pair)) {
        return Err(CommandError::new(format!("the backups of {subject} at {friend} are being worked on"))
            .with_hint("`thermidor backup ls` shows the progress; run the command again afterwards"));
    }

    let forget = match change_request.change {
        BackupChange::ForgetAll => Some(Forget::Everything),
        BackupChange::ForgetBefore(time) => Some(Forget::Before(time)),
        BackupChange::Repair => None,
    };
    let leader = node.leadership().borrow().leader;
    let schedules = wanted_backups(state);
    let mut started = StartedTasks { pairs: Vec::new() };
    for pair in pairs {
        let candidates = if is_wanted(&schedules, &pair) {
            backup_candidates(state, &pair.0, leader, &BTreeSet::new())
        } else {
            home_backup_radiator(state, leader).into_iter().chain([node.id()]).collect()
        };

        let (subject, friend) = pair;
        let request = BackupRequest::Change { subject: subject.clone(), friend: friend.clone(), forget };
        let at_ms = if change_request.dry_run {
            0
        } else {
            send_to_first(node, state, &candidates, &request)
                .await
                .map_err(|reason| not_started_error(&subject, reason))?
                .now_ms
        };
        started.pairs.push((subject.to_string(), friend.to_string(), at_ms));
    }
    Ok(started)
}

fn not_started_error(subject: &Subject, reason: Option<String>) -> CommandError {
    match reason {
        Some(reason) => {
            CommandError::new(reason).with_hint("`thermidor status` names radiators that are away")
        }
        None => CommandError::new(format!("no radiator holds {subject} in sync"))
            .with_hint(format!("see `thermidor explain {subject}`")),
    }
}

/// Returns the pairs of subject and friend that a request names, or the reason why it is refused.
fn pairs_to_change(state: &State, change_request: &ChangeRequest) -> Result<Vec<JobKey>, CommandError> {
    let subject = &change_request.subject;
    if matches!(subject, Subject::Service(service) if state.is_restoring(service)) {
        return Err(CommandError::new(format!("{subject} is being restored from its backups"))
            .with_hint("`thermidor status` shows the restore; run the command again afterwards"));
    }

    let pairs: Vec<JobKey> = match &change_request.at {
        // Also without a record: a friend keeps what it had before the homes were paired again.
        Some(friend) => vec![(subject.clone(), friend.clone())],
        None => {
            let known = records(state).into_iter();
            known
                .filter(|((of, _), record)| of == subject && *record != BackupRecord::default())
                .map(|(pair, _)| pair)
                .collect()
        }
    };

    if pairs.is_empty() {
        return Err(CommandError::new(format!("this home knows of no backup of {subject}"))
            .with_hint("`thermidor backup ls` lists the backups"));
    }

    let schedules = wanted_backups(state);
    for pair in &pairs {
        ensure_changeable(state, &schedules, pair, change_request.change)?;
    }
    Ok(pairs)
}

/// Fails if the change is not allowed for this subject at this friend.
fn ensure_changeable(
    state: &State,
    schedules: &[BackupSchedule],
    pair: &JobKey,
    change: BackupChange,
) -> Result<(), CommandError> {
    let (subject, friend) = pair;
    ensure_lends(state, friend)?;
    if state.is_spread(friend) && state.recorded_spread(subject).is_none() {
        return Err(CommandError::new(format!("{subject} has no spread backup"))
            .with_hint("`thermidor backup ls` lists the backups"));
    }

    match (change, is_wanted(schedules, pair)) {
        (BackupChange::ForgetAll, true) if state.is_spread(friend) => {
            return Err(CommandError::new(format!("the backups of {subject} are still spread")).with_hint(
                    "to delete all of them, first remove `backup: spread:` from home.yaml; to delete old ones, add \
                     `--older-than 90d`",
                ));
        }
        (BackupChange::ForgetAll, true) if *subject == Subject::HomeItself && state.is_place(friend) => {
            let hint = format!(
                "to delete old ones, add `--older-than 90d`; to give up {friend}, remove it from home.yaml and delete the folder `thermidor` there"
            );
            return Err(CommandError::new("each place keeps a backup of the home itself").with_hint(hint));
        }
        (BackupChange::ForgetAll, true) => {
            return Err(CommandError::new(format!("{subject} is still backed up to {friend}")).with_hint(format!(
                    "to delete all of its backups there, first remove {friend} from `backup: to:` in home.yaml; to delete \
                     old ones, add `--older-than 90d`; to choose another place or friend, add `--at NAME`"
                )));
        }
        (BackupChange::ForgetAll, false)
            if keeps_shares(state, pair)
                && state.backup_record(subject, friend) == BackupRecord::default() =>
        {
            return Err(CommandError::new(format!("{friend} keeps a share of the spread backup of {subject}"))
                    .with_hint(format!(
                        "first put another friend in the place of {friend} in `spread:`; `--at spread` deletes the shares at \
                         all friends"
                    )));
        }
        (BackupChange::Repair, false) => {
            return Err(CommandError::new(format!(
                "{subject} is not backed up to {friend}, and a repair needs a new backup"
            ))
            .with_hint(format!("name {friend} in its `backup: to:` in home.yaml")));
        }
        _ => {}
    }
    Ok(())
}

/// Whether a friend is one of those over which the subject is spread.
fn keeps_shares(state: &State, (subject, friend): &JobKey) -> bool {
    state.spread_of(subject).is_some_and(|spread| spread.present_holders().any(|(name, _)| name == friend))
}

/// Returns a problem for each backup that home.yaml no longer asks for, at a friend whose quota is used up.
pub(super) fn unwanted_at_full_friends(state: &State) -> Vec<Problem> {
    let known = records(state);
    let schedules = wanted_backups(state);
    let is_full = |record: &BackupRecord| record.failure.as_ref().is_some_and(|it| it.quota_used);
    let full: BTreeSet<_> = known
        .iter()
        .filter(|(pair, record)| is_full(record) && is_wanted(&schedules, pair))
        .map(|(pair, _)| &pair.1)
        .collect();

    let has_data = |record: &BackupRecord| record.made.is_some() || is_full(record);
    let unwanted = known
        .iter()
        .filter(|(pair, record)| full.contains(&pair.1) && has_data(record) && !is_wanted(&schedules, pair));

    let to_problem = |((subject, friend), _): (&JobKey, _)| {
        let text = format!(
            "{friend} has no room left, and still keeps {subject}, which is no longer backed up there"
        );
        let hint = format!("`thermidor backup forget {subject} --at {friend}` deletes those backups");
        Problem::new(ProblemCode::FriendFull, text).about(friend).advise(": ", hint)
    };
    unwanted.map(to_problem).collect()
}

pub(super) async fn record_deletion(node: &Node, pair: &JobKey, what: Forget) {
    let which = match what {
        Forget::Everything if keeps_shares(&node.state().borrow(), pair) => DeletedBackups::FullCopies,
        Forget::Everything => DeletedBackups::All,
        Forget::Before(time) => DeletedBackups::Before(time),
        Forget::Rest => return,
    };
    let (subject, place) = pair.clone();
    record_event(node, BackupEvent::Deleted { subject, place, which }).await;
}

/// Records a repair as an event. `damaged` has the snapshots that lack files, the oldest first.
pub(super) async fn record_repair(node: &Node, pair: &JobKey, repaired: &Repaired, damaged: &[Snapshot]) {
    let (subject, place) = pair.clone();
    let event = BackupEvent::Repaired {
        subject,
        place,
        damaged_files: repaired.damaged_files as u64,
        incomplete: damaged.iter().map(|it| it.time.as_millisecond().try_into().ok()).collect(),
        lost: repaired.lost_snapshots.clone(),
    };
    record_event(node, event).await;
}

#[cfg(test)]
mod tests {
    use super::super::wanted::tests::{home, state};
    use super::*;
    use thermidor_model::ServiceName;
    use thermidor_model::backup::BackupFailure;
    use thermidor_model::backup::FailureEnds;

    fn service(name: &str) -> Subject {
        Subject::Service(ServiceName::new(name).unwrap())
    }

    /// alice keeps mail, and films, which has left home.yaml.
    fn with_films() -> State {
        let mut state = state();
        for name in ["mail", "films"] {
            let record = BackupRecord { made: Some(1), ..BackupRecord::default() };
            state.backups.insert(service(name), [(home("alice"), record)].into());
        }
        state
    }

    #[test]
    fn all_backups_are_forgotten_only_where_none_are_made_and_repaired_only_where_they_are() {
        let state = with_films();
        let request = |name, at: Option<&str>, change| {
            let request = ChangeRequest { subject: service(name), at: at.map(home), change, dry_run: true };
            pairs_to_change(&state, &request).map(|pairs| pairs.len()).map_err(|e| e.to_string())
        };

        assert_eq!(request("films", None, BackupChange::ForgetAll), Ok(1));
        assert_eq!(
            request("mail", None, BackupChange::ForgetAll),
            Err("mail is still backed up to alice".into())
        );
        assert_eq!(request("mail", None, BackupChange::ForgetBefore(5)), Ok(1));
        assert_eq!(
            request("flims", None, BackupChange::ForgetAll),
            Err("this home knows of no backup of flims".into())
        );
        assert!(
            request("films", Some("dave"), BackupChange::ForgetAll).unwrap_err().contains("no friend dave")
        );
        assert_eq!(request("mail", Some("alice"), BackupChange::Repair), Ok(1));
        assert!(
            request("films", Some("alice"), BackupChange::Repair).unwrap_err().contains("needs a new backup")
        );
    }

    #[test]
    fn a_full_quota_names_the_backups_that_nobody_asks_for() {
        let mut state = with_films();
        assert_eq!(unwanted_at_full_friends(&state), []);

        let failure = BackupFailure {
            quota_used: true,
            ..BackupFailure::next(None, 1, FailureEnds::ByAPerson, "it is full".into())
        };
        state.backups.get_mut(&service("mail")).unwrap().get_mut(&home("alice")).unwrap().failure =
            Some(failure);

        let [way] = &unwanted_at_full_friends(&state)[..] else { panic!("only films is left over") };
        assert!(way.to_string().contains("`thermidor backup forget films --at alice`"), "{way}");
        assert_eq!(way.command, None, "it deletes backups, so a person has to read the hint");
    }
}
