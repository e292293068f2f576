//! The volume processes of this radiator. They are started independently, so that they outlive the daemon; each gets
//! the applied record of its volume whenever that changes, and reports when its own state changes. Volumes that are
//! host folders have no process: this daemon looks after them.

pub mod deletion;
pub mod failed_volume;
pub(crate) mod former_images;
pub mod repair;
pub mod scrub;
pub mod snapshots;
pub mod stalls;
pub mod trim;
pub mod write_back;
pub mod write_back_process;

use crate::observed::SharedObserved;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_host::paths::{Paths, this_program};
use thermidor_host::ticks::tick;
use thermidor_host::{memory_cgroup, slowness};
use thermidor_machine::systemd;
use thermidor_model::reconcile::Device;
use thermidor_model::state::State;
use thermidor_model::telemetry::{ReplicaReport, ReplicaState};
use thermidor_model::{NodeId, VolumeName};
use thermidor_raft::StateWatch;
use thermidor_volume::control::{Configuration, Connection, ControlError, Refused, Status, VolumeControl};
use thermidor_volume::host_path::{Folder, FolderError};
use thermidor_worker::{Stopped, Worker};
use tokio::task::JoinHandle;
use tracing::{info, warn};

/// How often a process is polled that does not answer or cannot report changes.
const POLL_INTERVAL: Duration = Duration::from_millis(150);

/// How long a process may take to answer after its start before it is started again.
const START_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a process may be silent before it counts as gone. On a busy machine it may have to wait for the processor;
/// its own watchdog looks after what it serves, and killing it here would only cause an outage.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// A process that has left so many checks in a row unanswered hangs for good, and is replaced. They are counted and not
/// timed, so that a pause of the whole machine kills nothing.
const UNANSWERED_MAX: u32 = 10;

/// How often a new daemon checks whether the processes have answered.
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How often a folder is checked.
const FOLDER_CHECK_INTERVAL: Duration = Duration::from_secs(4);

/// How long a folder in use may be unusable before it counts as broken.
const FOLDER_BROKEN_TIMEOUT: Duration = Duration::from_secs(20);

/// The unit of a volume's process. At a shutdown it stops after the daemon and the containers that write to the volume,
/// which Podman keeps in `machine.slice`, and before the network.
const UNIT: [&str; 5] = [
    "Before=thermidor.service docker.service machine.slice",
    "After=network.target",
    "Delegate=yes",
    "CPUWeight=1000",
    "TimeoutStopSec=30",
];

