//! What the result of a task means for an earlier failure: that ends only when a task has disproved it.

use super::{BackupFailure, BackupRecord, FailureEnds, Task};
use crate::job::Forget;
use thermidor_model::backup::Evidence;

/// How the cause of the last attempt passes. An earlier one may still need a person.
pub(super) fn last_cause_passes(failure: &BackupFailure) -> FailureEnds {
    if failure.last_passes { FailureEnds::ByItself } else { failure.passes }
}

/// The record to keep after a task has returned `record`, and why the task itself has failed, if it has.
pub fn settle(task: Task, was: &BackupRecord, mut record: BackupRecord) -> (BackupRecord, Option<String>) {
    let earlier = was.failure.clone();
    let own = record.failure.take().filter(|failure| Some(failure) != earlier.as_ref());
    let shown = match task {
        Task::Backup | Task::Repair => Some(Evidence::Backup),
        // No backup is left that could fail.
        Task::Forget(Forget::Everything | Forget::Rest) if record.made.is_none() => Some(Evidence::Backup),
        Task::Prove => Some(Evidence::Proof),
        Task::Ask => Some(Evidence::SpotCheck),
        Task::Forget(_) | Task::TestRestore | Task::Fill => None,
    };
    let of_test =
        record.drill.as_ref().filter(|_| task == Task::TestRestore).and_then(|it| it.failure.as_ref());
    let why = own.as_ref().or(of_test).map(BackupFailure::describe);
    record.failure = match own {
        None => earlier.filter(|failure| Some(failure.ended_by) > shown),
        // The person who has asked for the deletion is told, and the backups are as good as before.
        Some(_) if matches!(task, Task::Forget(_)) && shown.is_none() => earlier,
        Some(own) => {
            let ended_by = shown.max(earlier.as_ref().map(|it| it.ended_by)).unwrap_or(Evidence::SpotCheck);
            Some(BackupFailure { ended_by, ..own.keeping_graver(earlier.as_ref()) })
        }
    };
    (record, why)
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::backup::FailureEnds::{ByAPerson, ByItself};

    const OLDER: Task = Task::Forget(Forget::Before(5));

    fn sound() -> BackupRecord {
        BackupRecord { made: Some(1), ..BackupRecord::default() }
    }

    fn failed(task: Task, was: &BackupRecord) -> BackupRecord {
        let (record, why) = settle(task, was, was.after_failure(2, ByItself, "away".into()));
        assert_eq!(why.as_deref(), Some("away"));
        record
    }

    #[test]
    fn only_a_task_that_does_as_much_as_the_failed_one_ends_its_failure() {
        let ending = |was: BackupRecord| {
            let all = [OLDER, Task::Fill, Task::TestRestore, Task::Ask, Task::Prove, Task::Backup];
            Vec::from_iter(all.into_iter().filter(|task| settle(*task, &was, sound()) == (sound(), None)))
        };
        assert_eq!(ending(failed(Task::Backup, &sound())), [Task::Backup]);
        assert_eq!(ending(failed(Task::Ask, &failed(Task::Backup, &sound()))), [Task::Backup]);
        assert_eq!(ending(failed(Task::Prove, &sound())), [Task::Prove, Task::Backup]);
        assert_eq!(ending(failed(Task::Ask, &sound())), [Task::Ask, Task::Prove, Task::Backup]);
        assert_eq!(failed(OLDER, &sound()), sound());
    }

    #[test]
    fn a_failed_backup_is_no_failure_of_a_later_task() {
        let was = failed(Task::Backup, &sound());
        assert_eq!(settle(OLDER, &was, sound()), (was.clone(), None));
        let test =
            |result| settle(Task::TestRestore, &was, was.after_test_restore(Default::default(), result, 3)).1;
        assert_eq!((test(None), test(Some((ByAPerson, "3 of 57".into())))), (None, Some("3 of 57".into())));
    }

    #[test]
    fn absence_does_not_hide_what_needs_a_person() {
        let kept =
            failed(Task::Backup, &failed(Task::Ask, &sound().after_failure(1, ByAPerson, "damaged".into())))
                .failure
                .unwrap();
        assert_eq!(
            (kept.describe().as_str(), kept.passes, kept.at),
            ("away. Before that: damaged", ByAPerson, 2)
        );
        assert_eq!(last_cause_passes(&kept), ByItself);
    }
}
