//! Tests the guard with a scripted leader and real processes in control groups, and as a separate process that is
//! frozen and killed.

use super::{Call, GuardClient, GuardOptions, GuardReply, PauseRules, StatusReply, end_pauses, run};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::Duration;
use thermidor_fence::lease_page::{LeasePage, PageLease, Standing};
use thermidor_fence::{PausedCgroup, is_frozen};
use thermidor_model::ServiceName;
use thermidor_model::telemetry::{LeaseGrant, LeaseRequest};
use thermidor_model::timing::Timing;
use tokio_util::sync::CancellationToken;

const TIMEOUT: Duration = Duration::from_secs(20);
/// Set in the environment of the process that runs [`guard_process`].
const RUN_DIR: &str = "THERMIDOR_TEST_GUARD_DIR";

fn mail() -> ServiceName {
    "mail".parse().unwrap()
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let waited = tokio::time::timeout(TIMEOUT, async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    waited.await.unwrap_or_else(|_| panic!("{what}: never"));
}

/// Returns a path in this controller's cgroup v1 hierarchy, or else in the v2 hierarchy.
fn own_cgroup(controller: &str, name: &str) -> PathBuf {
    let root = Path::new("/sys/fs/cgroup");
    let root = if root.join(controller).is_dir() { root.join(controller) } else { root.to_owned() };
    root.join(format!("ingress-{name}-{}", std::process::id()))
}

/// A "container": a process in a cgroup of its own.
struct Container {
    cgroup: PathBuf,
    child: Child,
}

impl Container {
    fn new(name: &str) -> Self {
        Self::at(own_cgroup("freezer", name))
    }

    /// Starts a container in each version of control groups that this machine has.
    fn in_each_version(name: &str) -> Vec<Self> {
        let own = own_cgroup("freezer", name);
        let unified = own_cgroup("unified", name);
        let others = Some(unified).filter(|path| path.parent().is_some_and(|root| root.ends_with("unified")));
        [own].into_iter().chain(others).map(Self::at).collect()
    }

    fn is_frozen(&self) -> bool {
        is_frozen(&self.cgroup)
    }

    fn at(cgroup: PathBuf) -> Self {
        std::fs::create_dir(&cgroup).unwrap();
        Self { child: Self::start(&cgroup), cgroup }
    }

    fn start(cgroup: &Path) -> Child {
        let child = Command::new("sleep").arg("600").spawn().unwrap();
        std::fs::write(cgroup.join("cgroup.procs"), child.id().to_string()).unwrap();
        child
    }

    /// Starts a container with a network namespace of its own.
    async fn with_network(name: &str) -> Self {
        let cgroup = own_cgroup("freezer", name);
        std::fs::create_dir(&cgroup).unwrap();
        let child = Command::new("unshare").args(["--net", "sleep", "600"]).spawn().unwrap();
        let program = format!("/proc/{}/comm", child.id());
        let container = Self { cgroup, child };

        until("its network", async || std::fs::read_to_string(&program).unwrap() == "sleep\n").await;
        std::fs::write(container.cgroup.join("cgroup.procs"), container.child.id().to_string()).unwrap();
        container
    }

    fn is_muted(&self) -> bool {
        let network = format!("--net=/proc/{}/ns/net", self.child.id());
        let listed = Command::new("nsenter").args([&network, "nft", "list tables"]).output().unwrap();
        assert!(listed.status.success(), "{listed:?}");
        !listed.stdout.is_empty()
    }

    fn restart(&mut self) {
        self.child = Self::start(&self.cgroup);
    }

    fn runs(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    fn register(&self, epoch: u64) -> Call {
        Call::Register { service: mail(), epoch, cgroup: self.cgroup.clone(), pid: Some(self.child.id()) }
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let _ = self.child.kill();
        // In version 1 a frozen process does not die.
        let _ = std::fs::write(self.cgroup.join("freezer.state"), "THAWED");
        let _ = self.child.wait();
        let _ = std::fs::remove_dir(&self.cgroup);
    }
}

/// How the leader answers the next requests, and the requests that it has received.
#[derive(Default)]
struct Script {
    /// The epoch that mail gets a lease for, or `None` if the leader does not answer.
    epoch: Option<u64>,
    /// Whether the leader answers that the epoch is over, instead of granting it.
    is_lost: bool,
    requests: Vec<LeaseRequest>,
    /// A control group that must be empty when mail's lease is given back.
    empty_when_returned: Option<PathBuf>,
    returned_too_early: bool,
}

type Scripted = Arc<Mutex<Script>>;

fn respond(script: &Scripted, request: LeaseRequest) -> Result<LeaseGrant, String> {
    let mut script = script.lock();
    if let Some(cgroup) = script.empty_when_returned.clone()
        && request.returned.contains_key(&mail())
        && !thermidor_fence::is_empty(&cgroup).unwrap()
    {
        script.returned_too_early = true;
    }
    script.requests.push(request.clone());

    let epoch = script.epoch.ok_or("the leader is away")?;
    let mut grant = LeaseGrant { lease_ms: Timing::default().lease_ms, ..LeaseGrant::default() };
    if script.is_lost {
        grant.lost = request.paused;
    } else if request.daemon_alive && request.returned.get(&mail()) != Some(&epoch) {
        grant.services.insert(mail(), epoch);
    }
    Ok(grant)
}

/// A guard in this process.
struct Guarded {
    dir: tempfile::TempDir,
    script: Scripted,
    ending: CancellationToken,
    task: tokio::task::JoinHandle<()>,
    page: LeasePage,
    client: GuardClient,
}

fn options(run_dir: &Path, timing: Timing) -> GuardOptions {
    GuardOptions { node: 1, run_dir: run_dir.to_path_buf(), timing, raise: false }
}

impl Guarded {
    async fn new(timing: Timing) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let script = Scripted::default();
        let (ending, task) = Self::begin(dir.path(), &script, timing);
        let client = connected(dir.path()).await;
        let page = LeasePage::open(&dir.path().join(super::PAGE_FILE)).unwrap();
        Self { dir, script, ending, task, page, client }
    }

    fn begin(
        dir: &Path,
        script: &Scripted,
        timing: Timing,
    ) -> (CancellationToken, tokio::task::JoinHandle<()>) {
        let ending = CancellationToken::new();
        let script = script.clone();
        let send_request = move |request| {
            let response = respond(&script, request);
            async move { response }
        };
        let running = run(options(dir, timing), send_request, ending.clone());
        (ending, tokio::spawn(async move { running.await.unwrap() }))
    }

    fn grants(&self, epoch: Option<u64>) {
        let mut script = self.script.lock();
        script.epoch = epoch;
        script.is_lost = false;
    }

    fn takes_away(&self, epoch: u64) {
        let mut script = self.script.lock();
        script.epoch = Some(epoch);
        script.is_lost = true;
    }

    /// Starts a guard and has it pause this container in epoch 4.
    async fn pausing(container: &Container) -> Self {
        let mut guard = Self::new(Timing::default()).await;
        guard.grants(Some(4));
        guard.holds(4).await;
        guard.ok(container.register(4)).await;
        guard.grants(None);
        until("the pause", async || container.is_frozen() && guard.is_paused(4)).await;
        guard
    }

    fn is_paused(&self, epoch: u64) -> bool {
        matches!(self.page.standing("mail", epoch), Standing::Paused { .. })
    }

    async fn end(&mut self) {
        self.ending.cancel();
        (&mut self.task).await.unwrap();
    }

    async fn begin_again(&mut self) {
        (self.ending, self.task) = Self::begin(self.dir.path(), &self.script, Timing::default());
        self.client = connected(self.dir.path()).await;
    }

    /// Waits until the container is dead and its epoch given back.
    async fn fences(&self, container: &mut Container, epoch: u64) {
        until("the container's end", async || !container.runs()).await;
        assert_eq!(self.page.standing("mail", epoch), Standing::Ended);
        self.given_back(epoch).await;
    }

    async fn holds(&self, epoch: u64) {
        until("the lease", async || self.page.holds("mail", epoch)).await;
    }

    /// Waits for the lease like `holds`, while calling as a daemon does.
    async fn holds_with_daemon(&mut self, epoch: u64) {
        until("the lease", async || {
            self.ok(Call::Hello).await;
            self.page.holds("mail", epoch)
        })
        .await;
    }

    async fn ok(&mut self, call: Call) {
        assert_eq!(self.client.call(&call).await.unwrap(), GuardReply::Done, "{call:?}");
    }

    async fn refused(&mut self, call: Call) -> String {
        match self.client.call(&call).await.unwrap() {
            GuardReply::Refused { reason } => reason,
            other => panic!("{call:?}: {other:?}"),
        }
    }

    async fn status(&mut self) -> StatusReply {
        match self.client.call(&Call::Status).await.unwrap() {
            GuardReply::Status(status) => status,
            other => panic!("{other:?}"),
        }
    }

    async fn given_back(&self, epoch: u64) {
        let is_returned = || {
            let script = self.script.lock();
            script.requests.iter().any(|r| r.returned.get(&mail()) == Some(&epoch))
        };
        until("the lease given back", async || is_returned()).await;
    }
}

impl Drop for Guarded {
    fn drop(&mut self) {
        self.ending.cancel();
    }
}

async fn connected(dir: &Path) -> GuardClient {
    let mut client = None;
    until("the guard's socket", async || {
        client = GuardClient::connect(dir).await.ok();
        // The connection may belong to a guard that has just ended.
        match &mut client {
            Some(client) => client.call(&Call::Status).await.is_ok(),
            None => false,
        }
    })
    .await;
    client.unwrap()
}

#[tokio::test]
async fn a_guard_asks_rarely_without_leases_and_often_with_one_or_without_an_answer() {
    let timing = Timing::default();
    let count_requests = async |guard: &Guarded| {
        let count = || guard.script.lock().requests.len();
        let before = count();
        tokio::time::sleep(Duration::from_millis(timing.renew_ms * 10)).await;
        count() - before
    };

    let mut guard = Guarded::new(timing).await;
    // The leader has nothing to grant, because this epoch was given back.
    guard.grants(Some(1));
    guard.holds(1).await;
    guard.ok(Call::Release { service: mail(), epoch: 1 }).await;
    guard.given_back(1).await;
    // A stall of this process leaves renewals out, so one count among several must be right.
    until("1 to 4 requests in ten renewals", async || (1..=4).contains(&count_requests(&guard).await)).await;

    guard.grants(Some(2));
    guard.holds(2).await;
    until("7 requests in ten renewals of a lease", async || count_requests(&guard).await >= 7).await;

    guard.ok(Call::Release { service: mail(), epoch: 2 }).await;
    guard.grants(None);
    until("5 requests in ten renewals without an answer", async || count_requests(&guard).await >= 5).await;
}

#[tokio::test]
async fn a_guard_asks_at_once_when_it_is_notified() {
    // The guard's next renewal is due long after this test's timeout.
    let mut guard = Guarded::new(Timing::default().slower(10_000)).await;
    let script = guard.script.clone();
    until("the first request", async || !script.lock().requests.is_empty()).await;

    for _ in 0..3 {
        let before = script.lock().requests.len();
        guard.ok(Call::Ask).await;
        until("a further request", async || script.lock().requests.len() > before).await;
    }
}

#[tokio::test]
async fn a_lost_lease_ends_on_the_page_then_the_container_dies_then_it_is_given_back() {
    let mut container = Container::new("order");
    let mut guard = Guarded::new(Timing::default()).await;
    guard.script.lock().empty_when_returned = Some(container.cgroup.clone());
    guard.grants(Some(4));
    guard.holds(4).await;
    guard.ok(container.register(4)).await;
    assert_eq!(guard.status().await.leases[0].cgroup, Some(container.cgroup.clone()));
    assert!(container.runs());

    guard.takes_away(4);
    until("the container's end", async || {
        let runs = container.runs();
        assert!(runs || guard.page.standing("mail", 4) == Standing::Ended, "dead before its lease has ended");
        !runs
    })
    .await;
    guard.given_back(4).await;
    assert!(!guard.script.lock().returned_too_early);

    // The leader grants the same epoch: the lease stays lost, and what starts in that epoch is killed.
    guard.grants(Some(4));
    container.restart();
    until("the late container's end", async || !container.runs()).await;
    assert!(!guard.page.holds("mail", 4));
    assert!(guard.refused(container.register(4)).await.contains("may not run it now"));

    guard.grants(Some(5));
    guard.holds(5).await;
    // The container starts in its old control group, and can be registered only after that.
    container.restart();
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(container.runs(), "the newer epoch is not swept away with the old one");
    guard.ok(container.register(5)).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(container.runs(), "the newer epoch is served");
}

/// An engine that creates a container's control group only when the container starts.
struct Engine {
    parent: PathBuf,
    id: String,
}

impl Engine {
    fn new(name: &str) -> Self {
        let parent = own_cgroup("freezer", name);
        std::fs::create_dir(&parent).unwrap();
        Self { parent, id: format!("{:064x}", u128::from(std::process::id()) << 64 | 0xfeed) }
    }

    fn starting(&self, epoch: u64) -> Call {
        Call::Starting { service: mail(), epoch, container: self.id.clone() }
    }

    /// The container, and a monitor process like Podman's, which must not be killed with it.
    fn start(&self) -> (Container, Container) {
        let container = Container::at(self.parent.join(format!("libpod-{}.scope", self.id)));
        let monitor = Container::at(self.parent.join(format!("libpod-conmon-{}.scope", self.id)));
        (container, monitor)
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir(&self.parent);
    }
}

#[tokio::test]
async fn a_container_whose_lease_is_lost_before_it_is_registered_is_killed_all_the_same() {
    let engine = Engine::new("starting");
    let mut guard = Guarded::new(Timing::default()).await;
    assert!(guard.refused(engine.starting(4)).await.contains("may not run it now"), "not to be started");

    guard.grants(Some(4));
    guard.holds(4).await;
    let nonsense = Call::Starting { service: mail(), epoch: 4, container: "mail".into() };
    assert!(guard.refused(nonsense).await.contains("not a container id"));
    guard.ok(engine.starting(4)).await;

    let (mut container, mut monitor) = engine.start();
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(container.runs(), "under its lease it is let be, registered or not");

    // The daemon never registers its control group.
    guard.takes_away(4);
    until("the container's end", async || {
        let runs = container.runs();
        assert!(runs || !guard.page.holds("mail", 4), "dead while the page still lets it serve");
        !runs
    })
    .await;
    guard.given_back(4).await;
    assert!(monitor.runs(), "only the container is killed");

    // The engine is even slower: the container starts after the lease was lost.
    container.restart();
    until("the late container's end", async || !container.runs()).await;

    // The next guard knows the registration too, although guard and daemon died.
    guard.grants(Some(5));
    guard.holds(5).await;
    guard.ok(engine.starting(5)).await;
    container.restart();
    guard.end().await;
    guard.takes_away(5);
    until("the lease's end", async || !guard.page.holds("mail", 5)).await;
    assert!(container.runs());
    guard.begin_again().await;
    guard.fences(&mut container, 5).await;
    assert!(monitor.runs());
}

#[tokio::test]
async fn an_announced_container_is_registered_where_it_runs_and_any_other_is_refused() {
    let engine = Engine::new("told");
    let mut guard = Guarded::new(Timing::default()).await;
    guard.grants(Some(4));
    guard.holds(4).await;
    guard.ok(engine.starting(4)).await;
    let (mut container, monitor) = engine.start();

    let elsewhere = Call::Register { service: mail(), epoch: 4, cgroup: monitor.cgroup.clone(), pid: None };
    assert!(guard.refused(elsewhere).await.contains("still runs in container"));
    guard.ok(container.register(4)).await;
    assert_eq!(guard.status().await.leases[0].cgroup, Some(container.cgroup.clone()));
    assert!(guard.refused(Call::Release { service: mail(), epoch: 4 }).await.contains("still runs"));

    container.child.kill().unwrap();
    container.child.wait().unwrap();
    guard.ok(Call::Release { service: mail(), epoch: 4 }).await;
    guard.given_back(4).await;
}

#[tokio::test]
async fn a_service_stopped_in_good_order_is_given_back_at_once_but_not_while_it_runs() {
    let mut container = Container::new("release");
    let mut guard = Guarded::new(Timing::default()).await;
    guard.grants(Some(4));
    guard.holds(4).await;
    guard.ok(container.register(4)).await;

    let release = Call::Release { service: mail(), epoch: 4 };
    assert!(guard.refused(release.clone()).await.contains("still runs"));
    assert!(guard.page.holds("mail", 4));

    container.child.kill().unwrap();
    container.child.wait().unwrap();
    guard.ok(release).await;
    assert!(!guard.page.holds("mail", 4));
    guard.given_back(4).await;
}

#[tokio::test]
async fn nonsense_is_refused_and_nothing_but_a_containers_cgroup_is_taken() {
    let mut guard = Guarded::new(Timing::default()).await;
    guard.grants(Some(4));
    guard.holds(4).await;

    let below_root = own_cgroup("pids", "none");
    let root = below_root.parent().unwrap().to_str().unwrap();
    for cgroup in ["/", root, "relative", "/sys/fs/cgroup/pids/a/../b"] {
        let call = Call::Register { service: mail(), epoch: 4, cgroup: cgroup.into(), pid: None };
        assert!(guard.refused(call).await.contains("can't be the cgroup of a container"), "{cgroup}");
    }

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    for (garbage, expected) in
        [(&b"nonsense\n"[..], "invalid request"), (&vec![b'x'; 200_000], "invalid request")]
    {
        let path = guard.dir.path().join(super::SOCKET_FILE);
        let mut stream = tokio::net::UnixStream::connect(path).await.unwrap();
        // The guard may close the connection while this writes.
        let _ = stream.write_all(garbage).await;
        let _ = stream.shutdown().await;
        let mut response = Vec::new();
        let _ = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut response)).await.unwrap();
        assert!(String::from_utf8_lossy(&response).contains(expected) || garbage.len() > 100_000);
    }

    assert!(guard.page.holds("mail", 4));
}

