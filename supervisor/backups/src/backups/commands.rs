//! `backup ls`, `run` and `check`: reads the home's records, asks the radiators for their progress, and sends a request
//! to the radiator that makes the backup.

use super::due::is_wanted;
use super::queue::{BackupQueue, TaskEnd};
use super::wanted::{backup_candidates, declared, not_yet_run, records, wanted_backups};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::backups::{BackupLine, BackupList, DeletedBackups, EndedRequest, StartedTasks};
use thermidor_api::states::BackupState;
use thermidor_backup::job::{Forget, is_unfinished};
use thermidor_backup::restic::Progress;
use thermidor_backup::schedule::{JobKey, Task};
use thermidor_host::clock::unix_ms;
use thermidor_host::ticks::within;
use thermidor_model::NodeId;
use thermidor_model::backup::{BackupRecord, Subject};
use thermidor_model::name::HomeName;
use thermidor_model::state::State;
use thermidor_radiator::leader::Leader;
use thermidor_radiator::member_call::{MemberCall, MemberError, call};
use thermidor_raft::Node;

/// How long a radiator may take to report its progress or to begin.
const ASK_MAX: Duration = Duration::from_secs(3);

/// How long `backup ls` shows a pair that has no record after its last task, ms.
const ENDED_SHOWN_MS: u64 = 60_000;

/// A request to one radiator.
#[derive(Debug, Serialize, Deserialize)]
pub enum BackupRequest {
    /// Report what it is doing.
    Running,
    /// Back that up soon, or only read a part of the backup back, or test a restore of it.
    Do { subject: Subject, friend: HomeName, prove: bool, drill: bool },
    /// Delete backups, or repair the repository if `forget` is `None`.
    Change { subject: Subject, friend: HomeName, forget: Option<Forget> },
}

impl BackupRequest {
    fn order(self) -> Option<(JobKey, Task)> {
        match self {
            Self::Running => None,
            Self::Do { subject, friend, drill: true, .. } => Some(((subject, friend), Task::TestRestore)),
            Self::Do { subject, friend, prove: true, .. } => Some(((subject, friend), Task::Prove)),
            Self::Do { subject, friend, .. } => Some(((subject, friend), Task::Backup)),
            Self::Change { subject, friend, forget } => {
                Some(((subject, friend), forget.map_or(Task::Repair, Task::Forget)))
            }
        }
    }
}

impl MemberCall for BackupRequest {
    const NAME: &'static str = "backup";
    type Answer = BackupProgress;
}

#[derive(Debug, thiserror::Error)]
#[error("{0} at {1} is about to be deleted or repaired")]
pub struct ChangePending(Subject, HomeName);

/// Answer of one radiator.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct BackupProgress {
    /// Its clock, Unix ms.
    pub now_ms: u64,
    /// Pairs in progress or requested: bytes done, bytes found.
    running: Vec<(Subject, HomeName, u64, u64)>,
    /// How the last task of each pair ended.
    ended: Vec<(Subject, HomeName, TaskEnd)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) ended_requests: Vec<EndedRequest>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    deletions: Vec<DeletedBackups>,
}

impl BackupProgress {
    /// The pairs for whose end a command may be waiting.
    fn ended_lately(&self) -> impl Iterator<Item = (&Subject, &HomeName)> {
        let lately = self.ended.iter().filter(|(_, _, (at, _))| at.abs_diff(self.now_ms) < ENDED_SHOWN_MS);
        lately.map(|(subject, friend, _)| (subject, friend))
    }
}

/// Answers a request of another member.
pub fn answer(queue: &BackupQueue, asked: BackupRequest) -> Result<BackupProgress, ChangePending> {
    let mut inner = queue.lock();
    if let Some((pair, task)) = asked.order() {
        let is_change = |task| matches!(task, Task::Forget(_) | Task::Repair);
        if is_change(task) && inner.next_request(&pair).is_some_and(is_change) {
            return Err(ChangePending(pair.0, pair.1));
        }
        // After the clock was set back, an earlier result would pass for that of this request.
        inner.ended_requests.retain(|_, ended| ended.begun_ms < unix_ms());
        inner.request(pair, task);
        queue.wake.notify_one();
    }
    let running = inner.running.iter().map(|((subject, friend), running)| {
        let Progress { bytes_done, total_bytes, .. } = *running.progress.borrow();
        (subject.clone(), friend.clone(), bytes_done, total_bytes)
    });
    let waiting = inner.ordered.iter().map(|((subject, friend), _)| (subject.clone(), friend.clone(), 0, 0));
    let ended = inner.ended.iter().map(|((subject, friend), e)| (subject.clone(), friend.clone(), e.clone()));
    Ok(BackupProgress {
        now_ms: unix_ms(),
        running: running.chain(waiting).collect(),
        ended: ended.collect(),
        ended_requests: inner.ended_requests.values().cloned().collect(),
        deletions: inner.deletions.values().cloned().collect(),
    })
}

