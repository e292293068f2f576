//! Scheduled backups in which no file has changed, with the real restic: what they download, and what they notice.

use crate::fixture::random_bytes;
use crate::job::{Bob, NOW, ONE_A_DAY, why};
use crate::lossy_link::LossyLink;
use crate::repair::{flip_a_bit, packs};
use thermidor_backup::job::FrozenFiles;
use thermidor_model::backup::BackupRecord;
use tokio::sync::watch;

const HOUR: u64 = 3_600_000;
const MIDNIGHT: u64 = NOW - NOW % (24 * HOUR);

async fn scheduled(bob: &Bob, was: &BackupRecord, hour: u64) -> BackupRecord {
    // The daemon's mount points change this folder before each backup, so restic always adds a tree.
    let mount_point = bob.mail.join("volumes/mount-point");
    std::fs::create_dir(&mount_point).unwrap();
    std::fs::remove_dir(&mount_point).unwrap();
    let (taken, progress) = (MIDNIGHT + hour * HOUR, &watch::Sender::default());
    let files = FrozenFiles {
        dir: &bob.mail,
        taken,
        order: None,
        by: 2,
        is_scheduled: true,
        progress,
        positions: &[],
        images: &[],
        exclude: &[],
    };
    bob.round().back_up_and_tidy(&files, &ONE_A_DAY, was, || taken).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unchanged_backup_downloads_little_but_reads_a_sample_before_pruning() {
    let mut bob = Bob::new().await;
    let link = LossyLink::for_downloads_from(bob.at).await;
    bob.at = link.at;
    std::fs::write(bob.mail.join("volumes/mail/large"), random_bytes(1, 2 << 20)).unwrap();
    let mut record = bob.back_up(&BackupRecord::default(), MIDNIGHT + HOUR).await;
    record.tidied = Some(MIDNIGHT);
    for (hour, has_changed) in [(2, true), (3, false)] {
        if has_changed {
            bob.message(7);
        }
        let before = link.sent();
        record = scheduled(&bob, &record, hour).await;
        let received = link.sent() - before;
        assert_eq!((&record.failure, record.proven), (&None, Some(MIDNIGHT + hour * HOUR)));
        assert_eq!(received > (1 << 20), has_changed, "{received} bytes");
    }

    flip_a_bit(packs(&bob).last().unwrap());
    record.tidied = None;
    let damaged = scheduled(&bob, &record, 4).await;
    assert!(why(&damaged).0.contains("backup repair mail --at alice"), "{damaged:?}");
    assert_eq!((damaged.proven, damaged.tidied), (record.proven, None));
}