/// Why a volume was not attached or detached.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    #[error(transparent)]
    Process(#[from] ControlError),
    /// The volume is a host folder.
    #[error(transparent)]
    Folder(#[from] FolderError),
}

impl VolumeError {
    /// Whether it was attached in this epoch before, and something crashed after that.
    pub fn is_spent_epoch(&self) -> bool {
        matches!(
            self,
            Self::Folder(FolderError::Spent { .. })
                | Self::Process(ControlError::Refused { reason: Refused::SpentEpoch { .. }, .. })
        )
    }
}

/// The outcome of a request for a volume process's status.
#[expect(clippy::large_enum_variant, reason = "it lives for one look")]
enum ProcessResponse {
    Responded(Status),
    /// The process exists but does not answer.
    Silent,
    Gone,
}

/// The volume processes of this radiator. Cheap to clone.
#[derive(Clone)]
pub struct Volumes {
    node: NodeId,
    paths: Paths,
    shared: SharedObserved,
    state: StateWatch,
    /// When each process was last started here.
    started: Arc<Mutex<BTreeMap<VolumeName, Instant>>>,
}

/// Keeps one task for each volume that has a replica here.
pub struct VolumeSupervisor {
    volumes: Volumes,
    keepers: BTreeMap<VolumeName, JoinHandle<()>>,
}

impl VolumeSupervisor {
    pub fn new(volumes: Volumes) -> Self {
        Self { keepers: BTreeMap::new(), volumes }
    }
}

impl Worker for VolumeSupervisor {
    fn name(&self) -> &'static str {
        "volumes"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let wanted = self.volumes.local_volumes();
        let gone: Vec<_> = self.keepers.keys().filter(|v| !wanted.contains(*v)).cloned().collect();
        for volume in gone {
            if let Some(keeper) = self.keepers.remove(&volume) {
                keeper.abort();
            }
            self.volumes.end(&volume).await;
        }

        for volume in wanted {
            let volumes = self.volumes.clone();
            self.keepers.entry(volume.clone()).or_insert_with(|| match volumes.folder(&volume) {
                Some(folder) => thermidor_worker::spawn(volumes.keep_folder(volume, folder)),
                None => thermidor_worker::spawn(volumes.keep(volume)),
            });
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        Ok(self.volumes.state.changed().await?)
    }
}

impl Volumes {
    pub fn new(node: NodeId, paths: Paths, shared: SharedObserved, state: StateWatch) -> Self {
        Self { node, paths, shared, state, started: Arc::default() }
    }

    fn control(&self, volume: &VolumeName) -> VolumeControl {
        VolumeControl::new(&self.paths.run, volume.clone())
    }

    /// Attaches the device in the volume's epoch; `service_epoch` is that of the lease.
    pub async fn attach(
        &self,
        volume: &VolumeName,
        epoch: u64,
        service_epoch: u64,
    ) -> Result<(), VolumeError> {
        if let Some(folder) = self.folder(volume) {
            let attached = folder.attach(epoch).await;
            self.check_folder(volume, &folder).await;
            return Ok(attached?);
        }

        self.configure(volume).await?;
        let attached = self.control(volume).attach(epoch, service_epoch).await.map(drop);
        self.check(volume).await;
        Ok(attached?)
    }

    /// Detaches the device: cleanly, or by force if nothing may be flushed to it.
    pub async fn detach(&self, volume: &VolumeName, force: bool) -> Result<(), VolumeError> {
        if let Some(folder) = self.folder(volume) {
            let detached = folder.detach(force).await;
            self.check_folder(volume, &folder).await;
            return Ok(detached?);
        }

        let detached = self.control(volume).detach(force).await;
        // The status is read at once, because the service may start here again immediately.
        self.check(volume).await;
        Ok(detached?)
    }

    /// Sends the record of the volume, as applied here, to its process.
    async fn configure(&self, volume: &VolumeName) -> Result<(), ControlError> {
        let configuration = configuration(&self.state.borrow(), self.node, volume);
        match configuration {
            Some(configuration) => self.control(volume).configure(configuration).await,
            None => Ok(()),
        }
    }

    /// Asks the process for its status and stores it. Without an answer the stored one stays.
    async fn check(&self, volume: &VolumeName) -> ProcessResponse {
        match self.control(volume).status().await {
            Ok(status) => {
                self.record_status(volume, Some(status.clone()));
                ProcessResponse::Responded(status)
            }
            Err(ControlError::Silent(_)) => ProcessResponse::Silent,
            Err(_) => {
                self.record_status(volume, None);
                ProcessResponse::Gone
            }
        }
    }

    /// Waits until the process reports another state than `seen`, and stores it.
    async fn changed(&self, volume: &VolumeName, seen: Option<Status>) {
        let Some(mut seen) = seen else {
            return tokio::time::sleep(slowness::stretched_less(POLL_INTERVAL)).await;
        };
        let mut connection = Connection::default();
        loop {
            match self.control(volume).wait_for_change(&seen, &mut connection).await {
                Ok(status) => {
                    self.record_status(volume, Some(status.clone()));
                    if !status.equals_except_progress(&seen) {
                        return;
                    }
                    seen = status;
                }
                Err(_) => return,
            }
        }
    }

    /// Returns the volume's folder, or `None` if the volume is replicated.
    fn folder(&self, volume: &VolumeName) -> Option<Folder> {
        let state = self.state.borrow();
        let driver = &state.volumes.get(volume)?.driver;
        let dir = self.paths.volume(volume.as_str());
        let home = state.home.clone()?;
        if !driver.is_folder() {
            return None;
        }
        Some(Folder::new(dir, home, volume.clone(), driver))
    }

    /// Checks a folder and stores the result. Returns whether it can be used.
    async fn check_folder(&self, volume: &VolumeName, folder: &Folder) -> bool {
        let new = self.state.borrow().volumes.get(volume).is_some_and(|v| v.epoch == 0);
        let (device, epoch, usable) = match folder.check(new).await {
            Ok(checked) if checked.mounted => {
                (Device::Attached(checked.epoch), checked.epoch, checked.usable)
            }
            Ok(checked) => (Device::Detached(checked.epoch), checked.epoch, checked.usable),
            Err(e) => (Device::Absent, 0, Err(e)),
        };

        let is_usable = usable.is_ok();
        let state = match usable {
            Ok(()) if matches!(device, Device::Attached(_)) => ReplicaState::Active,
            Ok(()) => ReplicaState::Following,
            Err(e) => ReplicaState::Failed(e.to_string()),
        };

        self.shared.record_device(
            volume,
            device,
            Some(ReplicaReport {
                epoch,
                state,
                behind_bytes: 0,
                used_bytes: 0,
                not_grown_bytes: 0,
                resyncs: Default::default(),
                scrub: None,
                unproved: false,
                torn: false,
                disk_full: false,
            }),
        );
        is_usable
    }

    /// Checks one folder for as long as the home wants it here.
    async fn keep_folder(self, volume: VolumeName, folder: Folder) {
        let mut usable_at = Instant::now();
        loop {
            if self.check_folder(&volume, &folder).await {
                usable_at = Instant::now();
            } else if usable_at.elapsed() > FOLDER_BROKEN_TIMEOUT {
                self.shared.mark_folder_broken(&volume);
            }
            tick(FOLDER_CHECK_INTERVAL).await;
        }
    }

    fn record_status(&self, volume: &VolumeName, status: Option<Status>) {
        // Without a record it has no image yet, and without an answer nothing is known. Neither is reported as a failed
        // replica: that would replace a good one because its process was slow.
        let known = status.filter(|s| s.set_version > 0);
        let device = known.as_ref().map_or(Device::Absent, device_of);
        let short = known.as_ref().and_then(|s| s.blocked_port.clone().or(s.growth_error.clone()));
        let report = known.as_ref().map(Status::report);
        let health = known.map(|s| s.health).unwrap_or_default();

        self.shared.lock().record_volume_health(volume, health, short);
        self.shared.record_device(volume, device, report);
    }

    /// Returns once the state of each volume that is active here is known, or its process counts as gone.
    pub async fn wait_for_first_status(&self) {
        let is_one_unknown = || {
            let state = self.state.borrow();
            let observed = self.shared.lock();
            let mut active = state.volumes.iter().filter(|(_, volume)| volume.active == Some(self.node));
            active.any(|(name, _)| !observed.devices().contains_key(name))
        };

        let began = Instant::now();
        while is_one_unknown() && began.elapsed() < slowness::stretched(START_TIMEOUT + SILENCE_TIMEOUT) {
            tokio::time::sleep(slowness::stretched(STARTUP_POLL_INTERVAL)).await;
        }
    }

    fn local_volumes(&self) -> BTreeSet<VolumeName> {
        let state = self.state.borrow();
        state
            .volumes
            .iter()
            .filter(|(_, v)| v.replicas.contains_key(&self.node))
            .map(|(n, _)| n.clone())
            .collect()
    }

    /// Ends the process of a replica that is no longer wanted here. Its image stays until somebody deletes it.
    async fn end(&self, volume: &VolumeName) {
        loop {
            match self.control(volume).quit().await {
                // It was started so recently that it does not listen yet.
                Err(ControlError::Absent { .. }) if self.is_starting(volume) => {
                    tokio::time::sleep(slowness::stretched_less(POLL_INTERVAL)).await;
                    continue;
                }
                Ok(()) | Err(ControlError::Absent { .. }) => {
                    info!(%volume, "this radiator no longer has a replica")
                }
                Err(e) => warn!(%volume, "can't stop its volume process: {e}"),
            }
            break;
        }

        if let Err(e) = memory_cgroup::remove_empty_groups() {
            warn!(%volume, "can't remove the control group of its volume process: {e}");
        }
        self.started.lock().remove(volume);
        self.shared.lock().forget_volume(volume);
    }

    fn is_starting(&self, volume: &VolumeName) -> bool {
        self.started.lock().get(volume).is_some_and(|at| at.elapsed() <= slowness::stretched(START_TIMEOUT))
    }

    /// Keeps one volume's process running and configured, and reads its status.
    async fn keep(self, volume: VolumeName) {
        former_images::reuse(&self.paths, self.node, &volume, self.state.clone()).await;

        let mut sent_configuration: Option<Configuration> = None;
        let mut pid = None;
        let mut silent_since: Option<Instant> = None;
        let mut unanswered = 0;
        loop {
            let mut known = configuration(&self.state.borrow(), self.node, &volume);
            let requested_at = Instant::now();
            let response = self.check(&volume).await;
            unanswered = if matches!(response, ProcessResponse::Silent) { unanswered + 1 } else { 0 };
            if unanswered == UNANSWERED_MAX {
                self.kill_hung_process(&volume).await;
            }

            let mut seen = match response {
                ProcessResponse::Responded(status) => {
                    silent_since = None;
                    Some(status)
                }
                ProcessResponse::Silent
                    if silent_since.get_or_insert(requested_at).elapsed()
                        < slowness::stretched(SILENCE_TIMEOUT) =>
                {
                    continue;
                }
                ProcessResponse::Silent => {
                    self.record_status(&volume, None);
                    None
                }
                ProcessResponse::Gone => None,
            };

            // A process that answers gets the present configuration. Otherwise a new one is started.
            if let Some(pid_now) = seen.as_ref().map(|status| status.pid) {
                if pid.replace(pid_now) != Some(pid_now) {
                    sent_configuration = None;
                }
                known = configuration(&self.state.borrow(), self.node, &volume);
                if sent_configuration != known
                    && let Some(configuration) = known.clone()
                {
                    match self.control(&volume).configure(configuration.clone()).await {
                        Ok(()) => sent_configuration = Some(configuration),
                        Err(e) => {
                            warn!(%volume, "can't configure its volume process: {e}");
                            seen = None;
                        }
                    }
                }
            } else {
                sent_configuration = None;
                if !self.is_starting(&volume)
                    && let Err(e) = self.start(&volume).await
                {
                    warn!(%volume, "can't start its volume process: {e}");
                }
            }

            let mut state = self.state.clone();
            let is_new = |now: &Arc<State>| configuration(now, self.node, &volume) != known;
            tokio::select! {
                () = self.changed(&volume, seen) => {}
                changed = state.wait_for(is_new) => if changed.is_err() { return },
            }
        }
    }

    async fn kill_hung_process(&self, volume: &VolumeName) {
        warn!(%volume, "killing its volume process, which hangs");
        if let Err(e) = self.control(volume).kill().await {
            warn!(%volume, "can't kill its volume process: {e}");
        }
    }

    async fn start(&self, volume: &VolumeName) -> std::io::Result<()> {
        if !self.local_volumes().contains(volume) {
            return Ok(());
        }

        self.started.lock().insert(volume.clone(), Instant::now());
        let dir = self.paths.volume(volume.as_str());
        std::fs::create_dir_all(&dir)?;
        info!(%volume, "starting its volume process");

        let program = this_program().map_err(std::io::Error::other)?;
        let description = format!("Thermidor, the volume {volume}");
        let mut command = systemd::in_own_unit(&format!("volume-{volume}"), &description, &UNIT).await;
        command.extend([program.into(), "volume-process".into(), volume.as_str().into(), "--data".into()]);
        command.push(self.paths.data.clone().into());
        VolumeControl::spawn(&command, &dir.join("log"))
    }
}

fn device_of(status: &Status) -> Device {
    match (&status.state, &status.mounted) {
        (ReplicaState::Active, Some(_)) if status.fenced.is_none() => Device::Attached(status.epoch),
        (_, Some(_)) => Device::Broken(status.epoch),
        // A repair may outlast the request to attach, and must not be cut off.
        (_, None) if status.health.damage.is_some() && status.fenced.is_none() => Device::Absent,
        (ReplicaState::Active, None) => Device::Broken(status.epoch),
        (_, None) => Device::Detached(status.epoch),
    }
}

/// The record of the volume as applied, and the addresses of its replicas.
fn configuration(state: &State, node: NodeId, volume: &VolumeName) -> Option<Configuration> {
    let record = state.volumes.get(volume)?;
    let ip = |n: &NodeId| state.members.get(n).map(|m| (*n, m.address.ip()));
    let members: BTreeMap<NodeId, IpAddr> = record.replicas.keys().filter_map(ip).collect();
    // A replica that is in sync must have its image; a missing one is reported and never created again.
    let create = record.epoch == 0 || !record.in_sync.contains(&node);
    Some(Configuration { record: record.clone(), members, create })
}

/// Why a volume's process has not carried out what a person has asked for.
#[derive(Debug, thiserror::Error)]
pub enum OrderError {
    /// The person has named the volume, so the text does not repeat it.
    #[error("{0}")]
    Refused(Refused),
    #[error("{0}")]
    Unreached(ControlError),
}

impl From<ControlError> for OrderError {
    fn from(error: ControlError) -> Self {
        match error {
            ControlError::Refused { reason, .. } => Self::Refused(reason),
            other => Self::Unreached(other),
        }
    }
}

#[cfg(test)]
mod tests;
