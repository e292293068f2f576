//! A small home for the tests: volume processes on loopback addresses, a Raft that is one state in this process, lease
//! pages and certificates.

mod keys;
pub mod letters;
pub mod process;

use keys::{issue, refusal};
use process::{ProcessOptions, ROLE, again};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::future::Future;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command as Process};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use thermidor_fence::lease_page::{LeasePage, PageLease};
use thermidor_host::clock::boottime_ns;
use thermidor_host::{memory_cgroup, mountinfo};
use thermidor_model::command::Proposal;
use thermidor_model::spec::OnDegraded;
use thermidor_model::state::{Member, Role, Volume};
use thermidor_model::telemetry::ReplicaState;
use thermidor_model::{Command, NodeId, Outcome, RadiatorName, ReplicaId, ServiceName, State, VolumeName};
use thermidor_volume::control::{Configuration, ControlError, Status, VolumeControl};
use thermidor_volume::loop_device::{VolumePaths, loops_of};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixListener;
use tokio::task::JoinHandle;

/// Tests run side by side, so each home has a port of its own from here on, below those that clients get.
const FIRST_PORT: u16 = 27_000;
static HOMES: AtomicU32 = AtomicU32::new(0);

pub const TIMEOUT: Duration = Duration::from_secs(60);
/// Most tests assume that a running replica stays in sync, and a busy machine stalls one for longer than a home waits.
const REPLICA_TIMEOUT_MS: u64 = 4_000;

pub fn volume() -> VolumeName {
    VolumeName::new("mail").unwrap()
}

/// A Raft with a single state.
struct Raft {
    state: Mutex<State>,
}

impl Raft {
    fn volume(&self) -> Volume {
        self.state.lock().unwrap().volumes[&volume()].clone()
    }

    fn apply(&self, command: Command) -> Outcome {
        self.state.lock().unwrap().apply(&Proposal { at_ms: 0, command })
    }

    async fn serve(self: Arc<Self>, listener: UnixListener) {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let raft = self.clone();
            tokio::spawn(async move {
                let mut stream = BufReader::new(stream);
                let mut line = String::new();
                if stream.read_line(&mut line).await.is_ok()
                    && let Ok(command) = serde_json::from_str::<Command>(&line)
                {
                    let mut response = serde_json::to_vec(&raft.apply(command)).unwrap();
                    response.push(b'\n');
                    drop(stream.write_all(&response).await);
                }
            });
        }
    }
}

pub struct Radiator {
    pub node: NodeId,
    pub ip: IpAddr,
    pub paths: VolumePaths,
    pub control: VolumeControl,
    page: LeasePage,
    child: Option<Child>,
}

pub struct Home {
    pub root: tempfile::TempDir,
    pub disks: Vec<PathBuf>,
    raft: Arc<Raft>,
    pub radiators: BTreeMap<NodeId, Radiator>,
    runtime: tokio::runtime::Runtime,
    replica_timeout_ms: u64,
    /// The scrub's pace for processes that are started from now on.
    pub pace_ms: Option<(u64, u64)>,
    /// The address at which others reach a radiator, if it is not its own.
    pub reached_by: BTreeMap<NodeId, IpAddr>,
    /// The trim interval for processes that are started from now on.
    pub trim_interval_ms: u64,
    /// Tools that processes started from now on find before the system's.
    pub tools: Option<PathBuf>,
}

/// Mounts a disk in memory, of so many MiB, for each of these radiators.
fn small_disks(small: &[(NodeId, u64)]) -> impl Fn(NodeId, &Path, &Path) -> bool {
    move |node, _, disk| {
        let Some((_, mib)) = small.iter().find(|(n, _)| *n == node) else { return false };
        let size = format!("size={mib}m");
        let done = Process::new("mount").args(["-t", "tmpfs", "-o", &size, "thv"]).arg(disk).status();
        assert!(done.unwrap().success());
        true
    }
}

/// Returns the record of a new volume without replicas, on a port of its own.
fn new_record(replicas: u64, size_bytes: u64) -> Volume {
    let service = ServiceName::new("mail").unwrap();
    Volume {
        service,
        driver: Default::default(),
        size_bytes,
        replicas_wanted: replicas as u32,
        durability: 1,
        on_degraded: OnDegraded::Continue,
        port: FIRST_PORT + ((std::process::id() + HOMES.fetch_add(1, Ordering::Relaxed)) % 4000) as u16,
        epoch: 0,
        active: None,
        replicas: BTreeMap::new(),
        in_sync: Default::default(),
        set_version: 0,
        passed_over: Default::default(),
        settled: Default::default(),
    }
}

impl Home {
    /// `subnet` separates the tests: 127.0.subnet.node.
    pub fn new(subnet: u8, replicas: u64, size_bytes: u64) -> Self {
        Self::on_disks(subnet, replicas, size_bytes, &[])
    }

