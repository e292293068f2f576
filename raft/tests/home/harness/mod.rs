//! A home of real members on loopback. Each has its own temporary folder.

pub mod disk;
pub mod slow_link;

use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tempfile::TempDir;
use thermidor_model::name::HomeName;
use thermidor_model::testing::{marker, markers};
use thermidor_model::timing::Timing;
use thermidor_model::{Command, NodeId, Outcome, RadiatorName, State};
use thermidor_raft::{
    Handler, InitOptions, JoinError, JoinOptions, MembershipError, Node, StartOptions, init, join,
};
use tokio::time::Instant;

/// The longest wait for any condition; long, since the machine may be busy.
pub const TIMEOUT: Duration = Duration::from_secs(30);

pub fn any() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

pub fn deadline() -> Instant {
    Instant::now() + TIMEOUT
}

pub fn name(text: &str) -> RadiatorName {
    RadiatorName::new(text).unwrap()
}

pub fn init_logging() {
    let filter = tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| "error".into());
    drop(tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init());
}

pub fn event(text: impl Into<String>) -> Command {
    marker(text)
}

/// A test machine may stall for a second, and with the usual times that rightly leads to an election.
pub fn timing() -> Timing {
    Timing { election_min_ms: 1_500, election_max_ms: 2_000, ..Timing::default() }
}

/// The timing for a test that any election would fail. It also gives a handover more than its usual second.
pub fn without_elections() -> Timing {
    thermidor_host::slowness::set(4);
    Timing { election_min_ms: 5_000, election_max_ms: 6_000, ..timing() }
}

/// One machine. Its folder is beside the build's, since /tmp may be in memory.
pub struct Machine {
    pub dir: TempDir,
    pub node: Node,
}

impl Machine {
    pub fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }
}

pub fn not_today() -> Box<thermidor_model::Problem> {
    Box::new(
        thermidor_model::Problem::new(thermidor_model::ProblemCode::Stale, "not today")
            .with_hint("come tomorrow"),
    )
}

/// Returns the handlers for requests. `echo` returns the caller and the request, and `slow` how often it was called.
/// `sulk` fails once, and then responds no more.
pub fn handlers(who: &'static str) -> BTreeMap<&'static str, Handler> {
    let echo: Handler = Arc::new(move |from, body: Bytes| {
        Box::pin(
            async move { Ok(Bytes::from(format!("{who} hears {from}: {}", String::from_utf8_lossy(&body)))) },
        )
    });

    let grumble: Handler = Arc::new(|_, _| Box::pin(async { Err(not_today()) }));
    let sleep: Handler = Arc::new(|_, _| {
        Box::pin(async {
            tokio::time::sleep(Duration::from_secs(60)).await;
            Ok(Bytes::new())
        })
    });

    let request_count = Arc::new(AtomicUsize::new(0));
    let slow: Handler = Arc::new(move |_, _| {
        let count = request_count.fetch_add(1, Ordering::SeqCst) + 1;
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(100)).await;
            Ok(Bytes::from(count.to_string()))
        })
    });

    let has_failed = AtomicBool::new(false);
    let sulk: Handler = Arc::new(move |_, _| {
        let is_silent = has_failed.swap(true, Ordering::SeqCst);
        Box::pin(async move {
            if is_silent {
                std::future::pending::<()>().await;
            }
            Err(not_today())
        })
    });

    BTreeMap::from([
        ("upgrade", echo.clone()),
        ("echo", echo),
        ("grumble", grumble),
        ("sleep", sleep),
        ("slow", slow),
        ("sulk", sulk),
    ])
}

pub async fn start(data: PathBuf, snapshot_interval: Option<u64>) -> Node {
    start_at(data, any(), snapshot_interval).await
}

/// Starts a member on a known address, so that all members can restart at once.
pub async fn start_at(data: PathBuf, listen: SocketAddr, snapshot_interval: Option<u64>) -> Node {
    let handlers = handlers("someone");
    let options = StartOptions { data, listen, advertise: None, handlers, snapshot_interval };
    Node::start(options).await.expect("a member starts")
}

/// Stops a member and starts it again on the same address.
pub async fn restart(machine: Machine) -> Machine {
    let address = machine.node.address();
    machine.node.shutdown().await;
    let node = start_at(machine.dir.path().join("data"), address, None).await;
    Machine { dir: machine.dir, node }
}

pub async fn new_home(snapshot_interval: Option<u64>) -> Machine {
    new_home_with(timing(), snapshot_interval).await
}

/// The folder of a home's first member, which has not started yet.
pub fn initialised(timing: Timing) -> TempDir {
    init_logging();
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let options = InitOptions {
        data: dir.path().join("data"),
        home: HomeName::new("maison").unwrap(),
        radiator: name("salon"),
        listen: any(),
        advertise: None,
        timing,
    };
    init(&options).expect("a home");
    dir
}

