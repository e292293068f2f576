//! A leader tells a time without a majority from an ordinary election.

use crate::harness::slow_link::three_slow;
use crate::harness::*;
use std::time::Duration;
use thermidor_model::lease::Connectivity;
use thermidor_raft::Node;

fn connectivity(node: &Node) -> Connectivity {
    let leadership = node.leadership().borrow().clone();
    node.connectivity(&leadership)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_majority_is_cut_off_and_the_next_majority_begins_with_a_grace() {
    let members = three_slow(100 << 20).await;
    let nodes: Vec<&Node> = members.iter().map(|member| member.node()).collect();
    let any_is = |wanted| nodes.iter().any(|node| connectivity(node) == wanted);
    eventually("a steady leader", || any_is(Connectivity::Steady)).await;

    for member in &members {
        member.set_delay(Duration::from_secs(4)).await;
    }
    eventually("nobody may plan", || nodes.iter().all(|node| !connectivity(node).may_plan())).await;
    tokio::time::sleep(Duration::from_secs(3)).await;

    for member in &members {
        member.set_delay(Duration::ZERO).await;
    }
    eventually("the grace", || any_is(Connectivity::Grace)).await;
    eventually("the end of the grace", || any_is(Connectivity::Steady)).await;

    for node in nodes {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_elected_after_a_blackout_learns_of_it_from_the_voters() {
    let members = three_slow(100 << 20).await;
    let nodes: Vec<&Node> = members.iter().map(|member| member.node()).collect();
    let old = leader(&nodes).await;

    for member in &members {
        member.set_delay(Duration::from_secs(4)).await;
    }
    old.shutdown().await;

    tokio::time::sleep(Duration::from_secs(3)).await;
    for member in &members {
        member.set_delay(Duration::ZERO).await;
    }

    let survivors: Vec<&Node> = nodes.iter().copied().filter(|node| node.id() != old.id()).collect();
    let planning = || survivors.iter().map(|node| connectivity(node)).find(|it| it.may_plan());
    eventually("a leader that may plan", || planning().is_some()).await;
    assert_ne!(planning(), Some(Connectivity::Steady));

    for node in survivors {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_death_of_the_leader_is_no_blackout() {
    // Its elections take seconds, and so would a blackout.
    let machines = three(None).await;
    let nodes: Vec<&Node> = machines.iter().map(|machine| &machine.node).collect();
    let old = leader(&nodes).await;
    old.shutdown().await;

    let survivors: Vec<&Node> = nodes.iter().copied().filter(|node| node.id() != old.id()).collect();
    let new = leader(&survivors).await;
    eventually("the voters' answers", || connectivity(new).may_plan()).await;
    assert_ne!(connectivity(new), Connectivity::Grace);
    shut_down_all(machines).await;
}