    /// Like [`Self::new`], with a small disk of this many MiB for these radiators.
    pub fn on_disks(subnet: u8, replicas: u64, size_bytes: u64, small: &[(NodeId, u64)]) -> Self {
        Self::at_pace(subnet, replicas, size_bytes, small, None)
    }

    /// Like [`Self::on_disks`], with another pace for the scrub.
    pub fn at_pace(
        subnet: u8,
        replicas: u64,
        size_bytes: u64,
        small: &[(NodeId, u64)],
        pace_ms: Option<(u64, u64)>,
    ) -> Self {
        Self::create_with(subnet, replicas, size_bytes, pace_ms, REPLICA_TIMEOUT_MS, small_disks(small))
    }

    /// `mount` mounts a radiator's disk, or returns false; it also gets the test's folder.
    pub fn over(
        subnet: u8,
        replicas: u64,
        size_bytes: u64,
        mount: impl Fn(NodeId, &Path, &Path) -> bool,
    ) -> Self {
        Self::create_with(subnet, replicas, size_bytes, None, REPLICA_TIMEOUT_MS, mount)
    }

    /// Creates a home with the timeout and the pings of a real one. A replica can leave the in-sync set at any moment.
    pub fn with_real_timeout(subnet: u8, replicas: u64, size_bytes: u64, small: &[(NodeId, u64)]) -> Self {
        let timeout_ms = thermidor_replication::Limits::default().replica_timeout_ms;
        Self::create_with(subnet, replicas, size_bytes, None, timeout_ms, small_disks(small))
    }

    fn create_with(
        subnet: u8,
        replicas: u64,
        size_bytes: u64,
        pace_ms: Option<(u64, u64)>,
        replica_timeout_ms: u64,
        mount: impl Fn(NodeId, &Path, &Path) -> bool,
    ) -> Self {
        let root = tempfile::Builder::new().prefix("thv").tempdir().unwrap();
        let nodes: Vec<NodeId> = (1..=replicas).collect();
        issue(root.path(), &nodes);

        let mut state = State::default();
        state.volumes.insert(volume(), new_record(replicas, size_bytes));

        let mut radiators = BTreeMap::new();
        for node in nodes {
            let ip = IpAddr::V4(Ipv4Addr::new(127, 0, subnet, node as u8));
            let name = RadiatorName::new(format!("r{node}")).unwrap();
            let address = (ip, 1).into();
            state.members.insert(node, Member { name, address, role: Role::Radiator, off: None });
            let dir = root.path().join(node.to_string());
            std::fs::create_dir_all(dir.join("volumes")).unwrap();
            let page = LeasePage::create(&dir.join("leases")).unwrap();
            let paths = VolumePaths { dir: dir.join("volumes/mail") };
            let control = VolumeControl::new(&dir, volume());
            radiators.insert(node, Radiator { node, ip, paths, control, page, child: None });
        }

        let raft = Arc::new(Raft { state: Mutex::new(state) });
        for node in radiators.keys().copied() {
            let set_was = raft.volume().set_version;
            let id = ReplicaId(u64::from(subnet) * 1000 + node);
            let added = raft.apply(Command::AddReplica { volume: volume(), set_was, node, id });
            assert!(matches!(added, Outcome::Set(_)), "{added:?}");
        }

        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.unwrap();
        let listener = {
            let _inside = runtime.enter();
            UnixListener::bind(root.path().join("raft.sock")).unwrap()
        };
        runtime.spawn(raft.clone().serve(listener));

        let mut home = Self {
            root,
            raft,
            radiators,
            runtime,
            replica_timeout_ms,
            disks: vec![],
            pace_ms,
            reached_by: BTreeMap::new(),
            trim_interval_ms: 86_400_000,
            tools: None,
        };

        for node in home.nodes() {
            let disk = home.root.path().join(node.to_string()).join("volumes");
            if mount(node, home.root.path(), &disk) {
                home.disks.push(disk);
            }
        }

        for node in home.nodes() {
            home.start(node);
        }
        home
    }

    pub fn nodes(&self) -> Vec<NodeId> {
        self.radiators.keys().copied().collect()
    }

    pub fn record(&self) -> Volume {
        self.raft.volume()
    }

    pub fn wait<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Starts a radiator's volume process and configures it.
    pub fn start(&mut self, node: NodeId) {
        self.launch(node);
        self.configure(node).unwrap();
    }

    /// Starts a radiator's volume process.
    pub fn launch(&mut self, node: NodeId) {
        let log = self.root.path().join(format!("{node}.log"));
        let command = VolumeControl::command(&self.command(node), &log);
        let radiator = self.radiators.get_mut(&node).unwrap();
        let child = command.unwrap().spawn().unwrap();
        radiator.child = Some(child);
        let control = radiator.control.clone();
        self.until("the process answers", || self.wait(control.is_running()));
    }

