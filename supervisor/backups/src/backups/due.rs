//! Decides which of the due and requested tasks this radiator begins now.

use super::queue::QueueState;
use super::wanted::{backup_candidates, complete_records, home_backup_radiator, retry_ms, wanted_backups};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use thermidor_backup::job::{Forget, is_unfinished};
use thermidor_backup::schedule::{
    ActiveTask, AdmittedTask, BackupSchedule, Decision, JobKey, Task, WaitingTask, admit, decide, jitter_max,
};
use thermidor_model::NodeId;
use thermidor_model::backup::{BackupMode, BackupRecord, Subject};
use thermidor_model::state::State;
use thermidor_volume::snapshot::SNAPSHOTS_MAX;

/// How often a vault is asked whether it accepts the rest of a deletion.
const DELETION_RETRY_INTERVAL: Duration = Duration::from_secs(6 * 3600);

/// One task for one subject, at friends that share its snapshots.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub subject: Subject,
    pub task: Task,
    /// Each friend, and whether a person has requested the task there.
    pub friends: Vec<(AdmittedTask, bool)>,
}

impl Run {
    pub fn is_requested(&self) -> bool {
        self.friends.iter().all(|(_, is_requested)| *is_requested)
    }
}

/// Everything from which the scheduler decides what to begin.
pub(super) struct ScheduleInputs<'a> {
    pub state: &'a State,
    pub queue: &'a QueueState,
    pub me: NodeId,
    pub leader: Option<NodeId>,
    /// Radiators that have been silent for long.
    pub gone: &'a BTreeSet<NodeId>,
    /// The pairs that are not begun unless a person asks: those of services that have never run, and those that other
    /// radiators work on. A radiator finishes a long upload even if the service has moved.
    pub left_out: &'a BTreeSet<JobKey>,
    /// When this daemon started, in Unix milliseconds.
    pub awake: u64,
    /// The current time, in Unix milliseconds.
    pub now: u64,
    pub instant: Instant,
}

fn pair_of(decision: &Decision) -> JobKey {
    (decision.subject.clone(), decision.friend.clone())
}

