//! Repairs of a repository whose vault has damaged or lost something, with the real restic.

use crate::fixture::random_bytes;
use crate::job::{Bob, clock, why};
use std::path::{Path, PathBuf};
use thermidor_backup::job::{FrozenFiles, Repaired};
use thermidor_backup::restic::Restore;
use thermidor_model::backup::BackupRecord;
use tokio::sync::watch;

pub async fn repair(bob: &Bob, was: &BackupRecord) -> (BackupRecord, Repaired) {
    let files = FrozenFiles {
        dir: &bob.mail,
        taken: clock(),
        order: None,
        by: 2,
        is_scheduled: false,
        progress: &watch::Sender::default(),
        positions: &[],
    };
    bob.round().repair(&files, was, clock).await
}

/// The smallest first.
pub fn packs(bob: &Bob) -> Vec<PathBuf> {
    let entries = |dir: PathBuf| std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut all: Vec<_> = entries(bob.kept().join("data")).flat_map(entries).collect();
    all.sort_by_key(|pack| pack.metadata().unwrap().len());
    all
}

pub fn flip_a_bit(file: &Path) {
    let mut content = std::fs::read(file).unwrap();
    content[100] ^= 1;
    std::fs::write(file, content).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn after_rotten_packs_only_the_snapshot_that_cannot_be_healed_is_lost() {
    let bob = Bob::new().await;
    let first = bob.back_up(&BackupRecord::default(), clock()).await;
    let draft = bob.mail.join("volumes/mail/draft");
    std::fs::write(&draft, random_bytes(50, 300_000)).unwrap();
    let second = bob.back_up(&first, clock()).await;
    std::fs::remove_file(&draft).unwrap();
    // The packs with the messages, which the service still has, and with the draft, which it has not.
    packs(&bob).iter().rev().take(2).for_each(|pack| flip_a_bit(pack));
    let damaged = bob.round().prove(&second, clock).await;
    assert!(why(&damaged).0.contains("`thermidor backup repair mail --at alice`"), "{damaged:?}");
    assert_eq!(damaged.asked.as_ref().unwrap().doubtful.len(), 2, "a luckier proof does not end the failure");

    let (record, repaired) = repair(&bob, &damaged).await;
    assert!(record.failure.is_none() && record.proven > second.proven, "{record:?}");
    assert_eq!((repaired.damaged_files, repaired.lost_snapshots.len()), (2, 1));
    let repository = bob.round().repository(None).unwrap();
    let left = bob.restic.snapshots(&repository).await.unwrap();
    assert!(
        left.len() == 2 && left[0].id.as_str().starts_with(first.snapshot.as_deref().unwrap()),
        "{left:?}"
    );
    let target = bob.dir.path().join("healed");
    let restore = Restore { snapshot: left[0].id.clone(), target: target.clone(), only: None, verify: true };
    bob.restic.restore(&repository, &restore).await.unwrap();
    let message = |dir: &Path| std::fs::read(dir.join("volumes/mail/marie/cur/1")).unwrap();
    assert_eq!(message(&target), message(&bob.mail));
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_go_on_after_lost_trees_a_rotten_index_and_a_rotten_snapshot() {
    let bob = Bob::new().await;
    let first = bob.back_up(&BackupRecord::default(), clock()).await;
    std::fs::remove_file(&packs(&bob)[0]).unwrap();
    for kind in ["index", "snapshots"] {
        flip_a_bit(&std::fs::read_dir(bob.kept().join(kind)).unwrap().next().unwrap().unwrap().path());
    }
    let lost = bob.back_up(&first, clock()).await;
    assert!(why(&lost).0.contains("`thermidor backup repair mail --at alice`"), "{lost:?}");
    let (record, repaired) = repair(&bob, &lost).await;
    assert_eq!(
        (&record.failure, repaired),
        (&None, Repaired { damaged_files: 2, lost_snapshots: vec![None] })
    );
    assert_eq!(bob.back_up(&record, clock()).await.failure, None);
}
