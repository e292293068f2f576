//! `backup ls`, `run` and `check`: reads the home's records, asks the radiators for their progress, and sends a
//! request to the radiator that makes the backup.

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
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// How long `backup ls` shows a pair that has no record after its last task.
const ENDED_SHOWN_MS: u64 = 60_000;

/// A request to one radiator.
#[derive(Debug, Serialize, Deserialize)]
pub enum BackupRequest {
    /// Asks what the radiator is doing.
    Running,
    /// Requests a backup, or with `prove` only its verification, or with `drill` a test restore.
    Do { subject: Subject, friend: HomeName, prove: bool, drill: bool },
    /// Deletes backups, or repairs the repository if `forget` is `None`.
    Change { subject: Subject, friend: HomeName, forget: Option<Forget> },
}

impl BackupRequest {
    fn into_task(self) -> Option<(JobKey, Task)> {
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
    type Response = BackupProgress;
}

#[derive(Debug, thiserror::Error)]
#[error("{0} at {1} is about to be deleted or repaired")]
pub struct ChangePending(Subject, HomeName);

/// A radiator's response to a [`BackupRequest`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct BackupProgress {
    /// The radiator's clock, in Unix milliseconds.
    pub now_ms: u64,
    /// The running and requested pairs, each with the bytes done and the bytes found.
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

/// Handles a request of another member.
pub fn handle_request(queue: &BackupQueue, request: BackupRequest) -> Result<BackupProgress, ChangePending> {
    let mut inner = queue.lock();
    if let Some((pair, task)) = request.into_task() {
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
    let waiting = inner.requests.iter().map(|((subject, friend), _)| (subject.clone(), friend.clone(), 0, 0));
    let ended = inner.ended.iter().map(|((subject, friend), e)| (subject.clone(), friend.clone(), e.clone()));

    Ok(BackupProgress {
        now_ms: unix_ms(),
        running: running.chain(waiting).collect(),
        ended: ended.collect(),
        ended_requests: inner.ended_requests.values().cloned().collect(),
        deletions: inner.deletions.values().cloned().collect(),
    })
}

/// Asks each radiator that is not in `left_out` what it is doing.
pub(super) async fn query_radiators(
    node: &Node,
    state: &State,
    left_out: &BTreeSet<NodeId>,
) -> Vec<(NodeId, Result<BackupProgress, MemberError>)> {
    let radiators = state.radiators().filter(|(id, _)| !left_out.contains(id));
    let calls = radiators
        .map(|(id, _)| async move { (*id, call(node, *id, &BackupRequest::Running, REQUEST_TIMEOUT).await) });
    futures::future::join_all(calls).await
}

/// Returns the pairs that are running or requested on the radiators that respond, except those in `left_out`.
pub(crate) async fn running(node: &Node, state: &State, left_out: &BTreeSet<NodeId>) -> BTreeSet<JobKey> {
    let responses =
        query_radiators(node, state, left_out).await.into_iter().filter_map(|(_, response)| response.ok());
    responses.flat_map(|progress| progress.running).map(|(subject, friend, ..)| (subject, friend)).collect()
}

/// Returns a state with the results of the tasks that these responses report as ended. A radiator records a result
/// before it reports the end, but this member may apply it later.
async fn state_after(node: &Node, responses: &[&BackupProgress]) -> Arc<State> {
    if responses.iter().any(|progress| progress.ended_lately().next().is_some()) {
        match node.current_state(within(REQUEST_TIMEOUT)).await {
            Ok(state) => return state,
            Err(e) => tracing::info!("the list of backups may lack the latest results: {e}"),
        }
    }
    node.state().borrow()
}

/// Lists the state of all backups, for `backup ls`.
pub async fn list(node: &Node) -> Result<BackupList, CommandError> {
    let responses = query_radiators(node, &node.state().borrow(), &BTreeSet::new()).await;
    let responded: Vec<_> = responses.iter().filter_map(|(_, response)| response.as_ref().ok()).collect();
    let state = state_after(node, &responded).await;
    let known = records(&state);
    let schedules = wanted_backups(&state);

    // An empty record is what remains of deleted backups.
    let recorded = known.iter().filter(|(_, record)| **record != BackupRecord::default());
    let mut pairs: BTreeSet<JobKey> = recorded.map(|(pair, _)| pair.clone()).collect();
    for schedule in &schedules {
        pairs.extend(schedule.friends.iter().map(|friend| (schedule.subject.clone(), friend.clone())));
    }

    for progress in responded {
        let busy = progress.running.iter().map(|(subject, friend, ..)| (subject, friend));
        let all = busy.chain(progress.ended_lately());
        let of_friends = all.filter(|(_, friend)| {
            state.friends_and_places().any(|it| it == *friend) || state.is_spread(friend)
        });
        pairs.extend(of_friends.map(|(subject, friend)| (subject.clone(), friend.clone())));
    }

    let mut list = BackupList::default();
    for pair in &pairs {
        let record = state.backup_record(&pair.0, &pair.1);
        let mut line = BackupLine::in_state(&state, &pair.0, &pair.1);
        if record.made.is_none() && record.failure.is_none() && !is_wanted(&schedules, pair) {
            line.state =
                if is_unfinished(&record) { BackupState::BeingDeleted } else { BackupState::Deleted };
        }
        if state.is_away_in_turn(&pair.0, &pair.1) {
            line.state = BackupState::Away;
            line.failure = None;
            line.failures = 0;
        }
        list.items.push(line);
    }

    for subject in state.backups.keys() {
        let has_backups =
            list.items.iter().any(|line| line.subject == subject.as_str() && line.made_ms.is_some());
        if has_backups && let Subject::Service(service) = subject {
            let kept = state.kept_backups_of(subject);
            list.kept.extend(kept.iter().map(|kept| (subject.to_string(), kept.describe(service))));
        }
    }
    list.kept.dedup();

    for (radiator, response) in responses {
        match response {
            Ok(progress) => add_progress(&mut list, progress),
            Err(reason) => list.silent.push(format!("{}: {reason}", state.name_of(radiator))),
        }
    }
    Ok(list)
}

pub(super) fn ensure_not_superseded(state: &State) -> Result<(), CommandError> {
    match state.superseded_refusal() {
        Some(refusal) => Err(refusal.into()),
        None => Ok(()),
    }
}

/// Requests backups, verifications or test restores now.
pub async fn start_backups(
    node: &Node,
    leader: &Leader,
    state: &State,
    subject: Option<Subject>,
    to: Option<HomeName>,
    task: Task,
) -> Result<StartedTasks, CommandError> {
    ensure_not_superseded(state)?;
    let mut pairs = requested_pairs(state, subject.as_ref(), to.as_ref())?;

    // A service that can't start may have data all the same, so whoever names it gets a backup.
    if subject.is_none() {
        let empty = not_yet_run(state, leader, true).await;
        pairs.retain(|(subject, _)| !empty.contains(subject));
    }

    let leader = node.leadership().borrow().leader;
    let mut ordered = StartedTasks { pairs: Vec::new() };
    for (subject, friend) in pairs {
        let candidates = backup_candidates(state, &subject, leader, &BTreeSet::new());

        let prove = task != Task::Backup;
        let drill = task == Task::TestRestore;
        let request = BackupRequest::Do { subject: subject.clone(), friend: friend.clone(), prove, drill };
        let progress =
            send_to_first(node, state, &candidates, &request).await.map_err(|reason| match reason {
                Some(reason) => CommandError::new(reason),
                None => CommandError::advised(
                    format!("no radiator holds {subject} in sync"),
                    ": ",
                    format!("see `thermidor explain {subject}`"),
                ),
            })?;
        ordered.pairs.push((subject.to_string(), friend.to_string(), progress.now_ms));
    }
    Ok(ordered)
}

/// Sends the request to the first radiator that responds: one that has just died counts as in sync until the next
/// write. The error has the reasons why none accepted it, or is `None` if there was no radiator to ask.
pub(super) async fn send_to_first(
    node: &Node,
    state: &State,
    candidates: &[NodeId],
    request: &BackupRequest,
) -> Result<BackupProgress, Option<String>> {
    let mut silent = Vec::new();
    for radiator in candidates {
        match call(node, *radiator, request, REQUEST_TIMEOUT).await {
            Ok(progress) => return Ok(progress),
            Err(reason) => {
                silent.push(format!("{} did not accept the request: {reason}", state.name_of(*radiator)))
            }
        }
    }
    Err((!silent.is_empty()).then(|| silent.join("; ")))
}

fn add_progress(list: &mut BackupList, progress: BackupProgress) {
    let find = |list: &mut BackupList, subject: &Subject, friend: &HomeName| {
        list.items.iter().position(|l| l.subject == subject.as_str() && l.friend == friend.as_str())
    };
    list.ended_requests.extend(progress.ended_requests);
    list.deletions.extend(progress.deletions);
    for (subject, friend, done, total) in progress.running {
        if let Some(at) = find(list, &subject, &friend) {
            list.items[at].state = BackupState::Runs;
            list.items[at].progress = Some((done, total));
        }
    }
    for (subject, friend, ended) in progress.ended {
        if let Some(at) = find(list, &subject, &friend) {
            let known = list.items[at].ended.get_or_insert_with(|| ended.clone());
            if ended.0 > known.0 {
                *known = ended;
            }
        }
    }
}

pub(super) fn ensure_lends(state: &State, friend: &HomeName) -> Result<(), CommandError> {
    match state.no_backups_reason(friend) {
        Some((reason, hint)) if !state.is_spread(friend) => Err(CommandError::advised(reason, ": ", hint)),
        _ => Ok(()),
    }
}

/// Tells a person how a service without backups gets them.
fn missing_backup_hint(state: &State, service: &thermidor_model::ServiceName) -> &'static str {
    match state.spec() {
        Some(spec) if spec.backup.declined.contains(service) => {
            "remove its `backup: none` with `thermidor edit`"
        }
        Some(spec) if spec.services_with_data().all(|it| it != service) => "it has no data that needs one",
        _ => "run `thermidor add backup`",
    }
}

/// Fails if the service declares no backup, or has nothing to back up yet.
fn ensure_can_be_backed_up(
    state: &State,
    service: &thermidor_model::ServiceName,
) -> Result<(), CommandError> {
    let spec =
        state.declared_service(service).ok_or_else(|| CommandError::from(state.unknown_service(service)))?;
    if spec.backup.is_none() {
        return Err(CommandError::advised(
            format!("home.yaml declares no backup of {service}"),
            ": ",
            missing_backup_hint(state, service),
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
    Ok(())
}

/// Returns the pairs of subject and friend that a request names, or the reason why there are none.
fn requested_pairs(
    state: &State,
    subject: Option<&Subject>,
    to: Option<&HomeName>,
) -> Result<Vec<JobKey>, CommandError> {
    if let Some(friend) = to {
        ensure_lends(state, friend)?;
    }
    if let Some(Subject::Service(service)) = subject {
        ensure_can_be_backed_up(state, service)?;
    }

    let mut pairs = Vec::new();
    for schedule in wanted_backups(state)
        .iter()
        .filter(|schedule| subject.is_none_or(|subject| schedule.subject == *subject))
    {
        // Its task would not begin, and the command would wait for as long as the restore does.
        if matches!(&schedule.subject, Subject::Service(service) if state.waits_for_restore(service)) {
            continue;
        }
        let friends = schedule.friends.iter().filter(|friend| to.is_none_or(|to| *friend == to));
        pairs.extend(friends.map(|friend| (schedule.subject.clone(), friend.clone())));
    }

    if let Some(place) = to
        && pairs.is_empty()
    {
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
            let record = Box::new(BackupRecord { last_tested: Some(now_ms), ..BackupRecord::default() });
            home.apply(Command::RecordBackup { subject, friend, was: Box::default(), record }).await;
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

        assert_eq!(
            requested_pairs(&state, None, None).unwrap(),
            [(Subject::HomeItself, "alice".parse().unwrap())]
        );
        let refused = requested_pairs(&state, Some(&Subject::Service(mail)), None).unwrap_err();
        assert!(refused.text.starts_with("mail waits until its data is restored"), "{refused}");
    }

    #[test]
    fn a_service_that_has_declined_backups_is_not_sent_to_add_backup() {
        let mut state = thermidor_model::testing::serving_home(1, 1);
        let mail = thermidor_model::testing::mail();
        let hint = |state: &State| {
            requested_pairs(state, Some(&Subject::Service(mail.clone())), None).unwrap_err().to_string()
        };

        assert!(hint(&state).contains("add backup"));
        state.declared.as_mut().unwrap().spec.backup.declined.insert(mail.clone());
        assert!(hint(&state).contains("`backup: none`"));
    }
}
