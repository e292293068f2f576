//! Key rotation after a theft: the home refuses everything that the thief has, and every member gets the new keys,
//! even if it crashed, led or was away meanwhile.

use crate::harness::*;
use bytes::Bytes;
use rcgen::{CertificateParams, KeyPair};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tempfile::TempDir;
use thermidor_model::{Command, NodeId, Outcome};
use thermidor_raft::{HomeClient, Identity, Node, codec};
use tokio::time::Instant;

const SECRET: &[u8] = b"correct horse";

fn temporary() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// Copies a disk, as a thief would.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let place = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &place);
        } else {
            std::fs::copy(entry.path(), place).unwrap();
        }
    }
}

/// A copy of the stolen disk with a forged certificate for any member, signed with the authority's key from that disk.
fn forge_identity(stolen: &Path, claims: NodeId) -> (TempDir, PathBuf) {
    let dir = temporary();
    let data = dir.path().join("data");
    copy(stolen, &data);

    let identity = Identity::load(stolen).unwrap();
    let key = KeyPair::generate().unwrap();
    let request = CertificateParams::new(vec!["thermidor.home".to_string()]).unwrap().serialize_request(&key);
    let request = request.unwrap().pem().unwrap();
    let issued = identity.authority().unwrap().issue_for(&request, &identity.own.home, claims, 1).unwrap();

    let own = thermidor_raft::identity::LocalMember { node: claims, ..identity.own.clone() };
    let place = data.join("identity");
    std::fs::write(place.join("own"), codec::encode(&own).unwrap()).unwrap();
    std::fs::write(place.join("member.pem"), issued).unwrap();
    std::fs::write(place.join("member.key"), key.serialize_pem()).unwrap();
    (dir, data)
}

/// Whether the home answers a client with these files.
async fn is_accepted(data: &Path) -> bool {
    let client = HomeClient::open(data).unwrap();
    let soon = Instant::now() + Duration::from_secs(2);
    client.call_leader("echo", Bytes::from_static(b"salut"), soon).await.is_ok()
}

/// Waits until the home accepts a client with these files. One attempt is short, so that refusals take little time, and
/// a busy machine may need several.
async fn expect_accepted(data: &Path) {
    let until = deadline();
    while !is_accepted(data).await {
        assert!(Instant::now() < until, "{} is refused", data.display());
    }
}

async fn set_secret(node: &Node) {
    let sealed = node.identity().seal(state(node).keys.sealed_under, "mail/marie", SECRET).unwrap();
    commit(node, Command::SetSecret { name: "mail/marie".into(), sealed: Some(sealed) }).await;
}

fn can_open_secret(node: &Node) -> bool {
    let state = state(node);
    node.identity().open("mail/marie", &state.secrets["mail/marie"]).is_ok_and(|s| s.as_slice() == SECRET)
}

/// Waits until the rotation is finished and these members have the new keys.
async fn wait_for_keys(nodes: &[&Node], number: u64) {
    for node in nodes {
        eventually(&format!("member {} has keys number {number}", node.id()), || {
            let keys = state(node).keys.clone();
            keys.number == number && !keys.is_rotating_keys() && keys.holders.contains(&node.id())
        })
        .await;
        let authority = state(node).authority_pem.clone();
        assert_eq!(node.identity().authority_pem, authority);
        assert_eq!(node.identity().own.keys, number);
    }
}

