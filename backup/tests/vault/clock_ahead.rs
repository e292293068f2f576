//! A radiator's clock was ahead once, by a year, or by the hour that another operating system on the machine left:
//! backups continue.

use crate::fixture::home;
use crate::job::{Bob, NOW, ONE_A_DAY, clock};
use jiff::tz::TimeZone;
use std::collections::BTreeSet;
use std::path::PathBuf;
use thermidor_backup::job::{Forget, FrozenFiles, VaultJob};
use thermidor_backup::restic::Progress;
use thermidor_backup::schedule::{BackupSchedule, Task, decide};
use thermidor_model::ServiceName;
use thermidor_model::backup::{BackupRecord, Subject};
use tokio::sync::watch;

const HOUR: u64 = 3_600_000;
const YEAR: u64 = 365 * 24 * HOUR;

fn service(name: &str) -> Subject {
    Subject::Service(ServiceName::new(name).unwrap())
}

/// Creates the files of a second service of bob's home, and returns their folder.
fn notes(bob: &Bob) -> PathBuf {
    let notes = bob.dir.path().join("notes");
    std::fs::create_dir(&notes).unwrap();
    std::fs::write(notes.join("one"), "a note").unwrap();
    notes
}

#[test]
fn a_backup_made_in_the_future_does_not_stop_the_next_ones() {
    let schedule = BackupSchedule {
        subject: service("mail"),
        friends: vec![home("alice")],
        interval_ms: HOUR,
        windows: vec![],
        test_restore_interval_ms: 0,
        retry_delay_ms: 120_000,
    };
    let ahead = BackupRecord { made: Some(NOW + YEAR), proven: Some(NOW + YEAR), ..BackupRecord::default() };
    let records = [((service("mail"), home("alice")), ahead)].into();
    let is_due = |now| {
        let next =
            decide(std::slice::from_ref(&schedule), &records, &BTreeSet::new(), 0, now, &TimeZone::UTC)
                .remove(0);
        next.task == Task::Backup && next.at <= now
    };

    // The clock is right again, and a day passes.
    let due = (0..24).filter(|hour| is_due(NOW + hour * HOUR)).count();
    assert_ne!(due, 0, "looks at which an hourly backup was due, of 24 in a day");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_head_signed_in_the_future_does_not_stop_other_services() {
    let bob = Bob::new().await;
    let ahead = bob.back_up(&BackupRecord::default(), NOW + YEAR).await;
    assert_eq!(ahead.failure, None);

    let notes = notes(&bob);
    let job = VaultJob { subject: service("notes"), folder_name: "notes".into(), ..bob.job() };
    let progress = watch::Sender::new(Progress::default());
    let files = FrozenFiles {
        dir: &notes,
        taken: NOW,
        order: None,
        by: 2,
        is_scheduled: false,
        progress: &progress,
        positions: &[],
        images: &[],
        exclude: &[],
    };

    let after = job.back_up_files(&files, &BackupRecord::default(), || NOW).await;
    assert_eq!(after.failure.map(|failure| failure.error), None, "the clock is right again");
}

#[tokio::test(flavor = "multi_thread")]
async fn deletions_are_announced_although_another_service_sent_a_future_number() {
    let bob = Bob::new().await;
    let record = bob.backed_up_thrice().await;

    let notes = notes(&bob);
    let job = VaultJob { subject: service("notes"), folder_name: "notes".into(), ..bob.job() };
    let progress = watch::Sender::new(Progress::default());
    let taken = clock() + YEAR;
    let now = || clock() + YEAR;
    let files = FrozenFiles {
        dir: &notes,
        taken,
        order: None,
        by: 2,
        is_scheduled: false,
        progress: &progress,
        positions: &[],
        images: &[],
        exclude: &[],
    };
    let ahead = job.back_up_files(&files, &BackupRecord::default(), now).await;
    assert_eq!(ahead.failure, None);

    let tidied = bob.job().delete_old_snapshots(&ONE_A_DAY, &record, clock).await;
    assert_eq!(tidied.failure, None);
    assert_eq!(bob.fixture.vault.deletions(&home("bob")).len(), 1);

    let next = bob.back_up(&tidied, clock()).await;
    assert_eq!(next.failure, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_deleted_for_its_age_by_a_clock_that_the_vault_does_not_confirm() {
    let bob = Bob::new().await;
    let mut record = bob.backed_up_thrice().await;

    for ahead in [72 * HOUR, 3 * YEAR] {
        let now = || clock() + ahead;
        let kept = bob.job().delete_old_snapshots(&ONE_A_DAY, &record, now).await;
        let warning = kept.clock_problem(&home("alice")).unwrap().text;
        assert!(warning.contains(&format!("its clock is {} days behind", ahead / (24 * HOUR))), "{warning}");
        record.clock_ahead_ms = kept.clock_ahead_ms;
        assert_eq!(kept, record);
        let refused = bob.job().forget(Forget::Before(now() - HOUR), &[], &record, now).await;
        assert!(refused.failure.unwrap().error.contains("alice's clock does not confirm"));
    }

    assert_eq!(bob.snapshot_count().await, 3);
    let tidied = bob.job().delete_old_snapshots(&ONE_A_DAY, &record, clock).await;
    assert_eq!((tidied.failure, tidied.clock_ahead_ms), (None, None), "the clock is right again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_follows_those_in_the_vault_although_the_record_has_lost_them() {
    use thermidor_model::backup_order::BackupOrder;
    let bob = Bob::new().await;
    let progress = tokio::sync::watch::Sender::default();
    let order = |number| Some(BackupOrder { generation: 1, number, restore: 0 });
    let back_up = async |number, previous: &BackupRecord| {
        let files = FrozenFiles {
            dir: &bob.mail,
            taken: NOW,
            order: order(number),
            by: 2,
            is_scheduled: false,
            progress: &progress,
            positions: &[],
            images: &[],
            exclude: &[],
        };
        let record = bob.job().back_up_files(&files, previous, || NOW).await;
        assert_eq!(record.failure, None);
        record
    };

    let first = back_up(1, &BackupRecord::default()).await;
    assert_eq!(back_up(7, &first).await.order, order(7));
    // The home's state was put back to an earlier one.
    assert_eq!(back_up(2, &first).await.order, order(8));

    let all = bob.restic.snapshots(&bob.job().repository(None).unwrap()).await.unwrap();
    assert_eq!(all.iter().map(|snapshot| snapshot.order()).collect::<Vec<_>>(), [1, 7, 8].map(order));
}