#[tokio::test]
async fn without_a_daemon_the_lease_is_paused_and_with_it_again_it_goes_on() {
    let timing = Timing { daemon_absent_timeout_ms: 400, ..Timing::default() };
    let mut guard = Guarded::new(timing).await;
    guard.grants(Some(4));
    guard.holds_with_daemon(4).await;
    until("the pause", async || guard.is_paused(4)).await;
    assert!(!guard.status().await.daemon_alive, "asking how things stand is no sign of a daemon");
    guard.holds_with_daemon(4).await;
}

#[tokio::test]
async fn a_guard_that_is_restarted_takes_up_its_leases() {
    let mut container = Container::new("restart");
    let mut guard = Guarded::new(Timing::default()).await;
    guard.grants(Some(4));
    guard.holds(4).await;
    guard.ok(container.register(4)).await;

    guard.task.abort();
    let (ending, task) = Guarded::begin(guard.dir.path(), &guard.script, Timing::default());
    guard.ending = ending;
    guard.task = task;
    guard.client = connected(guard.dir.path()).await;
    let known = guard.status().await.leases;
    assert_eq!((known.len(), known[0].epoch, &known[0].cgroup), (1, 4, &Some(container.cgroup.clone())));
    assert!(guard.page.holds("mail", 4) && container.runs());

    // The lease runs out while no guard runs: the next one freezes the container before any daemon connects.
    guard.end().await;
    guard.grants(None);
    until("the lease's end", async || guard.is_paused(4)).await;
    assert!(!container.is_frozen());
    guard.begin_again().await;
    until("the freeze", async || container.is_frozen()).await;

    // A restart during the pause neither thaws nor kills it.
    guard.end().await;
    guard.begin_again().await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(container.is_frozen() && container.runs());
    guard.grants(Some(4));
    until("the thaw", async || !container.is_frozen()).await;
    assert!(container.runs());
}

