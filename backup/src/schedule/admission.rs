//! Decides which of the due tasks begin on a radiator. Each friend has slots of its own, so a slow one delays no other,
//! and within a friend's slots tasks that take days leave room for the regular ones. Pure.

use super::{Decision, MINUTE, Subject, Task};
use thermidor_model::name::HomeName;

/// How many regular tasks work at one friend at the same time. Each reads the disk that mail is on.
const REGULAR_MAX: usize = 2;
/// A regular task that has run for this long waits for the friend's line rather than for the disk, and leaves its slot
/// to another.
const LONG_TASK_MS: u64 = 10 * MINUTE;
/// How many regular tasks run at one friend, including the long ones. Each is a process of restic, with its memory.
const REGULAR_WITH_LONG_MAX: usize = 4;
/// How many first uploads to one friend run at the same time. They share its line, so more would only end later.
const FIRST_UPLOADS_MAX: usize = 2;

/// The kind of slot that a task takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskSlot {
    /// The home itself never waits: a lost home is recovered from this backup, and it is small.
    Home,
    FirstUpload,
    Regular,
}

/// A task that runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActiveTask {
    pub subject: Subject,
    pub friend: HomeName,
    pub task: Task,
    pub slot: TaskSlot,
    /// For how long the task has run.
    pub age_ms: u64,
}

/// A task that is due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitingTask {
    pub decision: Decision,
    /// Whether the friend has no backup of the subject yet.
    pub is_first: bool,
    /// Whether a person waits for the task.
    pub is_requested: bool,
}

/// A task that begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdmittedTask {
    pub decision: Decision,
    pub slot: TaskSlot,
}

/// Returns the tasks that begin now. The waiting tasks are considered in their order.
pub fn admit(waiting: Vec<WaitingTask>, mut running: Vec<ActiveTask>) -> Vec<AdmittedTask> {
    let mut admitted = Vec::new();
    for task in waiting {
        let Some(slot) = free_slot(&task, &running) else { continue };
        let Decision { subject, friend, task: kind, .. } = task.decision.clone();
        running.push(ActiveTask { subject, friend, task: kind, slot, age_ms: 0 });
        admitted.push(AdmittedTask { decision: task.decision, slot });
    }
    admitted
}

/// The slot that a task can take now; `None` if it must wait.
fn free_slot(waiting: &WaitingTask, running: &[ActiveTask]) -> Option<TaskSlot> {
    let Decision { subject, friend, task, .. } = &waiting.decision;
    let at_friend = || running.iter().filter(|other| other.friend == *friend);
    if at_friend().any(|other| other.subject == *subject) {
        return None;
    }

    // Each test restore needs the disk space and the memory of a whole service.
    if *task == Task::TestRestore && running.iter().any(|other| other.task == Task::TestRestore) {
        return None;
    }

    if *subject == Subject::HomeItself {
        return Some(TaskSlot::Home);
    }

    let in_slots = |place| at_friend().filter(move |other| other.slot == place);
    if waiting.is_first && task.needs_source() {
        if in_slots(TaskSlot::FirstUpload).count() < FIRST_UPLOADS_MAX {
            return Some(TaskSlot::FirstUpload);
        }
        if !waiting.is_requested {
            return None;
        }
    }

    let working = in_slots(TaskSlot::Regular).filter(|other| other.age_ms < LONG_TASK_MS).count();
    let has_room = working < REGULAR_MAX && in_slots(TaskSlot::Regular).count() < REGULAR_WITH_LONG_MAX;
    has_room.then_some(TaskSlot::Regular)
}

#[cfg(test)]
mod tests {
    use super::super::DAY;
    use super::*;
    use thermidor_model::ServiceName;

    /// Parses a text like `mail@alpes`.
    fn pair(text: &str) -> (Subject, HomeName) {
        let (subject, friend) = text.split_once('@').unwrap();
        let service = || Subject::Service(ServiceName::new(subject).unwrap());
        (
            if subject == "home-itself" { Subject::HomeItself } else { service() },
            HomeName::new(friend).unwrap(),
        )
    }

    fn due(text: &str, task: Task) -> WaitingTask {
        let (subject, friend) = pair(text);
        let decision = Decision { subject, friend, task, at: 0, reason: String::new() };
        WaitingTask { decision, is_first: false, is_requested: false }
    }

    fn backups(all: &[&str]) -> Vec<WaitingTask> {
        all.iter().map(|text| due(text, Task::Backup)).collect()
    }

    fn runs(all: &[&str], slot: TaskSlot, age_ms: u64) -> Vec<ActiveTask> {
        let placed = |(subject, friend)| ActiveTask { subject, friend, task: Task::Backup, slot, age_ms };
        all.iter().map(|text| placed(pair(text))).collect()
    }

    fn begun(waiting: Vec<WaitingTask>, running: Vec<ActiveTask>) -> Vec<String> {
        let text = |one: &AdmittedTask| format!("{}@{}", one.decision.subject, one.decision.friend);
        admit(waiting, running).iter().map(text).collect()
    }

    #[test]
    fn a_slow_friend_delays_no_backup_to_another() {
        let running = runs(&["mail@plaine", "films@plaine"], TaskSlot::Regular, 0);
        let waiting = backups(&["mail@plaine", "notes@plaine", "mail@alpes", "notes@alpes", "films@alpes"]);
        assert_eq!(begun(waiting, running), ["mail@alpes", "notes@alpes"]);
    }

    #[test]
    fn first_uploads_delay_neither_hourly_backups_nor_the_home_itself() {
        let running = || runs(&["films@alpes", "photos@alpes"], TaskSlot::FirstUpload, 0);
        let third = WaitingTask { is_first: true, ..due("music@alpes", Task::Backup) };
        let mut waiting = backups(&["mail@alpes", "notes@alpes", "wiki@alpes", "home-itself@alpes"]);
        waiting.insert(0, third.clone());
        assert_eq!(begun(waiting, running()), ["mail@alpes", "notes@alpes", "home-itself@alpes"]);
        assert_eq!(begun(vec![WaitingTask { is_requested: true, ..third }], running()), ["music@alpes"]);
    }

    #[test]
    fn long_backups_leave_their_places_to_others_within_a_bound() {
        let waiting = || backups(&["mail@alpes", "notes@alpes", "wiki@alpes"]);
        let two = ["films@alpes", "photos@alpes"];
        assert_eq!(begun(waiting(), runs(&two, TaskSlot::Regular, LONG_TASK_MS - 1)), [""; 0]);
        assert_eq!(
            begun(waiting(), runs(&two, TaskSlot::Regular, LONG_TASK_MS)),
            ["mail@alpes", "notes@alpes"]
        );
        let three = runs(&["films@alpes", "photos@alpes", "music@alpes"], TaskSlot::Regular, DAY);
        assert_eq!(begun(waiting(), three), ["mail@alpes"]);
    }

    #[test]
    fn one_restore_is_tested_at_a_time_and_a_test_that_waits_delays_no_backup() {
        let waiting = vec![
            due("mail@alpes", Task::TestRestore),
            due("mail@plaine", Task::TestRestore),
            due("mail@plaine", Task::Backup),
        ];
        let tasks: Vec<_> = admit(waiting, vec![]).iter().map(|one| one.decision.task).collect();
        assert_eq!(tasks, [Task::TestRestore, Task::Backup]);
    }
}
