//! Two radiators vote together with a stand-in. The tests decide who wins a round, as the tie-breaker's place would.

use crate::harness::disk::{Disk, copy, put_back};
use crate::harness::slow_link::two_slow;
use crate::harness::*;
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_host::clock::boottime_ns;
use thermidor_model::NodeId;
use thermidor_model::tie_breaker::stand_in;
use thermidor_model::timing::Timing;
use thermidor_raft::{MembershipError, Node};
use tokio::time::{Instant, sleep, timeout};

/// With the usual times, a member that can be elected has been by then, even after a restart.
const SEVERAL_ELECTIONS: Duration = Duration::from_secs(2);

fn armed_voters(round: u64) -> BTreeSet<NodeId> {
    [1, 2, stand_in(round)].into()
}

async fn set_voters(among: &[&Node], voters: BTreeSet<NodeId>) {
    change_members(among, |leads| leads.set_voters(voters.clone(), deadline())).await;
    let has_them = |node: &&Node| node.leadership().borrow().voters == voters && !node.is_changing_voters();
    eventually("all know the voters", || among.iter().all(has_them)).await;
}

/// Returns a home of two that is armed for round 1. The first one leads.
async fn armed_pair(timing: Timing, snapshot_interval: Option<u64>) -> [Machine; 2] {
    let first = new_home_with(timing, snapshot_interval).await;
    let second = add(&first.node, "bureau", false, snapshot_interval).await;
    let machines = [first, second];
    wait_for_addresses(&machines).await;

    let both = [&machines[0].node, &machines[1].node];
    set_voters(&both, armed_voters(1)).await;
    write(&both, "armed").await;
    make_leader(both[0], &both).await;
    machines
}

async fn switch_on(machine: &mut Machine) {
    machine.node = start_at(machine.data(), machine.node.address(), None).await;
}

async fn write(among: &[&Node], text: &str) {
    leader(among).await.propose_once(event(text), deadline()).await.expect("an outcome");
}

fn has_event(node: &Node, text: &str) -> bool {
    events(&state(node)).contains(text)
}

async fn win_when_partner_is_missed(node: &Node, round: u64) {
    let is_missed = || node.tie().is_some_and(|tie| tie.partner_silent > Duration::from_millis(300));
    eventually("the partner is missed", is_missed).await;
    assert_eq!(node.tie().map(|tie| (tie.round, tie.is_won)), Some((round, false)));
    node.win_round(round).await.unwrap();
    assert!(node.plays_stand_in());
}

