//! Repairs of a repository whose vault has damaged or lost something, with the real restic.

use crate::fixture::random_bytes;
use crate::job::{Bob, clock, failure_of};
use std::path::{Path, PathBuf};
use thermidor_backup::job::{FrozenFiles, Repaired};
use thermidor_backup::restic::{Restore, RetentionPolicy, Snapshot};
use thermidor_backup::restore::{Contents, Selection};
use thermidor_model::backup::BackupRecord;
use thermidor_model::kept_backups::Cutoff;
use tokio::sync::watch;

pub async fn repair(bob: &Bob, previous: &BackupRecord) -> (BackupRecord, Repaired) {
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
    bob.job().repair(&files, previous, clock).await
}

/// Returns the packs in alice's vault, the smallest first.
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

/// Restores a snapshot with restic, which compares every byte, and returns the folder of the volume.
async fn restored(bob: &Bob, snapshot: &Snapshot) -> PathBuf {
    let target = bob.dir.path().join(snapshot.id.as_str());
    let restore = Restore { snapshot: snapshot.id.clone(), target: target.clone(), only: None, verify: true };
    bob.restic.restore(&bob.job().repository(None).unwrap(), &restore).await.unwrap();
    target.join("volumes/mail")
}

/// Whether a restore by the home finds that something of a snapshot is damaged.
async fn is_found_damaged(bob: &Bob, snapshot: &Snapshot) -> bool {
    let cache = bob.dir.path().join("reader");
    let reader = bob.restic.open(&bob.job().repository(None).unwrap(), &cache).await.unwrap();
    let all = Selection { trees: vec![snapshot.tree.unwrap()], path: String::new(), present: None };
    Contents::new(reader).needed_space(&all).await.unwrap().is_damaged
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotten_bit_costs_one_file_and_neither_its_pack_nor_its_backup() {
    let bob = Bob::new().await;
    let first = bob.back_up(&BackupRecord::default(), clock()).await;
    let drafts = bob.mail.join("volumes/mail/drafts");
    std::fs::create_dir(&drafts).unwrap();
    for n in 0..3 {
        std::fs::write(drafts.join(n.to_string()), random_bytes(50 + n, 100_000)).unwrap();
    }
    let second = bob.back_up(&first, clock()).await;
    std::fs::remove_dir_all(&drafts).unwrap();

    // The packs with the messages, which the service still has, and with the drafts, which it has not.
    packs(&bob).iter().rev().take(2).for_each(|pack| flip_a_bit(pack));
    let damaged = bob.job().prove(&second, clock).await;
    assert!(failure_of(&damaged).0.contains("`thermidor backup repair mail --at alice`"), "{damaged:?}");
    assert_eq!(
        damaged.challenges.as_ref().unwrap().doubtful.len(),
        2,
        "a luckier proof does not end the failure"
    );

    let (record, repaired) = repair(&bob, &damaged).await;
    assert!(record.failure.is_none() && record.proven > second.proven, "{record:?}");
    assert_eq!(repaired, Repaired { damaged_files: 2, lost_snapshots: vec![] });

    // What is left outlasts the next deletion of old data, although it has not been signed by a backup.
    let keep = RetentionPolicy { all_days: 1, ..RetentionPolicy::default() };
    let record = bob.job().delete_old_snapshots(&keep, &record, clock).await;
    assert_eq!(bob.job().prove(&record, clock).await.failure, None);

    let left = bob.restic.snapshots(&bob.job().repository(None).unwrap()).await.unwrap();
    let [healed, salvaged, _new] = &left[..] else { panic!("{left:?}") };
    let signed =
        bob.job().kept_before(Cutoff::Time(salvaged.time.as_millisecond() as u64 + 1), &record).await;
    assert_eq!(signed.unwrap(), [salvaged.clone(), healed.clone()]);

    let message = |volume: &Path| std::fs::read(volume.join("marie/cur/1")).unwrap();
    assert_eq!(message(&restored(&bob, healed).await), message(&bob.mail.join("volumes/mail")));
    assert!(!is_found_damaged(&bob, healed).await && is_found_damaged(&bob, salvaged).await);
    assert!(salvaged.original.as_ref().unwrap().as_str().starts_with(second.snapshot.as_deref().unwrap()));

    let drafts = restored(&bob, salvaged).await.join("drafts");
    let is_intact =
        |n: &u64| std::fs::read(drafts.join(n.to_string())).ok() == Some(random_bytes(50 + n, 100_000));
    let (intact, lost): (Vec<u64>, Vec<u64>) = (0..3).partition(is_intact);
    assert_eq!(intact.len(), 2);
    assert!(
        !drafts.join(lost[0].to_string()).exists() && drafts.join(format!("{}.damaged", lost[0])).exists()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_folder_costs_nothing_beside_it_also_in_a_second_repair() {
    let bob = Bob::new().await;
    let volume = bob.mail.join("volumes/mail");
    let mut record = BackupRecord::default();
    let mut packs_of_folder = Vec::new();
    for (seed, folder) in [(60, "letters"), (61, "photos"), (62, "taxes")] {
        std::fs::create_dir(volume.join(folder)).unwrap();
        std::fs::write(volume.join(folder).join("one"), random_bytes(seed, 200_000)).unwrap();
        let before = if record.made.is_some() { packs(&bob) } else { Vec::new() };
        record = bob.back_up(&record, clock()).await;
        packs_of_folder.push(Vec::from_iter(packs(&bob).into_iter().filter(|pack| !before.contains(pack))));
    }

    for folder in ["letters", "photos", "taxes"] {
        std::fs::remove_dir_all(volume.join(folder)).unwrap();
    }

    // First all trees of the second backup are lost, its root among them. Then the data of the first one.
    std::fs::remove_file(&packs_of_folder[1][0]).unwrap();
    let (record, repaired) = repair(&bob, &record).await;
    assert_eq!((&record.failure, repaired.lost_snapshots.len()), (&None, 1));

    std::fs::remove_file(packs_of_folder[0].last().unwrap()).unwrap();
    let (record, repaired) = repair(&bob, &record).await;
    assert_eq!((&record.failure, repaired.lost_snapshots.len()), (&None, 0));

    let damaged = bob.job().damaged_snapshots().await.unwrap();
    let [_first, third] = &damaged[..] else { panic!("{damaged:?}") };
    let volume = restored(&bob, third).await;
    assert_eq!(std::fs::read(volume.join("taxes/one")).unwrap(), random_bytes(62, 200_000));
    assert!(volume.join("photos.damaged").is_file() && volume.join("letters/one.damaged").is_file());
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
    assert!(failure_of(&lost).0.contains("`thermidor backup repair mail --at alice`"), "{lost:?}");

    let (record, repaired) = repair(&bob, &lost).await;
    assert_eq!(
        (&record.failure, repaired),
        (&None, Repaired { damaged_files: 2, lost_snapshots: vec![None] })
    );
    assert_eq!(bob.back_up(&record, clock()).await.failure, None);
}
