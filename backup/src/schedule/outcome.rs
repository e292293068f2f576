//! What the result of a task means for an earlier failure, which ends only when a task has disproved it.

use super::{BackupFailure, BackupRecord, FailureEnds, Task};
use crate::job::Forget;
use thermidor_model::backup::Evidence;

/// How the cause of the last attempt's failure ends. An earlier cause may still need a person.
pub(super) fn how_last_cause_ends(failure: &BackupFailure) -> FailureEnds {
    if failure.last_is_transient { FailureEnds::ByItself } else { failure.ends }
}

/// The record to keep after a task has returned `record`, and why the task itself has failed, if it has.
pub fn settle(
    task: Task,
    previous: &BackupRecord,
    mut record: BackupRecord,
) -> (BackupRecord, Option<String>) {
    let earlier = previous.failure.clone();
    let own = record.failure.take().filter(|failure| Some(failure) != earlier.as_ref());

    let evidence = match task {
        Task::Backup | Task::Repair => Some(Evidence::Backup),
        // No backup is left that could fail.
        Task::Forget(Forget::Everything | Forget::Rest) if record.made.is_none() => Some(Evidence::Backup),
        Task::Prove => Some(Evidence::Proof),
        Task::SpotCheck => Some(Evidence::SpotCheck),
        Task::Forget(_) | Task::TestRestore | Task::Fill => None,
    };

    let test_failure = match &record.test_restore {
        Some(test_restore) if task == Task::TestRestore => test_restore.failure.as_ref(),
        _ => None,
    };
    let reason = own.as_ref().or(test_failure).map(BackupFailure::describe);

    record.failure = match own {
        None => earlier.filter(|failure| Some(failure.ended_by) > evidence),
        // The person who has asked for the deletion is told, and the backups are as good as before.
        Some(_) if matches!(task, Task::Forget(_)) && evidence.is_none() => earlier,
        Some(own) => {
            let ended_by =
                evidence.max(earlier.as_ref().map(|failure| failure.ended_by)).unwrap_or(Evidence::SpotCheck);
            Some(BackupFailure { ended_by, ..own.keeping_graver(earlier.as_ref()) })
        }
    };
    (record, reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::backup::FailureEnds::{ByAPerson, ByItself};

    const OLDER: Task = Task::Forget(Forget::Before(5));

    fn sound() -> BackupRecord {
        BackupRecord { made: Some(1), ..BackupRecord::default() }
    }

    fn failed(task: Task, previous: &BackupRecord) -> BackupRecord {
        let (record, reason) = settle(task, previous, previous.after_failure(2, ByItself, "away".into()));
        assert_eq!(reason.as_deref(), Some("away"));
        record
    }

    #[test]
    fn only_a_task_that_does_as_much_as_the_failed_one_ends_its_failure() {
        let ending = |previous: BackupRecord| {
            let all = [OLDER, Task::Fill, Task::TestRestore, Task::SpotCheck, Task::Prove, Task::Backup];
            Vec::from_iter(
                all.into_iter().filter(|task| settle(*task, &previous, sound()) == (sound(), None)),
            )
        };
        assert_eq!(ending(failed(Task::Backup, &sound())), [Task::Backup]);
        assert_eq!(ending(failed(Task::SpotCheck, &failed(Task::Backup, &sound()))), [Task::Backup]);
        assert_eq!(ending(failed(Task::Prove, &sound())), [Task::Prove, Task::Backup]);
        assert_eq!(ending(failed(Task::SpotCheck, &sound())), [Task::SpotCheck, Task::Prove, Task::Backup]);
        assert_eq!(failed(OLDER, &sound()), sound());
    }

    #[test]
    fn a_failed_backup_is_no_failure_of_a_later_task() {
        let previous = failed(Task::Backup, &sound());
        assert_eq!(settle(OLDER, &previous, sound()), (previous.clone(), None));
        let test = |result| {
            settle(Task::TestRestore, &previous, previous.after_test_restore(Default::default(), result, 3)).1
        };
        assert_eq!((test(None), test(Some((ByAPerson, "3 of 57".into())))), (None, Some("3 of 57".into())));
    }

    #[test]
    fn absence_does_not_hide_what_needs_a_person() {
        let kept = failed(
            Task::Backup,
            &failed(Task::SpotCheck, &sound().after_failure(1, ByAPerson, "damaged".into())),
        )
        .failure
        .unwrap();
        assert_eq!(
            (kept.describe().as_str(), kept.ends, kept.at),
            ("away. Before that: damaged", ByAPerson, 2)
        );
        assert_eq!(how_last_cause_ends(&kept), ByItself);
    }
}
