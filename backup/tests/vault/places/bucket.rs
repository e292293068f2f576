//! Buckets: what they cost, what they refuse, and what else is in them.

use super::bucket_server::{BucketServer, Usage};
use super::{Owner, foreign_paths};
use crate::job::{clock, failure_of, keep_clear_of_midnight};
use crate::restic_process::backup;
use crate::tie_breaker::{KEY, play_rounds};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_backup::place::{PlaceError, untrusted_certificate};
use thermidor_backup::restic::Secret;
use thermidor_backup::tie_breaker::Ballot;
use thermidor_model::backup::{BackupRecord, FailureEnds};
use thermidor_model::fingerprint::Fingerprint;
use thermidor_model::spec::BackupPlaceSpec;

const HOUR: u64 = 3_600_000;

async fn prepared_bucket() -> (BucketServer, Owner) {
    let server = BucketServer::start().await;
    let owner = Owner::at(&server.address()).await;
    owner.prepare().await.unwrap();
    (server, owner)
}

/// Adds `count` objects to the lists of mail's packs.
fn pad(server: &BucketServer, count: usize) {
    let keys = (0..count).map(|number| format!("my home/thermidor/mail/data/padding/{number}"));
    server.contents().objects.extend(keys.map(|key| (key, "foreign".into())));
}

