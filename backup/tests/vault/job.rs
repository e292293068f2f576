//! Whole backup jobs with the real restic: what is made, proved and signed, and what follows from a hostile, absent or
//! foreign vault.

use crate::faults::SmallDisk;
use crate::fixture::{TIMEOUT, VaultFixture, home, listen, random_bytes, statement, terms};
use crate::restic_process::{processes, restic};
use std::path::{Path, PathBuf};
use thermidor_backup::job::{FrozenFiles, VaultJob};
use thermidor_backup::recovery_kit::Kit;
use thermidor_backup::restic::{Progress, Restic, Restore, RetentionPolicy};
use thermidor_backup::vault::{Caller, Folder, StatementBody, Terms, VaultClient};
use thermidor_host::disk_space::DiskSpace;
use thermidor_model::ServiceName;
use thermidor_model::backup::{BackupRecord, FailureEnds, Subject};
use tokio::sync::watch;

pub const NOW: u64 = 1_790_000_000_000;
const MESSAGE_ID: &str = "<known-1@bob.example>";

/// Bob's mail, his kit, and the connection to alice.
pub struct Bob {
    pub fixture: VaultFixture,
    pub kit: Kit,
    pub restic: Restic,
    pub mail: PathBuf,
    pub at: std::net::SocketAddr,
    pub dir: tempfile::TempDir,
}

impl Bob {
    pub async fn new() -> Self {
        Self::at(None).await
    }

    /// Creates bob and alice's vault, which is in `root` if that is given.
    async fn at(root: Option<&Path>) -> Self {
        let kit = Kit::generate().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let mut terms = terms();
        terms.key = Some(kit.signer().unwrap().public());

        let fixture = match root {
            Some(root) => VaultFixture::over(root, terms, |_| {}).await,
            None => VaultFixture::with(terms, |_| {}).await,
        };
        let (at, _) = listen(fixture.vault.clone(), Caller::Proved(home("bob"))).await;

        let mail = dir.path().join("source");
        std::fs::create_dir_all(mail.join("volumes/mail/marie/cur")).unwrap();
        let bob = Self { restic: restic(dir.path()).await, fixture, kit, mail, at, dir };
        for n in 0..3 {
            bob.message(n);
        }
        bob
    }

    pub fn message(&self, n: u64) {
        let text = format!(
            "Message-ID: <known-{n}@bob.example>\nSubject: sesame\n\n{:?}\n",
            random_bytes(n, 20_000)
        );
        std::fs::write(self.mail.join(format!("volumes/mail/marie/cur/{n}")), text).unwrap();
    }

    pub fn job(&self) -> VaultJob<'_> {
        VaultJob {
            restic: &self.restic,
            address: self.at,
            kit: &self.kit,
            home: home("bob"),
            generation: 0,
            vault: home("alice"),
            is_place: false,
            subject: Subject::Service(ServiceName::new("mail").unwrap()),
            folder_name: "mail".into(),
            challenges: self.challenges(),
        }
    }

    pub fn challenges(&self) -> PathBuf {
        self.dir.path().join("challenges/mail-alice.json")
    }

    pub async fn back_up(&self, previous: &BackupRecord, now: u64) -> BackupRecord {
        let progress = watch::Sender::new(Progress::default());
        let files = FrozenFiles {
            dir: &self.mail,
            taken: now - 5,
            order: None,
            by: 2,
            is_scheduled: false,
            progress: &progress,
            positions: &[],
            images: &[],
            exclude: &[],
        };
        self.job().back_up_files(&files, previous, || now).await
    }

    /// Three backups of one day, each with one more message; returns the record after the last.
    pub async fn backed_up_thrice(&self) -> BackupRecord {
        keep_clear_of_midnight().await;
        let mut record = BackupRecord::default();
        for n in 0..3 {
            self.message(10 + n);
            record = self.back_up(&record, NOW + n * 1000).await;
            assert_eq!(record.failure, None);
        }
        record
    }

    /// Changes alice's terms.
    pub fn agree(&self, change: impl FnOnce(&mut Terms)) {
        let mut terms = terms();
        terms.key = Some(self.kit.signer().unwrap().public());
        change(&mut terms);
        self.fixture.vault.lend(&home("bob"), terms).unwrap();
    }

    /// Alice's folder with bob's mail backups.
    pub fn kept(&self) -> PathBuf {
        self.fixture.folder("repo/mail")
    }
}

