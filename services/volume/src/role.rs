//! The roles of a volume process (idle, secondary, primary, ending) and the transitions between them, one at a time.

use super::activity::Requests;
use super::attachment::{AttachedDevice, Attachment};
use super::control::{Configuration, Refused};
use super::image::direct_read::finish_writes;
use super::image::open::open_image;
use super::io_threads::{DISK_FULL_MESSAGE, Disk};
use super::last_copy::LastCheck;
use super::loop_device::VolumePaths;
use super::primary::{HeldLease, Primary, PrimarySettings};
use super::process::VolumeOptions;
use super::repair::{Repair, RepairState};
use super::secondary::SecondaryHandle;
use super::snapshot::mount::MountedSnapshot;
use super::trim::Trimming;
use super::watched::{Changes, Watched, next_change};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use thermidor_fence::lease_page::LeasePage;
use thermidor_fence::volume_locks::VolumeLock;
use thermidor_host::error_chain::chain;
use thermidor_host::slowness;
use thermidor_host::threads::blocking;
use thermidor_model::state::Volume;
use thermidor_model::{NodeId, ReplicaId, SnapshotName};
use thermidor_replication::{CannotServe, Limits};
use tokio::sync::Notify;
use tokio::task::AbortHandle;

/// How often to check whether the other members have connected.
const CONNECTED_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How often a full disk is checked for space.
const SPACE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The current role.
#[derive(Default)]
pub(super) enum Role {
    /// The process has not received its configuration, or is between two roles.
    #[default]
    Unconfigured,
    /// The replica has no role, for this reason.
    Idle(String),
    /// The disk is full, or the image is being reopened now that there is room.
    Full,
    /// The device of this epoch is being removed.
    Ending(u64),
    Secondary(SecondaryHandle),
    Primary {
        primary: Arc<Primary>,
        epoch: u64,
        attached: Option<AttachedDevice>,
        dialling: BTreeMap<NodeId, (SocketAddr, AbortHandle)>,
    },
}

/// State whose lock is held only briefly.
#[derive(Default)]
pub(super) struct RoleState {
    pub(super) configured: Option<Configuration>,
    pub(super) disk: Option<(ReplicaId, Arc<Disk>)>,
    pub(super) role: Role,
    pub(super) listening: Option<(u16, AbortHandle)>,
    /// Why the port can't be opened.
    pub(super) blocked_port: Option<String>,
    pub(super) fenced: Option<String>,
}

impl RoleState {
    /// Whether this radiator has the only in-sync replica.
    pub(super) fn is_last(&self, node: NodeId) -> bool {
        self.configured.as_ref().is_some_and(|c| c.record.in_sync.iter().eq([&node]))
    }
}

/// Cuts a device off: every request fails from then on, with this reason.
type CutOffHandle = Box<dyn Fn(&str) + Send + Sync>;

/// The state of a volume process, which all of its tasks share.
pub(super) struct Process {
    pub(super) options: VolumeOptions,
    pub(super) paths: VolumePaths,
    pub(super) changes: Changes,
    pub(super) state: Watched<RoleState>,
    /// Held while the role changes.
    pub(super) steps: tokio::sync::Mutex<()>,
    /// Cuts the attached device off, even while the role is changing.
    pub(super) cut_off_handle: Mutex<Option<CutOffHandle>>,
    pub(super) quit: Notify,
    /// The mounted snapshots; locked while a command about any snapshot runs.
    pub(super) snapshots: tokio::sync::Mutex<BTreeMap<SnapshotName, MountedSnapshot>>,
    /// Their mountpoints; locked only briefly.
    pub(super) mounted: Mutex<BTreeMap<SnapshotName, PathBuf>>,
    /// Why the attached device could not grow to the volume's size.
    pub(super) not_grown: Watched<Option<String>>,
    /// Locked after `state`. The status must see the mount and the end of a repair together.
    pub(super) repair: Watched<RepairState>,
    pub(super) trimming: Trimming,
    pub(super) last_check: Mutex<Option<LastCheck>>,
    pub(super) requests: Requests,
}

