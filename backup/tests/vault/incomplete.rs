//! Incomplete snapshots, and those of a clock that was ahead: neither is taken for the newest, nor kept instead of
//! complete ones of a known time.

use crate::job::{Bob, ONE_A_DAY, clock, failure_of, keep_clear_of_midnight};
use crate::restic_process::settings;
use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;
use thermidor_backup::restic::{Restic, ResticSettings};
use thermidor_backup::vault::BlobName;
use thermidor_model::backup::BackupRecord;

/// A restic that may not read every file, as on a damaged disk, and that makes its snapshots at the time in a file, if
/// there is one.
const WRAPPED: &str = r#"#!/bin/sh
dir=$(dirname "$0")
if [ "$1" = backup ] && [ -e "$dir/time" ]; then set -- "$@" --time "$(cat "$dir/time")"; fi
exec setpriv --bounding-set=-dac_override,-dac_read_search restic "$@"
"#;

/// Returns bob with the `WRAPPED` restic, at a vault whose clock is right.
async fn bob() -> Bob {
    assert!(rustix::process::geteuid().is_root(), "only root can give up rights");
    let mut bob = Bob::new().await;
    let program = bob.dir.path().join("wrapped");
    std::fs::write(&program, WRAPPED).unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    bob.restic = Restic::find(ResticSettings { program, ..settings(bob.dir.path()) }).await.unwrap();
    bob.fixture.clock.store(clock(), Ordering::SeqCst);
    bob
}

/// Sets whether a message can be read.
fn set_readable(bob: &Bob, n: u64, is_readable: bool) {
    let path = bob.dir.path().join(format!("source/volumes/mail/marie/cur/{n}"));
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(if is_readable { 0o644 } else { 0 }))
        .unwrap();
}

/// Returns the snapshots that the vault lists now, and those of them that are not in the signed head.
async fn list_snapshots(bob: &Bob) -> (BTreeSet<BlobName>, BTreeSet<BlobName>) {
    let folder = thermidor_backup::vault::Folder::new("mail").unwrap();
    let stream = tokio::net::TcpStream::connect(bob.at).await.unwrap();
    let home = crate::fixture::home("bob");
    let vault = crate::fixture::home("alice");
    let timeout = Duration::from_secs(20);
    let mut client =
        thermidor_backup::vault::VaultClient::handshake(stream, home, vault, timeout).await.unwrap();

    let unsigned = client.unsigned_snapshots(&folder, &bob.kit.signer().unwrap().public()).await.unwrap();
    assert!(client.clock().is_some_and(|there| there.abs_diff(clock()) < 60_000), "{:?}", client.clock());
    (client.list(&folder, 0).await.unwrap().snapshots().clone(), unsigned)
}

fn is_snapshot_of(name: &BlobName, record: &BackupRecord) -> bool {
    name.to_string().starts_with(record.snapshot.as_deref().unwrap())
}