pub async fn new_home_with(timing: Timing, snapshot_interval: Option<u64>) -> Machine {
    let dir = initialised(timing);
    let node = start(dir.path().join("data"), snapshot_interval).await;
    Machine { dir, node }
}

pub async fn try_join(token: &str, who: &str, witness: bool) -> Result<(TempDir, NodeId), JoinError> {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let options = JoinOptions {
        data: dir.path().join("data"),
        token: token.to_string(),
        name: name(who),
        listen: any(),
        advertise: None,
        witness,
    };
    let id = join(&options).await?;
    Ok((dir, id))
}

pub async fn add(home: &Node, who: &str, witness: bool, snapshot_interval: Option<u64>) -> Machine {
    let token = home.invite(Duration::from_secs(600)).await.expect("a token");
    let (dir, id) = try_join(&token.text(), who, witness).await.expect("joined");
    let node = start(dir.path().join("data"), snapshot_interval).await;
    assert_eq!(node.id(), id);
    Machine { dir, node }
}

/// A home of three radiators that all vote.
pub async fn three(snapshot_interval: Option<u64>) -> Vec<Machine> {
    three_with(timing(), snapshot_interval).await
}

pub async fn three_with(timing: Timing, snapshot_interval: Option<u64>) -> Vec<Machine> {
    let first = new_home_with(timing, snapshot_interval).await;
    let second = add(&first.node, "bureau", false, snapshot_interval).await;
    let third = add(&first.node, "chambre", false, snapshot_interval).await;
    make_three_vote([&first.node, &second.node, &third.node]).await;
    vec![first, second, third]
}

/// Gives the first three members a vote each; the first one leads afterwards.
pub async fn make_three_vote(nodes: [&Node; 3]) {
    change_members(&nodes, |current_leader| current_leader.set_voters([1, 2, 3].into(), deadline())).await;
    make_leader(nodes[0], &nodes).await;
}

/// Has the leader change the members. On a busy machine it may lose its lead meanwhile; the next one is asked then.
pub async fn change_members<'a, F>(among: &[&'a Node], change: impl Fn(&'a Node) -> F)
where
    F: Future<Output = Result<(), MembershipError>>,
{
    let until = deadline();
    loop {
        match change(leader(among).await).await {
            Err(MembershipError::NotLeader(_)) if Instant::now() < until => {}
            outcome => return outcome.expect("the members are changed"),
        }
    }
}

pub async fn eventually(what: &str, mut is_true: impl FnMut() -> bool) {
    let until = deadline();
    while !is_true() {
        assert!(Instant::now() < until, "not in time: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Waits until one of these members has proven that it leads, and returns it.
pub async fn leader<'a>(among: &[&'a Node]) -> &'a Node {
    let until = deadline();
    loop {
        for node in among {
            if node.leadership().borrow().is_me && node.read_index().await.is_ok() {
                return node;
            }
        }
        assert!(Instant::now() < until, "there is no leader");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Has one of these members lead. A handover may fail, as when that one has only just started: another is elected then.
pub async fn make_leader(next: &Node, among: &[&Node]) {
    let until = deadline();
    loop {
        let current_leader = leader(among).await;
        if current_leader.id() == next.id() {
            return;
        }
        if let Err(e) = current_leader.transfer_leader(next.id(), until).await {
            assert!(Instant::now() < until, "no handover to {}: {e}", next.id());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Proposes a command, and asserts that it is not refused.
pub async fn commit(node: &Node, command: Command) -> Outcome {
    let outcome = node.propose(command, deadline()).await.expect("an outcome");
    assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    outcome
}

pub fn state(node: &Node) -> Arc<State> {
    node.state().borrow()
}

pub fn events(state: &State) -> BTreeSet<String> {
    markers(state).into_iter().map(str::to_owned).collect()
}

/// Waits until all states are equal, and checks that they are so bit for bit and consistent.
pub async fn wait_for_same_states(nodes: &[&Node]) {
    eventually("the states are the same", || nodes.windows(2).all(|two| state(two[0]) == state(two[1])))
        .await;
    let bytes: BTreeSet<Vec<u8>> =
        nodes.iter().map(|node| thermidor_raft::codec::encode(&*state(node)).unwrap()).collect();
    assert_eq!(bytes.len(), 1);
    assert_eq!(state(nodes[0]).check(), Vec::<String>::new());
}

/// Waits until each member knows where all of them listen, so that they find each other after a restart.
pub async fn wait_for_addresses(machines: &[Machine]) {
    let knows_all = |node: &Node| {
        let state = state(node);
        machines
            .iter()
            .all(|m| state.members.get(&m.node.id()).is_some_and(|it| it.address == m.node.address()))
    };
    eventually("all addresses are known", || machines.iter().all(|m| knows_all(&m.node))).await;
}

pub async fn shut_down_all(machines: Vec<Machine>) {
    for machine in machines {
        machine.node.shutdown().await;
    }
}
