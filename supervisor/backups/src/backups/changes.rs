//! `backup forget` and `backup repair`: checks a request, sends it to the radiator that carries it out, and records as an
//! event what was deleted.

use super::commands::{BackupRequest, begun_by_one, ensure_lends, ensure_not_superseded, running};
use super::due::is_wanted;
use super::wanted::{backup_candidates, home_backup_radiator, records, wanted_backups};
use std::collections::BTreeSet;
use thermidor_api::CommandError;
use thermidor_api::backups::{BackupChange, ChangeRequest, StartedTasks};

use thermidor_backup::job::{Forget, Repaired};
use thermidor_backup::restic::Snapshot;
use thermidor_backup::schedule::JobKey;
use thermidor_model::backup::{BackupRecord, Subject};
use thermidor_model::event::{BackupEvent, DeletedBackups};
use thermidor_model::problem::{Problem, ProblemCode};
use thermidor_model::state::State;
use thermidor_radiator::command_support::{ensure_clock_agrees, record_event};
use thermidor_raft::Node;

/// Starts the change at each friend: the [`StartedTasks`].
pub async fn start_change(
    node: &Node,
    state: &State,
    asked: ChangeRequest,
) -> Result<StartedTasks, CommandError> {
    ensure_not_superseded(state)?;
    let pairs = pairs_to_change(state, &asked)?;
    if matches!(asked.change, BackupChange::ForgetBefore(_)) {
        ensure_clock_agrees(node, "--older-than").await?;
    }
    let busy = running(node, state, &BTreeSet::new()).await;
    if let Some((subject, friend)) = pairs.iter().find(|pair| busy.contains(pair)) {
        return Err(CommandError::new(format!("the backups of {subject} at {friend} are being worked on"))
            .with_hint("`thermidor backup ls` shows the progress; run the command again afterwards"));
    }
    let forget = match asked.change {
        BackupChange::ForgetAll => Some(Forget::Everything),
        BackupChange::ForgetBefore(time) => Some(Forget::Before(time)),
        BackupChange::Repair => None,
    };
    let (leader, wishes) = (node.leadership().borrow().leader, wanted_backups(state));
    let mut started = StartedTasks { pairs: Vec::new() };
    for pair in pairs {
        let able = if is_wanted(&wishes, &pair) {
            backup_candidates(state, &pair.0, leader, &BTreeSet::new())
        } else {
            home_backup_radiator(state, leader).into_iter().chain([node.id()]).collect()
        };
        let (subject, friend) = pair;
        let request = BackupRequest::Change { subject: subject.clone(), friend: friend.clone(), forget };
        let at_ms = if asked.dry_run {
            0
        } else {
            begun_by_one(node, state, &able, &request).await.map_err(|why| not_begun(&subject, why))?.now_ms
        };
        started.pairs.push((subject.to_string(), friend.to_string(), at_ms));
    }
    Ok(started)
}

fn not_begun(subject: &Subject, why: Option<String>) -> CommandError {
    match why {
        Some(why) => CommandError::new(why).with_hint("`thermidor status` names radiators that are away"),
        None => CommandError::new(format!("no radiator holds {subject} in sync"))
            .with_hint(format!("see `thermidor explain {subject}`")),
    }
}