impl Process {
    pub(super) fn new(options: VolumeOptions, paths: VolumePaths) -> Self {
        let changes = Changes::default();
        Self {
            options,
            paths,
            state: Watched::new(&changes),
            steps: tokio::sync::Mutex::new(()),
            cut_off_handle: Mutex::new(None),
            quit: Notify::new(),
            snapshots: tokio::sync::Mutex::default(),
            mounted: Mutex::default(),
            not_grown: Watched::new(&changes),
            repair: Watched::new(&changes),
            trimming: Trimming::default(),
            last_check: Mutex::default(),
            requests: Requests::default(),
            changes,
        }
    }

    pub(super) fn cut(&self, reason: &str) {
        if let Some(cut) = &*self.cut_off_handle.lock() {
            cut(reason);
        }
    }

    /// Applies a new record to a replica that is already open, even while the role is changing. Returns `false` if more
    /// has to be done.
    pub(super) fn reconfigure(self: &Arc<Self>, new: &Configuration) -> bool {
        {
            let mut state = self.state.lock();
            let open = state.disk.as_ref().map(|(id, _)| *id);
            if open.is_none() || open != new.record.replicas.get(&self.options.node).copied() {
                return false;
            }

            // The daemon's tasks send records concurrently, so an older one may arrive later.
            let age = |record: &Volume| (record.epoch, record.set_version);
            if state.configured.as_ref().is_some_and(|known| age(&new.record) < age(&known.record)) {
                return true;
            }
            state.configured = Some(new.clone());
        }

        self.listen(new.record.port);
        self.apply_record();
        true
    }

    pub(super) async fn configure(self: &Arc<Self>, new: Configuration) -> Result<(), Refused> {
        let Some(id) = new.record.replicas.get(&self.options.node).copied() else {
            self.state.lock().configured = Some(new);
            self.close_with_reason("the home has no replica of this volume on this radiator".into()).await;
            return Ok(());
        };
        if self.reconfigure(&new) {
            return Ok(());
        }

        let create = new.create;
        let port = new.record.port;
        let has_image = {
            let mut state = self.state.lock();
            state.configured = Some(new);
            state.disk.is_some()
        };
        if has_image {
            self.close_with_reason("the home replaced the replica on this radiator".into()).await;
        }

        self.listen(port);
        self.open(id, create).await?;
        self.apply_record();
        Ok(())
    }

    /// Opens the image, or creates it if allowed, and follows the primary.
    pub(super) async fn open(self: &Arc<Self>, id: ReplicaId, create: bool) -> Result<(), Refused> {
        let name = self.options.name.clone();
        let path = self.paths.image();
        let size = self.state.lock().configured.as_ref().map_or(0, |c| c.record.size_bytes);
        let opened = blocking(move || open_image(&path, &name, id, size, create)).await;

        let is_marked = matches!(opened, Err(super::image::ImageError::Failed(_)));
        let started = opened.map_err(|e| chain(&e)).and_then(|image| {
            Disk::start(Arc::new(image), self.paths.progress())
                .map_err(|e| format!("can't start the disk threads: {e}"))
        });
        match started {
            Ok(disk) => {
                self.state.lock().disk = Some((id, Arc::new(disk)));
                self.become_secondary();
                Ok(())
            }
            Err(message) => {
                self.state.lock().role = Role::Idle(message.clone());
                if is_marked {
                    self.check_automatically();
                }
                Err(Refused::NoImage(message))
            }
        }
    }