#[tokio::test]
async fn a_paused_service_goes_on_in_the_same_epoch_whatever_a_backup_does() {
    for mut container in Container::in_each_version("pause") {
        let mut guard = Guarded::pausing(&container).await;
        let status = guard.status().await;
        assert_eq!((status.paused, status.leases), ([("mail".to_owned(), 4)].into(), vec![]));
        assert!(status.problems.iter().any(|it| it.contains("no leader answers")));

        // A new daemon registers it again, a backup ends, and several sweeps pass.
        guard.ok(container.register(4)).await;
        let backup = PausedCgroup::begin(Some(guard.dir.path()), &container.cgroup, TIMEOUT).await.unwrap();
        assert!(backup.end().await.unwrap() && container.is_frozen());
        tokio::time::sleep(Duration::from_millis(500)).await;
        assert!(container.is_frozen() && container.runs());

        guard.grants(Some(4));
        until("the thaw", async || !container.is_frozen()).await;
        assert!(container.runs());
        assert!(guard.script.lock().requests.iter().all(|request| request.returned.is_empty()));
    }
}

#[tokio::test]
async fn a_container_is_muted_for_as_long_as_its_pause_lasts_also_across_a_restart_of_the_guard() {
    let container = Container::with_network("mute").await;
    let mut guard = Guarded::pausing(&container).await;
    until("the muting", async || container.is_muted()).await;
    guard.grants(Some(4));
    until("its end", async || !container.is_muted()).await;

    guard.grants(None);
    until("the second muting", async || container.is_muted()).await;
    guard.end().await;
    assert!(container.is_muted());
    guard.grants(Some(4));
    guard.begin_again().await;
    until("its end under the next guard", async || !container.is_muted()).await;
}