/// Proposes commands until it is told to stop, and counts them; none may fail.
fn spawn_writer(node: Node) -> (Arc<AtomicBool>, Arc<AtomicU64>, tokio::task::JoinHandle<()>) {
    let stop = Arc::new(AtomicBool::new(false));
    let served = Arc::new(AtomicU64::new(0));
    let until = stop.clone();
    let count = served.clone();

    let task = tokio::spawn(async move {
        while !until.load(Ordering::Relaxed) {
            assert_eq!(node.propose(event("serving"), deadline()).await, Ok(Outcome::Done));
            count.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    (stop, served, task)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stolen_keys_are_refused_after_a_rotation_and_the_home_continues() {
    let mut machines = three(None).await;
    let witness = add(&machines[0].node, "temoin", true, None).await;
    let stolen = machines.remove(2);
    let salon = machines[0].node.clone();
    let bureau = machines[1].node.clone();
    set_secret(&salon).await;
    eventually("the thief's copy knows everybody", || state(&stolen.node).keys.members.len() == 4).await;
    let members = || HomeClient::open(&stolen.data()).is_ok_and(|client| client.members().len() == 4);
    eventually("members.json is complete", members).await;
    stolen.node.shutdown().await;
    leader(&[&salon, &bureau]).await;

    // Before the theft is reported, the thief can pose as the stolen member or a new one, but never as another member.
    expect_accepted(&stolen.data()).await;
    let (_newcomer_dir, newcomer) = forge_identity(&stolen.data(), 99);
    expect_accepted(&newcomer).await;
    let (_bureau_dir, as_bureau) = forge_identity(&stolen.data(), 2);
    assert!(!is_accepted(&as_bureau).await);
    let early = HomeClient::open(&newcomer).unwrap();
    early.call_leader("echo", Bytes::new(), deadline()).await.unwrap();

    // The stolen member is removed and the keys are rotated, while the home goes on writing.
    let (stop, served, serving) = spawn_writer(bureau.clone());
    let invited = salon.invite(Duration::from_secs(600)).await.unwrap();
    change_members(&[&salon, &bureau, &witness.node], |leads| leads.leave(3, [1, 2, 4].into(), deadline()))
        .await;
    assert_eq!(salon.change_keys(deadline()).await.unwrap(), 1);
    wait_for_keys(&[&salon, &bureau, &witness.node], 1).await;
    assert!(can_open_secret(&salon) && can_open_secret(&bureau));
    assert_eq!(state(&salon).secrets["mail/marie"].key, 1);

    let before = served.load(Ordering::Relaxed);
    eventually("served with the new keys", || served.load(Ordering::Relaxed) > before + 10).await;
    stop.store(true, Ordering::Relaxed);
    serving.await.unwrap();

    // A witness has a certificate and no keys, and no radiator keeps the old authority's key.
    for file in ["home.key", "authority.key"] {
        assert!(!witness.data().join("identity").join(file).exists());
    }
    let old = std::fs::read(stolen.data().join("identity/authority.key")).unwrap();
    for machine in &machines {
        let identity = machine.data().join("identity");
        assert_ne!(std::fs::read(identity.join("authority.key")).unwrap(), old);
        assert!(!machine.data().join("identity.next").exists());
        eventually("members.json follows", || {
            let text = std::fs::read_to_string(machine.data().join("members.json")).unwrap();
            !text.contains("\"3\"")
        })
        .await;
    }

    // The home refuses everything that the thief has.
    for data in [&stolen.data(), &newcomer, &as_bureau] {
        assert!(!is_accepted(data).await, "{}", data.display());
    }
    let soon = Instant::now() + Duration::from_secs(2);
    let again = early.call_leader("echo", Bytes::new(), soon).await;
    assert!(again.is_err(), "a connection from before is of no use: {again:?}");
    assert!(try_join(&invited.text(), "cave", false).await.is_err(), "an invitation from before is void");

    let term = |node: &Node| node.leadership().borrow().term;
    let before = term(&salon);
    let loose = start_at(stolen.data(), stolen.node.address(), None).await;
    let proposed = loose.propose(event("from the thief"), Instant::now() + Duration::from_secs(3)).await;
    assert!(proposed.is_err(), "{proposed:?}");
    assert!(!events(&state(&salon)).contains("from the thief"));
    assert_eq!(term(&salon), before, "the thief must not cause an election");
    assert!(
        Identity::load(&stolen.data())
            .unwrap()
            .open("mail/marie", &state(&salon).secrets["mail/marie"])
            .is_err()
    );
    loose.shutdown().await;

    // New members join under the new authority, and new secrets are sealed under the new key.
    let cave = add(&salon, "cave", false, None).await;
    wait_for_keys(&[&cave.node], 1).await;
    set_secret(&bureau).await;
    eventually("it opens there", || can_open_secret(&cave.node)).await;

    // Processes beside the daemon use the new keys too.
    let client = HomeClient::open(&machines[1].data()).unwrap();
    client.call_leader("echo", Bytes::new(), deadline()).await.unwrap();
    cave.node.shutdown().await;
    witness.node.shutdown().await;
    shut_down_all(machines).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_rotation_survives_the_failure_of_any_member() {
    let mut machines = three(None).await;
    let fourth = add(&machines[0].node, "cave", false, None).await;
    machines.push(fourth);
    set_secret(&machines[0].node).await;
    let nodes: Vec<&Node> = machines[..3].iter().map(|m| &m.node).collect();
    let lead = leader(&nodes).await.clone();
    lead.leave(4, [1, 2, 3].into(), deadline()).await.unwrap();
    machines.pop().unwrap().node.shutdown().await;

    // The leader creates new keys and stops at once, when perhaps only its disk has them.
    assert_eq!(lead.change_keys(deadline()).await.unwrap(), 1);
    let at = machines.iter().position(|m| m.node.id() == lead.id()).unwrap();
    let creator = machines.remove(at);
    creator.node.shutdown().await;
    let rest: Vec<&Node> = machines.iter().map(|m| &m.node).collect();
    let next = leader(&rest).await.clone();
    commit(&next, event("goes on")).await;
    assert!(rest.iter().all(|node| can_open_secret(node)), "the secret opens, under whichever key");

    // A member that is receiving the keys restarts, then the new leader.
    let receives = machines.iter().position(|m| m.node.id() != next.id()).unwrap();
    let machine = restart(machines.remove(receives)).await;
    machines.push(machine);
    let back = start_at(creator.dir.path().join("data"), creator.node.address(), None).await;
    let nexts = machines.iter().position(|m| m.node.id() == next.id()).unwrap();
    let machine = restart(machines.remove(nexts)).await;
    machines.push(machine);

    let all = [&back, &machines[0].node, &machines[1].node];
    wait_for_keys(&all, 1).await;
    for node in all {
        eventually("the secret opens", || can_open_secret(node)).await;
    }

    // If the radiator that created the keys is lost before another has them, another one creates new keys.
    let number = machines[0].node.change_keys(deadline()).await.unwrap();
    let lost = machines.remove(0);
    lost.node.shutdown().await;
    let survivor = machines[0].node.clone();
    eventually("the other one has heard of it", || state(&survivor).keys.number == number).await;
    let again = machines[0].node.change_keys(deadline()).await.unwrap();
    assert_eq!(again, number + 1);
    wait_for_keys(&[&back, &machines[0].node], again).await;

    // The lost radiator returns.
    let returned = start_at(lost.dir.path().join("data"), lost.node.address(), None).await;
    wait_for_keys(&[&returned], again).await;
    eventually("the secret opens", || can_open_secret(&returned)).await;
    for node in [&returned, &back] {
        node.shutdown().await;
    }
    shut_down_all(machines).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_away_gets_new_keys_even_from_a_new_leader() {
    let mut machines = three(None).await;
    let cave = add(&machines[0].node, "cave", false, None).await;
    set_secret(&machines[0].node).await;
    let nodes: Vec<&Node> = machines.iter().chain([&cave]).map(|m| &m.node).collect();
    change_members(&nodes, |leads| leads.set_voters([1, 2, 3, 4].into(), deadline())).await;
    let salon = machines[0].node.clone();
    eventually("bureau knows cave", || state(&machines[1].node).keys.members.len() == 4).await;

    // Bureau is off; chambre is stolen.
    let bureau = machines.remove(1);
    bureau.node.shutdown().await;

    make_leader(&salon, &[&salon, &machines[1].node, &cave.node]).await;
    salon.leave(3, [1, 2, 4].into(), deadline()).await.unwrap();
    machines.remove(1).node.shutdown().await;
    salon.change_keys(deadline()).await.unwrap();
    wait_for_keys(&[&salon, &cave.node], 1).await;
    assert!(!state(&salon).keys.holders.contains(&2));

    // A new radiator replaces the stolen one and becomes the leader.
    let grenier = add(&salon, "grenier", false, None).await;
    let voters = [&salon, &cave.node, &grenier.node];
    change_members(&voters, |leads| leads.set_voters([1, 4, 5].into(), deadline())).await;
    make_leader(&grenier.node, &voters).await;

    let back = start_at(bureau.dir.path().join("data"), bureau.node.address(), None).await;
    wait_for_keys(&[&back], 1).await;
    eventually("the secret opens", || can_open_secret(&back)).await;
    assert!(grenier.node.leadership().borrow().is_me, "it had to come from the newcomer");
    for node in [&back, &grenier.node, &cave.node, &salon] {
        node.shutdown().await;
    }
}
