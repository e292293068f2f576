//! Our side: three volume processes on loopback with mutual TLS and their lease files. A state in this process
//! replaces the home's Raft group.

use super::raft::{Raft, propose};
use super::tls;
use super::tool::tool;
use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::Child;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_fence::lease_page::{LeasePage, PageLease};
use thermidor_host::priority;
use thermidor_model::scrub::{Pace, ScrubRecord};
use thermidor_model::spec::OnDegraded;
use thermidor_model::state::{Member, Role, Volume};
use thermidor_model::telemetry::ReplicaState;
use thermidor_model::{Command, NodeId, Outcome, RadiatorName, ReplicaId, ServiceName, State, VolumeName};
use thermidor_volume::control::{Configuration, ControlError, Status, VolumeControl};
use thermidor_volume::loop_device::VolumePaths;
use thermidor_volume::process::{VolumeOptions, prepare, run};
use thermidor_volume::{Unknown, watchdog};
use tokio::net::UnixListener;

pub const NODES: [NodeId; 3] = [1, 2, 3];
/// The radiator whose replica is synced.
pub const STANDBY: NodeId = 3;
const PORT: u16 = 47_113;
/// A home's default.
const REPLICA_TIMEOUT_MS: u64 = 500;

/// How long steps that are not measured may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// A step that goes through all data may be as slow as this, in bytes a second.
const RATE_MIN: u64 = 20 << 20;
/// How often a step is checked whose time is not measured, and one whose time is.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const TIMED_POLL_INTERVAL: Duration = Duration::from_millis(2);

const SERVICE: &str = "mail";

/// The command with which this program runs as a volume process.
pub const REPLICA: &str = "volumes-replica";
/// The command with which this program runs as a volume's watchdog.
pub const WATCHDOG: &str = "volumes-watchdog";

fn volume() -> Result<VolumeName> {
    VolumeName::new("mail").map_err(|e| anyhow::anyhow!("{e}"))
}

/// A radiator's address.
pub fn address(node: NodeId) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(127, 0, 77, node as u8))
}

/// The arguments of a volume process.
#[derive(Debug, Serialize, Deserialize)]
struct ProcessArguments {
    node: NodeId,
    root: PathBuf,
    volume_dir: PathBuf,
    listen: IpAddr,
    /// As in [`VolumeHome::restart_comparing`].
    scrub_interval_ms: Option<u64>,
}

/// Passes follow one another at once, with this interval between two extents.
fn endless_pace(interval_ms: u64) -> Pace {
    Pace {
        pass_interval_ms: 1,
        interval_min_ms: interval_ms,
        interval_max_ms: interval_ms,
        ..Pace::default()
    }
}

/// Runs as a volume process, like `thermidor volume`. Must be called before any thread starts.
pub fn run_replica(orders: &str) -> Result<()> {
    for refused in prepare(&volume()?) {
        eprintln!("refused: {refused}");
    }
    priority::raise(priority::OTHERS);

    let ProcessArguments { node, root, volume_dir, listen, scrub_interval_ms } =
        serde_json::from_str(orders).context("orders")?;
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_max_level(tracing::Level::INFO).init();

    let dir = root.join(node.to_string());
    let raft = root.join("raft.sock");
    let options = VolumeOptions {
        name: volume()?,
        dir: volume_dir,
        link: tls::link(&root, node, &NODES)?,
        lease_page: dir.join("leases"),
        run_dir: dir,
        node,
        listen,
        propose: Arc::new(move |command| {
            let raft = raft.clone();
            Box::pin(async move { propose(&raft, &command).await.map_err(|_| Unknown) })
        }),
        watchdog: vec![std::env::current_exe()?.into(), WATCHDOG.into()],
        replica_timeout: Duration::from_millis(REPLICA_TIMEOUT_MS),
        lease: Duration::from_millis(thermidor_model::timing::Timing::default().lease_ms),
        pace: scrub_interval_ms.map_or_else(Pace::default, endless_pace),
        trim_interval: Duration::from_secs(24 * 3600),
    };

    std::fs::create_dir_all(&options.dir)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    Ok(runtime.block_on(run(options))?)
}