    pub(super) fn become_secondary(&self) {
        let mut state = self.state.lock();
        let Some((_, disk)) = &state.disk else { return };
        if disk.is_full() {
            state.role = Role::Full;
            return;
        }

        let header = disk.image().header();
        // A disk that refused a write may also have refused the header that records the failure. And a flush may
        // succeed after the kernel has dropped the data.
        let disk_error = disk.error_text();
        let given_up = if disk_error.is_empty() {
            header.image.failed.then_some(header.error)
        } else {
            Some(disk_error)
        };

        state.role = if let Some(message) = given_up {
            Role::Idle(format!("the image is marked as failed: {message}"))
        } else {
            match SecondaryHandle::start(disk.clone(), self.limits(), self.changes.clone()) {
                Ok(secondary) => Role::Secondary(secondary),
                Err(e) => Role::Idle(format!("can't start the replica's main thread: {e}")),
            }
        };
    }

    pub(super) fn limits(&self) -> Limits {
        Limits {
            replica_timeout_ms: self.options.replica_timeout.as_millis() as u64,
            lease_ms: self.options.lease.as_millis() as u64,
            ..Limits::default()
        }
    }

    /// Ends the role and closes the image.
    pub(super) async fn close_with_reason(self: &Arc<Self>, message: String) {
        self.end_role(Some(&message)).await;
        self.close_image(Role::Idle(message)).await;
    }

    /// Closes the image and takes the role `next`. The former role must have ended.
    async fn close_image(self: &Arc<Self>, next: Role) {
        // Mounted snapshots use the image that is being closed.
        let _no_snapshot = self.unmount_snapshots(|_| true).await;
        let disk = {
            let mut state = self.state.lock();
            state.role = next;
            state.disk.take()
        };
        // The disk's threads end only after a disk that hangs has answered them.
        blocking(move || drop(disk)).await;
    }

    /// Ends the role; an attached device is removed by force.
    pub(super) async fn end_role(self: &Arc<Self>, reason: Option<&str>) {
        let role = {
            let mut state = self.state.lock();
            let next = match &state.role {
                Role::Primary { epoch, .. } => Role::Ending(*epoch),
                _ => Role::Unconfigured,
            };
            std::mem::replace(&mut state.role, next)
        };
        let reason = reason.unwrap_or("the volume process is ending").to_string();
        *self.cut_off_handle.lock() = None;
        self.trimming.stop();

        match role {
            Role::Secondary(secondary) => blocking(move || secondary.stop()).await,
            Role::Primary { primary, attached, dialling, .. } => {
                blocking(move || {
                    if let Some(mut attached) = attached
                        && let Err(e) = attached.force_remove(&reason)
                    {
                        tracing::error!(error = %chain(&e), "can't remove the device completely");
                    }
                    primary.fence(reason);
                    primary.stop();
                })
                .await;
                for (_, task) in dialling.into_values() {
                    task.abort();
                }
            }
            Role::Idle(_) | Role::Full | Role::Ending(_) | Role::Unconfigured => {}
        }
    }

    /// Reopens the image, as after a crash, if its full disk has free space again. The caller must hold `steps`.
    async fn reopen_if_space(self: &Arc<Self>) -> Result<(), Refused> {
        let id = {
            let state = self.state.lock();
            match (&state.disk, &state.role) {
                (_, Role::Primary { .. } | Role::Ending(_)) => None,
                (Some((id, disk)), _) if disk.is_full() && disk.image().has_room() => Some(*id),
                _ => None,
            }
        };
        let Some(id) = id else { return Ok(()) };

        tracing::info!("the disk has free space again: reopening the image");
        self.end_role(Some(DISK_FULL_MESSAGE)).await;
        self.close_image(Role::Full).await;
        let path = self.paths.image();
        blocking(move || finish_writes(&path)).await;
        self.open(id, false).await
    }

    /// Reopens an image once its full disk has free space.
    pub(super) async fn reopen_when_space(self: Arc<Self>) {
        let mut changes = self.changes.subscribe();
        loop {
            while !self.state.lock().disk.as_ref().is_some_and(|(_, disk)| disk.is_full()) {
                next_change(&mut changes).await;
            }
            tokio::time::sleep(SPACE_POLL_INTERVAL).await;
            let _step = self.steps.lock().await;
            if let Err(e) = self.reopen_if_space().await {
                tracing::error!(error = %e, "can't reopen the image");
            }
        }
    }