impl ScheduleInputs<'_> {
    pub fn runs(&self) -> Vec<Run> {
        // From now on the later generation makes the home's backups.
        if self.state.superseded_by().is_some() {
            return Vec::new();
        }

        let mut runs: Vec<Run> = Vec::new();
        for admitted in admit(self.waiting(), self.running()) {
            let Decision { subject, task, .. } = admitted.decision.clone();
            let is_requested = self.queue.next_request(&pair_of(&admitted.decision)) == Some(task);

            // A backup and a repair that begin together take a snapshot each.
            let taken = runs.iter().filter(|run| run.subject == subject && run.task.needs_source()).count();
            match runs.iter_mut().find(|run| run.subject == subject && run.task == task) {
                Some(run) => run.friends.push((admitted, is_requested)),
                None if task.needs_source() && taken >= self.free_snapshots(&subject) => {}
                None => runs.push(Run { subject, task, friends: vec![(admitted, is_requested)] }),
            }
        }
        runs
    }

    fn running(&self) -> Vec<ActiveTask> {
        let placed = self.queue.running.iter().map(|((subject, friend), running)| ActiveTask {
            subject: subject.clone(),
            friend: friend.clone(),
            task: running.task,
            slot: running.place,
            age_ms: self.instant.duration_since(running.begun).as_millis() as u64,
        });
        placed.collect()
    }

    /// Returns the tasks that may begin, the requested ones first.
    fn waiting(&self) -> Vec<WaitingTask> {
        let schedules = wanted_backups(self.state);
        let mut records = complete_records(self.state);
        self.queue.ended_causes.end_retry_delays(self.state, &mut records, self.now);

        let is_first =
            |decision: &Decision| records.get(&pair_of(decision)).is_none_or(|record| record.made.is_none());
        let mut due = self.scheduled(&schedules, &records);
        // First uploads take turns: each leaves its place when its snapshot is given up.
        due.sort_by_key(|decision| {
            self.queue.last_stopped.get(&pair_of(decision)).filter(|_| is_first(decision))
        });
        due.extend(self.unfinished_deletions(&schedules, &records));
        due.retain(|decision| !self.left_out.contains(&pair_of(decision)));

        let next =
            self.queue.requests.iter().filter(|(pair, task)| self.queue.next_request(pair) == Some(*task));
        let requested = next.map(|((subject, friend), task)| {
            let reason = "requested on the command line".into();
            (
                Decision {
                    subject: subject.clone(),
                    friend: friend.clone(),
                    task: *task,
                    at: self.now,
                    reason,
                },
                true,
            )
        });

        let all = requested.chain(due.into_iter().map(|decision| (decision, false)));
        let waiting =
            |(decision, is_requested)| WaitingTask { is_first: is_first(&decision), decision, is_requested };
        all.filter(|(decision, _)| self.may_begin(decision)).map(waiting).collect()
    }

    fn may_begin(&self, decision: &Decision) -> bool {
        let deletes = matches!(decision.task, Task::Forget(_) | Task::Repair);
        if let Subject::Service(service) = &decision.subject
            && (self.state.pauses_backups(service) || (deletes && self.state.is_restoring(service)))
        {
            return false;
        }

        if decision.task.needs_source() && self.free_snapshots(&decision.subject) == 0 {
            return false;
        }

        // A task that began before its service got another name still uses the folder.
        let folder = self.state.backup_folder(&decision.subject);
        let mut running = self.queue.running.iter();
        !running.any(|((_, friend), task)| *friend == decision.friend && task.folder == folder)
    }

    /// How many more runs can take a snapshot of a subject now. The others wait, and then share one.
    fn free_snapshots(&self, subject: &Subject) -> usize {
        let Subject::Service(service) = subject else { return usize::MAX };
        if self.state.volumes_of(service).all(|(_, volume)| volume.driver.is_folder()) {
            return usize::MAX;
        }
        let used = self.queue.snapshot_users.get(self.state.backup_folder(subject));
        SNAPSHOTS_MAX.saturating_sub(used.copied().unwrap_or_default())
    }

    fn scheduled(
        &self,
        schedules: &[BackupSchedule],
        records: &BTreeMap<JobKey, BackupRecord>,
    ) -> Vec<Decision> {
        let is_mine = |schedule: &&BackupSchedule| {
            backup_candidates(self.state, &schedule.subject, self.leader, self.gone).first() == Some(&self.me)
        };
        let mine: Vec<_> = schedules.iter().filter(is_mine).cloned().collect();
        let busy = self.queue.running.keys().chain(self.left_out).cloned().collect();
        let next = decide(&mine, records, &busy, self.awake, self.now, &thermidor_host::time_zone::get());
        let (mut due, later): (Vec<_>, Vec<_>) =
            next.into_iter().partition(|decision| decision.at <= self.now);

        // A service is paused or stopped once for all friends whose turn is near.
        let joins = |other: &Decision| {
            let is_backup = |one: &Decision| one.task == Task::Backup && one.subject == other.subject;
            let is_near = |schedule: &BackupSchedule| {
                schedule.subject == other.subject && other.at <= self.now + jitter_max(schedule)
            };
            is_backup(other)
                && self.is_interrupted(&other.subject)
                && due.iter().any(is_backup)
                && mine.iter().any(is_near)
        };
        let joining: Vec<_> = later.into_iter().filter(joins).collect();
        due.extend(joining);
        due
    }

    fn is_interrupted(&self, subject: &Subject) -> bool {
        let (Subject::Service(service), Some(spec)) = (subject, self.state.spec()) else { return false };
        spec.backup_mode(service) != BackupMode::Running
    }

    /// Returns the deletions that no backup will continue, since there are no more backups to that friend.
    fn unfinished_deletions(
        &self,
        schedules: &[BackupSchedule],
        records: &BTreeMap<JobKey, BackupRecord>,
    ) -> Vec<Decision> {
        let is_ready = self.now.abs_diff(self.awake) >= retry_ms(self.state);
        if !is_ready || home_backup_radiator(self.state, self.leader) != Some(self.me) {
            return Vec::new();
        }

        let is_due = |pair: &JobKey| {
            let (_, friend) = pair;
            let has_waited = |ended: &Instant| self.instant.duration_since(*ended) >= DELETION_RETRY_INTERVAL;
            !is_wanted(schedules, pair)
                && (self.state.takes_backups(friend) || self.state.is_spread(friend))
                && self.queue.last_stopped.get(pair).is_none_or(has_waited)
        };

        let due = records.iter().filter(|(pair, record)| is_unfinished(record) && is_due(pair));
        let decision = |((subject, friend), _): (&JobKey, _)| Decision {
            subject: subject.clone(),
            friend: friend.clone(),
            task: Task::Forget(Forget::Rest),
            at: self.now,
            reason: format!("{friend} still has data of deleted backups of {subject}"),
        };
        due.map(decision).collect()
    }
}

