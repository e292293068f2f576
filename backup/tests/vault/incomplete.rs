//! Incomplete snapshots, and those of a clock that was ahead: neither is taken for the newest, nor kept instead of
//! complete ones of a known time.

use crate::job::{Bob, ONE_A_DAY, clock, keep_clear_of_midnight, why};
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

/// Bob with such a restic, at a vault whose clock is right.
async fn bob() -> Bob {
    assert!(rustix::process::geteuid().is_root(), "only root can give up rights");
    let mut bob = Bob::new().await;
    let program = bob.dir.path().join("wrapped");
    std::fs::write(&program, WRAPPED).unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    bob.restic = Restic::find(ResticSettings { program, ..settings(bob.dir.path()) }).await.unwrap();
    bob.stage.clock.store(clock(), Ordering::SeqCst);
    bob
}

/// Sets whether a message can be read.
fn readable(bob: &Bob, n: u64, is: bool) {
    let path = bob.dir.path().join(format!("source/volumes/mail/marie/cur/{n}"));
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(if is { 0o644 } else { 0 })).unwrap();
}

/// What the vault lists now, and which of these snapshots are not in the signed head.
async fn shown(bob: &Bob) -> (BTreeSet<BlobName>, BTreeSet<BlobName>) {
    let folder = thermidor_backup::vault::Folder::new("mail").unwrap();
    let stream = tokio::net::TcpStream::connect(bob.at).await.unwrap();
    let (home, vault) = (crate::fixture::home("bob"), crate::fixture::home("alice"));
    let patience = Duration::from_secs(20);
    let mut client =
        thermidor_backup::vault::VaultClient::handshake(stream, home, vault, patience).await.unwrap();
    let unsigned = client.unsigned_snapshots(&folder, &bob.kit.signer().unwrap().public()).await.unwrap();
    assert!(client.clock().is_some_and(|there| there.abs_diff(clock()) < 60_000), "{:?}", client.clock());
    (client.list(&folder, 0).await.unwrap().snapshots().clone(), unsigned)
}

fn is(name: &BlobName, record: &BackupRecord) -> bool {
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
    readable(&bob, 5, false);
    let half = bob.back_up(&whole, clock()).await;
    assert!(why(&half).0.contains("could not be read"), "{half:?}");
    assert_eq!((half.made, &half.snapshot), (whole.made, &whole.snapshot));
    let (all, unsigned) = shown(&bob).await;
    assert_eq!((all.len(), unsigned.len()), (2, 1));
    assert!(!is(unsigned.first().unwrap(), &whole));
    // It is the last one of the day, but the complete one is kept for that day.
    let tidied = bob.round().delete_old_snapshots(&ONE_A_DAY, &half, clock).await;
    assert_eq!(tidied.failure, None);
    assert_eq!(shown(&bob).await.0, all);

    readable(&bob, 5, true);
    let next = bob.back_up(&tidied, clock()).await;
    assert_eq!(next.failure, None);
    assert_eq!(shown(&bob).await.1, unsigned, "it is not in a later head either");
    let tidied = bob.round().delete_old_snapshots(&ONE_A_DAY, &next, clock).await;
    assert_eq!(tidied.failure, None);
    let (mut left, unsigned) = shown(&bob).await;
    // Newer versions of restic keep the oldest snapshot too.
    left.retain(|name| !is(name, &whole));
    assert!(left.len() == 1 && is(left.first().unwrap(), &next) && unsigned.is_empty(), "{left:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_first_snapshot_is_recognized_by_its_head() {
    let bob = bob().await;
    readable(&bob, 1, false);
    let half = bob.back_up(&BackupRecord::default(), clock()).await;
    assert!(half.failure.is_some() && half.made.is_none(), "{half:?}");
    let (all, unsigned) = shown(&bob).await;
    assert!(all.len() == 1 && all == unsigned, "{unsigned:?}");
    readable(&bob, 1, true);
    let whole = bob.back_up(&half, clock()).await;
    assert_eq!(whole.failure, None);
    assert_eq!(shown(&bob).await.1, unsigned);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_from_the_future_does_not_disturb_the_deletion_of_old_ones() {
    keep_clear_of_midnight().await;
    let bob = bob().await;
    // Newer versions of restic keep the oldest snapshot too, so the one that must go is the second.
    let oldest = bob.back_up(&BackupRecord::default(), clock()).await;
    let others = async || {
        let (left, _) = shown(&bob).await;
        left.into_iter().filter(|name| !is(name, &oldest)).collect::<Vec<_>>()
    };
    let mut record = bob.back_up(&oldest, clock()).await;
    write_time(bob.dir.path(), 24 * 365);
    record = bob.back_up(&record, clock()).await;
    let ahead = record.clone();
    std::fs::remove_file(bob.dir.path().join("time")).unwrap();
    record = bob.back_up(&record, clock()).await;
    assert_eq!(record.failure, None);
    let snapshots = bob.restic.snapshots(&bob.round().repository(None).unwrap()).await.unwrap();
    let last = snapshots.last().unwrap().id.as_str();
    assert!(
        last.starts_with(record.snapshot.as_deref().unwrap()),
        "the snapshot that was made last is the last one"
    );

    let tidied = bob.round().delete_old_snapshots(&ONE_A_DAY, &record, clock).await;
    assert!(tidied.failure.is_none() && tidied.tidied.is_some(), "{tidied:?}");
    let left = others().await;
    assert_eq!(left.len(), 2, "the last one of today, and the one with an unknown time");
    assert!(left.iter().any(|name| is(name, &record)) && left.iter().any(|name| is(name, &ahead)));
    // After the time for which one a day is kept it is deleted too.
    for entry in std::fs::read_dir(bob.kept().join("snapshots")).unwrap() {
        let file = std::fs::File::options().write(true).open(entry.unwrap().path()).unwrap();
        let before = std::time::SystemTime::now() - Duration::from_secs(8 * 24 * 3600);
        file.set_modified(before).unwrap();
    }
    let tidied = bob.round().delete_old_snapshots(&ONE_A_DAY, &tidied, clock).await;
    assert_eq!(tidied.failure, None);
    let left = others().await;
    assert!(left.len() == 1 && is(left.first().unwrap(), &record), "{left:?}");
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
    let tidied = bob.round().delete_old_snapshots(&ONE_A_DAY, &record, clock).await;
    assert_eq!(tidied.failure, None);
    let (left, _) = shown(&bob).await;
    assert!(left.iter().any(|name| is(name, &record)), "{left:?}");
}
