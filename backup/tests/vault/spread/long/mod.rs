//! The tests of spread backups that run in the tier `long`: friends that are replaced, full, old or rolled back, and kills.

mod kills;

use super::circle::{Circle, FIVE, FOLDER, files_below};
use super::name_of;
use crate::fixture::send_request;
use std::fs;
use thermidor_model::backup::FailureEnds;

#[tokio::test(flavor = "multi_thread")]
async fn three_friends_are_replaced_at_once_from_the_shares_of_the_former_ones() {
    let mut bob = Circle::new().await;
    bob.back_up().await;

    let new = ["bois", "dune", "mont"];
    for name in new {
        bob.add_friend(name).await;
    }
    bob.spread_over(&["bois", "plaine", "dune", "port", "mont"]);
    assert_eq!(bob.spread().tolerable_losses, Some(-1));

    bob.fill().await;
    assert_eq!((bob.spread().tolerable_losses, bob.spread().needs_filling()), (Some(2), false));

    bob.only(&new);
    bob.assert_restores().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_friend_that_shows_an_older_state_is_named_and_all_of_them_stop_the_backups() {
    let mut bob = Circle::new().await;
    bob.back_up().await;
    let earlier = files_below(&bob.vaults());
    bob.photo("second", 2, 100_000);
    bob.back_up().await;

    let mut mixed = files_below(&bob.vaults());
    mixed.retain(|path, _| !path.starts_with("port"));
    mixed.extend(earlier.clone().into_iter().filter(|(path, _)| path.starts_with("port")));

    let mut one = Circle::over(bob.kit.clone(), &mixed, bob.record.clone()).await;
    one.fill().await;
    assert_eq!((one.named(), one.spread().needs_filling()), (vec!["port"], false));

    let mut all = Circle::over(bob.kit.clone(), &earlier, bob.record.clone()).await;
    all.photo("third", 3, 10);
    let reason = all.try_backup().await.unwrap();
    assert!(reason.contains("it was rolled back"), "{reason}");
    assert!(files_below(&all.vaults()) == earlier);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_full_friend_is_left_out_and_two_use_up_the_quota() {
    let mut bob = Circle::new().await;
    bob.lend("port", 100_000);
    bob.back_up().await;

    let failure = bob.holder("port").failure.clone().unwrap();
    assert!(
        failure.ends == FailureEnds::ByAPerson && failure.error.starts_with("has no room left"),
        "{failure:?}"
    );
    assert_eq!((bob.spread().tolerable_losses, bob.stored("port", "snapshots").len()), (Some(1), 0));

    bob.lend("lac", 200_000);
    bob.photo("second", 2, 400_000);
    bob.try_backup().await.unwrap();
    assert!(bob.record.failure.as_ref().unwrap().quota_used, "{:?}", bob.record.failure);

    FIVE.iter().for_each(|friend| bob.lend(friend, 1 << 30));
    bob.back_up().await;
    assert_eq!(
        (bob.spread().tolerable_losses, bob.spread().needs_filling(), bob.named().len()),
        (Some(2), false, 0)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn proofs_read_from_all_friends_in_turn() {
    let mut bob = Circle::new().await;
    bob.back_up().await;

    let server = bob.open().await;
    let large = bob.stored("lac", "data").pop().unwrap();
    for _ in 0..30 {
        assert_eq!(
            send_request(server.at(), "GET", &format!("/bob/{FOLDER}/data/{}", name_of(&large)), &[], b"")
                .await
                .status,
            200
        );
    }

    let shares: Vec<usize> = bob.friends.values().map(|friend| *friend.served.lock() / 133_000).collect();
    assert!(shares.iter().all(|count| *count > 0) && shares.iter().sum::<usize>() <= 3 * 32, "{shares:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pack_that_three_friends_have_lost_is_reported_and_a_repair_sends_it_again() {
    let mut bob = Circle::new().await;
    bob.back_up().await;

    for friend in &FIVE[..3] {
        fs::remove_file(bob.stored(friend, "data").pop().unwrap()).unwrap();
    }

    let reason = bob.try_backup().await.unwrap();
    assert!(reason.contains("`thermidor backup repair photos --at spread`"), "{reason}");
    assert_eq!((bob.spread().tolerable_losses, bob.named()), (Some(-1), vec!["alpes", "lac", "plaine"]));

    assert_eq!(bob.repair().await, None);
    assert_eq!((bob.spread().tolerable_losses, bob.spread().needs_filling()), (Some(2), false));
    bob.assert_restores().await;
}
