//! The disk of one of three voters is put back, and the only other copy of an entry is on a voter that is away.

use crate::harness::disk::{copy, put_back};
use crate::harness::*;
use std::path::PathBuf;
use std::time::Duration;
use thermidor_raft::Node;
use tokio::time::sleep;

/// Three voters, all off. The first two have committed "acknowledged" without the third. Also returns a copy of the
/// second one's disk from before that.
async fn after_a_write_by_two(snapshot_interval: Option<u64>) -> (Vec<Machine>, PathBuf) {
    let mut machines = three(snapshot_interval).await;
    wait_for_addresses(&machines).await;
    // Each member writes the addresses to its disk meanwhile.
    let all: Vec<&Node> = machines.iter().map(|m| &m.node).collect();
    write(&all, "before").await;
    wait_for_same_states(&all).await;

    machines[2].node.shutdown().await;
    machines[1].node.shutdown().await;
    let backup = machines[1].dir.path().join("backup");
    copy(&machines[1].data(), &backup);
    machines[1].node = switch_on(&machines[1], snapshot_interval).await;

    let two = [&machines[0].node, &machines[1].node];
    write(&two, "acknowledged").await;
    // A member writes down that an entry is valid together with the next one.
    write(&two, "the last").await;
    wait_for_same_states(&two).await;
    for node in two {
        node.shutdown().await;
    }
    (machines, backup)
}

async fn switch_on(machine: &Machine, snapshot_interval: Option<u64>) -> Node {
    start_at(machine.data(), machine.node.address(), snapshot_interval).await
}

async fn write(among: &[&Node], text: &str) {
    leader(among).await.propose_once(event(text), deadline()).await.expect("an outcome");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_majority_stops_when_the_voter_that_knows_more_returns() {
    // With frequent snapshots the returning voter would be sent one of those, and no entries.
    for snapshot_interval in [None, Some(5)] {
        let (machines, backup) = after_a_write_by_two(snapshot_interval).await;
        put_back(&backup, &machines[1].data());
        let second = switch_on(&machines[1], snapshot_interval).await;
        let third = switch_on(&machines[2], snapshot_interval).await;

        for number in 0..20 {
            write(&[&second, &third], &format!("apart {number}")).await;
        }
        wait_for_same_states(&[&second, &third]).await;

        let first = switch_on(&machines[0], snapshot_interval).await;
        let has_stopped = |node: &Node| node.leadership().borrow().failed.is_some();
        eventually("both stop", || has_stopped(&second) && has_stopped(&third)).await;
        sleep(Duration::from_millis(timing().election_max_ms + 500)).await;

        for (node, expected) in [(&first, [true, false]), (&second, [false, true]), (&third, [false, true])] {
            let kept = events(&state(node));
            assert_eq!(["acknowledged", "apart 0"].map(|text| kept.contains(text)), expected);
            assert!(node.rolled_back_disk_warning().is_some_and(|it| it.text.contains("two halves")));
        }

        for node in [first, second, third] {
            node.shutdown().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_majority_that_has_heard_of_a_newer_log_waits_for_it() {
    let (machines, backup) = after_a_write_by_two(None).await;
    put_back(&backup, &machines[1].data());
    let first = switch_on(&machines[0], None).await;
    let second = switch_on(&machines[1], None).await;
    let third = switch_on(&machines[2], None).await;

    // It goes away after it has answered, but before anybody may vote.
    sleep(Duration::from_millis(timing().election_min_ms)).await;
    first.shutdown().await;
    sleep(Duration::from_millis(timing().election_max_ms * 3)).await;

    let first = switch_on(&machines[0], None).await;
    let all = [&first, &second, &third];
    write(&all, "together").await;
    wait_for_same_states(&all).await;
    for node in all {
        assert!(events(&state(node)).contains("acknowledged"));
        assert_eq!(node.rolled_back_disk_warning(), None);
    }

    for node in all {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_power_cut_two_voters_go_on_and_the_third_follows_later() {
    let (machines, _) = after_a_write_by_two(None).await;
    let second = switch_on(&machines[1], None).await;
    let third = switch_on(&machines[2], None).await;
    write(&[&second, &third], "without the first").await;

    let first = switch_on(&machines[0], None).await;
    let all = [&first, &second, &third];
    write(&all, "together").await;
    wait_for_same_states(&all).await;
    for node in all {
        assert!(events(&state(node)).contains("acknowledged"));
        assert_eq!(node.rolled_back_disk_warning(), None);
    }

    for node in all {
        node.shutdown().await;
    }
}