#[tokio::test]
async fn a_paused_service_is_killed_once_the_leader_or_the_daemon_knows_that_it_has_lost() {
    for mut container in Container::in_each_version("loser") {
        let guard = Guarded::pausing(&container).await;
        guard.takes_away(4);
        guard.fences(&mut container, 4).await;
        until("the thaw for its next start", async || !container.is_frozen()).await;
        drop(guard);

        container.restart();
        let mut guard = Guarded::pausing(&container).await;
        guard.ok(Call::GiveUp { service: mail(), epoch: 3 }).await;
        assert!(guard.is_paused(4), "an older epoch was given up");
        guard.ok(Call::GiveUp { service: mail(), epoch: 4 }).await;
        guard.fences(&mut container, 4).await;
    }
}

#[tokio::test]
async fn a_container_that_starts_during_a_pause_is_frozen() {
    let engine = Engine::new("late");
    let mut guard = Guarded::new(Timing::default()).await;
    guard.grants(Some(4));
    guard.holds(4).await;
    guard.ok(engine.starting(4)).await;
    guard.grants(None);
    until("the pause", async || guard.is_paused(4)).await;

    let (mut container, monitor) = engine.start();
    until("the freeze", async || container.is_frozen()).await;
    assert!(!monitor.is_frozen());
    guard.ok(container.register(4)).await;
    guard.grants(Some(4));
    until("the thaw", async || !container.is_frozen()).await;
    assert!(container.runs());
}