async fn assert_is_stuck(node: &Node) {
    let proposed = node.propose(event("stuck"), Instant::now() + SEVERAL_ELECTIONS).await;
    assert!(proposed.is_err(), "{proposed:?}");
    assert!(node.read_index().await.is_err());
    assert!(node.read_index_by_heartbeat().await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn either_member_dies_and_the_other_goes_on_with_every_committed_entry() {
    // With frequent snapshots, a leader that wins has to send the stand-in one.
    for (dies, snapshot_interval) in [(0, None), (1, None), (0, Some(5)), (1, Some(5))] {
        let mut machines = armed_pair(Timing::default(), snapshot_interval).await;
        let survivor = machines[1 - dies].node.clone();
        for number in 0..12 {
            write(&[&machines[0].node, &machines[1].node], &format!("together {number}")).await;
        }
        machines[dies].node.shutdown().await;

        win_when_partner_is_missed(&survivor, 1).await;
        write(&[&survivor], "alone").await;
        assert!((0..12).all(|number| has_event(&survivor, &format!("together {number}"))));
        assert!(!survivor.silent_ms().contains_key(&stand_in(1)));
        assert!(!survivor.unreachable_voters().contains(&stand_in(1)));

        set_voters(&[&survivor], [survivor.id()].into()).await;
        assert_eq!((survivor.tie(), survivor.plays_stand_in()), (None, false));

        switch_on(&mut machines[dies]).await;
        wait_for_same_states(&[&machines[0].node, &machines[1].node]).await;
        assert!(has_event(&machines[dies].node, "alone"));
        shut_down_all(machines.into()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_win_neither_member_goes_on_alone() {
    for dies in [0, 1] {
        let machines = armed_pair(Timing::default(), None).await;
        machines[dies].node.shutdown().await;
        let survivor = &machines[1 - dies].node;
        assert_is_stuck(survivor).await;

        // By now a leader has fallen silent.
        win_when_partner_is_missed(survivor, 1).await;
        write(&[survivor], "late").await;
        shut_down_all(machines.into()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loser_that_is_cut_off_can_neither_lead_nor_prove_it_and_follows_later() {
    for wins in [0, 1] {
        let members = two_slow().await;
        let both = [members[0].node(), members[1].node()];
        set_voters(&both, armed_voters(1)).await;
        make_leader(both[0], &both).await;

        let winner = both[wins];
        let loser = both[1 - wins];
        let proving_ns = boottime_ns();
        write(&both, "together").await;
        for member in &members {
            member.set_delay(Duration::from_secs(4)).await;
        }

        win_when_partner_is_missed(winner, 1).await;
        write(&[winner], "apart").await;
        let quiet_ns = || winner.earlier_leaders_silent_since_ns(&winner.leadership().borrow().clone());
        if wins == 1 {
            eventually("it knows since when its partner can't have led", || quiet_ns().is_some()).await;
            assert!(quiet_ns() >= Some(proving_ns));
            assert!(!winner.leadership().borrow().by_election);
        }
        assert_is_stuck(loser).await;

        for member in &members {
            member.set_delay(Duration::ZERO).await;
        }
        wait_for_same_states(&both).await;
        assert!(has_event(loser, "together") && has_event(loser, "apart"));
        for node in both {
            node.shutdown().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_winner_may_restart_after_each_step() {
    let [mut loser, winner] = armed_pair(Timing::default(), None).await;
    loser.node.shutdown().await;
    let winner = restart(winner).await;
    win_when_partner_is_missed(&winner.node, 1).await;

    let winner = restart(winner).await;
    eventually("it remembers its win", || winner.node.tie().is_some_and(|tie| tie.is_won)).await;
    write(&[&winner.node], "won").await;

    let winner = restart(winner).await;
    // A change that is given up at once usually stops at the joint membership.
    let shrinking = leader(&[&winner.node]).await.set_voters([2].into(), deadline());
    drop(timeout(Duration::ZERO, shrinking).await);

    let winner = restart(winner).await;
    set_voters(&[&winner.node], [2].into()).await;

    let mut winner = restart(winner).await;
    write(&[&winner.node], "alone").await;
    winner.node.shutdown().await;

    switch_on(&mut loser).await;
    assert_is_stuck(&loser.node).await;
    switch_on(&mut winner).await;
    write(&[&winner.node], "again").await;
    wait_for_same_states(&[&winner.node, &loser.node]).await;
    assert!(["armed", "won", "alone"].iter().all(|text| has_event(&loser.node, text)));
    shut_down_all(vec![loser, winner]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_win_counts_for_nothing_in_the_next_round() {
    let [first, mut second] = armed_pair(Timing::default(), None).await;
    first.node.win_round(1).await.unwrap();
    set_voters(&[&first.node, &second.node], [1].into()).await;
    set_voters(&[&first.node, &second.node], armed_voters(2)).await;

    second.node.shutdown().await;
    assert!(!first.node.plays_stand_in());
    assert_is_stuck(&first.node).await;

    first.node.shutdown().await;
    switch_on(&mut second).await;
    win_when_partner_is_missed(&second.node, 2).await;
    write(&[&second.node], "round 2").await;
    second.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partner_that_leads_or_follows_is_not_silent_and_the_stand_in_is_no_member() {
    let machines = armed_pair(timing(), None).await;
    let [first, second] = [&machines[0].node, &machines[1].node];
    sleep(Duration::from_secs(1)).await;
    for (node, partner) in [(first, 2), (second, 1)] {
        let tie = || node.tie().filter(|tie| tie.partner == partner);
        eventually("it is heard", || tie().is_some_and(|tie| tie.partner_silent.as_millis() < 300)).await;
    }

    let leads = leader(&[first, second]).await;
    let transferred = leads.transfer_leader(stand_in(1), deadline()).await;
    assert_eq!(transferred, Err(MembershipError::NoMember(stand_in(1))));
    let two_stand_ins = leads.set_voters([1, stand_in(1), stand_in(2)].into(), deadline()).await;
    assert_eq!(two_stand_ins, Err(MembershipError::StandIn));
    shut_down_all(machines.into()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_knows_its_disk_was_put_back_has_no_tie_and_no_use_for_a_win() {
    let [mut first, mut second] = armed_pair(timing(), None).await;

    second.node.shutdown().await;
    let backup = second.dir.path().join("backup");
    copy(&second.data(), &backup);
    switch_on(&mut second).await;
    for text in ["acknowledged", "the last"] {
        write(&[&first.node, &second.node], text).await;
    }
    first.node.shutdown().await;
    second.node.shutdown().await;

    // The first goes away after it has answered, but before anybody may vote.
    put_back(&backup, &second.data());
    switch_on(&mut first).await;
    switch_on(&mut second).await;
    let is_armed = || second.node.leadership().borrow().voters == armed_voters(1);
    eventually("it has asked its partner", || is_armed() && second.node.tie().is_none()).await;
    first.node.shutdown().await;

    second.node.win_round(1).await.unwrap();
    sleep(Duration::from_millis(timing().election_max_ms)).await;
    assert_is_stuck(&second.node).await;
    second.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_knows_it_is_behind_stands_for_election_only_once_its_log_has_grown() {
    let [mut first, mut second] = armed_pair(timing(), None).await;
    let [first_old, first_new, second_old] = ["a", "b", "c"].map(|name| first.dir.path().join(name));
    first.node.shutdown().await;
    second.node.shutdown().await;
    copy(&first.data(), &first_old);
    copy(&second.data(), &second_old);

    switch_on(&mut first).await;
    switch_on(&mut second).await;
    for text in ["acknowledged", "the last"] {
        write(&[&first.node, &second.node], text).await;
    }
    first.node.shutdown().await;
    second.node.shutdown().await;
    copy(&first.data(), &first_new);

    put_back(&second_old, &second.data());
    switch_on(&mut first).await;
    switch_on(&mut second).await;
    let is_armed = || second.node.leadership().borrow().voters == armed_voters(1);
    eventually("it has asked its partner", || is_armed() && second.node.tie().is_none()).await;
    first.node.shutdown().await;

    // With its old disk the partner would vote for it.
    put_back(&first_old, &first.data());
    switch_on(&mut first).await;
    sleep(Duration::from_millis(2 * timing().election_max_ms)).await;
    assert_is_stuck(&second.node).await;
    first.node.shutdown().await;

    put_back(&first_new, &first.data());
    switch_on(&mut first).await;
    eventually("it has caught up", || has_event(&second.node, "the last")).await;
    first.node.shutdown().await;
    win_when_partner_is_missed(&second.node, 1).await;
    write(&[&second.node], "alone").await;
    second.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_stand_in_and_the_loser_commit_nothing_that_the_winner_has_not_flushed() {
    let [first, second] = armed_pair(timing(), None).await;
    first.node.shutdown().await;
    let disk = Disk::new();
    copy(&first.data(), &disk.data());
    let winner = start_at(disk.data(), first.node.address(), None).await;
    let both = [&winner, &second.node];
    make_leader(&winner, &both).await;
    winner.win_round(1).await.unwrap();
    write(&both, "flushed").await;

    let frozen = disk.freeze();
    let proposed = winner.propose(event("unflushed"), Instant::now() + Duration::from_secs(1)).await;
    drop(frozen);
    assert!(proposed.is_err(), "{proposed:?}");

    eventually("it is flushed", || both.iter().all(|node| has_event(node, "unflushed"))).await;
    for node in both {
        node.shutdown().await;
    }
}

/// Restarts a member on a disk that can be frozen.
async fn move_to_own_disk(member: &Machine) -> (Disk, Node) {
    member.node.shutdown().await;
    let disk = Disk::new();
    copy(&member.data(), &disk.data());
    let node = start_at(disk.data(), member.node.address(), None).await;
    (disk, node)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_disk_hangs_is_missed_and_gets_no_vote_until_it_has_the_whole_log() {
    let [first, second] = armed_pair(timing(), None).await;
    let (disk, follower) = move_to_own_disk(&second).await;
    let leads = &first.node;
    let both = [leads, &follower];
    make_leader(leads, &both).await;
    write(&both, "flushed").await;

    let frozen = disk.freeze();
    let proposed = leads.propose(event("waits"), Instant::now() + Duration::from_secs(1)).await;
    assert!(proposed.is_err(), "{proposed:?}");
    let is_missed = || leads.tie().is_some_and(|tie| tie.partner_silent >= Duration::from_secs(3));
    eventually("the follower is missed", is_missed).await;

    leads.win_round(1).await.unwrap();
    set_voters(&[leads], [1].into()).await;
    write(&[leads], "alone").await;

    let arming = leads.set_voters(armed_voters(2), Instant::now() + Duration::from_secs(1)).await;
    assert_eq!(arming, Err(MembershipError::Behind(2)));

    drop(frozen);
    set_voters(&both, armed_voters(2)).await;
    eventually("it has caught up", || has_event(&follower, "alone")).await;
    for node in both {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_hangs_leaves_the_round_to_its_partner() {
    let [first, second] = armed_pair(timing(), None).await;
    let (disk, hung) = move_to_own_disk(&first).await;
    let partner = &second.node;
    let both = [&hung, partner];
    make_leader(&hung, &both).await;
    write(&both, "flushed").await;

    let frozen = disk.freeze();
    let proposed = hung.propose(event("waits"), Instant::now() + Duration::from_secs(1)).await;
    assert!(proposed.is_err(), "{proposed:?}");
    eventually("the leader gives the round up", || hung.tie().is_none()).await;

    win_when_partner_is_missed(partner, 1).await;
    set_voters(&[partner], [2].into()).await;
    write(&[partner], "alone").await;
    assert!(hung.read_index().await.is_err());

    drop(frozen);
    eventually("it has caught up", || has_event(&hung, "alone")).await;
    for node in both {
        node.shutdown().await;
    }
}
