//! A home forms, agrees, restarts, and loses its leader.

use crate::harness::disk::{copy, put_back};
use crate::harness::*;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use thermidor_model::Outcome;
use thermidor_raft::{MembershipError, Node, ProposeError};
use tokio::time::Instant;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_agree_and_restart_with_the_same_state() {
    let machines = three(None).await;
    for (number, machine) in machines.iter().enumerate() {
        for round in 0..5 {
            commit(&machine.node, event(format!("{number}/{round}"))).await;
        }
    }

    let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();
    wait_for_same_states(&nodes).await;
    let before = state(&machines[0].node);
    assert_eq!(events(&before).len(), 15);

    // All members stop at once and start again.
    let mut down = Vec::new();
    for machine in machines {
        let address = machine.node.address();
        machine.node.shutdown().await;
        down.push((machine.dir, address));
    }

    let mut back = Vec::new();
    for (dir, address) in down {
        let node = start_at(dir.path().join("data"), address, None).await;
        back.push(Machine { dir, node });
    }

    let nodes: Vec<&Node> = back.iter().map(|m| &m.node).collect();
    commit(leader(&nodes).await, event("again")).await;
    wait_for_same_states(&nodes).await;
    let after = state(&back[0].node);
    assert!(events(&after).is_superset(&events(&before)) && events(&after).contains("again"));
    shut_down_all(back).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_asks_for_the_current_state_gets_what_it_has_not_applied_yet() {
    let machines = three(None).await;
    let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();

    let leader = leader(&nodes).await;
    let follower = nodes.iter().find(|node| node.id() != leader.id()).unwrap();
    for round in 0..30 {
        for node in [leader, follower] {
            let text = format!("{}/{round}", node.id());
            commit(leader, event(text.clone())).await;
            let current = node.current_state(deadline()).await.unwrap();
            assert!(
                events(&current).contains(&text),
                "{text} is agreed on, and {} does not know it",
                node.id()
            );
        }
    }
    shut_down_all(machines).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_dies_and_nothing_acknowledged_is_lost() {
    let machines = three(None).await;
    let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();
    let old = leader(&nodes).await;

    let stop = Arc::new(AtomicBool::new(false));
    let count = Arc::new(AtomicUsize::new(0));
    let more_are_acknowledged = || {
        let count = count.clone();
        let enough = count.load(Ordering::Relaxed) + 30;
        eventually("more proposals are acknowledged", move || count.load(Ordering::Relaxed) >= enough)
    };

    // Both followers write all the time.
    let survivors: Vec<Node> = nodes.iter().filter(|n| n.id() != old.id()).map(|n| (*n).clone()).collect();
    let writers: Vec<_> = survivors
        .iter()
        .map(|node| {
            let node = node.clone();
            let stop = stop.clone();
            let count = count.clone();
            tokio::spawn(async move {
                let mut acknowledged = BTreeSet::new();
                let mut unknown = 0;
                for round in 0.. {
                    if stop.load(Ordering::Relaxed) {
                        break;
                    }
                    let text = format!("{}/{round}", node.id());
                    match node.propose(event(text.clone()), deadline()).await {
                        Ok(_) => {
                            acknowledged.insert(text);
                            count.fetch_add(1, Ordering::Relaxed);
                        }
                        Err(ProposeError::Unknown(_)) => unknown += 1,
                        Err(e) => panic!("{e}"),
                    }
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                (acknowledged, unknown)
            })
        })
        .collect();

    // The leader stops in the middle of their writes.
    more_are_acknowledged().await;
    let died = old.id();
    old.shutdown().await;
    let rest: Vec<&Node> = survivors.iter().collect();
    let new = leader(&rest).await;
    assert_ne!(new.id(), died);
    commit(new, event("after")).await;
    more_are_acknowledged().await;

    stop.store(true, Ordering::Relaxed);
    let mut acknowledged = BTreeSet::from(["after".to_string()]);
    let mut unknown = 0;
    for writer in writers {
        let (texts, lost) = writer.await.unwrap();
        acknowledged.extend(texts);
        unknown += lost;
    }
    // Each writer waits for its answer, so at most one command of each has an unknown outcome.
    assert!(unknown <= 2, "{unknown}");

    wait_for_same_states(&rest).await;
    let there = events(&state(new));
    // The state contains only the last 500 events, so an early one may be missing rightly.
    let lost: Vec<_> = acknowledged.difference(&there).collect();
    assert!(lost.is_empty() || there.len() >= 490, "{lost:?}");

    let leadership = new.leadership().borrow().clone();
    assert!(leadership.is_me && leadership.since_boottime_ns > 0 && leadership.leader == Some(new.id()));
    for node in survivors {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_are_applied_once_although_the_leader_dies() {
    let machines = three(None).await;
    let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();
    let old = leader(&nodes).await;
    let survivors: Vec<&Node> = nodes.iter().copied().filter(|n| n.id() != old.id()).collect();

    // Many commands at once, so that some are in progress when the leader stops.
    let writers = survivors.iter().flat_map(|node| (0..8).map(|writer| ((*node).clone(), writer)));
    let writers: Vec<_> = writers
        .map(|(node, writer)| {
            tokio::spawn(async move {
                for round in 0..8 {
                    let order = event(format!("{}/{writer}/{round}", node.id()));
                    node.propose_once(order, deadline()).await.expect("an outcome");
                    tokio::time::sleep(Duration::from_millis(15)).await;
                }
            })
        })
        .collect();

    tokio::time::sleep(Duration::from_millis(60)).await;
    old.shutdown().await;
    for writer in writers {
        writer.await.unwrap();
    }

    wait_for_same_states(&survivors).await;
    let there = state(survivors[0]);
    let times = thermidor_model::testing::markers(&there).len();
    assert_eq!((times, events(&there).len()), (2 * 8 * 8, 2 * 8 * 8), "{:?}", there.events);
    shut_down_all(machines).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_learns_since_when_the_old_one_can_have_proven_nothing() {
    let machines = three(None).await;
    let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();
    let old = leader(&nodes).await;
    let survivors: Vec<&Node> = nodes.iter().copied().filter(|n| n.id() != old.id()).collect();

    let mut proven_ns = thermidor_host::clock::boottime_ns();
    old.read_index().await.unwrap();
    let prover = {
        let old = old.clone();
        tokio::spawn(async move {
            loop {
                let asked_ns = thermidor_host::clock::boottime_ns();
                match old.read_index().await.map(drop) {
                    Ok(()) => proven_ns = asked_ns,
                    Err(_) => return proven_ns,
                }
            }
        })
    };

    tokio::time::sleep(Duration::from_millis(300)).await;
    old.shutdown().await;
    let proven_ns = prover.await.unwrap();

    let new = leader(&survivors).await;
    let leadership = new.leadership().borrow().clone();
    eventually("it knows", || new.earlier_leaders_silent_since_ns(&leadership).is_some()).await;
    let quiet_ns = new.earlier_leaders_silent_since_ns(&leadership).unwrap();
    assert!(quiet_ns >= proven_ns, "{quiet_ns} is before {proven_ns}");

    let other = survivors.iter().find(|n| n.id() != new.id()).unwrap();
    assert_eq!(other.earlier_leaders_silent_since_ns(&leadership), None, "the leader alone knows");
    shut_down_all(machines).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quorum_commands_fail_with_the_reason() {
    let mut machines = three(None).await;
    let last = machines.pop().unwrap();
    shut_down_all(machines).await;

    let soon = Instant::now() + Duration::from_secs(3);
    let error = last.node.propose(event("alone"), soon).await.unwrap_err();
    assert!(matches!(error, ProposeError::NoLeader(_) | ProposeError::Unknown(_)), "{error}");
    assert!(last.node.read_index().await.is_err());
    assert!(!events(&state(&last.node)).contains("alone"));
    last.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_handed_over_without_an_election_and_without_a_failed_write() {
    // The timeouts are longer than the time for the transfer, so no voter can start an election meanwhile, and none
    // has run long enough to grant a vote.
    let machines = three_with(without_elections(), None).await;
    let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();
    let old = leader(&nodes).await;
    let to = nodes.iter().find(|n| n.id() != old.id()).unwrap();
    let term = old.leadership().borrow().term;

    let stop = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = nodes
        .iter()
        .map(|node| {
            let node = (*node).clone();
            let stop = stop.clone();
            tokio::spawn(async move {
                let mut written = 0;
                while !stop.load(Ordering::Relaxed) {
                    let outcome = node.propose(event(format!("{}/{written}", node.id())), deadline()).await;
                    assert_eq!(outcome, Ok(Outcome::Done));
                    written += 1;
                }
                written
            })
        })
        .collect();

    eventually("all write", || events(&state(old)).len() > 20).await;
    let before_any_election = Instant::now() + Duration::from_millis(4_500);
    old.transfer_leader(to.id(), before_any_election).await.unwrap();
    eventually("it leads", || to.leadership().borrow().is_me).await;
    to.read_index().await.unwrap();
    let leadership = to.leadership().borrow().clone();
    assert_eq!((leadership.term, leadership.by_election), (term + 1, false));

    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        assert!(writer.await.unwrap() > 0);
    }

    // The planner does this next if the old leader must lose its vote.
    assert_eq!(
        old.set_voters([to.id()].into(), deadline()).await,
        Err(MembershipError::NotLeader(Some(to.id())))
    );
    to.set_voters([to.id()].into(), deadline()).await.unwrap();
    commit(old, event("after")).await;
    wait_for_same_states(&nodes).await;
    assert_eq!(to.leadership().borrow().term, term + 1);
    shut_down_all(machines).await;
}

/// As after restoring a system image or a virtual machine's snapshot: log, state and vote are rolled back together.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_a_rolled_back_disk_gets_the_missing_entries() {
    for snapshot_interval in [None, Some(20)] {
        let mut machines = three(snapshot_interval).await;
        let third = machines.remove(2);
        let address = third.node.address();
        let data = third.data();
        let backup = third.dir.path().join("backup");
        third.node.shutdown().await;
        copy(&data, &backup);

        let node = start_at(data.clone(), address, snapshot_interval).await;
        for number in 0..60 {
            commit(&machines[0].node, event(format!("since {number}"))).await;
        }
        eventually("it has all", || events(&state(&node)).contains("since 59")).await;
        node.shutdown().await;
        put_back(&backup, &data);

        let node = start_at(data, address, snapshot_interval).await;
        commit(&machines[1].node, event("after it returned")).await;
        eventually("it has all again", || events(&state(&node)).contains("after it returned")).await;
        wait_for_same_states(&[&machines[0].node, &machines[1].node, &node]).await;

        // Its vote counts again: the home works with it and one other member.
        machines.remove(1).node.shutdown().await;
        let current_leader = leader(&[&machines[0].node, &node]).await;
        commit(current_leader, event("with two")).await;
        node.shutdown().await;
        shut_down_all(machines).await;
    }
}

/// A home of two. A started member knows the state of its last snapshot, so the first one waits until it has the other's
/// address.
async fn two(snapshot_interval: Option<u64>) -> (Machine, Machine) {
    let first = new_home(snapshot_interval).await;
    let second = add(&first.node, "bureau", false, snapshot_interval).await;
    let second_address = second.node.address();
    eventually("it is known where the other listens", || {
        state(&first.node).members[&second.node.id()].address == second_address
    })
    .await;
    (first, second)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_voter_does_not_lead_with_a_rolled_back_disk() {
    let frequent_snapshots = Some(5);
    let (first, second) = two(frequent_snapshots).await;
    let address = first.node.address();
    let data = first.data();
    for number in 0..20 {
        commit(&first.node, event(format!("before {number}"))).await;
    }

    let backup = first.dir.path().join("backup");
    first.node.shutdown().await;
    copy(&data, &backup);

    // Restarted with an unchanged disk, it leads.
    let node = start_at(data.clone(), address, frequent_snapshots).await;
    commit(&node, event("since then")).await;
    eventually("the other has it", || events(&state(&second.node)).contains("since then")).await;
    node.shutdown().await;
    put_back(&backup, &data);

    let node = start_at(data, address, frequent_snapshots).await;
    eventually("it reports why it does not lead", || node.rolled_back_disk_warning().is_some()).await;
    assert!(
        node.rolled_back_disk_warning().unwrap().text.contains("bureau"),
        "{:?}",
        node.rolled_back_disk_warning()
    );

    eventually("the other one reports it too", || second.node.rolled_back_disk_warning().is_some()).await;
    assert!(
        second.node.rolled_back_disk_warning().unwrap().text.contains("salon's disk"),
        "{:?}",
        second.node.rolled_back_disk_warning()
    );
    assert!(!node.leadership().borrow().is_me);
    assert!(events(&state(&second.node)).contains("since then"));
    node.shutdown().await;
    shut_down_all(vec![second]).await;
}

/// The other member was off when the old disk returned, so this is noticed only later. Its log must be kept.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_voter_stops_leading_once_a_returning_member_knows_more() {
    let frequent_snapshots = Some(5);
    let (first, second) = two(frequent_snapshots).await;
    let address = first.node.address();
    let data = first.data();
    let second_address = second.node.address();
    let second_data = second.data();

    for number in 0..20 {
        commit(&first.node, event(format!("before {number}"))).await;
    }

    let backup = first.dir.path().join("backup");
    first.node.shutdown().await;
    copy(&data, &backup);

    let node = start_at(data.clone(), address, frequent_snapshots).await;
    for number in 0..5 {
        commit(&node, event(format!("since {number}"))).await;
    }
    eventually("the other has it", || events(&state(&second.node)).contains("since 4")).await;
    // A member writes down that an entry is valid together with the next one.
    commit(&node, event("the last")).await;
    eventually("the other has that too", || events(&state(&second.node)).contains("the last")).await;

    second.node.shutdown().await;
    node.shutdown().await;
    put_back(&backup, &data);

    // It leads alone, twice, and its log grows longer than the other's.
    for start in 0..2 {
        let node = start_at(data.clone(), address, frequent_snapshots).await;
        for number in 0..20 {
            commit(&node, event(format!("alone {start}/{number}"))).await;
        }
        node.shutdown().await;
    }

    let node = start_at(data.clone(), address, frequent_snapshots).await;
    commit(&node, event("alone")).await;
    let returned = start_at(second_data, second_address, frequent_snapshots).await;
    eventually("it stops", || node.leadership().borrow().failed.is_some()).await;
    assert!(
        node.rolled_back_disk_warning().unwrap().text.contains("bureau"),
        "{:?}",
        node.rolled_back_disk_warning()
    );
    node.shutdown().await;

    let node = start_at(data, address, frequent_snapshots).await;
    eventually("it reports why it does not lead", || node.rolled_back_disk_warning().is_some()).await;
    assert!(!node.leadership().borrow().is_me);
    let kept = events(&state(&returned));
    assert!(kept.contains("since 4") && !kept.iter().any(|text| text.starts_with("alone")), "{kept:?}");
    node.shutdown().await;
    returned.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_off_gets_the_log_of_the_only_voter() {
    let (mut first, second) = two(None).await;
    let second_address = second.node.address();
    let second_data = second.data();
    second.node.shutdown().await;

    for start in 0..2 {
        first = restart(first).await;
        commit(&first.node, event(format!("alone {start}"))).await;
    }

    let returned = start_at(second_data, second_address, None).await;
    eventually("it has all", || events(&state(&returned)).contains("alone 1")).await;
    commit(&first.node, event("together")).await;
    eventually("it has that too", || events(&state(&returned)).contains("together")).await;

    // What it got since does not count against the voter's next start.
    let first = restart(first).await;
    commit(&first.node, event("again")).await;
    assert_eq!(first.node.rolled_back_disk_warning(), None);
    returned.shutdown().await;
    shut_down_all(vec![first]).await;
}

/// The vote had moved to the second member, and the first one's disk is from before that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_possible_leaders_the_one_with_the_older_disk_stops() {
    let frequent_snapshots = Some(5);
    let (first, second) = two(frequent_snapshots).await;
    let address = first.node.address();
    let data = first.data();
    let second_address = second.node.address();
    let second_data = second.data();

    for number in 0..10 {
        commit(&first.node, event(format!("before {number}"))).await;
    }

    let backup = first.dir.path().join("backup");
    first.node.shutdown().await;
    copy(&data, &backup);

    let node = start_at(data.clone(), address, frequent_snapshots).await;
    commit(&node, event("again")).await;
    node.set_voters([1, 2].into(), deadline()).await.unwrap_err();
    let third = add(&node, "cave", true, frequent_snapshots).await;
    node.set_voters([1, 2, 3].into(), deadline()).await.unwrap();
    make_leader(&second.node, &[&node, &second.node, &third.node]).await;
    second.node.set_voters([2].into(), deadline()).await.unwrap();
    commit(&second.node, event("since then")).await;

    for node in [&node, &third.node, &second.node] {
        node.shutdown().await;
    }
    put_back(&backup, &data);

    let old = start_at(data, address, frequent_snapshots).await;
    for number in 0..40 {
        commit(&old, event(format!("alone {number}"))).await;
    }

    let newer = start_at(second_data, second_address, frequent_snapshots).await;
    eventually("the old one stops", || old.leadership().borrow().failed.is_some()).await;
    eventually("the newer one leads", || newer.leadership().borrow().is_me).await;
    commit(&newer, event("with the newer state")).await;
    assert!(events(&state(&newer)).contains("since then"));
    old.shutdown().await;
    newer.shutdown().await;
}