    /// Becomes the primary of this epoch, and returns the mountpoint. The caller must hold `steps`.
    pub(super) async fn attach(self: &Arc<Self>, epoch: u64, service_epoch: u64) -> Result<PathBuf, Refused> {
        self.reopen_if_space().await?;

        let (record, disk) = {
            let state = self.state.lock();
            let Some(configured) = &state.configured else {
                return Err(Refused::NotActive("it has not received its configuration yet".into()));
            };
            match &state.role {
                Role::Primary { epoch: served, attached: Some(attached), .. }
                    if *served == epoch && !attached.is_gone() =>
                {
                    return Ok(self.paths.mount());
                }
                Role::Primary { epoch: served, .. } => {
                    return Err(Refused::Failed(format!(
                        "it is still attached in epoch {served}: detach it first"
                    )));
                }
                Role::Idle(message) => return Err(Refused::NoImage(message.clone())),
                Role::Full => return Err(Refused::NoImage(DISK_FULL_MESSAGE.into())),
                Role::Secondary(_) | Role::Ending(_) | Role::Unconfigured => {}
            }

            let record = configured.record.clone();
            if record.epoch != epoch || record.active != Some(self.options.node) {
                let message = format!(
                    "this radiator is not active in epoch {epoch}: the record has epoch {}",
                    record.epoch
                );
                return Err(Refused::NotActive(message));
            }
            let Some((_, disk)) = &state.disk else {
                return Err(Refused::NoImage("the image is missing".into()));
            };
            (record, disk.clone())
        };

        let lease = self.held_lease(&record.service, service_epoch)?;
        let run_dir = &self.options.run_dir;
        let lock = VolumeLock::take(run_dir, &lease.service, service_epoch, self.options.name.as_str())
            .map_err(|e| Refused::Failed(format!("can't write in {}: {e}", run_dir.display())))?;

        self.end_role(None).await;
        self.lengthen(&disk, record.size_bytes).await;
        let settings = PrimarySettings {
            node: self.options.node,
            volume: self.options.name.clone(),
            record,
            lease,
            lock,
            propose: self.options.propose.clone(),
            limits: self.limits(),
            pace: self.options.pace,
            runtime: tokio::runtime::Handle::current(),
            changes: self.changes.clone(),
        };

        let attached = self.become_primary(disk, settings).await;
        if attached.is_err() {
            self.end_role(Some("can't attach the device")).await;
            self.become_secondary();
        }
        attached
    }

    pub(super) fn held_lease(
        &self,
        service: &thermidor_model::ServiceName,
        epoch: u64,
    ) -> Result<HeldLease, Refused> {
        let no_lease = || Refused::NoLease { service: service.to_string(), epoch };
        let page = LeasePage::open(&self.options.lease_page).map_err(|_| no_lease())?;
        let lease = HeldLease { page, service: service.to_string(), epoch };
        if lease.holds() { Ok(lease) } else { Err(no_lease()) }
    }