#[tokio::test]
async fn a_service_that_must_not_or_cannot_be_frozen_is_killed() {
    let unpausable = PauseRules { unpausable: [mail()].into(), ..PauseRules::default() };
    let mut cases = vec![(Container::new("shared"), unpausable)];
    // Only in version 1 can a group lack the freezer.
    if Path::new("/sys/fs/cgroup/pids").is_dir() {
        cases.push((Container::at(own_cgroup("pids", "no-freezer")), PauseRules::default()));
    }

    for (mut container, rules) in cases {
        let mut guard = Guarded::new(Timing::default()).await;
        guard.ok(Call::PauseRules(rules)).await;
        guard.grants(Some(4));
        guard.holds(4).await;
        guard.ok(container.register(4)).await;
        guard.grants(None);
        guard.fences(&mut container, 4).await;
    }
}

#[tokio::test]
async fn a_shutdown_ends_a_pause_that_no_grant_ends() {
    let mut container = Container::new("shutdown");
    let mut guard = Guarded::pausing(&container).await;
    guard.ok(Call::PauseRules(PauseRules { is_shutting_down: true, ..PauseRules::default() })).await;
    assert!(guard.is_paused(4));
    guard.fences(&mut container, 4).await;
}

#[tokio::test]
async fn a_guard_that_ends_at_a_shutdown_leaves_no_lease_to_pause() {
    let mut guard = Guarded::new(Timing::default()).await;
    guard.grants(Some(4));
    guard.holds(4).await;
    guard.ok(Call::PauseRules(PauseRules { is_shutting_down: true, ..PauseRules::default() })).await;
    guard.end().await;
    assert_eq!(guard.page.standing("mail", 4), Standing::Ended);
}

