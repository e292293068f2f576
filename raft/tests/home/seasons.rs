//! Three members leave and return in every order, and the whole home loses its power after each step.

use crate::harness::disk::{Disk, copy, put_back};
use crate::harness::*;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;
use thermidor_model::NodeId;
use thermidor_model::name::HomeName;
use thermidor_model::timing::Timing;
use thermidor_raft::{InitOptions, JoinOptions, Node, init, join};

const ORDERS: [[NodeId; 3]; 6] = [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]];

#[derive(Default)]
struct Home {
    machines: BTreeMap<NodeId, (Disk, SocketAddr)>,
    on: BTreeMap<NodeId, Node>,
    acknowledged: BTreeSet<String>,
}

impl Home {
    /// Each home has an IP address of its own, so that nothing takes the port of a member that is off.
    async fn of_three(number: u8) -> Self {
        let mut home = Self::default();
        init_logging();

        for (id, who) in (1..).zip(["salon", "bureau", "cave"].map(name)) {
            let disk = Disk::new();
            let listen = SocketAddr::from(([127, 65, 0, number], 17_470 + id as u16));
            let data = disk.data();
            let advertise = Some(listen);
            if let Some(first) = home.on.get(&1) {
                let token = first.invite(Duration::from_secs(600)).await.unwrap().text();
                join(&JoinOptions { data, token, name: who, listen, advertise, witness: false })
                    .await
                    .unwrap();
            } else {
                let home = HomeName::new("maison").unwrap();
                let timing = Timing::default().slower(3);
                init(&InitOptions { data, home, radiator: who, listen, advertise, timing }).unwrap();
            }
            home.machines.insert(id, (disk, listen));
            home.switch_on(id).await;
        }

        home.set_voters(&[1, 2, 3]).await;
        wait_for_same_states(&home.nodes()).await;
        home
    }

    fn nodes(&self) -> Vec<&Node> {
        self.on.values().collect()
    }

    async fn switch_off(&mut self, id: NodeId) {
        let disk = &self.machines[&id].0;
        disk.cut_power();
        self.on.remove(&id).unwrap().shutdown().await;
        disk.mount_again();
    }

    async fn switch_on(&mut self, id: NodeId) {
        let (disk, address) = &self.machines[&id];
        self.on.insert(id, start_at(disk.data(), *address, None).await);
    }

    async fn set_voters(&self, voters: &[NodeId]) {
        change_members(&self.nodes(), |it| it.set_voters(voters.iter().copied().collect(), deadline())).await;
        eventually("a voter leads", || voters.iter().any(|id| self.on[id].leadership().borrow().is_me)).await;
    }

    async fn restart(&mut self) {
        let ids: Vec<NodeId> = self.on.keys().copied().collect();
        ids.iter().for_each(|id| self.machines[id].0.cut_power());
        for id in &ids {
            self.switch_off(*id).await;
        }
        for id in ids {
            self.switch_on(id).await;
        }
    }

    async fn restart_and_write(&mut self) {
        self.restart().await;
        let text = self.acknowledged.len().to_string();
        let leads = leader(&self.nodes()).await.clone();
        assert_eq!(events(&state(&leads)), self.acknowledged);
        leads.propose_once(event(text.clone()), deadline()).await.unwrap();
        self.acknowledged.insert(text);
    }
}

async fn run_year(number: u8, [first, second, last]: [NodeId; 3], returning: [NodeId; 3]) {
    let mut home = Home::of_three(number).await;

    // The members leave one by one.
    home.switch_off(first).await;
    home.restart_and_write().await;
    // In half of the orders the second one has the vote, and hands it over at its shutdown.
    home.set_voters(&[second.min(last)]).await;
    home.restart_and_write().await;
    home.set_voters(&[last]).await;
    home.switch_off(second).await;
    home.restart_and_write().await;
    home.switch_off(last).await;

    // They return in the given order. Nothing can be written before the only voter is back.
    for id in returning {
        home.switch_on(id).await;
        if home.on.contains_key(&last) {
            home.restart_and_write().await;
        } else {
            home.restart().await;
            let soon = tokio::time::Instant::now() + Duration::from_secs(3);
            assert!(home.on[&id].propose(event("without the voter"), soon).await.is_err());
        }
    }

    home.set_voters(&[1, 2, 3]).await;
    wait_for_same_states(&home.nodes()).await;
    home.switch_off(last).await;
    home.restart_and_write().await;
    join_all(home.on.values().map(Node::shutdown)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_order_of_leaving_and_returning_loses_an_entry() {
    for leaving in ORDERS {
        join_all((1..).zip(ORDERS).map(|(number, returning)| run_year(number, leaving, returning))).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_voters_that_was_interrupted_is_finished() {
    let mut home = Home::of_three(7).await;
    home.set_voters(&[1]).await;
    wait_for_same_states(&home.nodes()).await;

    // The joint entry is in the log, but the new voters are gone before they can commit it.
    tokio::join!(home.on[&2].shutdown(), home.on[&3].shutdown());
    let soon = tokio::time::Instant::now() + Duration::from_secs(1);
    assert!(home.on[&1].set_voters([1, 2, 3].into(), soon).await.is_err());
    let is_joint = home.on[&1].leadership().borrow().voters.len() == 3;

    home.switch_on(2).await;
    home.switch_on(3).await;
    if !is_joint {
        // This machine has stalled for so long that the leader had already missed them.
        home.set_voters(&[1, 2, 3]).await;
    }

    home.restart_and_write().await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    home.switch_off(1).await;
    home.restart_and_write().await;
    join_all(home.on.values().map(Node::shutdown)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_have_led_with_a_disk_from_spring_stop_when_they_meet_the_only_voter() {
    let mut home = Home::of_three(8).await;
    make_leader(&home.on[&1], &home.nodes()).await;
    commit(&home.on[&1], event("spring")).await;
    wait_for_same_states(&home.nodes()).await;

    let data = home.machines[&2].0.data();
    let spring = tempfile::tempdir().unwrap();
    home.switch_off(2).await;
    copy(&data, &spring.path().join("data"));
    home.switch_on(2).await;

    home.switch_off(3).await;
    home.set_voters(&[1]).await;
    commit(&home.on[&1], event("summer")).await;
    home.switch_off(2).await;
    home.switch_off(1).await;

    put_back(&spring.path().join("data"), &data);
    home.switch_on(2).await;
    home.switch_on(3).await;
    // Their log becomes the longer one.
    for number in 0..20 {
        commit(leader(&home.nodes()).await, event(format!("apart {number}"))).await;
    }
    wait_for_same_states(&home.nodes()).await;

    home.switch_on(1).await;
    let has_stopped = |id: &NodeId| home.on[id].leadership().borrow().failed.is_some();
    eventually("both stop", || [2, 3].iter().all(has_stopped)).await;
    let warns =
        |node: &Node| node.rolled_back_disk_warning().is_some_and(|it| it.text.contains("two halves"));
    eventually("the voter tells why", || warns(&home.on[&1])).await;
    let has = |node: &Node| ["summer", "apart 0"].map(|text| events(&state(node)).contains(text));
    assert_eq!([1, 2, 3].map(|id| has(&home.on[&id])), [[true, false], [false, true], [false, true]]);

    for id in 1..=3 {
        home.on.remove(&id).unwrap().shutdown().await;
    }
    home.switch_on(2).await;
    home.switch_on(3).await;
    let soon = tokio::time::Instant::now() + Duration::from_secs(8);
    assert!(home.on[&2].propose(event("again"), soon).await.is_err() && warns(&home.on[&2]));
    join_all(home.on.values().map(Node::shutdown)).await;
}