/// Whether home.yaml asks for backups of that subject to that friend.
pub(super) fn is_wanted(schedules: &[BackupSchedule], (subject, friend): &JobKey) -> bool {
    schedules.iter().any(|schedule| schedule.subject == *subject && schedule.friends.contains(friend))
}

#[cfg(test)]
mod tests {
    use super::super::queue::RunningTask;
    use super::super::wanted::tests::{home, state};
    use super::*;
    use thermidor_backup::schedule::TaskSlot;
    use thermidor_model::ServiceName;
    use thermidor_model::testing::mail;

    const HOUR: u64 = 3_600_000;
    const NOW: u64 = 500_000 * HOUR;
    /// The standby that backs mail up.
    const ME: NodeId = 2;

    /// Mail goes to alice and carol every hour; the last backups are of these ages.
    fn two_friends(ages: [u64; 2]) -> State {
        let mut state = state();
        state.friends.insert(home("carol"), state.friends[&home("alice")].clone());
        let record =
            |age| BackupRecord { made: Some(NOW - age), proven: Some(NOW - age), ..BackupRecord::default() };
        let records = [(home("alice"), record(ages[0])), (home("carol"), record(ages[1]))];
        state.backups.insert(Subject::Service(mail()), records.into());
        state
    }

    fn started_tasks(state: &State, queue: &QueueState, leader: NodeId, left_out: &[JobKey]) -> Vec<String> {
        let gone = &BTreeSet::new();
        let left_out = &left_out.iter().cloned().collect();
        let leader = Some(leader);
        let instant = Instant::now();
        let inputs =
            ScheduleInputs { state, queue, me: ME, leader, gone, left_out, awake: 0, now: NOW, instant };

        let text = |run: &Run| {
            let friends: Vec<_> = run.friends.iter().map(|(one, _)| one.decision.friend.as_str()).collect();
            format!("{:?} {} {}", run.task, run.subject, friends.join(" "))
        };
        inputs.runs().iter().map(text).collect()
    }

    fn mail_at(friend: &str) -> JobKey {
        (Subject::Service(mail()), home(friend))
    }