#[tokio::test]
async fn without_a_guard_only_a_frozen_service_is_spared_and_no_guard_revives_an_ended_lease() {
    let mut container = Container::new("unguarded");
    let mut guard = Guarded::pausing(&container).await;
    guard.end().await;
    assert_eq!(end_pauses(guard.dir.path(), true).unwrap(), []);
    assert_eq!(end_pauses(guard.dir.path(), false).unwrap(), [(mail(), 4)]);

    guard.grants(Some(4));
    guard.begin_again().await;
    guard.fences(&mut container, 4).await;
    until("the thaw", async || !container.is_frozen()).await;

    // This time the guard ends before the lease does.
    guard.grants(Some(5));
    guard.holds(5).await;
    container.restart();
    guard.ok(container.register(5)).await;
    guard.end().await;
    until("the lease's end", async || guard.is_paused(5)).await;
    assert_eq!(end_pauses(guard.dir.path(), true).unwrap(), [(mail(), 5)]);
    assert_eq!(guard.page.standing("mail", 5), Standing::Ended);
}

#[tokio::test]
async fn a_paused_address_that_is_given_up_is_given_back() {
    let mut guard = Guarded::new(Timing::default()).await;
    guard.end().await;
    let page = LeasePage::open_unguarded(&GuardOptions::lease_page(guard.dir.path())).unwrap();
    page.set("@address", PageLease { epoch: 7, until_ns: thermidor_host::clock::boottime_ns() }).unwrap();
    guard.begin_again().await;
    assert_eq!(guard.status().await.paused, [("@address".to_owned(), 7)].into());

    tokio::time::sleep(Duration::from_millis(300)).await;
    guard.ok(Call::ReleaseAddress { epoch: 7 }).await;
    let is_returned = |request: &LeaseRequest| request.returned_address == Some(7);
    until("the address given back", async || guard.script.lock().requests.iter().any(is_returned)).await;
}

