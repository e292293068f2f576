//! Friends that would hold a spread backup up, and the changes that it must outlast: a new kit, and a new start.

use super::circle::{Circle, Door, FIVE, FOLDER, files_below, listed};
use super::forged;
use crate::job::clock;
use std::fs;
use std::time::Duration;
use thermidor_backup::recovery_kit::Kit;
use thermidor_backup::spread::FILL_SLICE;
use thermidor_backup::vault::BlobName;
use thermidor_model::backup::{BackupRecord, FailureEnds};

#[tokio::test(flavor = "multi_thread")]
async fn the_last_three_friends_take_the_key_of_a_new_kit_and_the_others_when_they_return() {
    let mut bob = Circle::new().await;
    bob.back_up().await;

    bob.only(&FIVE[..3]);
    let server = bob.open().await;
    let new = Kit::generate().unwrap();
    server.prepare_adding_key().await.unwrap();
    let mut job = bob.job(&server);
    job.kit = &new;
    assert!(job.add_password(&bob.kit).await.unwrap());
    assert_eq!(listed(bob.open().await.at(), &format!("{FOLDER}/keys")).await.len(), 2);

    bob.only(&FIVE);
    bob.open().await.prepare_adding_key().await.unwrap();
    assert_eq!(FIVE.map(|friend| bob.stored(friend, "keys").len()), [2; 5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_third_share_is_given_up_neither_for_an_absence_nor_for_a_passing_error() {
    let mut bob = Circle::new().await;
    bob.back_up().await;

    for name in ["bois", "dune", "mont"] {
        bob.add_friend(name).await;
    }
    bob.friends.retain(|name, _| !["alpes", "plaine"].contains(name));
    bob.spread_over(&["bois", "dune", "mont", "port", "colline"]);

    bob.set(&["lac"], Door::Closed);
    let reason = bob.open().await.ensure_repairable().unwrap_err().to_string();
    assert!(reason.starts_with("lac does not answer"), "{reason}");

    bob.set(&["lac"], Door::Open);
    bob.set(&["port"], Door::Failing);
    bob.fill().await;
    assert_eq!((bob.spread().tolerable_losses, bob.named()), (Some(-2), vec!["port"]));
    bob.set(&["port"], Door::Open);
    bob.fill().await;
    assert_eq!((bob.spread().tolerable_losses, bob.spread().needs_filling()), (Some(2), false));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_friend_that_drops_its_shares_is_named_and_only_a_full_one_is_not_waited_for_by_a_prune() {
    let mut bob = Circle::new().await;
    bob.set(&["lac"], Door::Closed);
    bob.back_up().await;
    let may_prune = async |bob: &Circle, slice| {
        let server = bob.open().await;
        server.prepare_writing(slice).await.unwrap();
        server.may_prune()
    };

    bob.set(&["lac"], Door::Dropping);
    assert!(!may_prune(&bob, Duration::ZERO).await);
    bob.fill().await;
    assert_eq!(bob.holder("lac").failure.as_ref().unwrap().ends, FailureEnds::ByAPerson);
    assert_eq!((bob.named(), bob.spread().is_filling), (vec!["lac"], false));

    bob.set(&["lac"], Door::Open);
    bob.lend("lac", 100_000);
    assert!(may_prune(&bob, FILL_SLICE).await);
    bob.lend("lac", 1 << 30);
    assert!(may_prune(&bob, FILL_SLICE).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_friend_that_evades_challenges_counts_as_lost_until_it_answers() {
    let mut bob = Circle::new().await;
    bob.back_up().await;

    bob.set(&["lac"], Door::Evading);
    for named in [&[][..], &["lac"]] {
        bob.audit().await;
        bob.fill().await;
        assert_eq!((bob.spread().tolerable_losses, &bob.named()[..]), (Some(1), named));
    }

    // How many challenges are left depends on which friends were read. The next backup refills an empty stock.
    while bob.challenges("lac") > 0 {
        bob.audit().await;
    }

    bob.set(&["lac"], Door::Open);
    bob.photo("second", 2, 1000);
    bob.back_up().await;
    assert_eq!(bob.spread().tolerable_losses, Some(1));
    bob.audit().await;
    assert_eq!((bob.spread().tolerable_losses, bob.holder("lac").unanswered_since), (Some(2), None));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_head_of_a_deleted_backup_is_not_adopted() {
    let mut bob = Circle::new().await;
    bob.back_up().await;

    let mut kept = files_below(&bob.vaults());
    kept.retain(|path, _| path.starts_with("lac"));
    let mut anew = Circle::over(bob.kit.clone(), &kept, BackupRecord::default()).await;
    // As after a clock that was ahead.
    let void = Some(clock() + 3_600_000);
    anew.record.spread.as_mut().unwrap().void_head = void;

    anew.photo("first", 1, 400_001);
    anew.back_up().await;
    assert!(anew.spread().head > void && anew.stored("port", "snapshots").len() == 1);
    anew.assert_restores().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_that_stays_is_no_reason_to_check_all_files_again_and_an_endless_list_is_not_read() {
    let mut bob = Circle::new().await;
    bob.back_up().await;

    let large = bob.stored("lac", "data").pop().unwrap();
    fs::write(&large, forged(&fs::read(&large).unwrap())).unwrap();
    let lac = bob.record.spread.as_mut().unwrap().holders.get_mut("lac").unwrap();

    lac.damaged.insert(format!("data/{}", super::name_of(&large)));
    bob.fill().await;
    bob.set(&["lac"], Door::Unchecking);
    bob.fill().await;
    let reason = &bob.holder("lac").failure.as_ref().unwrap().error;
    assert!(reason.contains("another friend") && bob.holder("lac").is_checked, "{reason}");

    for number in 0..1000_u32 {
        let name = BlobName::of(&number.to_be_bytes()).to_string();
        fs::write(bob.folder("port").join("keys").join(name), "x").unwrap();
    }
    bob.fill().await;
    assert_eq!(bob.holder("port").failure.as_ref().unwrap().error, "sends more than it was asked for");
}