/// What each radiator does, except those that are left out.
pub(super) async fn ask_all(
    node: &Node,
    state: &State,
    left_out: &BTreeSet<NodeId>,
) -> Vec<(NodeId, Result<BackupProgress, MemberError>)> {
    let radiators = state.radiators().filter(|(id, _)| !left_out.contains(id));
    let asked = radiators
        .map(|(id, _)| async move { (*id, call(node, *id, &BackupRequest::Running, ASK_MAX).await) });
    futures::future::join_all(asked).await
}

/// The pairs that radiators work on or were asked for, except those that are left out or silent.
pub(crate) async fn running(node: &Node, state: &State, left_out: &BTreeSet<NodeId>) -> BTreeSet<JobKey> {
    let answers = ask_all(node, state, left_out).await.into_iter().filter_map(|(_, answer)| answer.ok());
    answers.flat_map(|doing| doing.running).map(|(subject, friend, ..)| (subject, friend)).collect()
}

/// A state with the results of the tasks that these answers report as ended. A radiator records a result before it
/// reports the end, but this member may apply it later.
async fn state_after(node: &Node, answers: &[&BackupProgress]) -> Arc<State> {
    if answers.iter().any(|doing| doing.ended_lately().next().is_some()) {
        match node.current_state(within(ASK_MAX)).await {
            Ok(state) => return state,
            Err(e) => tracing::info!("the list of backups may lack the latest results: {e}"),
        }
    }
    node.state().borrow()
}

/// The state of all backups: a [`BackupList`].
pub async fn list(node: &Node) -> Result<BackupList, CommandError> {
    let answers = ask_all(node, &node.state().borrow(), &BTreeSet::new()).await;
    let answered: Vec<_> = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()).collect();
    let state = state_after(node, &answered).await;
    let known = records(&state);
    let wishes = wanted_backups(&state);
    // An empty record is what remains of deleted backups.
    let recorded = known.iter().filter(|(_, record)| **record != BackupRecord::default());
    let mut pairs: BTreeSet<JobKey> = recorded.map(|(pair, _)| pair.clone()).collect();
    for wish in &wishes {
        pairs.extend(wish.friends.iter().map(|friend| (wish.subject.clone(), friend.clone())));
    }
    for doing in answered {
        let busy = doing.running.iter().map(|(subject, friend, ..)| (subject, friend));
        let all = busy.chain(doing.ended_lately());
        let of_friends = all.filter(|(_, friend)| {
            state.friends_and_places().any(|it| it == *friend) || state.is_spread(friend)
        });
        pairs.extend(of_friends.map(|(subject, friend)| (subject.clone(), friend.clone())));
    }
    let mut list = BackupList::default();
    for pair in &pairs {
        let record = state.backup_record(&pair.0, &pair.1);
        let mut line = BackupLine::in_state(&state, &pair.0, &pair.1);
        if record.made.is_none() && record.failure.is_none() && !is_wanted(&wishes, pair) {
            line.state =
                if is_unfinished(&record) { BackupState::BeingDeleted } else { BackupState::Deleted };
        }
        if state.is_away_in_turn(&pair.0, &pair.1) {
            (line.state, line.failure, line.failures) = (BackupState::Away, None, 0);
        }
        list.items.push(line);
    }
    for subject in state.backups.keys() {
        let has_backups =
            list.items.iter().any(|line| line.subject == subject.as_str() && line.made_ms.is_some());
        if let (Subject::Service(service), true) = (subject, has_backups) {
            let kept = state.kept_backups_of(subject);
            list.kept.extend(kept.iter().map(|kept| (subject.to_string(), kept.describe(service))));
        }
    }
    list.kept.dedup();
    for (radiator, said) in answers {
        match said {
            Ok(doing) => mark(&mut list, doing),
            Err(why) => list.silent.push(format!("{}: {why}", state.name_of(radiator))),
        }
    }
    Ok(list)
}

