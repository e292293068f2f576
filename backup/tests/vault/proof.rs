//! The proofs of scheduled backups, with the real restic: what they download, and what they notice.

use crate::challenges::spawn_relay;
use crate::fixture::random_bytes;
use crate::job::{Bob, NOW, ONE_A_DAY, failure_of};
use crate::lossy_link::LossyLink;
use crate::repair::{flip_a_bit, packs};
use crate::restic_process::backup;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use thermidor_backup::job::FrozenFiles;
use thermidor_backup::restic::Progress;
use thermidor_model::backup::BackupRecord;
use tokio::sync::watch;

pub const HOUR: u64 = 3_600_000;
/// The beginning of one of the weeks in which all backups are checked.
pub const MIDNIGHT: u64 = NOW - NOW % (7 * 24 * HOUR);

/// Bob's files for a scheduled backup, some hours after [`MIDNIGHT`].
pub fn files_at<'a>(bob: &'a Bob, hour: u64, progress: &'a watch::Sender<Progress>) -> FrozenFiles<'a> {
    FrozenFiles {
        dir: &bob.mail,
        taken: MIDNIGHT + hour * HOUR,
        order: None,
        by: 2,
        is_scheduled: true,
        progress,
        positions: &[],
        images: &[],
        exclude: &[],
    }
}

pub async fn scheduled(bob: &Bob, previous: &BackupRecord, hour: u64) -> BackupRecord {
    let progress = watch::Sender::default();
    let files = files_at(bob, hour, &progress);
    bob.job().back_up_files(&files, previous, || files.taken).await
}

/// Counts the requests that begin with this text from now on.
pub async fn count_requests(bob: &mut Bob, beginning: &'static str) -> Arc<AtomicU64> {
    let count = Arc::new(AtomicU64::new(0));
    let counter = count.clone();
    let count_request = move |chunk: &[u8]| {
        counter.fetch_add(chunk.starts_with(beginning.as_bytes()).into(), Ordering::SeqCst);
    };
    bob.at = spawn_relay(bob.at, count_request).await;
    count
}

/// Calls `action` each time restic is about to end a backup.
async fn before_snapshots(bob: &mut Bob, action: impl Fn() + Clone + Send + Sync + 'static) {
    let watch = move |chunk: &[u8]| {
        if chunk.starts_with(b"POST /bob/mail/snapshots/") {
            action();
        }
    };
    bob.at = spawn_relay(bob.at, watch).await;
}

fn index_files(bob: &Bob) -> Vec<PathBuf> {
    std::fs::read_dir(bob.kept().join("index")).unwrap().map(|entry| entry.unwrap().path()).collect()
}

/// Stores a content with a backup that no head has. Returns its index file and its pack.
async fn store_unsigned(bob: &Bob, content: &[u8]) -> [PathBuf; 2] {
    let earlier = index_files(bob);
    let folder = bob.dir.path().join("other");
    std::fs::create_dir(&folder).unwrap();
    std::fs::write(folder.join("file"), content).unwrap();
    backup(&bob.restic, &bob.job().repository(None).unwrap(), &folder).await.unwrap();

    let index = index_files(bob).into_iter().find(|file| !earlier.contains(file)).unwrap();
    [index, packs(bob).pop().unwrap()]
}