    #[test]
    fn a_backup_that_runs_here_or_left_out_keeps_only_its_own_friend_busy() {
        let state = two_friends([2 * HOUR, 2 * HOUR]);
        let mut queue = QueueState::default();
        assert!(
            matches!(&started_tasks(&state, &queue, 1, &[])[..], [one] if one.contains("alice") && one.contains("carol"))
        );
        assert_eq!(started_tasks(&state, &queue, 1, &[mail_at("carol")]), ["Backup mail alice"]);

        let progress = tokio::sync::watch::Sender::default().subscribe();
        let task = Task::Backup;
        let place = TaskSlot::FirstUpload;
        let folder = "mail".into();
        queue
            .running
            .insert(mail_at("carol"), RunningTask { task, place, begun: Instant::now(), folder, progress });
        assert_eq!(started_tasks(&state, &queue, 1, &[]), ["Backup mail alice"]);

        queue.request(mail_at("alice"), Task::Prove);
        queue.request(mail_at("alice"), Task::TestRestore);
        assert_eq!(started_tasks(&state, &queue, 1, &[]), ["Prove mail alice"]);
    }

    #[test]
    fn a_backup_waits_until_a_snapshot_is_free() {
        let state = two_friends([2 * HOUR, 0]);
        let queue = super::super::BackupQueue::default();
        queue.lock().request(mail_at("carol"), Task::Repair);

        let mut slots = Vec::from_iter((0..SNAPSHOTS_MAX).map(|_| queue.take_snapshot_slot("mail")));
        assert_eq!(started_tasks(&state, &queue.lock(), 1, &[]), [""; 0]);
        slots.pop();
        assert_eq!(started_tasks(&state, &queue.lock(), 1, &[]), ["Repair mail carol"]);
        slots.pop();
        assert_eq!(started_tasks(&state, &queue.lock(), 1, &[]), ["Repair mail carol", "Backup mail alice"]);
    }

    #[test]
    fn a_service_is_stopped_once_for_friends_whose_turns_are_near() {
        let with = |mode, ages| {
            let mut state = two_friends(ages);
            let service = state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap();
            service.backup.as_mut().unwrap().mode = mode;
            started_tasks(&state, &QueueState::default(), 1, &[])
        };
        let near = [HOUR, HOUR - HOUR / 10 - 1];
        assert_eq!(with(None, near), ["Backup mail alice"]);
        assert_eq!(with(Some(BackupMode::Stopped), near), ["Backup mail alice carol"]);
        assert_eq!(with(Some(BackupMode::Stopped), [HOUR, HOUR / 2]), ["Backup mail alice"]);
    }

    #[test]
    fn the_leader_goes_on_with_the_deletion_of_a_service_that_is_gone() {
        let mut state = two_friends([0, 0]);
        let mut queue = QueueState::default();
        let films = Subject::Service(ServiceName::new("films").unwrap());
        let unfinished = BackupRecord { tidied: Some(0), ..BackupRecord::default() };
        state.backups.insert(films.clone(), [(home("alice"), unfinished)].into());
        let rest = "Forget(Rest) films alice".to_owned();

        assert!(started_tasks(&state, &queue, ME, &[]).contains(&rest));
        assert_eq!(started_tasks(&state, &queue, 1, &[]), [""; 0]);

        queue.last_stopped.insert((films, home("alice")), Instant::now());
        assert!(!started_tasks(&state, &queue, ME, &[]).contains(&rest));
    }

    #[test]
    fn backups_wait_only_while_a_restore_holds_the_service_and_deletions_until_its_end() {
        use thermidor_model::restore::{Restore, RestoreStage};
        let mut state = two_friends([2 * HOUR, 0]);
        let mut queue = QueueState::default();
        queue.request(mail_at("carol"), Task::Backup);

        let restore = Restore::new(1, Default::default(), true, NOW);
        state.restores.insert(mail(), restore.clone());
        assert_eq!(started_tasks(&state, &queue, 1, &[]), [""; 0]);

        state.restores.insert(mail(), Restore { stage: RestoreStage::Swapped, ..restore });
        assert_ne!(started_tasks(&state, &queue, 1, &[]), [""; 0]);

        state.restores.insert(mail(), Restore::new(1, Default::default(), false, NOW));
        queue.requests = vec![(mail_at("carol"), Task::Repair)];
        assert_eq!(started_tasks(&state, &queue, 1, &[]), ["Backup mail alice"]);
    }
}