/// Runs as a volume's watchdog.
pub fn run_watchdog(arguments: &[OsString]) -> Result<()> {
    let watch = watchdog::Watch::from_arguments(arguments).context("only volume processes start this")?;
    watchdog::run(&watch, std::io::stdin())?;
    Ok(())
}

/// The record of a volume that has no replicas yet.
fn new_volume_record(size_bytes: u64) -> Result<Volume> {
    let service = ServiceName::new(SERVICE).map_err(|e| anyhow::anyhow!("{e}"))?;
    Ok(Volume {
        service,
        driver: Default::default(),
        size_bytes,
        replicas_wanted: NODES.len() as u32,
        durability: 2,
        on_degraded: OnDegraded::Continue,
        port: PORT,
        epoch: 0,
        active: None,
        replicas: BTreeMap::new(),
        in_sync: BTreeSet::new(),
        set_version: 0,
        passed_over: Default::default(),
        settled: Default::default(),
    })
}

/// Records a replica with a new identity.
fn add_replica(raft: &Raft, node: NodeId) -> Result<()> {
    let set_was = raft.volume(&volume()?)?.set_version;
    let id = ReplicaId(77_000 + set_was);
    let added = raft.apply(Command::AddReplica { volume: volume()?, set_was, node, id });
    ensure!(matches!(added, Outcome::Set(_)), "a replica was refused: {added:?}");
    Ok(())
}

struct Radiator {
    ip: IpAddr,
    paths: VolumePaths,
    control: VolumeControl,
    page: LeasePage,
    child: Option<Child>,
}

/// The three volume processes.
pub struct VolumeHome {
    root: PathBuf,
    raft: Arc<Raft>,
    radiators: BTreeMap<NodeId, Radiator>,
    scrub_interval_ms: Option<u64>,
    runtime: tokio::runtime::Runtime,
}

impl VolumeHome {
    /// Starts the processes in `root`, with a volume of this size that is not attached. Each has its replica in one of
    /// `disks`.
    pub fn start(root: &Path, disks: [PathBuf; 3], size_bytes: u64) -> Result<Self> {
        tls::issue(root, &NODES)?;

        let mut state = State::default();
        let record = new_volume_record(size_bytes)?;
        state.volumes.insert(volume()?, record);

        let mut radiators = BTreeMap::new();
        for (node, disk) in NODES.into_iter().zip(disks) {
            let ip = address(node);
            let name = RadiatorName::new(format!("r{node}")).map_err(|e| anyhow::anyhow!("{e}"))?;
            state
                .members
                .insert(node, Member { name, address: (ip, 1).into(), role: Role::Radiator, off: None });
            let dir = root.join(node.to_string());
            for dir in [&dir, &disk] {
                std::fs::create_dir_all(dir).with_context(|| format!("make {}", dir.display()))?;
            }
            let page = LeasePage::create(&dir.join("leases")).context("make a lease page")?;
            let paths = VolumePaths { dir: disk.join(format!("mail-{node}")) };
            let control = VolumeControl::new(&dir, volume()?);
            radiators.insert(node, Radiator { ip, paths, control, page, child: None });
        }

        let raft = Arc::new(Raft::new(state));
        for node in NODES {
            add_replica(&raft, node)?;
        }

        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let listener = {
            let _inside = runtime.enter();
            UnixListener::bind(root.join("raft.sock")).context("listen for proposals")?
        };
        runtime.spawn(raft.clone().serve(listener));

        let mut home = Self { root: root.to_owned(), raft, radiators, scrub_interval_ms: None, runtime };
        for node in NODES {
            home.launch(node)?;
        }
        Ok(home)
    }

    fn radiator(&self, node: NodeId) -> Result<&Radiator> {
        self.radiators.get(&node).with_context(|| format!("no radiator {node}"))
    }