pub(super) fn ensure_not_superseded(state: &State) -> Result<(), CommandError> {
    state.superseded_refusal().map_or(Ok(()), |refusal| Err(refusal.into()))
}

/// Requests backups, proofs or test restores now: the [`StartedTasks`].
pub async fn start_backups(
    node: &Node,
    leader: &Leader,
    state: &State,
    subject: Option<Subject>,
    to: Option<HomeName>,
    task: Task,
) -> Result<StartedTasks, CommandError> {
    ensure_not_superseded(state)?;
    let mut pairs = wanted(state, subject.as_ref(), to.as_ref())?;
    // A service that can't start may have data all the same, so whoever names it gets a backup.
    if subject.is_none() {
        let empty = not_yet_run(state, leader, true).await;
        pairs.retain(|(subject, _)| !empty.contains(subject));
    }
    let leader = node.leadership().borrow().leader;
    let mut ordered = StartedTasks { pairs: Vec::new() };
    for (subject, friend) in pairs {
        let able = backup_candidates(state, &subject, leader, &BTreeSet::new());
        let prove = task != Task::Backup;
        let drill = task == Task::TestRestore;
        let asked = BackupRequest::Do { subject: subject.clone(), friend: friend.clone(), prove, drill };
        let doing = begun_by_one(node, state, &able, &asked).await.map_err(|why| match why {
            Some(why) => CommandError::new(why),
            None => CommandError::advised(
                format!("no radiator holds {subject} in sync"),
                ": ",
                format!("see `thermidor explain {subject}`"),
            ),
        })?;
        ordered.pairs.push((subject.to_string(), friend.to_string(), doing.now_ms));
    }
    Ok(ordered)
}

/// Sends the request to the first radiator that answers. Fails with why none begins, or `None` if there was none to
/// ask. A radiator that has just died counts as in sync until the next write.
pub(super) async fn begun_by_one(
    node: &Node,
    state: &State,
    able: &[NodeId],
    asked: &BackupRequest,
) -> Result<BackupProgress, Option<String>> {
    let mut silent = Vec::new();
    for radiator in able {
        match call(node, *radiator, asked, ASK_MAX).await {
            Ok(doing) => return Ok(doing),
            Err(why) => {
                silent.push(format!("{} did not accept the request: {why}", state.name_of(*radiator)))
            }
        }
    }
    Err((!silent.is_empty()).then(|| silent.join("; ")))
}

fn mark(list: &mut BackupList, doing: BackupProgress) {
    let find = |list: &mut BackupList, subject: &Subject, friend: &HomeName| {
        list.items.iter().position(|l| l.subject == subject.as_str() && l.friend == friend.as_str())
    };
    list.ended_requests.extend(doing.ended_requests);
    list.deletions.extend(doing.deletions);
    for (subject, friend, done, total) in doing.running {
        if let Some(at) = find(list, &subject, &friend) {
            list.items[at].state = BackupState::Runs;
            list.items[at].progress = Some((done, total));
        }
    }
    for (subject, friend, ended) in doing.ended {
        if let Some(at) = find(list, &subject, &friend) {
            let known = list.items[at].ended.get_or_insert_with(|| ended.clone());
            if ended.0 > known.0 {
                *known = ended;
            }
        }
    }
}

pub(super) fn ensure_lends(state: &State, friend: &HomeName) -> Result<(), CommandError> {
    let refusal = state.why_no_backups(friend).filter(|_| !state.is_spread(friend));
    refusal.map_or(Ok(()), |(why, hint)| Err(CommandError::advised(why, ": ", hint)))
}

/// What gives a backup to a service that has none.
fn way_to_a_backup(state: &State, service: &thermidor_model::ServiceName) -> &'static str {
    match state.spec() {
        Some(spec) if spec.backup.declined.contains(service) => {
            "remove its `backup: none` with `thermidor edit`"
        }
        Some(spec) if spec.services_with_data().all(|it| it != service) => "it has no data that needs one",
        _ => "run `thermidor add backup`",
    }
}

