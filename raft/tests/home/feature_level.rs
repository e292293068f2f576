//! A home is upgraded one member after another.

use crate::harness::*;
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_model::state::FEATURE_LEVEL;
use thermidor_model::timing::Timing;
use thermidor_raft::{FEATURE_LEVEL_LIMIT_FILE, JoinError, Node};

/// The next version, which does not exist yet.
const NEXT: u32 = FEATURE_LEVEL + 1;

async fn upgrade(machine: Machine) -> Machine {
    let address = machine.node.address();
    machine.node.shutdown().await;
    let node = start_with(machine.data(), address, None, Some(NEXT)).await;
    Machine { dir: machine.dir, node }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_feature_level_rises_once_every_member_is_upgraded() {
    let mut machines = three(None).await;
    let mut upgraded = BTreeSet::new();
    // The last one to be upgraded is on trial at first.
    let limit = machines[2].data().join(FEATURE_LEVEL_LIMIT_FILE);
    std::fs::write(&limit, FEATURE_LEVEL.to_string()).unwrap();
    for place in [1, 0, 2] {
        let machine = upgrade(machines.remove(place)).await;
        upgraded.insert(machine.node.id());
        machines.insert(place, machine);
        let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();
        if upgraded.len() == 3 {
            let (next, on_trial) = (nodes[0], nodes[2].id());
            make_leader(next, &nodes).await;
            eventually("one is on trial", || next.older_members() == [on_trial].into()).await;
            assert!(nodes.iter().all(|n| state(n).feature_level == FEATURE_LEVEL));
            std::fs::remove_file(&limit).unwrap();
            eventually("all are upgraded", || nodes.iter().all(|n| state(n).feature_level == NEXT)).await;
            same_states(&nodes).await;
            eventually("none is older", || nodes.iter().all(|n| n.older_members().is_empty())).await;
            break;
        }
        // An upgraded member leads, and names the others.
        let next = machine_of(&machines, &upgraded);
        make_leader(next, &nodes).await;
        let others: BTreeSet<u64> = (1..=3).filter(|id| !upgraded.contains(id)).collect();
        eventually("the older members are known", || next.older_members() == others).await;
        done(next, event(format!("{} upgraded", upgraded.len()))).await;
        assert!(nodes.iter().all(|n| state(n).feature_level == FEATURE_LEVEL));
    }

    let token = machines[0].node.invite(PATIENCE).await.unwrap();
    let refused = try_join(&token.text(), "cave", false).await.unwrap_err();
    assert!(matches!(&refused, JoinError::Refused(why) if why.contains("older version")), "{refused}");
    shut_all(machines).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_off_during_an_upgrade_follows_the_home_when_it_returns() {
    let mut machines = three_with(Timing { forget_after_ms: 5000, ..timing() }, None).await;
    let off = machines.pop().unwrap();
    let (id, address) = (off.node.id(), off.node.address());
    // It has no vote, like a radiator in summer.
    make_leader(&machines[0].node, &[&machines[0].node, &machines[1].node, &off.node]).await;
    machines[0].node.set_voters([machines[0].node.id()].into(), deadline()).await.unwrap();
    off.node.shutdown().await;
    for place in [1, 0] {
        let machine = upgrade(machines.remove(place)).await;
        machines.insert(place, machine);
    }
    leader(&[&machines[0].node, &machines[1].node]).await;
    // It counts as gone after 5 s. The leader asks every 5 s, and waits 2 s for answers.
    tokio::time::sleep(Duration::from_secs(13)).await;
    assert_eq!(state(&machines[0].node).feature_level, FEATURE_LEVEL);

    let back = Machine { node: start_with(off.data(), address, None, None).await, dir: off.dir };
    let leads = leader(&[&machines[0].node, &machines[1].node]).await;
    eventually("it is known to be older", || leads.older_members() == [id].into()).await;
    done(leads, event("it is back".to_string())).await;
    same_states(&[leads, &back.node]).await;
    machines.push(upgrade(back).await);
    eventually("all are upgraded", || machines.iter().all(|m| state(&m.node).feature_level == NEXT)).await;
    shut_all(machines).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_stays_in_redb_for_as_long_as_the_previous_version_may_be_put_back() {
    let dir = initialised(timing());
    let data = dir.path().join("data");
    let (file, limit) = (data.join("raft/log"), data.join(FEATURE_LEVEL_LIMIT_FILE));
    std::fs::write(&limit, "6").unwrap();
    // The previous version, the new one on trial, and the previous one again.
    for level in [Some(6), None, Some(6)] {
        let node = start_with(data.clone(), any(), None, level).await;
        done(&node, event(format!("{level:?}"))).await;
        node.shutdown().await;
        assert!(!file.exists());
    }
    std::fs::remove_file(&limit).unwrap();
    let node = start_with(data.clone(), any(), None, None).await;
    eventually("the log is converted", || file.exists()).await;
    done(&node, event("converted")).await;
    let events = state(&node).events.clone();
    node.shutdown().await;
    let node = start_with(data, any(), None, None).await;
    eventually("nothing is lost", || events.iter().all(|event| state(&node).events.contains(event))).await;
    node.shutdown().await;
}

fn machine_of<'a>(machines: &'a [Machine], upgraded: &BTreeSet<u64>) -> &'a Node {
    let is_upgraded = |machine: &&Machine| upgraded.contains(&machine.node.id());
    &machines.iter().find(is_upgraded).expect("one is upgraded").node
}