#[tokio::test(flavor = "multi_thread")]
async fn the_proof_of_one_new_message_costs_the_same_after_one_backup_and_after_ten() {
    let mut bob = Bob::new().await;
    for number in 0..2000 {
        std::fs::write(bob.mail.join(format!("volumes/mail/marie/cur/old-{number}")), number.to_string())
            .unwrap();
    }
    let mut record = scheduled(&bob, &BackupRecord::default(), 0).await;
    let pack_lists = count_requests(&mut bob, "GET /bob/mail/data/ ").await;
    let link = LossyLink::for_downloads_from(bob.at).await;
    bob.at = link.at;

    let mut received = Vec::new();
    for hour in 1..=10 {
        bob.message(10 + hour);
        let before = link.sent();
        record = scheduled(&bob, &record, hour).await;
        assert_eq!((&record.failure, record.proven), (&None, Some(MIDNIGHT + hour * HOUR)));
        received.push(link.sent() - before);
    }

    println!("{received:?} bytes, and {pack_lists:?} lists of the packs");
    // Only the lists grow.
    assert!(received[0] > 50_000 && received[9] < received[0] + 20_000, "{received:?}");
    assert_eq!(pack_lists.load(Ordering::SeqCst), 2 * 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_routine_proof_notices_that_the_new_backup_relies_on_what_has_just_been_deleted() {
    for (lost, message) in [(0, "no index has blob"), (1, "is missing or too short")] {
        let mut bob = Bob::new().await;
        let first = scheduled(&bob, &BackupRecord::default(), 1).await;
        let content = random_bytes(40, 300_000);
        let lost = store_unsigned(&bob, &content).await[lost].clone();
        before_snapshots(&mut bob, move || std::fs::remove_file(&lost).unwrap()).await;

        std::fs::write(bob.mail.join("volumes/mail/marie/cur/new"), content).unwrap();
        let second = scheduled(&bob, &first, 2).await;
        assert!(failure_of(&second).0.contains(message), "{second:?}");
        assert_eq!(second.proven, first.proven);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_routine_proof_reads_the_new_packs_back() {
    let mut bob = Bob::new().await;
    let first = scheduled(&bob, &BackupRecord::default(), 1).await;
    let content = random_bytes(41, 300_000);
    let [_, pack] = store_unsigned(&bob, &content).await;
    before_snapshots(&mut bob, move || flip_a_bit(&pack)).await;

    std::fs::write(bob.mail.join("volumes/mail/marie/cur/new"), content).unwrap();
    let second = scheduled(&bob, &first, 2).await;
    assert!(failure_of(&second).0.contains("backup repair mail --at alice"), "{second:?}");
    assert_eq!((second.proven, second.challenges.unwrap().doubtful.len()), (first.proven, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn older_packs_are_read_by_the_first_backup_of_a_day_and_before_a_prune() {
    let bob = Bob::new().await;
    let first = scheduled(&bob, &BackupRecord::default(), 1).await;
    flip_a_bit(packs(&bob).last().unwrap());

    let routine = scheduled(&bob, &first, 2).await;
    assert_eq!(routine.failure, None);

    let progress = watch::Sender::default();
    let files = files_at(&bob, 3, &progress);
    let untidy = bob.job().back_up_and_tidy(&files, &ONE_A_DAY, &routine, || files.taken).await;
    assert!(failure_of(&untidy).0.contains("backup repair mail --at alice"), "{untidy:?}");
    assert_eq!((untidy.proven, untidy.tidied), (routine.proven, None));

    let next_day = scheduled(&bob, &BackupRecord { head: untidy.head, ..routine }, 24).await;
    assert!(failure_of(&next_day).0.contains("backup repair mail --at alice"), "{next_day:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_routine_proof_notices_that_an_older_index_file_has_become_short() {
    let bob = Bob::new().await;
    let first = scheduled(&bob, &BackupRecord::default(), 1).await;
    let index = index_files(&bob).remove(0);
    bob.message(7);
    let second = scheduled(&bob, &first, 2).await;
    std::fs::File::options().write(true).open(index).unwrap().set_len(100).unwrap();

    let third = scheduled(&bob, &second, 3).await;
    assert!(failure_of(&third).0.contains("backup repair mail --at alice"), "{third:?}");
    assert_eq!(third.proven, second.proven);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_backup_of_a_day_downloads_the_index_that_restic_has_cached() {
    let mut bob = Bob::new().await;
    let first = scheduled(&bob, &BackupRecord::default(), 1).await;
    let name = index_files(&bob).remove(0).file_name().unwrap().display().to_string();
    let downloads = count_requests(&mut bob, format!("GET /bob/mail/index/{name}").leak()).await;

    let routine = scheduled(&bob, &first, 2).await;
    assert_eq!((&routine.failure, downloads.load(Ordering::SeqCst)), (&None, 0));
    // The sample of older files has it too, since this repository has so few.
    let next_day = scheduled(&bob, &routine, 24).await;
    assert_eq!((next_day.failure, downloads.load(Ordering::SeqCst)), (None, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_backup_of_a_week_checks_the_structure_of_all_others() {
    let bob = Bob::new().await;
    let first = scheduled(&bob, &BackupRecord::default(), 1).await;
    let [index, _] = store_unsigned(&bob, &random_bytes(42, 300_000)).await;
    std::fs::remove_file(index).unwrap();

    let same_week = scheduled(&bob, &first, 7 * 24 - 1).await;
    assert_eq!(same_week.failure, None);
    let next_week = scheduled(&bob, &same_week, 7 * 24).await;
    assert!(failure_of(&next_week).0.contains("backup repair mail --at alice"), "{next_week:?}");
}
