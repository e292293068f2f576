//! Ways out of a full quota, with the real restic: what has expired goes first, a person deletes more, and a deletion
//! that is too large for the vault goes on later.

use crate::fixture::{home, random_bytes};
use crate::job::{Bob, ONE_A_DAY, clock, failure_of, keep_clear_of_midnight};
use std::time::Duration;
use thermidor_backup::job::{Forget, FrozenFiles, is_unfinished};
use thermidor_backup::restic::RetentionPolicy;
use thermidor_backup::vault::Usage;
use thermidor_model::backup::BackupRecord;
use tokio::sync::watch;

const FILM: u64 = 1 << 20;

impl Bob {
    /// Replaces the one large file.
    fn write_film(&self, seed: u64) {
        std::fs::write(self.mail.join("volumes/mail/film"), random_bytes(100 + seed, FILM as usize)).unwrap();
    }

    /// Makes `count` backups, each with another film, and returns the last record.
    pub async fn with_films(&self, count: u64) -> BackupRecord {
        let mut record = BackupRecord::default();
        for seed in 0..count {
            self.write_film(seed);
            record = self.back_up(&record, clock()).await;
            assert_eq!(record.failure, None);
        }
        record
    }

    async fn back_up_keeping(&self, keep: &RetentionPolicy, previous: &BackupRecord) -> BackupRecord {
        let progress = &watch::Sender::default();
        let files = FrozenFiles {
            dir: &self.mail,
            taken: clock(),
            order: None,
            by: 2,
            is_scheduled: false,
            progress,
            positions: &[],
            images: &[],
            exclude: &[],
        };
        self.job().back_up_and_tidy(&files, keep, previous, clock).await
    }

    fn usage(&self) -> Usage {
        self.fixture.vault.usage(&home("bob")).unwrap()
    }

    fn let_two_weeks_pass(&self) {
        self.fixture.advance_clock(Duration::from_secs(14 * 24 * 3600));
        self.fixture.vault.run_due_deletions().into_iter().for_each(|(_, done)| drop(done.unwrap()));
    }

    pub async fn snapshot_count(&self) -> usize {
        self.restic.snapshots(&self.job().repository(None).unwrap()).await.unwrap().len()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_quota_is_relieved_of_what_has_expired_and_a_long_list_is_cut() {
    keep_clear_of_midnight().await;
    let bob = Bob::new().await;
    let record = bob.with_films(4).await;
    let quota = bob.usage().used;
    bob.agree(|terms| terms.quota = quota);

    bob.write_film(4);
    let full = bob.back_up_keeping(&RetentionPolicy::default(), &record).await;
    assert!(
        failure_of(&full).0.contains("`thermidor backup forget mail --at alice --older-than "),
        "{full:?}"
    );
    assert_eq!(bob.usage().waiting, 0, "nothing has expired");

    // All films but the newest expire, and only half of all bytes may wait for deletion.
    let relieved = bob.back_up_keeping(&ONE_A_DAY, &full).await;
    assert!(relieved.failure.is_none() && relieved.proven > record.proven, "{relieved:?}");
    assert!(is_unfinished(&relieved) && bob.usage().used > 2 * FILM, "{:?}", bob.usage());

    let mut record = relieved;
    let used = bob.usage().used;
    bob.let_two_weeks_pass();
    record = bob.job().forget(Forget::Rest, &[], &record, clock).await;
    assert!(record.failure.is_none() && !is_unfinished(&record), "{record:?}");
    assert!(bob.usage().used < used - FILM / 2, "{:?}", bob.usage());
    assert_eq!(bob.job().prove(&record, clock).await.failure, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_deletes_the_older_backups_and_then_all_with_their_folder() {
    let bob = Bob::new().await;
    let record = bob.with_films(2).await;

    bob.agree(|terms| terms.share_percent = 0);
    let refused = bob.job().forget(Forget::Everything, &[], &record, clock).await;
    assert!(
        failure_of(&refused).0.contains("accepts no more deletions") && refused.made == record.made,
        "{refused:?}"
    );

    bob.agree(|terms| terms.share_percent = 100);
    let record = bob.job().forget(Forget::Before(clock() + 1000), &[], &refused, clock).await;
    assert_eq!((&record.failure, bob.snapshot_count().await), (&None, 1));
    assert!(bob.usage().used < 2 * FILM, "{:?}", bob.usage());
    bob.let_two_weeks_pass();

    // Deleting everything needs no free quota.
    bob.agree(|terms| terms.quota = 0);
    let half = bob.job().forget(Forget::Everything, &[], &record, clock).await;
    assert!(half.failure.is_none() && half.made.is_none() && is_unfinished(&half), "{half:?}");
    assert_eq!(bob.snapshot_count().await, 0);

    bob.agree(|terms| terms.share_percent = 100);
    let gone = bob.job().forget(Forget::Rest, &[], &half, clock).await;
    assert!(gone == BackupRecord::default() && bob.kept().exists(), "{gone:?}");

    bob.let_two_weeks_pass();
    assert!(!bob.kept().exists());
    assert_eq!((bob.usage().used, bob.usage().waiting), (0, 0));
    assert_eq!(bob.back_up(&gone, clock()).await.failure, None, "the service comes back");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_upload_beyond_the_quota_is_not_told_to_delete_old_backups() {
    let bob = Bob::new().await;
    bob.agree(|terms| terms.quota = FILM / 2);
    bob.write_film(0);
    let full = bob.back_up(&BackupRecord::default(), clock()).await;
    assert!(failure_of(&full).0.ends_with("the first backup of mail does not fit"), "{full:?}");
}
