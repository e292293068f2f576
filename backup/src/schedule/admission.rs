//! Decides which of the due tasks begin on a radiator. Each friend has places of its own, so a slow one delays no other,
//! and within a friend's places tasks that take days leave room for the regular ones. Pure.

use super::{Decision, MINUTE, Subject, Task};
use thermidor_model::name::HomeName;

/// Regular tasks at one friend that work at the same time: each reads the disk that mail is on.
const REGULAR_MAX: usize = 2;
/// A regular task that has run for so long, in ms, waits for the friend's line rather than for the disk, and leaves
/// its place to another.
const LONG: u64 = 10 * MINUTE;
/// Regular tasks at one friend including the long ones: each is a process of restic, with its memory.
const WITH_LONG_MAX: usize = 4;
/// First uploads to one friend at the same time. They share its line, so more would only end later.
const FIRST_UPLOADS_MAX: usize = 2;

/// What a task counts against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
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
    pub place: Place,
    /// For how long, in ms.
    pub age: u64,
}

/// A task that is due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Waiting {
    pub decision: Decision,
    /// The friend has no backup of the subject yet.
    pub is_first: bool,
    /// A person waits for it.
    pub is_requested: bool,
}

/// A task that begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admitted {
    pub decision: Decision,
    pub place: Place,
}

/// The tasks that begin now, of those that wait in this order.
pub fn admit(waiting: Vec<Waiting>, mut running: Vec<ActiveTask>) -> Vec<Admitted> {
    let mut admitted = Vec::new();
    for task in waiting {
        let Some(place) = free_place(&task, &running) else { continue };
        let Decision { subject, friend, task: kind, .. } = task.decision.clone();
        running.push(ActiveTask { subject, friend, task: kind, place, age: 0 });
        admitted.push(Admitted { decision: task.decision, place });
    }
    admitted
}

fn free_place(waiting: &Waiting, running: &[ActiveTask]) -> Option<Place> {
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
        return Some(Place::Home);
    }
    let taking = |place| at_friend().filter(move |other| other.place == place);
    if waiting.is_first && task.needs_source() {
        if taking(Place::FirstUpload).count() < FIRST_UPLOADS_MAX {
            return Some(Place::FirstUpload);
        }
        if !waiting.is_requested {
            return None;
        }
    }
    let working = taking(Place::Regular).filter(|other| other.age < LONG).count();
    (working < REGULAR_MAX && taking(Place::Regular).count() < WITH_LONG_MAX).then_some(Place::Regular)
}

#[cfg(test)]
mod tests {
    use super::super::DAY;
    use super::*;
    use thermidor_model::ServiceName;

    /// `mail@alpes`
    fn pair(text: &str) -> (Subject, HomeName) {
        let (subject, friend) = text.split_once('@').unwrap();
        let service = || Subject::Service(ServiceName::new(subject).unwrap());
        (
            if subject == "home-itself" { Subject::HomeItself } else { service() },
            HomeName::new(friend).unwrap(),
        )
    }

    fn due(text: &str, task: Task) -> Waiting {
        let (subject, friend) = pair(text);
        let decision = Decision { subject, friend, task, at: 0, why: String::new() };
        Waiting { decision, is_first: false, is_requested: false }
    }

    fn backups(all: &[&str]) -> Vec<Waiting> {
        all.iter().map(|text| due(text, Task::Backup)).collect()
    }

    fn runs(all: &[&str], place: Place, age: u64) -> Vec<ActiveTask> {
        let placed = |(subject, friend)| ActiveTask { subject, friend, task: Task::Backup, place, age };
        all.iter().map(|text| placed(pair(text))).collect()
    }

    fn begun(waiting: Vec<Waiting>, running: Vec<ActiveTask>) -> Vec<String> {
        let text = |one: &Admitted| format!("{}@{}", one.decision.subject, one.decision.friend);
        admit(waiting, running).iter().map(text).collect()
    }

    #[test]
    fn a_slow_friend_delays_no_backup_to_another() {
        let running = runs(&["mail@plaine", "films@plaine"], Place::Regular, 0);
        let waiting = backups(&["mail@plaine", "notes@plaine", "mail@alpes", "notes@alpes", "films@alpes"]);
        assert_eq!(begun(waiting, running), ["mail@alpes", "notes@alpes"]);
    }

    #[test]
    fn first_uploads_delay_neither_hourly_backups_nor_the_home_itself() {
        let running = || runs(&["films@alpes", "photos@alpes"], Place::FirstUpload, 0);
        let third = Waiting { is_first: true, ..due("music@alpes", Task::Backup) };
        let mut waiting = backups(&["mail@alpes", "notes@alpes", "wiki@alpes", "home-itself@alpes"]);
        waiting.insert(0, third.clone());
        assert_eq!(begun(waiting, running()), ["mail@alpes", "notes@alpes", "home-itself@alpes"]);
        assert_eq!(begun(vec![Waiting { is_requested: true, ..third }], running()), ["music@alpes"]);
    }

    #[test]
    fn long_backups_leave_their_places_to_others_within_a_bound() {
        let waiting = || backups(&["mail@alpes", "notes@alpes", "wiki@alpes"]);
        let two = ["films@alpes", "photos@alpes"];
        assert_eq!(begun(waiting(), runs(&two, Place::Regular, LONG - 1)), [""; 0]);
        assert_eq!(begun(waiting(), runs(&two, Place::Regular, LONG)), ["mail@alpes", "notes@alpes"]);
        let three = runs(&["films@alpes", "photos@alpes", "music@alpes"], Place::Regular, DAY);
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
