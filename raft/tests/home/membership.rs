//! Members and voters: tokens, witnesses, removing and adding voters, leaving, absence, rescue.

use crate::harness::*;
use openraft::alias::{EntryOf, LogIdOf};
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::{BasicNode, EntryPayload, Membership};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use thermidor_model::state::Role;
use thermidor_model::{Command, Outcome};
use thermidor_raft::rescue;
use thermidor_raft::storage::log_store::LogStore;
use thermidor_raft::type_config::C;
use thermidor_raft::{
    CallError, CodeError, InitOptions, JoinError, MembershipError, Node, ProposeError, RescueError,
    RescueOptions, Reserve, fetch_token, init,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_admits_one_machine_once() {
    let home = new_home(None).await;
    let token = home.node.invite(Duration::from_secs(600)).await.unwrap();
    let (dir, _) = try_join(&token.text(), "bureau", false).await.unwrap();

    let reused = try_join(&token.text(), "chambre", false).await.unwrap_err();
    assert!(matches!(&reused, JoinError::Refused(reason) if reason.text.contains("used")), "{reused}");

    let short = home.node.invite(Duration::from_millis(1)).await.unwrap();
    tokio::time::sleep(Duration::from_millis(50)).await;
    let expired = try_join(&short.text(), "chambre", false).await.unwrap_err();
    assert!(matches!(&expired, JoinError::Refused(reason) if reason.text.contains("expired")), "{expired}");

    // A made-up secret with the right fingerprint.
    let forged = home.node.invite(Duration::from_secs(600)).await.unwrap().text();
    let fields: Vec<&str> = forged.split('/').collect();
    let body = format!("{}/{}/{}/{}/{}", fields[0], fields[1], fields[2], "0".repeat(40), fields[4]);
    let check = blake3::hash(body.as_bytes()).to_hex()[..8].to_string();
    let error = try_join(&format!("{body}/{check}"), "chambre", false).await.unwrap_err();
    assert!(matches!(&error, JoinError::Refused(reason) if reason.text.contains("not known")), "{error}");

    // A token of another home that names our address.
    let elsewhere = new_home(None).await;
    let other = elsewhere.node.invite(Duration::from_secs(600)).await.unwrap().text();
    let fields: Vec<&str> = other.split('/').collect();
    let body = format!("{}/{}/{}/{}/{}", fields[0], fields[1], fields[2], fields[3], home.node.address());
    let check = blake3::hash(body.as_bytes()).to_hex()[..8].to_string();
    let error = try_join(&format!("{body}/{check}"), "chambre", false).await.unwrap_err();
    assert!(matches!(&error, JoinError::Stranger(reason) if reason.contains("not the home")), "{error}");

    let token = home.node.invite(Duration::from_secs(600)).await.unwrap().text();
    assert!(matches!(try_join(&token[1..], "chambre", false).await, Err(JoinError::Token(_))));

    // A folder that belongs to a member is not changed.
    let again = thermidor_raft::JoinOptions {
        data: dir.path().join("data"),
        token,
        name: name("chambre"),
        listen: any(),
        advertise: None,
        witness: false,
    };
    assert!(matches!(thermidor_raft::join(&again).await, Err(JoinError::Already(_))));

    let options = InitOptions {
        data: home.data(),
        home: state(&home.node).home.clone().unwrap(),
        radiator: name("autre"),
        listen: any(),
        advertise: None,
        timing: timing(),
    };
    assert!(init(&options).is_err());
    assert_eq!(state(&home.node).members.len(), 2, "only bureau came in");
    home.node.shutdown().await;
    elsewhere.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_join_is_repeated_with_a_new_token() {
    let home = new_home(None).await;
    let token = home.node.invite(Duration::from_secs(600)).await.unwrap();
    let (dir, first) = try_join(&token.text(), "bureau", false).await.unwrap();

    // The machine crashes before it has stored anything.
    drop(dir);
    tokio::time::sleep(Duration::from_secs(2)).await;
    let machine = add(&home.node, "bureau", false, None).await;
    assert!(machine.node.id() > first, "numbers are never given out twice");
    let state_now = state(&home.node);
    assert!(!state_now.members.contains_key(&first) && state_now.members.contains_key(&machine.node.id()));
    commit(&machine.node, event("here")).await;

    // A running member is not replaced by a new machine of the same name.
    let token = home.node.invite(Duration::from_secs(600)).await.unwrap();
    let error = try_join(&token.text(), "bureau", false).await.unwrap_err();
    assert!(error.is_name_taken() && error.to_string().contains("named bureau already"), "{error}");
    shut_down_all(vec![machine, home]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_witness_votes_and_holds_no_keys() {
    let home = new_home(None).await;
    let bureau = add(&home.node, "bureau", false, None).await;
    let witness = add(&home.node, "temoin", true, None).await;
    home.node.set_voters([1, 2, 3].into(), deadline()).await.unwrap();

    assert!(witness.node.identity().home_key.is_none() && !witness.node.identity().may_issue());
    assert!(witness.node.identity().authority().is_err());
    for file in ["home.key", "authority.key"] {
        assert!(!witness.data().join("identity").join(file).exists());
        assert!(bureau.data().join("identity").join(file).exists());
    }

    let sealed = home.node.identity().home_key.as_ref().unwrap().seal("a", b"b").unwrap();
    let opened = bureau.node.identity().home_key.as_ref().unwrap().open("a", &sealed).unwrap();
    assert_eq!(opened.as_slice(), b"b");
    // With its vote the home works without the old leader.
    eventually("its state is here", || state(&witness.node).members.len() == 3).await;

    assert_eq!(state(&witness.node).members[&3].role, Role::Witness);
    home.node.shutdown().await;
    let new = leader(&[&bureau.node, &witness.node]).await;
    commit(new, event("with the witness")).await;

    // Even if the witness leads, a token names only radiators.
    let token = bureau.node.invite(Duration::from_secs(600)).await.unwrap();
    assert!(!token.addresses.contains(&witness.node.address()));
    shut_down_all(vec![bureau, witness]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_voters_are_late_waits_for_them_to_change_the_members() {
    let mut machines = three(None).await;
    let first = leader(&machines.iter().map(|m| &m.node).collect::<Vec<_>>()).await.clone();
    let own = machines.remove(machines.iter().position(|m| m.node.id() == first.id()).unwrap());

    shut_down_all(machines).await;
    tokio::time::sleep(Duration::from_millis(timing().election_max_ms * 3)).await;

    let soon = tokio::time::Instant::now() + Duration::from_secs(1);
    let changed = first.set_voters([first.id()].into(), soon).await;
    assert!(changed == Err(MembershipError::Late) || !first.leadership().borrow().is_me, "{changed:?}");
    shut_down_all(vec![own]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_home_shrinks_to_one_member_and_grows_again_without_interruption() {
    let mut machines = three_with(without_elections(), None).await;
    let first = machines[0].node.clone();
    make_leader(&first, &machines.iter().map(|m| &m.node).collect::<Vec<_>>()).await;

    let stop = Arc::new(AtomicBool::new(false));
    let served = Arc::new(AtomicU64::new(0));
    let writer = {
        let node = first.clone();
        let stop = stop.clone();
        let served = served.clone();
        tokio::spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                let outcome = node.propose(event("serving"), deadline()).await;
                assert!(outcome.is_ok(), "{outcome:?}");
                served.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        })
    };

    assert_eq!(first.set_voters([1, 2].into(), deadline()).await, Err(MembershipError::Pair));
    assert_eq!(first.set_voters([].into(), deadline()).await, Err(MembershipError::Nobody));
    assert_eq!(first.set_voters([1, 2, 9].into(), deadline()).await, Err(MembershipError::NoMember(9)));

    // From three voters to one; then both other machines stop.
    first.set_voters([1].into(), deadline()).await.unwrap();
    let third = machines.pop().unwrap();
    let second = machines.pop().unwrap();
    third.node.shutdown().await;
    let before = served.load(Ordering::Relaxed);
    eventually("served with two", || served.load(Ordering::Relaxed) > before + 10).await;
    second.node.shutdown().await;
    let before = served.load(Ordering::Relaxed);
    eventually("served alone", || served.load(Ordering::Relaxed) > before + 10).await;

    // A member that answered within the last second still counts as present.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    let soon = tokio::time::Instant::now() + Duration::from_secs(1);
    let absent = first.set_voters([1, 2, 3].into(), soon).await;
    let away = matches!(absent, Err(MembershipError::Behind(_) | MembershipError::Late));
    assert!(away, "who is away can't vote: {absent:?}");
    assert_eq!(first.leadership().borrow().voters, [1].into());

    let second = start_at(second.dir.path().join("data"), second.node.address(), None).await;
    let third = start_at(third.dir.path().join("data"), third.node.address(), None).await;
    first.set_voters([1, 2, 3].into(), deadline()).await.unwrap();
    stop.store(true, Ordering::Relaxed);
    writer.await.unwrap();
    eventually("three vote", || third.leadership().borrow().voters.len() == 3).await;
    wait_for_same_states(&[&first, &second, &third]).await;
    for node in [first, second, third] {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_vote_moves_to_the_other_radiator() {
    let home = new_home(None).await;
    let bureau = add(&home.node, "bureau", false, None).await;
    home.node.set_voters([2].into(), deadline()).await.unwrap();
    eventually("bureau leads", || bureau.node.leadership().borrow().is_me).await;

    // A proposal during the change of voters may end with an unknown outcome.
    let mut through = home.node.propose(event("through the new leader"), deadline()).await;
    if matches!(through, Err(ProposeError::Unknown(_))) {
        through = home.node.propose(event("through the new leader"), deadline()).await;
    }
    assert_eq!(through, Ok(Outcome::Done));

    home.node.shutdown().await;
    commit(&bureau.node, event("alone")).await;
    bureau.node.shutdown().await;
}

/// The change from three voters to the first one was interrupted, and so was the one from there to the second.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_voters_that_was_interrupted_twice_is_finished() {
    let machines = three(None).await;
    wait_for_addresses(&machines).await;
    let nodes: BTreeMap<u64, BasicNode> =
        machines.iter().map(|m| (m.node.id(), BasicNode::new(m.node.address().to_string()))).collect();
    for machine in machines.iter().rev() {
        machine.node.shutdown().await;
    }

    let data = machines[0].data();
    let mut log = LogStore::open(&data.join("raft"), &Reserve::open(&data).unwrap()).unwrap();
    let last = log.get_log_state().await.unwrap().last_log_id.unwrap();
    let sets = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1]), BTreeSet::from([2])];
    let log_id = LogIdOf::<C>::new(last.leader_id, last.index + 1);
    let payload = EntryPayload::Membership(Membership::new(sets, nodes).unwrap());
    log.blocking_append([EntryOf::<C> { log_id, payload }]).await.unwrap();
    log.close();

    // The third one stays off, so only the member with that entry can be elected.
    let first = start_at(data, machines[0].node.address(), None).await;
    let second = start_at(machines[1].data(), machines[1].node.address(), None).await;
    eventually("only the second one votes", || second.leadership().borrow().is_only_voter()).await;
    first.shutdown().await;
    commit(&second, event("alone")).await;
    second.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_left_is_refused_and_knows_it() {
    let mut machines = three(None).await;
    let fourth = add(&machines[0].node, "cuisine", false, None).await;
    machines.push(fourth);
    let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();
    let lead = leader(&nodes[..3]).await;
    commit(&machines[3].node, event("while it belongs")).await;

    assert!(matches!(lead.leave(4, [1, 2, 4].into(), deadline()).await, Err(MembershipError::Refused(_))));
    lead.leave(4, [1, 2, 3].into(), deadline()).await.unwrap();

    let gone = &machines[3].node;
    eventually("it is out of the state", || !state(lead).members.contains_key(&4)).await;
    let call = gone.call(lead.id(), "echo", "x".into(), Duration::from_secs(5)).await;
    assert!(matches!(call, Err(CallError::Failed(_))), "{call:?}");
    eventually("it knows", || gone.member_status().borrow().expelled).await;
    assert!(gone.propose(event("from outside"), deadline()).await.is_err());
    assert!(!events(&state(lead)).contains("from outside"));
    shut_down_all(machines).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_away_receives_a_snapshot() {
    let mut machines = three(Some(50)).await;
    let away = machines.pop().unwrap();
    let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();

    let address = away.node.address();
    away.node.shutdown().await;
    let lead = leader(&nodes).await;
    let long = "a sentence that makes the state larger than one piece ".repeat(60);
    for round in 0..400 {
        commit(lead, event(format!("{round} {long}"))).await;
    }

    let back = start_at(away.dir.path().join("data"), address, Some(50)).await;
    let mut all = nodes.clone();
    all.push(&back);
    wait_for_same_states(&all).await;

    // Its log begins after the snapshot, and it restarts from that snapshot.
    back.shutdown().await;
    let data = away.dir.path().join("data");
    let log = LogStore::open(&data.join("raft"), &Reserve::open(&data).unwrap()).unwrap();
    let cut = log.clone().get_log_state().await.unwrap().last_purged_log_id;
    assert!(cut.is_some_and(|id| id.index() > 300), "{cut:?}");
    log.close();
    let back = start_at(away.dir.path().join("data"), address, Some(50)).await;
    eventually("as before", || state(&back) == state(lead)).await;
    back.shutdown().await;
    shut_down_all(machines).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_rescue_the_other_members_learn_the_new_generation() {
    let machines = three(None).await;
    commit(&machines[0].node, event("before")).await;
    let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();
    wait_for_same_states(&nodes).await;

    let addresses: Vec<_> = machines.iter().map(|m| m.node.address()).collect();
    let dirs: Vec<_> = {
        let mut dirs = Vec::new();
        for machine in machines {
            machine.node.shutdown().await;
            dirs.push(machine.dir);
        }
        dirs
    };

    let data = dirs[2].path().join("data");
    let unconfirmed = rescue(&RescueOptions { data: data.clone(), confirmed: false, ..Default::default() })
        .await
        .unwrap_err();
    assert!(matches!(&unconfirmed, RescueError::Unconfirmed(who) if who.contains("salon")), "{unconfirmed}");

    let report =
        rescue(&RescueOptions { data: data.clone(), confirmed: true, ..Default::default() }).await.unwrap();
    assert_eq!(report.generation, 2);
    assert_eq!(report.gone, ["salon", "bureau"]);

    let rescued = start_at(data.clone(), addresses[2], None).await;
    commit(&rescued, event("after")).await;
    assert_eq!(rescued.identity().generation, 2);
    let all_events = events(&state(&rescued));
    assert!(all_events.is_superset(&BTreeSet::from(["before".to_string(), "after".to_string()])));
    assert_eq!(state(&rescued).members.len(), 1);

    // An old member was not unplugged: it notices the new generation, and its requests are refused.
    let old = start_at(dirs[0].path().join("data"), addresses[0], None).await;
    let call = old.call(3, "echo", "x".into(), Duration::from_secs(5)).await;
    assert!(call.is_err());
    eventually("it knows the higher generation", || old.member_status().borrow().seen_generation == 2).await;
    old.shutdown().await;

    // A machine joins the rescued home, and the rescued member restarts.
    let new = add(&rescued, "entree", false, None).await;
    assert_eq!(new.node.identity().generation, 2);
    commit(&new.node, event("grown")).await;
    rescued.shutdown().await;
    let rescued = start_at(data, addresses[2], None).await;
    eventually("all of it", || events(&state(&rescued)).contains("grown")).await;
    rescued.shutdown().await;
    new.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_commands_change_nothing() {
    let home = new_home(None).await;
    let before = state(&home.node);
    let outcome = home.node.propose(Command::Leave { node: 1 }, deadline()).await.unwrap();
    assert!(matches!(outcome, Outcome::Refused(_)));
    assert_eq!(state(&home.node), before);
    home.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_code_gives_the_token_and_allows_few_guesses() {
    let home = new_home(None).await;
    let at = [home.node.address()];
    assert!(matches!(fetch_token("1234-5678", &at).await, Err(CodeError::Unknown(_))), "nobody is invited");

    let token = home.node.invite(Duration::from_secs(60)).await.unwrap();
    let code = home.node.join_code().unwrap();
    let wrong = if code == "0000-0000" { "0000-0001" } else { "0000-0000" };
    assert!(matches!(fetch_token(wrong, &at).await, Err(CodeError::Wrong)));
    assert_eq!(fetch_token(&code.replace('-', " "), &at).await.unwrap(), token);

    for _ in 0..3 {
        assert!(matches!(fetch_token(wrong, &at).await, Err(CodeError::Wrong)));
    }
    assert_eq!(home.node.join_code(), None);
    assert!(
        matches!(fetch_token(&code, &at).await, Err(CodeError::Unknown(_))),
        "it was guessed at too often"
    );
}