    /// Starts a radiator's process and sends it the volume's state.
    pub fn launch(&mut self, node: NodeId) -> Result<()> {
        let orders = ProcessArguments {
            node,
            root: self.root.clone(),
            volume_dir: self.radiator(node)?.paths.dir.clone(),
            listen: self.radiator(node)?.ip,
            scrub_interval_ms: self.scrub_interval_ms,
        };
        let command: [OsString; 3] =
            [std::env::current_exe()?.into(), REPLICA.into(), serde_json::to_string(&orders)?.into()];
        let log = self.root.join(format!("{node}.log"));
        let child = VolumeControl::command(&command, &log)?.spawn().context("start a volume process")?;

        let radiator = self.radiators.get_mut(&node).with_context(|| format!("no radiator {node}"))?;
        radiator.child = Some(child);
        let control = radiator.control.clone();
        self.until("a volume process to answer", POLL_INTERVAL, || {
            Ok(self.runtime.block_on(control.is_running()))
        })?;
        self.configure(node)
    }

    /// What the home knows of the volume.
    pub fn record(&self) -> Result<Volume> {
        self.raft.volume(&volume()?)
    }

    fn configure(&self, node: NodeId) -> Result<()> {
        let record = self.record()?;
        let create = record.epoch == 0 || !record.in_sync.contains(&node);
        let members = self.radiators.iter().map(|(n, r)| (*n, r.ip)).collect();
        let configuration = Configuration { record, members, create };
        let control = &self.radiator(node)?.control;
        Ok(self.runtime.block_on(control.configure(configuration))?)
    }

    fn configure_all(&self) -> Result<()> {
        let mut running = self.radiators.iter().filter(|(_, radiator)| radiator.child.is_some());
        running.try_for_each(|(node, _)| self.configure(*node))
    }

    /// Makes a radiator the active in a new epoch and returns the volume's mount point. `lost` is the previous active,
    /// if it died.
    pub fn promote(&self, node: NodeId, lost: Option<NodeId>) -> Result<PathBuf> {
        let epoch = self.raft.promote(&volume()?, node, lost)?;
        for (other, radiator) in &self.radiators {
            let (epoch, until_ns) = if *other == node { (epoch, u64::MAX) } else { (0, 0) };
            radiator.page.set(SERVICE, PageLease { epoch, until_ns })?;
        }
        self.configure_all()?;
        Ok(self.runtime.block_on(self.radiator(node)?.control.attach(epoch, epoch))?)
    }

    /// Sends a request to a radiator's process.
    pub fn call<T>(
        &self,
        node: NodeId,
        request: impl AsyncFnOnce(&VolumeControl) -> Result<T, ControlError>,
    ) -> Result<T> {
        Ok(self.runtime.block_on(request(&self.radiator(node)?.control))?)
    }

    pub fn active(&self) -> Result<NodeId> {
        self.record()?.active.context("the volume is not attached")
    }

    /// The status of the active's process.
    pub fn status(&self) -> Result<Status> {
        self.call(self.active()?, async |control| control.status().await)
    }

    pub fn detach(&self) -> Result<()> {
        self.call(self.active()?, async |control| control.detach(false).await)
    }

    /// Restarts all processes. They then compare the replicas again and again, with this interval between two extents.
    pub fn restart_comparing(&mut self, scrub_interval_ms: u64) -> Result<()> {
        self.detach()?;
        self.scrub_interval_ms = Some(scrub_interval_ms);
        for node in NODES {
            self.kill9(node)?;
        }
        for node in NODES {
            self.launch(node)?;
        }
        self.promote(self.active()?, None)?;
        self.until_in_sync()
    }

    /// Compares all replicas at full speed. Fails unless they were equal without any repair.
    pub fn compare_replicas(&self) -> Result<()> {
        let pass = self.call(self.active()?, async |control| control.check().await)?;
        let mut record = ScrubRecord::default();
        self.until("the comparison to end", POLL_INTERVAL, || {
            record = self.status()?.scrub.unwrap_or_default();
            Ok(record.pass >= pass && !record.running)
        })?;

        let are_equal = record.replicas_match() && record.repaired_ever == 0;
        ensure!(are_equal && record.compared.len() == NODES.len(), "the replicas differ: {record:?}");
        Ok(())
    }

    /// Ends what only a new volume does in the background: ext4 fills its inode tables, and the first comparison is due.
    pub fn age(&self, mount: &Path) -> Result<()> {
        tool("mount", &["-o", "remount,noinit_itable", &mount.to_string_lossy()])?;
        self.compare_replicas()
    }