/// Each kind of task is measured with one service, and multiplied by how often it runs on the costliest day.
#[tokio::test(flavor = "multi_thread")]
async fn five_hourly_services_stay_within_a_free_day_at_backblaze() {
    keep_clear_of_midnight().await;
    let (server, owner) = prepared_bucket().await;
    (0..200).for_each(|number| owner.add_file(&format!("photo-{number}"), number, 200_000));
    // The costliest day is the first of a week, on which all backups are checked.
    let midnight = clock() - clock() % (7 * 24 * HOUR);
    let mut record = owner.back_up(&BackupRecord::default(), midnight - 24 * HOUR).await;
    pad(&server, 100);

    // A day in which the service gets small and large files.
    let mut hourly = Usage::default();
    for hour in (1..24).rev() {
        owner.add_file(
            &format!("letter-{hour}"),
            1000 + hour,
            [20_000, 900_000, 20_000, 5 << 20][hour as usize % 4],
        );
        server.take_usage();
        record = owner.back_up(&record, midnight - hour * HOUR).await;
        let Usage { reads, lists, downloaded } = server.take_usage();
        hourly = Usage {
            reads: hourly.reads.max(reads),
            lists: hourly.lists.max(lists),
            downloaded: hourly.downloaded.max(downloaded),
        };
    }

    // The first backup of a day reads older files too, and deletes what has expired.
    owner.add_file("letter-0", 1000, 20_000);
    record = owner.back_up(&BackupRecord { tidied: None, ..record }, midnight).await;
    let daily = server.take_usage();
    assert_eq!(server.contents().objects.keys().filter(|key| key.contains("/snapshots/")).count(), 1);
    assert!(daily.reads > hourly.reads + 10, "{daily:?}");

    let audited = owner.job(&owner.open().await.unwrap()).audit(&record, clock).await;
    assert_eq!((audited.failure, audited.challenges.is_some_and(|it| it.kept > 0)), (None, true));
    // A full stock has eight challenges at a time, which is twice as many as this one.
    let half_audit = server.take_usage();

    assert!(owner.test_restore(&record, 16 << 20).await > 0);
    let partial_restore = server.take_usage();
    let restored = owner.test_restore(&record, u64::MAX).await;
    let whole_restore = server.take_usage();

    let day = [
        // A backup begins up to a tenth of its interval early, and somebody changes the home ten times.
        (hourly, 5 * 25 + 10),
        (daily, 6),
        (half_audit, 6 * 4 * 2),
        // Services of 256 MiB together are restored as a whole.
        (whole_restore, (256u64 << 20).div_ceil(restored)),
        (partial_restore, 4),
    ];

    let total = |of: fn(&Usage) -> u64| day.iter().map(|(usage, times)| of(usage) * times).sum::<u64>();
    let reads = total(|it| it.reads);
    let lists = total(|it| it.lists);
    let downloaded = total(|it| it.downloaded);
    println!("{reads} reads, {lists} lists and {downloaded} bytes: {day:#?}");
    assert!(reads < 2500 && lists < 2500 && downloaded < 1_000_000_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reached_cap_is_named_and_is_no_damage() {
    let (server, owner) = prepared_bucket().await;
    let record = owner.back_up(&BackupRecord::default(), clock()).await;
    let open = owner.open().await.unwrap();

    server.contents().cap =
        Some("Cannot download file, download bandwidth or transaction (Class B) cap exceeded.");
    assert!(matches!(owner.try_to_back_up(&record, clock()).await, Err(PlaceError::CapReached(_))));
    let audited = owner.job(&open).audit(&record, clock).await;
    assert_eq!(failure_of(&audited).1, FailureEnds::ByItself);
    assert!(
        matches!(open.last_error(), Some(PlaceError::CapReached(message)) if message.contains("Class B"))
    );

    server.contents().cap = Some("Access Denied");
    assert!(
        owner
            .open()
            .await
            .err()
            .unwrap()
            .to_string()
            .contains("a daily cap of your account is probably reached")
    );

    server.contents().cap = None;
    owner.back_up(&audited, clock()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_daily_sample_finds_damage_and_the_next_backup_does_not_forget_it() {
    let (server, owner) = prepared_bucket().await;
    let record = owner.back_up(&BackupRecord::default(), clock() - 24 * HOUR).await;
    for (_, pack) in server.contents().objects.iter_mut().filter(|(key, _)| key.contains("/data/")) {
        *pack = vec![0; pack.len()].into();
    }

    let damaged = owner.try_to_back_up(&record, clock()).await.unwrap();
    assert!(failure_of(&damaged).0.contains("`thermidor backup repair mail --at alice`"), "{damaged:?}");
    assert_eq!(failure_of(&owner.try_to_back_up(&damaged, clock()).await.unwrap()).1, FailureEnds::ByAPerson);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_backup_of_a_week_checks_the_structure_of_all_others_in_a_bucket() {
    let (server, owner) = prepared_bucket().await;
    let index_files = || {
        let keys = Vec::from_iter(server.contents().objects.keys().cloned());
        BTreeSet::from_iter(keys.into_iter().filter(|key| key.contains("/index/")))
    };
    let week_start = clock() - clock() % (7 * 24 * HOUR);
    let first = owner.back_up(&BackupRecord::default(), week_start - 48 * HOUR).await;

    // Another backup loses its index. No head names it, and no later backup needs its content.
    let earlier = index_files();
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("file"), "only in the other backup").unwrap();
    let open = owner.open().await.unwrap();
    backup(&owner.bob.restic, &owner.job(&open).repository(None).unwrap(), folder.path()).await.unwrap();
    drop(open);
    for key in index_files().difference(&earlier) {
        server.contents().objects.remove(key);
    }

    let same_week = owner.back_up(&first, week_start - HOUR).await;
    let next_week = owner.try_to_back_up(&same_week, week_start).await.unwrap();
    assert!(failure_of(&next_week).0.contains("`thermidor backup repair mail --at alice`"), "{next_week:?}");
    assert_eq!(next_week.proven, same_week.proven);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_bucket_with_object_lock_short_pages_and_foreign_objects_works() {
    keep_clear_of_midnight().await;
    let (server, owner) = prepared_bucket().await;
    server.contents().has_object_lock = true;
    server.contents().page_size = Some(7);

    let mut foreign = Vec::new();
    let disturb = || {
        let mut contents = server.contents();
        let mut folders = BTreeMap::<String, Vec<String>>::new();
        for (folder, name) in contents.objects.keys().filter_map(|key| key.rsplit_once('/')) {
            folders.entry(folder.into()).or_default().push(name.into());
        }
        for (folder, names) in folders {
            // A web console marks a folder with an empty object.
            let paths = foreign_paths(&names).into_iter().chain([String::new()]);
            foreign.extend(paths.map(|path| format!("{folder}/{path}")));
        }
        contents.objects.extend(foreign.iter().map(|key| (key.clone(), "foreign".into())));
        contents.busy_interval = Some(50);
    };

    owner.back_up_around(disturb).await;
    assert!(foreign.iter().all(|key| server.contents().objects.contains_key(key)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_that_does_not_sort_its_lists_shows_every_file() {
    keep_clear_of_midnight().await;
    let (server, owner) = prepared_bucket().await;
    server.contents().is_unsorted = true;
    pad(&server, 50);
    owner.back_up_around(|| server.contents().page_size = Some(20)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_are_noticed_also_with_a_key_that_may_not_ask() {
    let (server, owner) = prepared_bucket().await;
    for (keeps_versions, hides_settings) in [(false, false), (false, true), (true, true), (true, false)] {
        server.contents().keeps_versions = keeps_versions;
        server.contents().hides_settings = hides_settings;
        assert_eq!(owner.prepare().await.unwrap().store.keeps_versions().await, Ok(keeps_versions));
    }
    assert_eq!(owner.store().await.keeps_versions().await, Ok(true));

    let mistyped = Owner::at(&server.address().replace("/backups", "/bakups")).await;
    assert_eq!(mistyped.prepare().await.err(), Some(PlaceError::NoBucket));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_self_signed_bucket_gets_nothing_until_its_certificate_is_pinned() {
    let server = BucketServer::start().await;
    let fingerprint = server.get_new_certificate();
    let mut owner = Owner::at(&server.address()).await;
    assert_eq!(owner.prepare().await.err(), Some(PlaceError::UntrustedCertificate("is self-signed".into())));
    assert_eq!(server.take_usage(), Usage::default());

    let shown = untrusted_certificate(&owner.place).await.unwrap().unwrap();
    assert_eq!(Fingerprint(shown.sha256()), fingerprint);
    owner.place.certificate = Some(fingerprint);
    owner.prepare().await.unwrap();

    server.get_new_certificate();
    assert_eq!(owner.open().await.err(), Some(PlaceError::OtherCertificate));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_is_a_tie_breaker_and_a_probe_costs_nothing() {
    let server = BucketServer::start().await;
    let place = BackupPlaceSpec::at(server.address().replace("127.0.0.1", "localhost").parse().unwrap());
    let preferred = Ballot::at_place(&place, Some(Secret::new("secret")), KEY).await.unwrap();
    let other = Ballot::at_place(&place, Some(Secret::new("secret")), KEY).await.unwrap();

    other.probe().await.unwrap();
    assert_eq!(server.take_usage(), Usage::default());
    play_rounds(&preferred, &other).await;
    assert!(server.contents().objects.is_empty());
}
