//! Deleting old snapshots: what restic no longer needs becomes a signed list, which the vault hides and later deletes.
//! Kept snapshots can be restored at any moment, and deleted ones until the end.

use crate::fixture::{VaultFixture, home, random_bytes, statement, terms};
use crate::restic::{mail, restic as stock, run_successfully};
use crate::restic_process::{backup, repository, restic};
use jiff::{SignedDuration, Timestamp};
use std::path::Path;
use std::time::Duration;
use thermidor_backup::restic::{
    IgnoredSnapshots, Repository, ResticError, Restore, RetentionPolicy, SnapshotId,
};
use thermidor_backup::vault::{BlobKind, Folder, Signer, StatementBody, VaultClient};

const KEEP: RetentionPolicy = RetentionPolicy {
    all_days: 3,
    daily_days: 0,
    weekly_days: 0,
    monthly_days: 0,
    kept: Vec::new(),
    all_before_generation: None,
    pause_max_ms: None,
    old_keys: false,
};

/// Makes a backup that is dated `days` ago.
async fn back_up_days_ago(fixture: &VaultFixture, dir: &Path, mail: &Path, days: i64) {
    let time = Timestamp::now() - SignedDuration::from_hours(24 * days);
    let time = time.to_zoned_datetime(jiff::tz::TimeZone::system()).strftime("%Y-%m-%d %H:%M:%S").to_string();
    let arguments = ["backup", "--host", "bob", "--tag", "mail", "--time", &time, mail.to_str().unwrap()];
    run_successfully(stock(dir, fixture.at, "mail/", &arguments)).await;
}

async fn client(fixture: &VaultFixture) -> VaultClient {
    let stream = tokio::net::TcpStream::connect(fixture.at).await.unwrap();
    let timeout = Duration::from_secs(20);
    VaultClient::handshake(stream, home("bob"), home("alice"), timeout).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn pruning_deletes_only_what_a_signed_list_names() {
    let signer = Signer::from_seed(&[7; 32]).unwrap();
    let mut agreed = terms();
    agreed.key = Some(signer.public());
    // In this small repository most packs are packed again.
    agreed.share_percent = 80;
    let fixture = VaultFixture::with(agreed, |_| {}).await;

    let dir = tempfile::tempdir().unwrap();
    let restic = restic(dir.path()).await;
    let bobs = repository(fixture.at);
    let folder = Folder::new("mail").unwrap();
    let mail = mail(dir.path(), 20);

    restic.init(&bobs).await.unwrap();
    back_up_days_ago(&fixture, dir.path(), &mail, 20).await;
    for n in 0..8 {
        std::fs::remove_file(mail.join(format!("cur/{n}"))).unwrap();
    }
    std::fs::write(mail.join("cur/new"), random_bytes(500, 1 << 20)).unwrap();
    back_up_days_ago(&fixture, dir.path(), &mail, 1).await;
    fixture.advance_clock(Duration::from_secs(3600));
    let before = fixture.advance_clock(Duration::ZERO) / 1000 - 60;
    let newest = backup(&restic, &bobs, &mail).await.unwrap();
    let now = Timestamp::now();

    let expiring = restic.forget_dry_run(&bobs, &KEEP, now).await.unwrap();
    assert_eq!(expiring.len(), 1);
    let used = fixture.vault.usage(&home("bob")).unwrap().used;
    let expired = restic.expired_snapshots(&bobs, &KEEP, now, &IgnoredSnapshots::default()).await.unwrap();
    let forget = restic.plan_prune(&bobs, &expired, None).await.unwrap();
    assert_eq!(forget.snapshots.iter().collect::<Vec<_>>(), [&expiring[0].id]);
    let of = |kind| forget.blobs.iter().filter(|(k, _)| *k == kind).count();
    assert_eq!(of(BlobKind::Snapshots), 1);
    assert!(of(BlobKind::Data) > 0 && of(BlobKind::Index) > 0, "{:?}", forget.blobs);
    assert_eq!((of(BlobKind::Keys), of(BlobKind::Locks)), (0, 0));

    // Nothing is deleted yet.
    assert!(fixture.vault.usage(&home("bob")).unwrap().used >= used);
    assert_eq!(restic.snapshots(&bobs).await.unwrap().len(), 3);
    restic.check(&bobs, 100).await.unwrap();

    let mut to = client(&fixture).await;
    assert!(forget.is_valid_for(&to.list(&folder, 0).await.unwrap()));
    let delete = statement("mail", 1, StatementBody::Delete(forget.blobs.clone()));
    to.announce(&signer.sign(&delete).unwrap()).await.unwrap();

    let assert_restores = async |repository: &Repository, snapshot: &SnapshotId, files: usize| {
        let out = tempfile::tempdir().unwrap();
        let target = out.path().join("out");
        let restore = Restore { snapshot: snapshot.clone(), target, only: None, verify: true };
        restic.restore(repository, &restore).await.unwrap();
        let mut folders = vec![restore.target];
        let mut count = 0;
        while let Some(folder) = folders.pop() {
            for path in std::fs::read_dir(folder).unwrap().map(|e| e.unwrap().path()) {
                if path.is_dir() { folders.push(path) } else { count += 1 }
            }
        }
        assert_eq!(count, files);
    };

    // It is hidden, kept snapshots are complete, and deleted ones can still be read from the past.
    assert_eq!(restic.snapshots(&bobs).await.unwrap().len(), 2);
    restic.check(&bobs, 100).await.unwrap();
    assert_restores(&bobs, &newest.snapshot, 13).await;
    let past = Repository { as_of: Some(before), ..bobs.clone() };
    assert_restores(&past, &expiring[0].id, 20).await;

    // A later backup does not use blobs that are to be deleted.
    std::fs::write(mail.join("cur/0"), random_bytes(0, 1 << 20)).unwrap();
    let later = backup(&restic, &bobs, &mail).await.unwrap();
    assert!(later.added > 1 << 20, "{later:?}");
    assert!(
        !forget.is_valid_for(&client(&fixture).await.list(&folder, 0).await.unwrap()),
        "a later snapshot is overlooked"
    );

    fixture.advance_clock(Duration::from_secs(15 * 24 * 3600));
    for (_, done) in fixture.vault.run_due_deletions() {
        assert_eq!(done.unwrap().len(), 1);
    }
    assert_eq!(fixture.vault.usage(&home("bob")).unwrap().waiting, 0);
    restic.check(&bobs, 100).await.unwrap();
    assert_restores(&bobs, &newest.snapshot, 13).await;
    assert_restores(&bobs, &later.snapshot, 14).await;
    assert!(
        restic.expired_snapshots(&bobs, &KEEP, now, &IgnoredSnapshots::default()).await.unwrap().is_empty()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_from_the_future_replaces_no_other() {
    let fixture = VaultFixture::new().await;
    let dir = tempfile::tempdir().unwrap();
    let restic = restic(dir.path()).await;
    let bobs = repository(fixture.at);
    let mail = mail(dir.path(), 1);
    restic.init(&bobs).await.unwrap();

    backup(&restic, &bobs, &mail).await.unwrap();
    back_up_days_ago(&fixture, dir.path(), &mail, -400).await;

    let done = restic.expired_snapshots(&bobs, &KEEP, Timestamp::now(), &IgnoredSnapshots::default()).await;
    assert!(matches!(done, Err(ResticError::Future(_))), "{done:?}");
    assert_eq!(restic.snapshots(&bobs).await.unwrap().len(), 2);
}