    /// Kills a radiator's process (-9).
    pub fn kill9(&mut self, node: NodeId) -> Result<()> {
        let child = self.radiators.get_mut(&node).and_then(|radiator| radiator.child.take());
        let mut child = child.context("it does not run")?;
        child.kill().context("kill a volume process")?;
        child.wait().context("wait for a killed volume process")?;
        Ok(())
    }

    pub fn until_in_sync(&self) -> Result<()> {
        self.until("all three to be in sync", POLL_INTERVAL, || {
            self.configure_all()?;
            Ok(self.record()?.in_sync.len() == NODES.len())
        })
    }

    /// Kills a standby's process, and waits until its replica has left the in-sync set.
    pub fn lose(&mut self, node: NodeId) -> Result<()> {
        self.kill9(node)?;
        self.until("a replica to be dropped", POLL_INTERVAL, || Ok(!self.record()?.in_sync.contains(&node)))
    }

    /// Deletes a lost replica, and records a new one on the same radiator.
    pub fn replace_replica(&self, node: NodeId) -> Result<()> {
        let set_was = self.record()?.set_version;
        let removed = self.raft.apply(Command::RemoveReplica { volume: volume()?, set_was, node });
        ensure!(!self.record()?.replicas.contains_key(&node), "a replica was not removed: {removed:?}");
        self.configure_all()?;

        let paths = &self.radiator(node)?.paths;
        paths.unprotect()?;
        std::fs::remove_dir_all(&paths.dir).with_context(|| format!("remove {}", paths.dir.display()))?;
        add_replica(&self.raft, node)?;
        self.configure_all()
    }

    /// Starts a lost radiator's process. Returns the time from the active's connection until the replica is in the
    /// in-sync set, which it joins only with everything on its disk.
    pub fn time_sync(&mut self, node: NodeId) -> Result<Duration> {
        self.launch(node)?;
        let control = &self.radiator(node)?.control;
        self.until("the active to connect", TIMED_POLL_INTERVAL, || {
            let state = self.runtime.block_on(control.status())?.state;
            Ok(matches!(state, ReplicaState::Resyncing | ReplicaState::Following))
        })?;
        let began = Instant::now();
        self.until("a replica to be in sync", TIMED_POLL_INTERVAL, || {
            Ok(self.record()?.in_sync.contains(&node))
        })?;
        Ok(began.elapsed())
    }

    pub fn image(&self, node: NodeId) -> Result<PathBuf> {
        Ok(self.radiator(node)?.paths.image())
    }

    /// The image files of all radiators.
    pub fn images(&self) -> Vec<PathBuf> {
        self.radiators.values().map(|radiator| radiator.paths.image()).collect()
    }

    /// Ids of the running processes.
    pub fn pids(&self) -> Vec<u32> {
        self.radiators.values().filter_map(|radiator| radiator.child.as_ref()).map(Child::id).collect()
    }

    /// Fails if a process has ended unexpectedly.
    pub fn check_running(&mut self) -> Result<()> {
        for (node, radiator) in &mut self.radiators {
            let ended = radiator.child.as_mut().map(Child::try_wait).transpose()?.flatten();
            if let Some(status) = ended {
                bail!("the volume process of radiator {node} ended unexpectedly: {status}");
            }
        }
        Ok(())
    }

    fn until(&self, what: &str, interval: Duration, mut is_done: impl FnMut() -> Result<bool>) -> Result<()> {
        let began = Instant::now();
        let timeout = STEP_TIMEOUT + Duration::from_secs(self.record()?.size_bytes / RATE_MIN);
        while !is_done()? {
            ensure!(began.elapsed() < timeout, "after {} s still waiting for {what}", timeout.as_secs());
            std::thread::sleep(interval);
        }
        Ok(())
    }
}

impl Drop for VolumeHome {
    fn drop(&mut self) {
        for radiator in self.radiators.values_mut() {
            if let Some(mut child) = radiator.child.take() {
                // `kill` fails if it has ended already; `wait` reaps it in both cases.
                child.kill().ok();
                child.wait().ok();
            }
            if let Err(e) = radiator.paths.unprotect() {
                eprintln!("something of {} is left to the lab's end: {e}", radiator.paths.dir.display());
            }
        }
    }
}
