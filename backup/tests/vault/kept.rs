//! Backups that are kept until a person releases them, with the real restic.

use crate::fixture::random_bytes;
use crate::job::{Bob, ONE_A_DAY, clock, keep_clear_of_midnight};
use thermidor_backup::job::{Forget, FrozenFiles};
use thermidor_backup::restic::RetentionPolicy;
use thermidor_model::backup::BackupRecord;
use thermidor_model::backup_order::BackupOrder;
use thermidor_model::kept_backups::Cutoff;
use tokio::sync::watch;

async fn orders_left(bob: &Bob) -> Vec<(u64, u64)> {
    let all = bob.restic.snapshots(&bob.job().repository(None).unwrap()).await.unwrap();
    all.iter().filter_map(|snapshot| snapshot.order()).map(|order| (order.generation, order.number)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn kept_backups_outlast_retention_and_forget_until_they_are_released() {
    keep_clear_of_midnight().await;
    let bob = Bob::new().await;
    bob.agree(|terms| terms.share_percent = 100);

    let mut record = BackupRecord::default();
    for (generation, number) in [(1, 1), (1, 2), (1, 3), (2, 1), (2, 2)] {
        let files = FrozenFiles {
            dir: &bob.mail,
            taken: clock(),
            order: Some(BackupOrder { generation, number, restore: 0 }),
            by: 2,
            is_scheduled: false,
            positions: Default::default(),
            images: &[],
            exclude: &[],
            progress: &watch::Sender::default(),
        };
        record = bob.job().back_up_files(&files, &record, clock).await;
    }

    let before_repair = Cutoff::Order(BackupOrder { generation: 1, number: 2, restore: 0 });
    let before_rescue = Cutoff::generation(2);

    let rescued = RetentionPolicy { all_before_generation: Some(2), ..ONE_A_DAY };
    record = bob.job().delete_old_snapshots(&rescued, &record, clock).await;
    assert_eq!(orders_left(&bob).await, [(1, 1), (1, 2), (1, 3), (2, 2)], "{record:?}");

    let keep = RetentionPolicy { kept: vec![before_repair, before_rescue], ..ONE_A_DAY };
    record = bob.job().delete_old_snapshots(&keep, &record, clock).await;
    assert_eq!(orders_left(&bob).await, [(1, 1), (1, 3), (2, 2)], "{record:?}");

    record = bob.job().forget(Forget::Before(clock() + 1000), &[before_rescue], &record, clock).await;
    assert_eq!(orders_left(&bob).await, [(1, 3), (2, 2)], "{record:?}");

    record = bob.job().delete_old_snapshots(&ONE_A_DAY, &record, clock).await;
    assert_eq!(orders_left(&bob).await, [(2, 2)], "{record:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_that_has_shrunk_deletes_nothing_before_the_home_knows_of_it() {
    keep_clear_of_midnight().await;
    let bob = Bob::new().await;
    bob.agree(|terms| terms.share_percent = 100);
    let film = bob.mail.join("volumes/mail/film");
    std::fs::write(&film, random_bytes(70, 1 << 20)).unwrap();
    let full = bob.back_up(&BackupRecord::default(), clock()).await;

    std::fs::remove_dir_all(bob.mail.join("volumes/mail/marie")).unwrap();
    std::fs::write(&film, "nothing").unwrap();
    let files = FrozenFiles {
        dir: &bob.mail,
        taken: clock(),
        order: None,
        by: 2,
        is_scheduled: false,
        progress: &watch::Sender::default(),
        positions: &[],
        images: &[],
        exclude: &[],
    };

    let shrunk = bob.job().back_up_and_tidy(&files, &ONE_A_DAY, &full, clock).await;
    assert!(shrunk.shrinking_since(&full).is_some(), "{shrunk:?}");
    assert_eq!(bob.snapshot_count().await, 2);
}