    /// The command of a radiator's volume process.
    pub fn command(&self, node: NodeId) -> Vec<OsString> {
        let process_options = ProcessOptions {
            node,
            root: self.root.path().to_path_buf(),
            listen: self.radiators[&node].ip,
            replica_timeout_ms: self.replica_timeout_ms,
            pace_ms: self.pace_ms,
            trim_interval_ms: self.trim_interval_ms,
        };

        let role = format!("{ROLE}={}", serde_json::to_string(&process_options).unwrap());
        let path = std::env::var("PATH").unwrap();
        let path = self.tools.as_ref().map(|tools| format!("PATH={}:{path}", tools.display()));
        ["env".to_string(), role]
            .into_iter()
            .chain(path)
            .chain(again("be_a_process"))
            .map(OsString::from)
            .collect()
    }

    /// Sends the record to a process, as the daemon does.
    pub fn configure(&self, node: NodeId) -> Result<(), ControlError> {
        self.configure_as(node, self.record())
    }

    pub fn configure_as(&self, node: NodeId, record: Volume) -> Result<(), ControlError> {
        self.wait(self.radiators[&node].control.configure(self.configuration(node, record)))
    }

    fn configuration(&self, node: NodeId, record: Volume) -> Configuration {
        let create = record.epoch == 0 || !record.in_sync.contains(&node);
        let reached = |r: &Radiator| self.reached_by.get(&r.node).copied().unwrap_or(r.ip);
        let members = self.radiators.values().map(|r| (r.node, reached(r))).collect();
        Configuration { record, members, create }
    }

    pub fn configure_all(&self) {
        for (node, radiator) in &self.radiators {
            if radiator.child.is_some() {
                // A killed or stopped process is configured when it is back.
                let configured = radiator.control.configure(self.configuration(*node, self.record()));
                drop(self.wait(async { tokio::time::timeout(Duration::from_secs(3), configured).await }));
            }
        }
    }

    /// Raises the epoch, grants the lease and attaches.
    pub fn attach(&self, node: NodeId) -> Result<PathBuf, ControlError> {
        let (attaching, _) = self.begin_to_attach(node)?;
        self.wait(attaching).unwrap()
    }

    /// Like [`Self::attach`], but returns the task of the attach and the epoch without waiting.
    pub fn begin_to_attach(
        &self,
        node: NodeId,
    ) -> Result<(JoinHandle<Result<PathBuf, ControlError>>, u64), ControlError> {
        assert!(self.record().in_sync.contains(&node), "{node} is not in sync");

        let epoch = {
            let mut state = self.raft.state.lock().unwrap();
            let record = state.volumes.get_mut(&volume()).unwrap();
            record.epoch += 1;
            record.active = Some(node);
            record.epoch
        };

        for other in self.radiators.values().filter(|r| r.node != node) {
            other.page.set("mail", PageLease { epoch: 0, until_ns: 0 }).unwrap();
        }
        self.grant(node, epoch);
        self.configure_all();
        self.configure(node)?;

        let control = self.radiators[&node].control.clone();
        let attaching = self.runtime.spawn(async move { control.attach(epoch, epoch).await });
        Ok((attaching, epoch))
    }

    /// Removes a replica from the in-sync set.
    pub fn drop_from_set(&self, node: NodeId) -> Outcome {
        let record = self.record();
        let volume = volume();
        self.raft.apply(Command::DropFromSet {
            volume,
            epoch: record.epoch,
            set_was: record.set_version,
            node,
            passed_over_at: None,
        })
    }

    pub fn grant(&self, node: NodeId, epoch: u64) {
        self.radiators[&node].page.set("mail", PageLease { epoch, until_ns: u64::MAX }).unwrap();
    }

    pub fn end_lease(&self, node: NodeId) {
        self.set_lease(node, 0);
    }

    /// Lets a lease run out now. [`Self::grant`] renews it.
    pub fn pause_lease(&self, node: NodeId) {
        self.set_lease(node, boottime_ns());
    }

    fn set_lease(&self, node: NodeId, until_ns: u64) {
        let epoch = self.record().epoch;
        self.radiators[&node].page.set("mail", PageLease { epoch, until_ns }).unwrap();
    }

    /// Sets the volume's size in the home's record.
    pub fn grow(&self, size_bytes: u64) {
        self.raft.state.lock().unwrap().volumes.get_mut(&volume()).unwrap().size_bytes = size_bytes;
        self.configure_all();
    }

    /// Detaches as planned; afterwards no radiator is active.
    pub fn detach(&self, node: NodeId) -> Result<(), ControlError> {
        let done = self.wait(self.radiators[&node].control.detach(false));
        if done.is_ok() {
            self.raft.state.lock().unwrap().volumes.get_mut(&volume()).unwrap().active = None;
        }
        done
    }