/// Not a test: the guard that [`a_frozen_or_killed_guard`] runs as another process.
#[test]
#[ignore = "other tests start it as a process"]
fn guard_process() {
    let Ok(dir) = std::env::var(RUN_DIR) else { return };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let script = Arc::new(Mutex::new(Script { epoch: Some(4), ..Script::default() }));
    let send_request = move |request: LeaseRequest| {
        let response = respond(&script, request);
        async move { response }
    };
    let options = options(Path::new(&dir), Timing::default());
    runtime.block_on(run(options, send_request, CancellationToken::new())).unwrap();
}

struct Process(Child);

impl Process {
    fn new(dir: &Path) -> Self {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["guard::tests::guard_process", "--exact", "--ignored"]).env(RUN_DIR, dir);
        Self(command.stdout(std::process::Stdio::null()).spawn().unwrap())
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_raw(self.0.id() as i32).unwrap(), signal).unwrap();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn a_frozen_or_killed_guard() {
    let mut container = Container::new("frozen");
    let dir = tempfile::tempdir().unwrap();
    let guard = Process::new(dir.path());
    let mut client = connected(dir.path()).await;
    let page = LeasePage::open(&dir.path().join(super::PAGE_FILE)).unwrap();
    until("the lease", async || page.holds("mail", 4)).await;
    assert_eq!(client.call(&container.register(4)).await.unwrap(), GuardReply::Done);

    // The guard is killed and restarted before the lease ends: the service is not interrupted.
    drop(guard);
    let guard = Process::new(dir.path());
    let mut client = connected(dir.path()).await;
    let status = client.call(&Call::Status).await.unwrap();
    assert!(matches!(&status, GuardReply::Status(s) if s.leases.iter().any(|l| l.epoch == 4)), "{status:?}");
    assert!(page.holds("mail", 4) && container.runs());

    // While the guard is frozen the lease runs out, and nobody else was given it.
    guard.signal(Signal::STOP);
    until("the page's end", async || !page.holds("mail", 4)).await;
    guard.signal(Signal::CONT);
    until("the renewal", async || page.holds("mail", 4) && !container.is_frozen()).await;
    assert!(container.runs());

    // The daemon ends it meanwhile. The container is then killed, although the leader still grants the lease.
    guard.signal(Signal::STOP);
    until("the page's end", async || !page.holds("mail", 4)).await;
    assert_eq!(end_pauses(dir.path(), false).unwrap(), [(mail(), 4)]);
    guard.signal(Signal::CONT);
    until("the container's end", async || {
        assert!(!page.holds("mail", 4), "served again before it was killed");
        !container.runs()
    })
    .await;
    let mut client = connected(dir.path()).await;
    let again = client.call(&container.register(4)).await.unwrap();
    assert!(matches!(again, GuardReply::Refused { .. }), "{again:?}");
    assert!(!page.holds("mail", 4));
}