fn write_time(dir: &Path, hours: i64) {
    let time = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(hours);
    let time = time.to_zoned_datetime(jiff::tz::TimeZone::system()).strftime("%Y-%m-%d %H:%M:%S").to_string();
    std::fs::write(dir.join("time"), time).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_snapshot_is_in_no_head_and_replaces_no_complete_one() {
    keep_clear_of_midnight().await;
    let bob = bob().await;
    let whole = bob.back_up(&BackupRecord::default(), clock()).await;
    assert_eq!(whole.failure, None);

    bob.message(5);
    set_readable(&bob, 5, false);
    let half = bob.back_up(&whole, clock()).await;
    assert!(failure_of(&half).0.contains("could not be read"), "{half:?}");
    assert_eq!((half.made, &half.snapshot), (whole.made, &whole.snapshot));
    let (all, unsigned) = list_snapshots(&bob).await;
    assert_eq!((all.len(), unsigned.len()), (2, 1));
    assert!(!is_snapshot_of(unsigned.first().unwrap(), &whole));

    // It is the last one of the day, but the complete one is kept for that day.
    let tidied = bob.job().delete_old_snapshots(&ONE_A_DAY, &half, clock).await;
    assert_eq!(tidied.failure, None);
    assert_eq!(list_snapshots(&bob).await.0, all);

    set_readable(&bob, 5, true);
    let next = bob.back_up(&tidied, clock()).await;
    assert_eq!(next.failure, None);
    assert_eq!(list_snapshots(&bob).await.1, unsigned, "it is not in a later head either");

    let tidied = bob.job().delete_old_snapshots(&ONE_A_DAY, &next, clock).await;
    assert_eq!(tidied.failure, None);
    let (mut remaining, unsigned) = list_snapshots(&bob).await;
    // Newer versions of restic keep the oldest snapshot too.
    remaining.retain(|name| !is_snapshot_of(name, &whole));
    assert!(
        remaining.len() == 1 && is_snapshot_of(remaining.first().unwrap(), &next) && unsigned.is_empty(),
        "{remaining:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_first_snapshot_is_recognized_by_its_head() {
    let bob = bob().await;
    set_readable(&bob, 1, false);

    let half = bob.back_up(&BackupRecord::default(), clock()).await;
    assert!(half.failure.is_some() && half.made.is_none(), "{half:?}");
    let (all, unsigned) = list_snapshots(&bob).await;
    assert!(all.len() == 1 && all == unsigned, "{unsigned:?}");

    set_readable(&bob, 1, true);
    let whole = bob.back_up(&half, clock()).await;
    assert_eq!(whole.failure, None);
    assert_eq!(list_snapshots(&bob).await.1, unsigned);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_from_the_future_does_not_disturb_the_deletion_of_old_ones() {
    keep_clear_of_midnight().await;
    let bob = bob().await;
    // Newer versions of restic keep the oldest snapshot too, so the one that must go is the second.
    let oldest = bob.back_up(&BackupRecord::default(), clock()).await;
    let others = async || {
        let (remaining, _) = list_snapshots(&bob).await;
        remaining.into_iter().filter(|name| !is_snapshot_of(name, &oldest)).collect::<Vec<_>>()
    };

    let mut record = bob.back_up(&oldest, clock()).await;
    write_time(bob.dir.path(), 24 * 365);
    record = bob.back_up(&record, clock()).await;
    let ahead = record.clone();
    std::fs::remove_file(bob.dir.path().join("time")).unwrap();
    record = bob.back_up(&record, clock()).await;
    assert_eq!(record.failure, None);

    let snapshots = bob.restic.snapshots(&bob.job().repository(None).unwrap()).await.unwrap();
    let last = snapshots.last().unwrap().id.as_str();
    assert!(
        last.starts_with(record.snapshot.as_deref().unwrap()),
        "the snapshot that was made last is the last one"
    );

    let tidied = bob.job().delete_old_snapshots(&ONE_A_DAY, &record, clock).await;
    assert!(tidied.failure.is_none() && tidied.tidied.is_some(), "{tidied:?}");
    let remaining = others().await;
    assert_eq!(remaining.len(), 2, "the last one of today, and the one with an unknown time");
    assert!(
        remaining.iter().any(|name| is_snapshot_of(name, &record))
            && remaining.iter().any(|name| is_snapshot_of(name, &ahead))
    );

    // After the time for which one a day is kept it is deleted too.
    for entry in std::fs::read_dir(bob.kept().join("snapshots")).unwrap() {
        let file = std::fs::File::options().write(true).open(entry.unwrap().path()).unwrap();
        let before = std::time::SystemTime::now() - Duration::from_secs(8 * 24 * 3600);
        file.set_modified(before).unwrap();
    }

    let tidied = bob.job().delete_old_snapshots(&ONE_A_DAY, &tidied, clock).await;
    assert_eq!(tidied.failure, None);
    let remaining = others().await;
    assert!(remaining.len() == 1 && is_snapshot_of(remaining.first().unwrap(), &record), "{remaining:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_whose_wrong_time_has_come_does_not_replace_the_last_one() {
    let bob = bob().await;
    // Both were made ten days ago, the first one by a clock that was ahead.
    let mut record = BackupRecord::default();
    for hours in [-2, -240] {
        write_time(bob.dir.path(), hours);
        record = bob.back_up(&record, clock()).await;
    }

    let tidied = bob.job().delete_old_snapshots(&ONE_A_DAY, &record, clock).await;
    assert_eq!(tidied.failure, None);
    let (remaining, _) = list_snapshots(&bob).await;
    assert!(remaining.iter().any(|name| is_snapshot_of(name, &record)), "{remaining:?}");
}
