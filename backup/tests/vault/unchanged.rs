//! Backups that are skipped because nothing was written: what they cost, and what they notice.

use crate::job::{Bob, failure_of};
use crate::proof::{HOUR, MIDNIGHT, count_requests, scheduled};
use crate::repair::{flip_a_bit, packs};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use thermidor_model::backup::BackupRecord;

const CONTENT: &str = "the same positions";

async fn backed_up(bob: &Bob) -> BackupRecord {
    let record = scheduled(bob, &BackupRecord::default(), 1).await;
    BackupRecord { content: Some(CONTENT.into()), tidied: Some(MIDNIGHT), ..record }
}

async fn confirm(bob: &Bob, previous: &BackupRecord, hour: u64) -> Option<BackupRecord> {
    let taken = MIDNIGHT + hour * HOUR;
    bob.job().confirm_unchanged(CONTENT, taken, previous, || taken).await
}

fn only_file(bob: &Bob, folder: &str) -> PathBuf {
    std::fs::read_dir(bob.kept().join(folder)).unwrap().next().unwrap().unwrap().path()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_skipped_backup_writes_nothing_and_makes_eight_requests_however_many_files_there_are() {
    for count in [100, 1000] {
        let mut bob = Bob::new().await;
        for number in 0..count {
            std::fs::write(bob.mail.join(format!("volumes/mail/{number}")), number.to_string()).unwrap();
        }
        let first = backed_up(&bob).await;
        let reads = count_requests(&mut bob, "GET ").await;
        let writes = count_requests(&mut bob, "POST ").await;

        let confirmed = confirm(&bob, &first, 2).await.unwrap();
        assert_eq!(confirmed, BackupRecord { proven: Some(MIDNIGHT + 2 * HOUR), ..first });
        assert_eq!([reads, writes].map(|count| count.load(Ordering::SeqCst)), [8, 0]);

        // Otherwise `backup check` would make the backup look older.
        let checked = bob.job().prove(&confirmed, || MIDNIGHT + 3 * HOUR).await;
        assert_eq!(checked, confirmed);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_backup_is_confirmed_that_the_vault_has_lost_or_that_is_not_its_last() {
    let bob = Bob::new().await;
    let first = backed_up(&bob).await;
    let aside = bob.dir.path().join("aside");

    for file in [packs(&bob).remove(0), only_file(&bob, "index"), only_file(&bob, "snapshots")] {
        std::fs::rename(&file, &aside).unwrap();
        let lost = confirm(&bob, &first, 2).await.unwrap();
        assert!(failure_of(&lost).0.contains("files missing") && lost.proven == first.proven, "{lost:?}");
        std::fs::rename(&aside, &file).unwrap();
    }

    for file in [only_file(&bob, "keys"), only_file(&bob, "snapshots")] {
        flip_a_bit(&file);
        assert_eq!(confirm(&bob, &first, 2).await, None, "{file:?}");
        flip_a_bit(&file);
    }

    let pack = packs(&bob).remove(0);
    std::fs::rename(&pack, &aside).unwrap();
    std::fs::write(&pack, "cut").unwrap();
    assert_eq!(confirm(&bob, &first, 2).await, None, "a pack is too short");
    std::fs::rename(&aside, &pack).unwrap();

    std::fs::rename(bob.kept().join("config"), &aside).unwrap();
    assert_eq!(confirm(&bob, &first, 2).await, None);
    std::fs::rename(&aside, bob.kept().join("config")).unwrap();
    assert_eq!(confirm(&bob, &first, 2).await.unwrap().failure, None);

    // A radiator fails before it has recorded its backup.
    bob.message(7);
    let later = scheduled(&bob, &first, 2).await;
    assert_eq!(later.failure, None);
    assert_eq!(confirm(&bob, &first, 3).await, None);
    let of_the_same_size = BackupRecord { stored_bytes: later.stored_bytes, ..first };
    assert_eq!(confirm(&bob, &of_the_same_size, 3).await, None);
}