/// The pairs that a request means, or why there are none.
fn wanted(
    state: &State,
    subject: Option<&Subject>,
    to: Option<&HomeName>,
) -> Result<Vec<JobKey>, CommandError> {
    if let Some(friend) = to {
        ensure_lends(state, friend)?;
    }
    if let Some(Subject::Service(service)) = subject {
        let spec = state
            .declared_service(service)
            .ok_or_else(|| CommandError::from(state.unknown_service(service)))?;
        if spec.backup.is_none() {
            return Err(CommandError::advised(
                format!("home.yaml declares no backup of {service}"),
                ": ",
                way_to_a_backup(state, service),
            ));
        }
        if state.waits_for_restore(service) {
            let text = format!("{service} waits until its data is restored, so it has nothing to back up");
            return Err(CommandError::advised(text, ": ", "`thermidor status` shows what it waits for"));
        }
        if state.awaits_first_data(service) {
            let text = format!("{service} has never run, so it has nothing to back up");
            return Err(CommandError::advised(text, ": ", "`thermidor status` shows what it waits for"));
        }
    }
    let mut pairs = Vec::new();
    for wish in
        wanted_backups(state).iter().filter(|wish| subject.is_none_or(|subject| wish.subject == *subject))
    {
        // Its task would not begin, and the command would wait for as long as the restore does.
        if matches!(&wish.subject, Subject::Service(service) if state.waits_for_restore(service)) {
            continue;
        }
        let friends = wish.friends.iter().filter(|friend| to.is_none_or(|to| *friend == to));
        pairs.extend(friends.map(|friend| (wish.subject.clone(), friend.clone())));
    }
    if let Some(place) = to.filter(|_| pairs.is_empty()) {
        if declared(state).any(|(_, spec)| spec.spread.contains(place)) {
            let text = format!("{place} keeps shares, which go to all of their friends at once");
            return Err(CommandError::advised(text, ": ", "write `--to spread`"));
        }
        if state.is_spread(place) {
            return Err(CommandError::new(
                "there is no such backup whose friends in `spread:` are all paired",
            ));
        }
    }
    if pairs.is_empty() {
        return Err(CommandError::advised(
            "there is nothing to back up: no service has a `backup:` to a place, or to a confirmed friend that lends space",
            ". ",
            "run `thermidor add backup`",
        ));
    }
    Ok(pairs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::OnceLock;
    use thermidor_model::Command;
    use thermidor_radiator::member_call::Handlers;
    use thermidor_testing::small_home::SmallHome;

    #[tokio::test]
    async fn a_task_that_ends_while_the_radiators_are_asked_is_listed_with_its_result() {
        let end_task = |home: Arc<SmallHome>, _, _: BackupRequest| async move {
            let subject = Subject::HomeItself;
            let friend = HomeName::new("alpes")?;
            let now_ms = unix_ms();
            let ended = vec![(subject.clone(), friend.clone(), (now_ms, None))];
            let record = Box::new(BackupRecord { drilled: Some(now_ms), ..BackupRecord::default() });
            home.apply(Command::NoteBackup { subject, friend, was: Box::default(), record }).await;
            anyhow::Ok(BackupProgress { now_ms, ended, ..BackupProgress::default() })
        };
        let parts = Arc::new(OnceLock::new());
        let home = SmallHome::with_handlers(Handlers::new(parts.clone()).with(end_task).by_name()).await;
        let home = parts.get_or_init(|| Arc::new(home));
        home.pair("alpes", &thermidor_friends::recovery_kit::ensure_kit(&home.node).await.unwrap()).await;

        let line = list(&home.node).await.unwrap().items.remove(0);
        assert_eq!(line.drilled_ms, Some(line.ended.unwrap().0));
    }

    #[test]
    fn no_backup_is_requested_of_a_service_that_waits_for_its_data() {
        let mut state = super::super::wanted::tests::state();
        let mail = thermidor_model::testing::mail();
        state
            .restores
            .insert(mail.clone(), thermidor_model::restore::Restore::new(1, Default::default(), true, 1));

        assert_eq!(wanted(&state, None, None).unwrap(), [(Subject::HomeItself, "alice".parse().unwrap())]);
        let refused = wanted(&state, Some(&Subject::Service(mail)), None).unwrap_err();
        assert!(refused.text.starts_with("mail waits until its data is restored"), "{refused}");
    }

    #[test]
    fn a_service_that_has_declined_backups_is_not_sent_to_add_backup() {
        let mut state = thermidor_model::testing::serving_home(1, 1);
        let mail = thermidor_model::testing::mail();
        let hint = |state: &State| {
            wanted(state, Some(&Subject::Service(mail.clone())), None).unwrap_err().to_string()
        };
        assert!(hint(&state).contains("add backup"));
        state.declared.as_mut().unwrap().spec.backup.declined.insert(mail.clone());
        assert!(hint(&state).contains("`backup: none`"));
    }
}
