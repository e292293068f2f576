//! Requests between members, proofs of leadership, the client, and invalid input from the network.

use crate::harness::slow_link::{three_behind, three_slow};
use crate::harness::*;
use bytes::Bytes;
use futures::FutureExt;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use thermidor_model::testing::{declare, home_spec};
use thermidor_model::timing::Timing;
use thermidor_model::{Command, NodeId, Outcome};
use thermidor_raft::{CallError, HomeClient, Identity, MembershipError, Node, ProposeError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::Instant;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_call_one_another_and_the_leader() {
    let machines = three(None).await;
    let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();
    let timeout = Duration::from_secs(10);
    for from in &nodes {
        for to in &nodes {
            let response = from.call(to.id(), "echo", Bytes::from_static(b"salut"), timeout).await.unwrap();
            assert_eq!(response, format!("someone hears {}: salut", from.id()));
        }
        let response = from.call_leader("echo", Bytes::from_static(b"chef"), deadline()).await.unwrap();
        assert_eq!(response, format!("someone hears {}: chef", from.id()));
        assert_eq!(
            from.call_leader("grumble", Bytes::new(), deadline()).await,
            Err(CallError::Refused(crate::harness::not_today()))
        );
    }

    let unknown = nodes[0].call(2, "nonsense", Bytes::new(), timeout).await;
    assert!(matches!(unknown, Err(CallError::Failed(_))), "{unknown:?}");
    let slow = nodes[0].call(2, "sleep", Bytes::new(), Duration::from_millis(300)).await;
    assert!(matches!(slow, Err(CallError::Lost(_) | CallError::Failed(_))), "{slow:?}");

    // A large request, and one that is too large.
    let large = Bytes::from(vec![b'x'; 8 << 20]);
    let response = nodes[0].call(2, "echo", large, timeout).await.unwrap();
    assert!(response.len() > 8 << 20);
    let huge = nodes[0].call(2, "echo", Bytes::from(vec![b'x'; 65 << 20]), timeout).await;
    assert!(matches!(huge, Err(CallError::Unreachable(_))), "{huge:?}");
    shut_down_all(machines).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_read_index_calls_succeed_only_on_the_leader() {
    let machines = three(None).await;
    let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();
    let lead = leader(&nodes).await;

    let many = (0..500).map(|_| lead.read_index());
    assert!(futures::future::join_all(many).await.iter().all(Result::is_ok));
    for node in nodes.iter().filter(|n| n.id() != lead.id()) {
        assert_eq!(node.read_index().await, Err(CallError::NotLeader(Some(lead.id()))));
        assert_eq!(node.read_index_by_heartbeat().await, Err(CallError::NotLeader(Some(lead.id()))));
    }
    shut_down_all(machines).await;
}

/// Whether a quorum round succeeds while the caller's runtime is blocked.
fn proves_while_blocked(node: &Node, until: Instant) -> bool {
    let mut round = Box::pin(tokio::task::unconstrained(node.read_index()));
    loop {
        if let Some(proven) = round.as_mut().now_or_never() {
            return proven.is_ok();
        }
        assert!(Instant::now() < until, "a quorum round needs the runtime that this test blocks");
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[tokio::test]
async fn consensus_goes_on_while_the_daemons_runtime_is_blocked_but_a_daemon_that_hangs_stops_leading() {
    let machines = three(None).await;
    let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();

    let until = deadline();
    let leading = loop {
        let leading = leader(&nodes).await;
        if proves_while_blocked(leading, until) {
            break leading;
        }
        tokio::task::yield_now().await;
    };

    while proves_while_blocked(leading, until) {
        assert!(Instant::now() < until, "it leads on without a planner");
        std::thread::sleep(Duration::from_millis(50));
    }

    while leader(&nodes).await.read_index().await.is_err() {
        assert!(Instant::now() < until, "nobody leads after the daemons have come back");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    shut_down_all(machines).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_heartbeat_confirms_leadership_only_while_others_answer() {
    let machines = three(None).await;
    let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();
    let lead = leader(&nodes).await.clone();
    for _ in 0..20 {
        assert_eq!(lead.read_index_by_heartbeat().await, Ok(()));
    }

    let (last, others): (Vec<Machine>, Vec<Machine>) =
        machines.into_iter().partition(|m| m.node.id() == lead.id());
    shut_down_all(others).await;
    // Earlier acknowledgements do not count, even very recent ones.
    assert!(lead.read_index_by_heartbeat().await.is_err());
    shut_down_all(last).await;
}

/// Opens a client once the machine has written down where these members listen.
async fn client_that_knows(local: &Machine, nodes: &[&Node]) -> HomeClient {
    let all: BTreeMap<_, _> = nodes.iter().map(|node| (node.id(), node.address())).collect();
    let known = || HomeClient::open(&local.data()).is_ok_and(|client| client.members() == all);
    eventually("members.json is complete", known).await;
    HomeClient::open(&local.data()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_needs_no_local_daemon_and_finds_the_next_leader() {
    let machines = three(None).await;
    let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();
    let old = leader(&nodes).await.clone();
    let local = machines.iter().find(|m| m.node.id() != old.id()).unwrap();
    wait_for_same_states(&nodes).await;

    let client = client_that_knows(local, &nodes).await;
    let response = client.call_leader("echo", Bytes::from_static(b"bail"), deadline()).await.unwrap();
    assert_eq!(response, format!("someone hears {}: bail", local.node.id()));
    assert_eq!(client.leader(), Some(old.id()));
    client.propose(event("by the client"), deadline()).await.unwrap();

    old.shutdown().await;
    client.call_leader("echo", Bytes::from_static(b"bail"), deadline()).await.unwrap();
    client.propose(event("to the next"), deadline()).await.unwrap();
    assert_ne!(client.leader(), Some(old.id()));
    let failed = client.call_leader("grumble", Bytes::new(), Instant::now() + Duration::from_secs(5)).await;
    assert!(failed.unwrap_err().to_string().contains("not today"));
    eventually("both are there", || {
        let recorded = events(&state(&local.node));
        recorded.contains("by the client") && recorded.contains("to the next")
    })
    .await;

    // Without the local daemon there is no quorum, and the client returns an error.
    local.node.shutdown().await;
    let soon = Instant::now() + Duration::from_secs(2);
    assert!(client.propose(event("nobody"), soon).await.is_err());
    shut_down_all(machines).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_reuses_the_last_leader_and_still_finds_the_next_one() {
    let machines = three(None).await;
    let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();
    let old = leader(&nodes).await.clone();
    let local = machines.iter().find(|m| m.node.id() != old.id()).unwrap();
    wait_for_same_states(&nodes).await;

    let client = client_that_knows(local, &nodes).await;
    client.propose(event("first"), deadline()).await.unwrap();

    old.shutdown().await;
    // The client sends it directly to the old leader. It either has an unknown outcome, or was certainly not applied
    // and is then sent to the new leader.
    let second = client.propose(event("second"), deadline()).await;
    assert!(matches!(second, Ok(Outcome::Done) | Err(ProposeError::Unknown(_))), "{second:?}");
    assert_eq!(client.propose(event("third"), deadline()).await, Ok(Outcome::Done));

    eventually("what was answered is there", || {
        let recorded = events(&state(&local.node));
        recorded.contains("first")
            && recorded.contains("third")
            && (second.is_err() || recorded.contains("second"))
    })
    .await;
    shut_down_all(machines).await;
}

/// Forwards connections, and can stop forwarding on some of them, like a connection that waits for a lost packet.
struct Relay {
    address: SocketAddr,
    opened: Arc<AtomicUsize>,
    /// This many of the first connections no longer forward anything.
    stuck: watch::Sender<usize>,
}

impl Relay {
    async fn to(target: SocketAddr) -> Self {
        let listener = TcpListener::bind(any()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let opened = Arc::new(AtomicUsize::new(0));
        let stuck = watch::Sender::new(0);
        let count = opened.clone();
        let until = stuck.subscribe();

        tokio::spawn(async move {
            while let Ok((mut near, _)) = listener.accept().await {
                let number = count.fetch_add(1, SeqCst);
                let mut until = until.clone();
                tokio::spawn(async move {
                    let Ok(mut far) = TcpStream::connect(target).await else { return };
                    let stuck = async { drop(until.wait_for(|stuck| number < *stuck).await) };
                    let over = tokio::select! {
                        _ = tokio::io::copy_bidirectional(&mut near, &mut far) => true,
                        () = stuck => false,
                    };
                    if !over {
                        // Both ends stay open, and nothing is forwarded.
                        std::future::pending::<()>().await;
                    }
                });
            }
        });
        Self { address, opened, stuck }
    }
}

/// A client on this machine that knows only one member, at the given address. It does not follow members.json, which the
/// member may write at any moment, and which would replace that address.
fn client_asking(machine: &Machine, member: NodeId, address: SocketAddr) -> HomeClient {
    let identity = Identity::load(&machine.data()).unwrap();
    let client = HomeClient::with_identity(Arc::new(identity), &machine.data()).unwrap();
    client.set_members(BTreeMap::from([(member, address)]));
    client
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stuck_connection_is_replaced_by_another() {
    let machines = three(None).await;
    let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();
    let lead = leader(&nodes).await;
    let local = machines.iter().find(|m| m.node.id() != lead.id()).unwrap();
    wait_for_same_states(&nodes).await;

    let relay = Relay::to(lead.address()).await;
    let client = client_asking(local, lead.id(), relay.address);
    // Less than the second after which a silent connection is closed, with some time for a busy machine.
    let request = || {
        client.call_leader("echo", Bytes::from_static(b"bail"), Instant::now() + Duration::from_millis(800))
    };

    client.call_leader("echo", Bytes::new(), deadline()).await.unwrap();
    assert_ne!(relay.opened.load(SeqCst), 0);
    for _ in 0..3 {
        // All existing connections are stuck, so a new one is needed.
        let before = relay.opened.load(SeqCst);
        relay.stuck.send_replace(before);
        let began = Instant::now();
        while request().await.is_err() {
            assert!(began.elapsed() < TIMEOUT, "no connection that is not stuck was made");
        }
        assert!(relay.opened.load(SeqCst) > before);
        // Stuck connections are replaced in the background, so that the next loss finds working ones.
        let alive = || relay.opened.load(SeqCst) - before;
        while alive() < 2 {
            request().await.unwrap();
            assert!(began.elapsed() < TIMEOUT, "what is stuck is not given up");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    shut_down_all(machines).await;
}

/// A machine that is switched off does not refuse connections: it is silent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_little_time_does_not_spend_all_of_it_on_a_silent_leader() {
    let machines = three(None).await;
    let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();
    let old = leader(&nodes).await.clone();
    let local = machines.iter().find(|m| m.node.id() != old.id()).unwrap();
    wait_for_same_states(&nodes).await;
    let relay = Relay::to(old.address()).await;
    let client = client_asking(local, old.id(), relay.address);
    client.call_leader("echo", Bytes::new(), deadline()).await.unwrap();

    let address = |node: &Node| if node.id() == old.id() { relay.address } else { node.address() };
    client.set_members(nodes.iter().map(|node| (node.id(), address(node))).collect());
    relay.stuck.send_replace(usize::MAX);
    old.shutdown().await;

    // This is less than the client usually gives the leader that it knows.
    let request = || client.call_leader("echo", Bytes::new(), Instant::now() + Duration::from_millis(80));
    let until = deadline();
    while request().await.is_err() {
        assert!(Instant::now() < until, "only the silent leader is asked");
    }
    shut_down_all(machines).await;
}

/// With repeated requests, a machine that is too slow would get several times the work, and never renew a lease again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_member_on_the_same_machine_is_asked_once_over_one_connection() {
    let machine = new_home(None).await;
    leader(&[&machine.node]).await;
    let relay = Relay::to(machine.node.address()).await;
    let client = client_asking(&machine, machine.node.id(), relay.address);

    for count in 1..=3 {
        let response = client.call_leader("slow", Bytes::new(), deadline()).await.unwrap();
        assert_eq!(response, count.to_string());
    }
    assert_eq!(relay.opened.load(SeqCst), 1);
    shut_down_all(vec![machine]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_reports_the_leaders_failure_although_its_last_request_times_out() {
    let machine = new_home(None).await;
    leader(&[&machine.node]).await;
    let client = client_asking(&machine, machine.node.id(), machine.node.address());

    client.call_leader("echo", Bytes::new(), deadline()).await.unwrap();
    let failed = client.call_leader("sulk", Bytes::new(), Instant::now() + Duration::from_secs(5)).await;
    let reason = failed.unwrap_err().to_string();
    assert!(reason.contains("not today"), "{reason}");
    shut_down_all(vec![machine]).await;
}

/// Sends bytes to the port and waits until the member closes the connection.
async fn send_until_closed(node: &Node, bytes: &[u8]) {
    let mut stream = TcpStream::connect(node.address()).await.unwrap();
    // An error means that it closed before it had read everything.
    drop(stream.write_all(bytes).await);
    let mut sink = Vec::new();
    let closed = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut sink)).await;
    assert!(closed.is_ok(), "the connection stays open");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_connections_make_room_for_a_member() {
    let machine = new_home(None).await;
    let node = &machine.node;
    let mut silent = Vec::new();
    for _ in 0..270 {
        silent.push(TcpStream::connect(node.address()).await.unwrap());
    }

    // Sooner than the time limit of a handshake.
    let ends = futures::future::select_all(silent.iter_mut().map(|stream| Box::pin(stream.read_u8())));
    assert!(tokio::time::timeout(Duration::from_secs(3), ends).await.is_ok(), "none has made room");

    let tls = tokio_rustls::TlsConnector::from(node.identity().client_config().unwrap());
    let stream = TcpStream::connect(node.address()).await.unwrap();
    tls.connect("thermidor.home".to_string().try_into().unwrap(), stream).await.unwrap();
    shut_down_all(vec![machine]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_input_closes_only_its_own_connection() {
    let machines = three(None).await;
    let node = &machines[0].node;

    send_until_closed(node, b"GET / HTTP/1.1\r\n\r\n").await;
    send_until_closed(node, &[0xff; 70_000]).await;
    send_until_closed(node, &[0; 5]).await;

    let mut noise = Vec::new();
    let mut seed = 7_u32;
    for _ in 0..100_000 {
        seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        noise.push((seed >> 24) as u8);
    }
    send_until_closed(node, &noise).await;

    // The same inside TLS, from a member.
    let member = machines[1].node.identity().client_config().unwrap();
    let mut long = (200_u32 << 20).to_be_bytes().to_vec();
    long.extend([1; 1000]);
    let nonsense: [&[u8]; 5] = [
        &long,
        &[0, 0, 0, 3, 9, 9, 9],
        &[0, 0, 0, 0],
        &[0, 0, 0, 12, 1, 1, 0, 0, 0, 0, 0, 0, 0, 1, 1, 1],
        &noise,
    ];

    for bytes in nonsense {
        let stream = TcpStream::connect(node.address()).await.unwrap();
        let tls = tokio_rustls::TlsConnector::from(member.clone());
        let name = "thermidor.home".to_string().try_into().unwrap();
        let mut stream = tls.connect(name, stream).await.unwrap();
        drop(stream.write_all(bytes).await);
        drop(stream.flush().await);
        let mut sink = Vec::new();
        let closed = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut sink)).await;
        assert!(closed.is_ok(), "the connection stays open after {:?}", &bytes[..bytes.len().min(20)]);
    }

    commit(node, event("still here")).await;
    let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();
    wait_for_same_states(&nodes).await;
    shut_down_all(machines).await;
}

/// A large entry: a declaration with a comment of this size.
fn large_declaration(lead: &Node, size: usize) -> Command {
    let mut command = declare(&state(lead), home_spec(3));
    let Command::Declare { text, .. } = &mut command else { unreachable!() };
    text.push_str(&"#".repeat(size));
    command
}

/// Sends a large entry over lines with this many bytes a second, then a small one. Both must be applied, by another
/// leader if a busy machine delays heartbeats.
async fn a_small_entry_follows_a_large_one(bytes_per_s: u32) {
    let members = three_slow(bytes_per_s).await;
    let nodes: Vec<&Node> = members.iter().map(|member| member.node()).collect();
    let lead = leader(&nodes).await.clone();

    let large = large_declaration(&lead, 3 << 20);
    let applying = tokio::spawn({
        let lead = lead.clone();
        async move { lead.propose_once(large, deadline()).await }
    });
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(lead.propose_once(event("after"), deadline()).await, Ok(Outcome::Done));
    assert_eq!(applying.await.unwrap(), Ok(Outcome::Done));
    wait_for_same_states(&nodes).await;
    shut_down_all(members.into_iter().map(|member| member.machine).collect()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn answers_that_take_longer_than_a_heartbeat_interval_still_confirm_leadership() {
    let timing = Timing { heartbeat_ms: 200, ..without_elections() };
    let members = three_behind([u32::MAX; 3], timing).await;
    for member in &members {
        member.set_delay(Timing::ms(timing.heartbeat_ms * 11 / 20)).await;
    }

    // The first proofs may rest on the answers to log entries.
    for _ in 0..10 {
        let until = deadline();
        while let Err(e) = members[0].node().read_index_by_heartbeat().await {
            assert!(Instant::now() < until, "{e}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    shut_down_all(members.into_iter().map(|member| member.machine).collect()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn leadership_is_not_offered_to_a_voter_that_lacks_the_last_entries() {
    let members = three_behind([u32::MAX, u32::MAX, 1_000_000], without_elections()).await;
    let lead = members[0].node();
    let heir = members[2].node();
    let term = lead.leadership().borrow().term;
    let until = deadline();
    for _ in 0..8 {
        commit(lead, large_declaration(lead, 64 << 10)).await;
    }

    // A refusal changes nothing, whereas an offer that fails leaves the home without a leader.
    while let Err(e) = lead.transfer_leader(heir.id(), until).await {
        assert!(e == MembershipError::Behind(heir.id()) && Instant::now() < until, "{e}");
    }
    assert_eq!(lead.leadership().borrow().term, term + 1);
    shut_down_all(members.into_iter().map(|member| member.machine).collect()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn a_large_entry_passes_a_line_of_64_mbit_s_and_others_after_it() {
    a_small_entry_follows_a_large_one(8_000_000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn a_large_entry_passes_a_line_of_16_mbit_s_and_others_after_it() {
    a_small_entry_follows_a_large_one(2_000_000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn a_member_that_was_away_fetches_many_large_entries_over_a_slow_line() {
    let mut members = three_slow(4_000_000).await;
    let nodes: Vec<&Node> = members.iter().map(|member| member.node()).collect();
    let lead = leader(&nodes).await.clone();
    let away = members.iter().position(|member| member.node().id() != lead.id()).unwrap();

    members[away].node().shutdown().await;
    for revision in 1..=6 {
        let applied = lead.propose_once(large_declaration(&lead, 1 << 20), deadline()).await;
        assert_eq!(applied, Ok(Outcome::Done));
        let is_here = || state(&lead).declared.as_ref().is_some_and(|declared| declared.revision == revision);
        eventually("the leader's own state has it", is_here).await;
    }

    members[away].start_again().await;
    wait_for_same_states(&members.iter().map(|member| member.node()).collect::<Vec<_>>()).await;
    shut_down_all(members.into_iter().map(|member| member.machine).collect()).await;
}