/// The pairs that a request means, or why it is refused.
fn pairs_to_change(state: &State, asked: &ChangeRequest) -> Result<Vec<JobKey>, CommandError> {
    let subject = &asked.subject;
    if matches!(subject, Subject::Service(service) if state.is_restoring(service)) {
        return Err(CommandError::new(format!("{subject} is being restored from its backups"))
            .with_hint("`thermidor status` shows the restore; run the command again afterwards"));
    }
    let pairs: Vec<JobKey> = match &asked.at {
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
    let wishes = wanted_backups(state);
    for pair in &pairs {
        let friend = &pair.1;
        ensure_lends(state, friend)?;
        if state.is_spread(friend) && state.recorded_spread(subject).is_none() {
            return Err(CommandError::new(format!("{subject} has no spread backup"))
                .with_hint("`thermidor backup ls` lists the backups"));
        }
        match (asked.change, is_wanted(&wishes, pair)) {
            (BackupChange::ForgetAll, true) if state.is_spread(friend) => {
                return Err(CommandError::new(format!("the backups of {subject} are still spread")).with_hint(
                    "to delete all of them, first remove `backup: spread:` from home.yaml; to delete old ones, add \
                     `--older-than 90d`",
                ));
            }
            (BackupChange::ForgetAll, true) if *subject == Subject::HomeItself && state.is_place(friend) => {
                return Err(CommandError::new("each place keeps a backup of the home itself").with_hint(format!(
"to delete old ones, add `--older-than 90d`; to give up {friend}, remove it from home.yaml and delete the folder `thermidor` there")));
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
    }
    Ok(pairs)
}

/// Whether a friend is one of those over which the subject is spread.
fn keeps_shares(state: &State, (subject, friend): &JobKey) -> bool {
    state.spread_of(subject).is_some_and(|spread| spread.present_holders().any(|(name, _)| name == friend))
}

/// For `status`: backups that home.yaml no longer asks for, at friends whose quota is used up.
pub(super) fn ways_to_room(state: &State) -> Vec<Problem> {
    let known = records(state);
    let wishes = wanted_backups(state);
    let is_full = |record: &BackupRecord| record.failure.as_ref().is_some_and(|it| it.quota_used);
    let full: BTreeSet<_> = known
        .iter()
        .filter(|(pair, record)| is_full(record) && is_wanted(&wishes, pair))
        .map(|(pair, _)| &pair.1)
        .collect();
    let has_data = |record: &BackupRecord| record.made.is_some() || is_full(record);
    let left = known
        .iter()
        .filter(|(pair, record)| full.contains(&pair.1) && has_data(record) && !is_wanted(&wishes, pair));
    let words = |((subject, friend), _): (&JobKey, _)| {
        let text = format!(
            "{friend} has no room left, and still keeps {subject}, which is no longer backed up there"
        );
        let hint = format!("`thermidor backup forget {subject} --at {friend}` deletes those backups");
        Problem::new(ProblemCode::FriendFull, text).about(friend).advise(": ", hint)
    };
    left.map(words).collect()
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

/// `damaged` has the snapshots there that lack files, the oldest first.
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
        let asked = |name, at: Option<&str>, change| {
            let asked = ChangeRequest { subject: service(name), at: at.map(home), change, dry_run: true };
            pairs_to_change(&state, &asked).map(|pairs| pairs.len()).map_err(|e| e.to_string())
        };
        assert_eq!(asked("films", None, BackupChange::ForgetAll), Ok(1));
        assert_eq!(
            asked("mail", None, BackupChange::ForgetAll),
            Err("mail is still backed up to alice".into())
        );
        assert_eq!(asked("mail", None, BackupChange::ForgetBefore(5)), Ok(1));
        assert_eq!(
            asked("flims", None, BackupChange::ForgetAll),
            Err("this home knows of no backup of flims".into())
        );
        assert!(
            asked("films", Some("dave"), BackupChange::ForgetAll).unwrap_err().contains("no friend dave")
        );
        assert_eq!(asked("mail", Some("alice"), BackupChange::Repair), Ok(1));
        assert!(
            asked("films", Some("alice"), BackupChange::Repair).unwrap_err().contains("needs a new backup")
        );
    }

    #[test]
    fn a_full_quota_names_the_backups_that_nobody_asks_for() {
        let mut state = with_films();
        assert_eq!(ways_to_room(&state), []);
        let failure = BackupFailure {
            quota_used: true,
            ..BackupFailure::next(None, 1, FailureEnds::ByAPerson, "it is full".into())
        };
        state.backups.get_mut(&service("mail")).unwrap().get_mut(&home("alice")).unwrap().failure =
            Some(failure);
        let [way] = &ways_to_room(&state)[..] else { panic!("only films is left over") };
        assert!(way.to_string().contains("`thermidor backup forget films --at alice`"), "{way}");
        assert_eq!(way.command, None, "it deletes backups, so a person has to read the hint");
    }
}
