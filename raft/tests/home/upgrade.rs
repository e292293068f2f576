//! A home switches to its next version as a whole.

use crate::harness::*;
use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;
use thermidor_model::NodeId;
use thermidor_model::state::FORMAT;
use thermidor_raft::version::{self, Version, VersionFile};
use thermidor_raft::{CallError, HomeClient, Node, ProposeError, StartOptions};
use tokio::time::Instant;

const OLD: Version = Version { format: FORMAT, round: 0 };
const NEW: Version = Version { format: FORMAT, round: 1 };

async fn switch(machine: Machine, version: Version, participants: &[NodeId]) -> Machine {
    machine.node.shutdown().await;
    let participants = participants.iter().copied().collect();
    VersionFile { version, participants }.write(&machine.data()).unwrap();
    let node = start_at(machine.data(), machine.node.address(), None).await;
    Machine { dir: machine.dir, node }
}

async fn switch_all(machines: Vec<Machine>, version: Version, participants: &[NodeId]) -> Vec<Machine> {
    let mut switched = Vec::new();
    for machine in machines {
        switched.push(switch(machine, version, participants).await);
    }
    switched
}

fn nodes(machines: &[Machine]) -> Vec<&Node> {
    machines.iter().map(|machine| &machine.node).collect()
}

async fn begin(machines: &[Machine]) {
    nodes(machines).into_iter().for_each(Node::set_ready_to_begin);
    eventually("all have begun", || nodes(machines).into_iter().all(Node::has_begun)).await;
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trial_that_one_member_fails_changes_nothing() {
    let machines = three(None).await;
    commit(&machines[0].node, event("before")).await;
    let before = state(&machines[0].node);

    let machines = switch_all(machines, NEW, &[1, 2, 3]).await;
    nodes(&machines[..2]).into_iter().for_each(Node::set_ready_to_begin);
    let leads = &machines[0].node;
    make_leader(leads, &nodes(&machines)).await;

    // With this its switcher begins to go back.
    VersionFile::remove(&machines[0].data()).unwrap();
    let refused = leads.propose(event("on trial"), soon()).await;
    assert!(matches!(refused, Err(ProposeError::NoLeader(_))), "{refused:?}");
    assert!(matches!(leads.call_leader("echo", Bytes::new(), soon()).await, Err(CallError::Unreachable(_))));
    assert!(matches!(leads.call(3, "echo", Bytes::new(), TIMEOUT).await, Err(CallError::Failed(_))));
    for machine in &machines {
        assert!(!machine.node.has_begun());
        assert_eq!(version::committed_version(&machine.data()).unwrap(), OLD);
    }
    assert_eq!(version::rehearse(&machines[0].data()).unwrap(), *before);

    let machines = switch_all(machines, OLD, &[]).await;
    assert_eq!(state(leader(&nodes(&machines)).await), before);
    commit(&machines[2].node, event("back")).await;
    wait_for_same_states(&nodes(&machines)).await;
    shut_down_all(machines).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_the_begin_a_machine_can_join_and_none_can_go_back() {
    let machines = three(None).await;
    commit(&machines[0].node, event("before")).await;
    let mut machines = switch_all(machines, NEW, &[1, 2, 3]).await;
    begin(&machines).await;
    commit(&machines[1].node, event("after")).await;

    machines.push(add(&machines[0].node, "cave", false, None).await);
    wait_for_same_states(&nodes(&machines)).await;
    assert_eq!(events(&state(&machines[3].node)), ["before", "after"].map(String::from).into());

    let data = machines[2].data();
    assert_eq!(version::committed_version(&data).unwrap(), NEW);
    machines[2].node.shutdown().await;
    VersionFile::remove(&data).unwrap();
    let options = StartOptions {
        data,
        listen: any(),
        advertise: None,
        handlers: handlers("old"),
        snapshot_interval: None,
    };
    let refusal = Node::start(options).await.err().unwrap();
    let cause = std::error::Error::source(&refusal).unwrap().to_string();
    assert!(cause.ends_with("install the newer thermidor"), "{cause}");
    shut_down_all(machines).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_former_leader_returns_two_versions_late_and_hears_only_the_upgrade() {
    let mut machines = three(None).await;

    let off = machines.remove(0);
    off.node.shutdown().await;
    let newest = NEW.next(FORMAT);
    for version in [NEW, newest] {
        machines = switch_all(machines, version, &[2, 3]).await;
        begin(&machines).await;
        commit(&machines[0].node, event(version.to_string())).await;
    }

    let back = restart(off).await;
    let leads = leader(&nodes(&machines)).await;
    eventually("it is known to be older", || leads.older_members() == [1].into()).await;
    assert!(matches!(back.node.propose(event("old"), soon()).await, Err(ProposeError::NoLeader(_))));
    assert!(matches!(back.node.call(2, "echo", Bytes::new(), TIMEOUT).await, Err(CallError::Failed(_))));
    assert_eq!(events(&state(&back.node)), BTreeSet::new());
    let client = HomeClient::open(&back.data()).unwrap();
    assert!(client.call_leader("echo", Bytes::new(), soon()).await.is_err(), "its guard gets no lease");

    let standing = client.standing(2, deadline()).await.unwrap().unwrap();
    assert_eq!((standing.version, standing.has_begun), (newest, true));
    assert!(leads.call(1, "upgrade", Bytes::new(), TIMEOUT).await.is_ok());

    machines.push(switch(back, newest, &[]).await);
    begin(&machines).await;
    wait_for_same_states(&nodes(&machines)).await;
    eventually("none is older", || nodes(&machines).iter().all(|node| node.older_members().is_empty())).await;
    shut_down_all(machines).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_only_voter_whose_disk_is_put_back_to_before_an_upgrade_does_not_lead() {
    let voter = new_home(None).await;
    let other = add(&voter.node, "bureau", false, None).await;
    wait_for_same_states(&[&voter.node, &other.node]).await;

    voter.node.shutdown().await;
    let data = voter.data();
    let image = voter.dir.path().join("image");
    assert!(Command::new("cp").arg("-a").args([&data, &image]).status().unwrap().success());

    let mut machines = switch_all(vec![voter, other], NEW, &[1, 2]).await;
    begin(&machines).await;

    let voter = machines.remove(0);
    voter.node.shutdown().await;
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&image, &data).unwrap();

    machines.push(restart(voter).await);
    eventually("it refuses to lead", || machines[1].node.rolled_back_disk_warning().is_some()).await;
    shut_down_all(machines).await;
}

/// All members crash around the moment of the `Begin`. Each then goes back unless its own disk forbids that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crashes_at_the_begin_lose_nothing_and_leave_one_version() {
    let mut machines = three(None).await;
    let mut random = StdRng::seed_from_u64(82);
    let mut present = OLD;
    let mut acknowledged = BTreeSet::new();
    for attempt in 0..3 {
        commit(&machines[attempt].node, event(attempt.to_string())).await;
        acknowledged.insert(attempt.to_string());

        let next = present.next(FORMAT);
        machines = switch_all(machines, next, &[1, 2, 3]).await;
        leader(&nodes(&machines)).await;
        nodes(&machines).into_iter().for_each(Node::set_ready_to_begin);
        tokio::time::sleep(Duration::from_millis(random.random_range(0..120))).await;
        futures::future::join_all(nodes(&machines).into_iter().map(Node::shutdown)).await;

        let is_committed = |machines: &[Machine]| {
            machines.iter().any(|it| version::committed_version(&it.data()).unwrap() == next)
        };
        if !is_committed(&machines) {
            machines = switch_all(machines, present, &[]).await;
            // An old leader may find the `Begin` in its log, and commit it.
            let until = deadline();
            while machines[0].node.propose(event("maybe"), soon()).await.is_err() && !is_committed(&machines)
            {
                assert!(Instant::now() < until, "neither version goes on");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }

        if is_committed(&machines) {
            present = next;
            machines = switch_all(machines, next, &[]).await;
            begin(&machines).await;
        }

        commit(&machines[0].node, event("maybe")).await;
        wait_for_same_states(&nodes(&machines)).await;
        assert!(events(&state(&machines[0].node)).is_superset(&acknowledged));
    }
    shut_down_all(machines).await;
}
