//! Backups that are spread over five real vaults, with the real restic: friends that are away, damaged or dishonest.

mod circle;
mod faults;
mod long;
mod without_home;

use crate::fixture::send_request;
use crate::job::{ONE_A_DAY, clock};
use circle::{Circle, Door, FIVE, FOLDER, files_below, listed, triples};
use std::fs;
use std::path::Path;
use std::time::Duration;
use thermidor_backup::vault::BlobName;
use thermidor_model::backup::{BackupRecord, FailureEnds};

fn flip_last_byte(path: &Path) {
    let mut content = fs::read(path).unwrap();
    *content.last_mut().unwrap() ^= 1;
    fs::write(path, content).unwrap();
}

/// A share with another block, which its own hash does not give away.
fn forged(share: &[u8]) -> Vec<u8> {
    let block: Vec<u8> = share[64..].iter().map(|byte| !byte).collect();
    let hash = ring::digest::digest(&ring::digest::SHA256, &[&share[..32], &block].concat());
    [&share[..32], hash.as_ref(), &block].concat()
}

fn name_of(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_of_five_friends_stores_a_third_and_any_three_give_every_byte() {
    let mut bob = Circle::new().await;
    bob.photo("second", 2, 2_600_000);
    bob.back_up().await;
    assert_eq!((bob.spread().tolerable_losses, bob.spread().needs_filling()), (Some(2), false));

    for friend in FIVE {
        let stored: usize = files_below(&bob.folder(friend)).values().map(Vec::len).sum();
        assert!((1_000_000..1_020_000).contains(&stored), "{friend} stores {stored} of 3,000,000 bytes");
    }

    for friends in triples() {
        bob.only(&friends);
        let server = bob.open().await;
        for (name, size) in listed(server.at(), &format!("{FOLDER}/data")).await {
            let path = format!("/bob/{FOLDER}/data/{name}");
            let pack = send_request(server.at(), "GET", &path, &[], b"").await.body;
            assert_eq!((BlobName::of(&pack).to_string(), pack.len() as u64), (name, size), "{friends:?}");
            // Across the border of two blocks.
            let from = pack.len() / 3 - 9;
            let to = pack.len() / 3 + 9;
            let part =
                send_request(server.at(), "GET", &path, &[("Range", &format!("bytes={from}-{to}"))], b"")
                    .await;
            assert_eq!((part.status, &part.body[..]), (206, &pack[from..=to]), "{friends:?}");
        }
    }

    bob.assert_restores().await;
    assert_eq!((bob.spread().tolerable_losses, bob.named().len()), (Some(0), 0));

    bob.only(&FIVE[..2]);
    let reason = bob.open().await.ensure_readable().unwrap_err().to_string();
    assert!(reason.starts_with("reading needs 3 of the 5 friends, but colline does not answer"), "{reason}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unchanged_backup_reads_only_its_own_shares_back_and_adds_no_challenge() {
    let served = |bob: &Circle| bob.friends.values().map(|friend| *friend.served.lock()).sum::<usize>();
    let mut bob = Circle::new().await;
    bob.back_up().await;

    let before = served(&bob);
    let challenges = bob.challenges("lac");
    let taken = bob.record.proven.unwrap() + 1;

    // As in the copy of a folder, only its metadata is new.
    bob.photo("first", 1, 400_001);
    assert_eq!(bob.try_backup_at(taken, true).await, None);
    let received = served(&bob) - before;
    assert!((1..20_000).contains(&received), "{received} bytes");
    assert_eq!((bob.record.proven, bob.challenges("lac")), (Some(taken), challenges));
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_go_on_without_one_friend_and_wait_without_two_and_filling_makes_up_for_it() {
    let mut bob = Circle::new().await;
    bob.back_up().await;

    bob.photo("second", 2, 100_000);
    bob.set(&["alpes"], Door::Breaking);
    bob.back_up().await;
    assert_eq!((bob.spread().tolerable_losses, bob.holder("alpes").is_away), (Some(1), true));

    // It is back, but has missed a backup, and two others are away.
    bob.only(&["alpes", "plaine", "lac"]);
    let before = bob.record.made;
    let reason = bob.try_backup().await.unwrap();
    assert!(
        reason.starts_with("a backup needs 4 of the 5 friends") && reason.contains("port does not answer"),
        "{reason}"
    );
    assert_eq!(bob.record.failure.as_ref().unwrap().ends, FailureEnds::ByItself);
    assert_eq!((bob.record.made, bob.spread().tolerable_losses), (before, Some(-1)));

    bob.only(&FIVE);
    let cut_short = bob.open().await.fill(&bob.record, Duration::ZERO, clock).await.spread.unwrap();
    assert!(
        cut_short.is_filling
            && cut_short.holders["alpes"].missing_files >= 4
            && cut_short.tolerable_losses == Some(1)
    );

    bob.fill().await;
    assert_eq!(
        (bob.spread().tolerable_losses, bob.spread().needs_filling(), bob.named().len()),
        (Some(2), false, 0)
    );

    bob.only(&["alpes", "plaine", "lac"]);
    bob.assert_restores().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_challenge_finds_a_lost_share_and_filling_repairs_all_damage_there() {
    let mut bob = Circle::new().await;
    bob.back_up().await;
    bob.audit().await;
    let asked = bob.record.challenges.clone().unwrap();
    assert_eq!((asked.ranges, asked.kept, bob.named().len()), (5, 5, 0));

    let intact = files_below(&bob.folder("lac"));
    for share in bob.stored("lac", "data") {
        let content = fs::read(&share).unwrap();
        fs::write(share, content.iter().map(|byte| !byte).collect::<Vec<_>>()).unwrap();
    }
    flip_last_byte(&bob.stored("lac", "index")[0]);
    fs::remove_file(&bob.stored("lac", "snapshots")[0]).unwrap();

    bob.audit().await;
    assert_eq!(
        (bob.named(), bob.spread().tolerable_losses, bob.spread().needs_filling()),
        (vec!["lac"], Some(1), true)
    );

    bob.fill().await;
    assert!(files_below(&bob.folder("lac")) == intact, "lac was not repaired");
    assert_eq!(
        (bob.named(), bob.spread().tolerable_losses, bob.spread().needs_filling()),
        (vec!["lac"], Some(2), false)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vault_takes_only_shares_that_match_their_header_and_lets_nobody_replace_an_intact_one() {
    let mut bob = Circle::new().await;
    bob.back_up().await;
    let file = bob.stored("lac", "data").pop().unwrap();
    let at = bob.friends["lac"].direct;
    let share = fs::read(&file).unwrap();
    let path = format!("/bob/{FOLDER}/data/{}", name_of(&file));

    assert_eq!(send_request(at, "POST", &path, &[], &forged(&share)).await.status, 403);
    assert_eq!(send_request(at, "POST", &path, &[], &share).await.status, 200);
    assert_eq!(send_request(at, "DELETE", &path, &[], b"").await.status, 403);
    assert_eq!(fs::read(&file).unwrap(), share);

    let other = format!("/bob/{FOLDER}/data/{}", BlobName::of(b"a pack"));
    for wrong in [&b"a pack"[..], &share[..share.len() - 1], &share[..40]] {
        assert_eq!(send_request(at, "POST", &other, &[], wrong).await.status, 400);
    }

    assert_eq!(send_request(at, "POST", "/bob/photos/?create=true", &[], b"").await.status, 200);
    assert_eq!(
        send_request(at, "POST", &path.replace(FOLDER, "photos"), &[], &share).await.status,
        400,
        "a copy has no shares"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dishonest_friend_plants_nothing_and_is_named() {
    let mut bob = Circle::new().await;
    bob.back_up().await;
    let kinds = ["keys", "index", "snapshots", "locks", "data"];
    let shown = async |bob: &Circle| {
        let server = bob.open().await;
        futures::future::join_all(kinds.map(|kind| {
            let at = server.at();
            async move { listed(at, &format!("{FOLDER}/{kind}")).await }
        }))
        .await
    };

    let honest = shown(&bob).await;
    let garbage = BlobName::of(b"garbage").to_string();
    for folder in ["keys", "index", "snapshots", "locks", &format!("data/{}", &garbage[..2])] {
        fs::write(bob.folder("alpes").join(folder).join(&garbage), "garbage").unwrap();
    }
    assert_eq!(shown(&bob).await, honest);

    // With one friend away, three of four sets of friends include it.
    let large = bob.stored("alpes", "data").pop().unwrap();
    fs::write(&large, forged(&fs::read(&large).unwrap())).unwrap();
    bob.set(&["port"], Door::Closed);

    let server = bob.open().await;
    let path = format!("/bob/{FOLDER}/data/{}", name_of(&large));
    let part = send_request(server.at(), "GET", &path, &[("Range", "bytes=10-19")], b"").await.body;
    let pack = send_request(server.at(), "GET", &path, &[], b"").await.body;
    assert_eq!((BlobName::of(&pack).to_string().as_str(), &part[..]), (name_of(&large), &pack[10..20]));

    bob.set(&["port"], Door::Open);
    bob.record = server.with_findings(bob.record.clone(), clock()).await;
    assert_eq!(bob.named(), ["alpes"]);

    // It keeps its forgery, shows another config, and changes whatever it sends.
    bob.fill().await;
    let failure = bob.holder("alpes").failure.clone().unwrap();
    assert!(
        failure.ends == FailureEnds::ByAPerson && failure.error.contains("another friend"),
        "{failure:?}"
    );

    flip_last_byte(&bob.folder("alpes").join("config"));
    bob.set(&["alpes"], Door::Lying);
    bob.photo("second", 2, 100_000);
    bob.back_up().await;
    bob.assert_restores().await;
    assert_eq!((bob.named(), bob.spread().tolerable_losses), (vec!["alpes"], Some(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_pruned_without_all_friends_and_then_only_after_the_agreed_time() {
    let mut bob = Circle::new().await;
    bob.photo("second", 2, 150_000);
    bob.back_up().await;
    let first = bob.record.snapshot.clone().unwrap();
    let then = clock() / 1000;
    tokio::time::sleep(Duration::from_millis(1100)).await;
    bob.photo("second", 3, 150_000);
    bob.back_up().await;
    let snapshots = async |bob: &Circle, friend: &str| {
        listed(bob.friends[friend].direct, &format!("{FOLDER}/snapshots")).await.len()
    };

    bob.set(&["lac"], Door::Closed);
    assert!(bob.open().await.ensure_all_answer().is_err() && bob.prune().await.is_some());
    for friend in FIVE {
        assert_eq!(snapshots(&bob, friend).await, 2, "{friend}");
    }

    bob.set(&["lac"], Door::Open);
    // As if a backup had been killed when its first share had arrived.
    let share = fs::read(&bob.stored("lac", "data")[0]).unwrap();
    let left_over = BlobName::of(b"left over").to_string();
    assert_eq!(
        send_request(
            bob.friends["lac"].direct,
            "POST",
            &format!("/bob/{FOLDER}/data/{left_over}"),
            &[],
            &share
        )
        .await
        .status,
        200
    );

    assert_eq!(bob.prune().await, None);
    for friend in FIVE {
        assert_eq!(
            (snapshots(&bob, friend).await, bob.stored(friend, "snapshots").len()),
            (1, 2),
            "{friend}"
        );
    }
    assert!(!listed(bob.friends["lac"].direct, &format!("{FOLDER}/data")).await.contains_key(&left_over));
    assert_eq!(
        (bob.spread().tolerable_losses, bob.spread().needs_filling(), bob.named().len()),
        (Some(2), false, 0)
    );

    // The daily check for expired backups needs the friends' clocks.
    let server = bob.open().await;
    let untidy = BackupRecord { tidied: None, ..bob.record.clone() };
    let tidied =
        server.run(&untidy, clock, bob.job(&server).delete_old_snapshots(&ONE_A_DAY, &untidy, clock)).await;
    assert!(tidied.tidied.is_some() && tidied.failure.is_none(), "{tidied:?}");

    let past = listed(server.at(), &format!("-/as-of/{then}/{FOLDER}/snapshots")).await;
    assert!(past.len() == 1 && past.keys().all(|name| name.starts_with(&first)), "{past:?}");
    bob.assert_restores().await;
}