    pub(super) async fn become_primary(
        self: &Arc<Self>,
        disk: Arc<Disk>,
        settings: PrimarySettings,
    ) -> Result<PathBuf, Refused> {
        let epoch = settings.record.epoch;
        let service_epoch = settings.lease.epoch;
        let service = settings.record.service.to_string();
        let primary = Primary::start(disk.clone(), settings)
            .map_err(|e| Refused::Failed(format!("can't start the volume's main thread: {e}")))?
            .map_err(|refusal| match refusal {
                CannotServe::EpochUsed { epoch, .. } => Refused::SpentEpoch { epoch },
                other => Refused::NotActive(other.to_string()),
            })?;
        let primary = Arc::new(primary);

        {
            let mut state = self.state.lock();
            state.fenced = None;
            self.repair.lock().begin_epoch(epoch);
            let dialling = BTreeMap::new();
            state.role = Role::Primary { primary: primary.clone(), epoch, attached: None, dialling };
        }
        let fenced = primary.clone();
        *self.cut_off_handle.lock() = Some(Box::new(move |reason| fenced.fence(reason.to_string())));
        self.apply_record();
        self.wait_for_in_sync_members(&primary).await?;

        // The device is exported, repaired if necessary, and mounted.
        let attachment = Attachment {
            volume: self.options.name.clone(),
            paths: self.paths.clone(),
            lease_page: self.options.lease_page.clone(),
            service,
            service_epoch,
            watchdog: self.options.watchdog.clone(),
            requests: self.requests.clone(),
            may_format: !disk.image().header().formatted,
        };
        let process = self.clone();
        let image = disk.image().clone();
        let made = blocking(move || {
            let repair =
                Repair { state: &process.repair, primary: &primary, image: &image, attachment: &attachment };
            AttachedDevice::make(primary.clone(), &attachment, || repair.run())
        });
        let (attached, damage) = made.await.map_err(|e| Refused::Failed(chain(&e)))?;

        *self.cut_off_handle.lock() = Some(Box::new(attached.cut_off_handle()));
        if let Err(e) = blocking(move || disk.image().update(|h| h.formatted = true)).await {
            tracing::error!(error = %e, "can't write the header of the image");
        }

        let mut state = self.state.lock();
        self.repair.lock().damage = damage;
        if let Role::Primary { attached: slot, .. } = &mut state.role {
            *slot = Some(attached);
        }
        Ok(self.paths.mount())
    }

    /// Waits until the local image is known to have everything that the in-sync replicas have. If its disk was reset to
    /// an older state while the whole home was off, it must not serve that state.
    async fn wait_for_in_sync_members(&self, primary: &Primary) -> Result<(), Refused> {
        let mut is_logged = false;
        loop {
            let view = primary.view();
            if let Some(reason) = view.fenced {
                return Err(Refused::Failed(reason));
            }
            if !view.in_doubt {
                return Ok(());
            }
            if !std::mem::replace(&mut is_logged, true) {
                tracing::info!("waiting for the other in-sync replicas: they may have later writes");
            }
            tokio::time::sleep(slowness::stretched_less(CONNECTED_POLL_INTERVAL)).await;
        }
    }

    pub(super) async fn detach(self: &Arc<Self>, force: bool) -> Result<(), Refused> {
        let taken = match &mut self.state.lock().role {
            Role::Primary { attached, .. } => attached.take(),
            _ => return Ok(()),
        };
        self.trimming.stop();

        let mut outcome = Ok(());
        if let Some(mut attached) = taken {
            let (device, result) = blocking(move || {
                let result =
                    if force { attached.force_remove("it was detached by force") } else { attached.detach() };
                (attached, result)
            })
            .await;
            outcome = result.map_err(|e| Refused::Failed(chain(&e)));
            if !device.is_gone() {
                // The kernel refused because the volume is in use; it stays attached.
                if let Role::Primary { attached, .. } = &mut self.state.lock().role {
                    *attached = Some(device);
                }
                return outcome;
            }
        }

        self.end_role(Some("it was detached")).await;
        self.become_secondary();
        outcome
    }

    /// Removes a device after it was cut off.
    pub(super) async fn remove_cut_off_device(self: Arc<Self>) {
        let mut changes = self.changes.subscribe();
        loop {
            let reason = match &self.state.lock().role {
                Role::Primary { primary, .. } => primary.view().fenced,
                _ => None,
            };
            let Some(reason) = reason else {
                next_change(&mut changes).await;
                continue;
            };

            self.cut(&reason);
            let _step = self.steps.lock().await;
            let is_still_fenced = matches!(&self.state.lock().role, Role::Primary { primary, .. } if primary.view().fenced.is_some());
            if is_still_fenced {
                self.end_role(Some(&reason)).await;
                self.state.lock().fenced = Some(reason);
                self.become_secondary();
            }
        }
    }
}