    pub fn status(&self, node: NodeId) -> Status {
        self.wait(self.radiators[&node].control.status()).unwrap()
    }

    pub fn failure_text(&self, node: NodeId) -> String {
        match self.status(node).state {
            ReplicaState::Failed(reason) => reason,
            other => panic!("radiator {node} has not failed: {other:?}"),
        }
    }

    pub fn pid(&self, node: NodeId) -> rustix::process::Pid {
        let child = self.radiators[&node].child.as_ref().unwrap();
        rustix::process::Pid::from_raw(child.id() as i32).unwrap()
    }

    pub fn signal(&self, node: NodeId, signal: rustix::process::Signal) {
        rustix::process::kill_process(self.pid(node), signal).unwrap();
    }

    pub fn kill(&mut self, node: NodeId) {
        let mut child = self.radiators.get_mut(&node).unwrap().child.take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    pub fn quit(&mut self, node: NodeId) {
        self.wait(self.radiators[&node].control.quit()).unwrap();
        let status = self.radiators.get_mut(&node).unwrap().child.take().unwrap().wait().unwrap();
        assert!(status.success(), "{status}");
    }

    /// Waits until a condition is true, and panics after `TIMEOUT`.
    pub fn until(&self, what: &str, mut condition: impl FnMut() -> bool) {
        let since = Instant::now();
        while !condition() {
            assert!(since.elapsed() < TIMEOUT, "never came true: {what}\n{}", self.describe());
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Makes `node` refuse `from`, also on open connections, or accept it again.
    pub fn refuse(&self, node: NodeId, from: NodeId, refused: bool) {
        let file = refusal(self.root.path(), node, from);
        let done = if refused { std::fs::write(file, "") } else { std::fs::remove_file(file) };
        done.unwrap();
    }

    pub fn until_in_sync(&self, members: &[NodeId]) {
        let wanted = members.iter().copied().collect();
        self.until(&format!("{members:?} are in sync"), || {
            self.configure_all();
            self.record().in_sync == wanted
        });
        // Every process gets the final record too.
        self.configure_all();
    }

    /// Reads the device's bytes from a radiator's image.
    pub fn device(&self, node: NodeId) -> Vec<u8> {
        let bytes = std::fs::read(self.radiators[&node].paths.image()).unwrap();
        bytes[1 << 20..].to_vec()
    }

    /// Checks that the file system in an image has no errors.
    pub fn assert_clean(&self, node: NodeId) {
        let file = self.root.path().join(format!("{node}.check"));
        std::fs::write(&file, self.device(node)).unwrap();
        let done = Process::new("e2fsck").arg("-fn").arg(&file).output().unwrap();
        std::fs::remove_file(&file).unwrap();
        assert!(done.status.success(), "radiator {node}: {}", String::from_utf8_lossy(&done.stdout));
    }

    /// Checks that nothing of a radiator's device is left in the kernel.
    pub fn assert_device_gone(&self, node: NodeId) {
        let paths = &self.radiators[&node].paths;
        assert_eq!(loops_of(&paths.exported()).unwrap(), Vec::<PathBuf>::new());
        let remaining: Vec<_> = mountinfo::all()
            .unwrap()
            .into_iter()
            .filter(|m| m.point == paths.fuse() || m.point == paths.mount())
            .collect();
        assert!(remaining.is_empty(), "{remaining:?}");
    }

    /// The last lines of the processes' logs.
    pub fn describe(&self) -> String {
        let root = self.root.path();
        let log = |node: &NodeId| {
            let text = std::fs::read_to_string(root.join(format!("{node}.log"))).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            format!("--- radiator {node}\n{}\n", lines[lines.len().saturating_sub(40)..].join("\n"))
        };
        format!("{:?}\n{}", self.record(), self.radiators.keys().map(log).collect::<String>())
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.describe());
        }

        for radiator in self.radiators.values() {
            if radiator.child.is_none() {
                // Processes that this test did not start; usually there are none.
                drop(self.wait(radiator.control.quit()));
            }
        }

        for radiator in self.radiators.values_mut() {
            if let Some(mut child) = radiator.child.take() {
                drop(child.kill());
                drop(child.wait());
            }
            let cleaned = radiator.paths.unprotect();
            if let Err(e) = cleaned {
                eprintln!("radiator {} left something: {e:?}", radiator.node);
            }
        }

        if let Err(e) = memory_cgroup::remove_empty_groups() {
            eprintln!("control groups are left: {e}");
        }
        for disk in self.disks.drain(..) {
            if let Err(e) = mountinfo::unmount_all(&disk, true) {
                eprintln!("{} stays mounted: {e}", disk.display());
            }
        }
    }
}