/// A policy that keeps the last snapshot of each day.
pub const ONE_A_DAY: RetentionPolicy = RetentionPolicy {
    all_days: 0,
    daily_days: 7,
    weekly_days: 0,
    monthly_days: 0,
    kept: Vec::new(),
    all_before_generation: None,
    pause_max_ms: None,
    old_keys: false,
};

/// Waits for the next day if this one is about to end: restic dates snapshots by the real clock, and [`ONE_A_DAY`] keeps
/// one on each side of midnight.
pub async fn keep_clear_of_midnight() {
    let now = jiff::ZonedDateTime::now();
    let midnight = now.tomorrow().unwrap().start_of_day().unwrap();
    let left_s = midnight.timestamp().as_second().abs_diff(now.timestamp().as_second());
    if left_s < 180 {
        tokio::time::sleep(std::time::Duration::from_secs(left_s + 1)).await;
    }
}

/// The time now, in milliseconds since the Unix epoch.
pub fn clock() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap()
}

/// Returns the error of the record's failure, and how that failure ends. Panics if there is none.
pub fn failure_of(record: &BackupRecord) -> (&str, FailureEnds) {
    let failure = record.failure.as_ref().expect("it went well");
    (&failure.error, failure.ends)
}

pub fn copy(from: &Path, to: &Path) {
    let copied = std::process::Command::new("cp").arg("-a").args([from, to]).status().unwrap();
    assert!(copied.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_job_creates_proves_and_signs_and_the_next_one_verifies_it() {
    let bob = Bob::new().await;
    let first = bob.back_up(&BackupRecord::default(), NOW).await;
    assert_eq!((first.made, first.proven, first.by), (Some(NOW - 5), Some(NOW - 5), Some(2)));
    assert_eq!(first.failure, None);

    bob.message(3);
    let leftover = bob.mail.join("volumes/mail/.thermidor-before");
    std::fs::create_dir(&leftover).unwrap();
    std::fs::write(leftover.join("old"), "of before a restore").unwrap();

    let second = bob.back_up(&first, NOW + 1000).await;
    assert_eq!((second.made, second.failure.clone()), (Some(NOW + 995), None));
    assert_eq!(second.size.map(|size| size.files), Some(4));
    for record in [&first, &second] {
        let recorded = second.sizes.get(&record.snapshot.as_ref().unwrap()[..8]);
        assert_eq!(recorded.copied(), if bob.restic.stores_summaries() { None } else { record.size });
    }
    assert!(second.head.as_ref().unwrap().number > first.head.as_ref().unwrap().number);

    let aside = bob.dir.path().join("aside");
    let free = |free| DiskSpace { used: 0, free, size: u64::MAX, free_files: None };
    let refused = bob.job().test_restore(&aside, free(1 << 20), u64::MAX, &second).await.unwrap_err();
    assert!(refused.to_string().contains("17 MiB are needed and 1 MiB are free"), "{refused}");
    assert_eq!(refused.failure_ends(), FailureEnds::ByAPerson);
    assert!(!aside.exists(), "nothing was restored");
    let counted = bob.job().test_restore(&aside, free(u64::MAX), u64::MAX, &second).await.unwrap();
    assert!(counted.files == 4 && counted.bytes > 80_000, "{counted:?}");

    // Alice's disk reveals nothing.
    let mut folders = vec![bob.fixture.root.clone()];
    let mut bytes_searched = 0;
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
                continue;
            }
            let content = std::fs::read(&path).unwrap();
            bytes_searched += content.len();
            for known in [MESSAGE_ID, "sesame", "marie"] {
                let found = content.windows(known.len()).any(|w| w == known.as_bytes());
                assert!(!found, "{known} stands in {}", path.display());
            }
        }
    }
    assert!(bytes_searched > 60_000, "{bytes_searched} bytes were searched");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolled_back_vault_is_detected_before_a_backup_is_sent() {
    let bob = Bob::new().await;
    let first = bob.back_up(&BackupRecord::default(), NOW).await;
    let earlier = bob.dir.path().join("earlier");
    copy(&bob.fixture.root, &earlier);
    bob.message(7);
    let second = bob.back_up(&first, NOW + 1000).await;
    assert_eq!(second.failure, None);

    let snapshots = bob.kept().join("snapshots");
    let newest = second.snapshot.clone().unwrap();
    let entry = std::fs::read_dir(&snapshots).unwrap().map(|e| e.unwrap());
    let entry = entry.into_iter().find(|e| e.file_name().to_string_lossy().starts_with(&newest)).unwrap();
    let aside = bob.dir.path().join("dropped");
    std::fs::rename(entry.path(), &aside).unwrap();

    let third = bob.back_up(&second, NOW + 2000).await;
    assert_eq!((third.made, third.snapshot.as_ref()), (second.made, Some(&newest)), "no snapshot was made");
    let (text, ends) = failure_of(&third);
    assert!(text.contains("files missing in snapshots: 1") && ends == FailureEnds::ByAPerson, "{text}");

    std::fs::rename(&aside, entry.path()).unwrap();
    assert_eq!(bob.back_up(&third, NOW + 3000).await.failure, None);

    // Alice restores an old state of her disk.
    let latest = bob.back_up(&second, NOW + 4000).await;
    let friends = bob.fixture.root.join("friends");
    std::fs::remove_dir_all(&friends).unwrap();
    copy(&earlier.join("friends"), &friends);
    bob.fixture.vault.close(&home("bob"));
    bob.agree(|_| ());

    let back = bob.back_up(&latest, NOW + 5000).await;
    let (text, ends) = failure_of(&back);
    assert!(text.contains("rolled back") && ends == FailureEnds::ByAPerson, "{text}");
    assert!(text.contains("friend rm alice"), "{text}");
    assert_eq!(back.made, latest.made);

    // The old state is consistent: reading back alone would confirm it.
    let unproven = BackupRecord { proven: None, ..latest };
    let checked = bob.job().prove(&unproven, || NOW + 6000).await;
    assert!(failure_of(&checked).0.contains("rolled back"), "{checked:?}");
    assert_eq!(checked.proven, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_head_with_the_recorded_number_is_detected_before_a_backup_is_sent() {
    let bob = Bob::new().await;
    let first = bob.back_up(&BackupRecord::default(), NOW).await;
    let records = bob.fixture.folder("records");
    let earlier = bob.dir.path().join("earlier");
    copy(&records, &earlier);
    bob.message(7);
    let second = bob.back_up(&first, NOW + 1000).await;
    assert_eq!(second.failure, None);

    // Alice forgets the second head, and somebody else with bob's kit sends one with its number. No blob is missing.
    bob.fixture.vault.close(&home("bob"));
    std::fs::remove_dir_all(&records).unwrap();
    copy(&earlier, &records);
    bob.agree(|_| ());

    let number = second.head.as_ref().unwrap().number;
    let stream = tokio::net::TcpStream::connect(bob.at).await.unwrap();
    let mut client = VaultClient::handshake(stream, home("bob"), home("alice"), TIMEOUT).await.unwrap();
    let folder = Folder::new("mail").unwrap();
    let other = client.list(&folder, NOW + 1500).await.unwrap();
    let signed =
        bob.kit.signer().unwrap().sign(&statement("mail", number, StatementBody::Head(other))).unwrap();
    client.send_head(&folder, &signed).await.unwrap();

    bob.message(8);
    let third = bob.back_up(&second, NOW + 2000).await;
    let (text, ends) = failure_of(&third);
    assert!(text.contains("another list of backups") && ends == FailureEnds::ByAPerson, "{text}");
    assert_eq!((third.made, &third.head), (second.made, &second.head));
    assert_eq!(std::fs::read_dir(bob.kept().join("snapshots")).unwrap().count(), 2, "no snapshot was made");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_was_never_recorded_is_continued_and_is_no_loss() {
    let bob = Bob::new().await;
    let first = bob.back_up(&BackupRecord::default(), NOW).await;
    bob.message(4);
    let second = bob.back_up(&first, NOW + 1000).await;
    assert_eq!(second.failure, None);

    // Nobody has recorded this one: its head is later than the recorded one.
    let proved = bob.job().prove(&first, || NOW + 2000).await;
    assert_eq!((proved.failure, proved.head), (None, second.head), "it is recorded from now on");

    bob.message(5);
    let third = bob.back_up(&first, NOW + 3000).await;
    assert_eq!((third.made, third.failure.clone()), (Some(NOW + 2995), None));

    // Its content counts: a loss of it is noticed too.
    let snapshots = std::fs::read_dir(bob.kept().join("snapshots")).unwrap();
    let names: Vec<PathBuf> = snapshots.map(|e| e.unwrap().path()).collect();
    assert_eq!(names.len(), 3);
    let lasts = [&first, &third].map(|record| record.snapshot.clone().unwrap());
    let is_known = |path: &Path| {
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        lasts.iter().any(|last| name.starts_with(last.as_str()))
    };

    std::fs::remove_file(names.iter().find(|path| !is_known(path)).unwrap()).unwrap();
    let fourth = bob.back_up(&third, NOW + 4000).await;
    assert!(failure_of(&fourth).0.contains("files missing in snapshots: 1"), "{fourth:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_left_by_a_power_cut_does_not_block_backups() {
    let bob = Bob::new().await;
    let first = bob.back_up(&BackupRecord::default(), NOW).await;
    let locks = || std::fs::read_dir(bob.kept().join("locks")).unwrap().count();
    assert_eq!(locks(), 0);

    // Reading back takes an exclusive lock, which stays if the process is killed.
    for _ in 0..20 {
        let kill_when_locked = async {
            while locks() == 0 {
                tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            }
            for pid in processes(bob.dir.path()) {
                let pid = rustix::process::Pid::from_raw(pid as i32).unwrap();
                // It may have ended already.
                let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
            }
        };
        let job = bob.job();
        tokio::join!(job.prove(&first, || NOW + 500), kill_when_locked);
        if locks() > 0 {
            break;
        }
    }
    assert_eq!(locks(), 1, "no lock was left");

    bob.message(6);
    let second = bob.back_up(&first, NOW + 1000).await;
    assert_eq!((second.failure.clone(), second.proven), (None, Some(NOW + 995)));
    assert_eq!(locks(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_vault_reports_whether_quota_or_disk_is_the_limit() {
    let dir = tempfile::tempdir().unwrap();
    let _small = SmallDisk::new(dir.path());
    let bob = Bob::at(Some(dir.path())).await;
    let first = bob.back_up(&BackupRecord::default(), NOW).await;
    assert_eq!(first.failure, None);

    let used = bob.fixture.vault.usage(&home("bob")).unwrap().used;
    bob.agree(|terms| terms.quota = used + 10_000);
    bob.message(5);
    let small = bob.back_up(&first, NOW + 1000).await;
    let (text, ends) = failure_of(&small);
    assert!(text.contains("quota of") && text.contains("raise `lend`"), "{text}");
    assert_eq!((ends, small.made), (FailureEnds::ByAPerson, first.made));

    bob.agree(|terms| terms.quota = 1 << 30);
    let filler = dir.path().join("filler");
    let _ = std::fs::write(&filler, random_bytes(3, 4 << 20));
    let full = bob.back_up(&small, NOW + 2000).await;
    let (text, ends) = failure_of(&full);
    assert!(text.contains("its disk is full") && text.contains("make room"), "{text}");
    assert_eq!((ends, full.made), (FailureEnds::ByAPerson, first.made));

    // Existing snapshots can be read without space for a lock.
    let repository = bob.job().repository(None).unwrap();
    let all = bob.restic.snapshots(&repository).await.unwrap();
    let out = bob.dir.path().join("out");
    let restore = Restore { snapshot: all[0].id.clone(), target: out.clone(), only: None, verify: true };
    bob.restic.restore(&repository, &restore).await.unwrap();
    assert!(out.join("volumes/mail/marie/cur/2").exists());

    std::fs::remove_file(&filler).unwrap();
    let after = bob.back_up(&full, NOW + 3000).await;
    assert_eq!((after.failure.clone(), after.proven), (None, Some(NOW + 2995)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_fails_the_proof_and_the_snapshot_does_not_count_as_proved() {
    let bob = Bob::new().await;
    let first = bob.back_up(&BackupRecord::default(), NOW).await;

    let mut packs = Vec::new();
    for below in std::fs::read_dir(bob.kept().join("data")).unwrap() {
        let below = below.unwrap().path();
        let entries = if below.is_dir() { std::fs::read_dir(below).unwrap().collect() } else { Vec::new() };
        packs.extend(entries.into_iter().map(|e| e.unwrap().path()));
    }
    let largest = packs.into_iter().max_by_key(|p| p.metadata().unwrap().len()).unwrap();
    let mut content = std::fs::read(&largest).unwrap();
    content[100] ^= 1;
    std::fs::write(&largest, content).unwrap();

    bob.message(9);
    let second = bob.back_up(&first, NOW + 1000).await;
    assert_eq!((second.made, second.proven), (Some(NOW + 995), Some(NOW - 5)));
    let (text, ends) = failure_of(&second);
    assert!(ends == FailureEnds::ByAPerson && text.contains("backup repair mail --at alice"), "{text}");

    let again = bob.job().prove(&second, || NOW + 2000).await;
    assert_eq!((again.proven, again.failure.as_ref().unwrap().count), (Some(NOW - 5), 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_friend_is_a_temporary_failure_and_a_wrong_kit_needs_a_person() {
    let mut bob = Bob::new().await;
    let first = bob.back_up(&BackupRecord::default(), NOW).await;

    let there = bob.at;
    bob.at = {
        let nobody = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        nobody.local_addr().unwrap()
    };
    let away = bob.back_up(&first, NOW + 1000).await;
    assert_eq!(failure_of(&away).1, FailureEnds::ByItself, "{away:?}");
    assert_eq!((away.made, away.head.clone()), (first.made, first.head.clone()));

    bob.at = there;
    bob.kit = Kit::generate().unwrap();
    let foreign = bob.back_up(&BackupRecord::default(), NOW + 2000).await;
    let (text, ends) = failure_of(&foreign);
    assert!(text.contains("another recovery kit") && ends == FailureEnds::ByAPerson, "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_or_unrecorded_deletion_list_is_sent_again() {
    let bob = Bob::new().await;
    let record = bob.backed_up_thrice().await;
    let keep = ONE_A_DAY;
    let now = clock();

    // The head is signed and the list is refused, as if the power failed between the two.
    let in_the_way = bob.fixture.folder(&format!("records/list-{:020}", now + 1));
    std::fs::create_dir(&in_the_way).unwrap();
    let half = bob.job().delete_old_snapshots(&keep, &record, || now).await;
    assert!(half.failure.is_some() && half.head != record.head && half.tidied.is_none(), "{half:?}");
    assert_eq!(bob.fixture.vault.deletions(&home("bob")).len(), 0);

    for recorded_before in [&half, &record] {
        assert_eq!(bob.job().prove(recorded_before, || now + 500).await.failure, None, "nothing is missing");
    }

    std::fs::remove_dir(&in_the_way).unwrap();
    bob.agree(|terms| terms.share_percent = 100);
    let next = bob.back_up(&half, now + 1000).await;
    assert_eq!(next.failure, None);
    let whole = bob.job().delete_old_snapshots(&keep, &next, || now + 2000).await;
    assert_eq!((whole.failure.clone(), whole.tidied), (None, Some(now + 2000)));
    assert_eq!(bob.fixture.vault.deletions(&home("bob")).len(), 1);

    // The radiator failed before it recorded this: one that continues from the old record finds no loss either.
    assert_eq!(bob.back_up(&next, now + 3000).await.failure, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn old_snapshots_are_deleted_by_a_signed_list_without_a_reported_loss() {
    let bob = Bob::new().await;
    let record = bob.backed_up_thrice().await;
    let keep = ONE_A_DAY;
    let now = clock();
    let all = bob.restic.snapshots(&bob.job().repository(None).unwrap()).await.unwrap();

    let tidied = bob.job().delete_old_snapshots(&keep, &record, || now).await;
    assert_eq!((tidied.failure.clone(), tidied.tidied), (None, Some(now)));
    let announced = bob.fixture.vault.deletions(&home("bob"));
    assert_eq!(announced.len(), 1, "{announced:?}");

    let left = bob.restic.snapshots(&bob.job().repository(None).unwrap()).await.unwrap();
    // Newer versions of restic keep the oldest snapshot too.
    let left: Vec<_> = left.iter().map(|snapshot| &snapshot.id).filter(|id| **id != all[0].id).collect();
    assert_eq!(left, [&all[2].id]);

    let next = bob.back_up(&tidied, now + 1000).await;
    assert_eq!(next.failure, None);

    // Nothing more to delete today except the previous one.
    let again = bob.job().delete_old_snapshots(&keep, &next, || now + 2000).await;
    assert_eq!(again.failure, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_test_restore_beyond_its_budget_restores_some_of_the_files() {
    let bob = Bob::new().await;
    let record = bob.back_up(&BackupRecord::default(), NOW).await;
    let whole = record.size.unwrap().bytes;
    let space = DiskSpace { used: 0, free: u64::MAX, size: u64::MAX, free_files: None };

    // The three messages are of about the same size.
    for (budget, files) in [(whole - 1, 2), (10, 0)] {
        let aside = bob.dir.path().join(format!("aside-{budget}"));
        let counted = bob.job().test_restore(&aside, space, budget, &record).await.unwrap();
        assert_eq!((counted.files, counted.part_of), (files, Some(whole)));
    }
}
