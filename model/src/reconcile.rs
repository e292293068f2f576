//! What one radiator has to do next to match the home's state: one step for each service. The executor decides nothing;
//! each step carries the epoch in which it was decided.

mod folders;

use crate::name::{NodeId, ServiceName, VolumeName};
use crate::state::{Phase, Service, State, Volume};
use crate::update::WHOLE_SERVICE;
use std::collections::{BTreeMap, BTreeSet};

/// The present state of this radiator.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Actual {
    /// Containers by service.
    pub containers: BTreeMap<ServiceName, Container>,
    pub engine_answers: bool,
    /// Local replicas' devices by volume.
    pub devices: BTreeMap<VolumeName, Device>,
    /// Leases held now, by service, with their epoch.
    pub leases: BTreeMap<ServiceName, u64>,
    /// Leases that have run out and may still be renewed, with their epoch. Their services are frozen.
    pub paused: BTreeMap<ServiceName, u64>,
    /// Epochs that the guard has fenced: they can't be served again.
    pub fenced: BTreeMap<ServiceName, u64>,
    /// Whether the guard does not answer.
    pub lacks_guard: bool,
    /// Services that crashed and must wait before their next start.
    pub backing_off: BTreeSet<ServiceName>,
    /// Services whose container ran and ended, and was not stopped from here or with the engine.
    pub ended_by_itself: BTreeSet<ServiceName>,
    /// Services that run as declared before, because their new image is not ready.
    pub awaiting_image: BTreeSet<ServiceName>,
    /// Services that must not run while a backup captures their volumes.
    pub stopped_for_backup: BTreeSet<ServiceName>,
    /// The shared folders that are mounted by the containers of each app that runs, or is being started.
    pub used_folders: BTreeMap<ServiceName, BTreeSet<ServiceName>>,
    /// Services that have fallen silent: they are stopped, and then start as usual.
    pub to_restart: BTreeSet<ServiceName>,
    /// Services of which only a one-off command runs, and not their own container.
    pub only_commands: BTreeSet<ServiceName>,
    /// What the parts of each app that is active here need.
    pub apps: BTreeMap<ServiceName, PartsDue>,
}

/// What [`crate::app_start`] has decided for an app.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartsDue {
    Nothing,
    Start,
    /// Only parts that keep crashing are to start.
    Retry,
    StopSome,
    /// A stop of the whole app was begun.
    StopAll,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Container {
    pub running: bool,
    /// The epoch in which the container was last started, or 0 if it never was.
    pub epoch: u64,
    /// Whether the container matches the present declaration.
    pub current: bool,
}

/// A volume's device on this radiator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Device {
    /// Mounted, in this epoch.
    Attached(u64),
    /// Not mounted. This is the last epoch in which it was, or 0.
    Detached(u64),
    /// Unusable for the rest of its epoch: an I/O error, or the lease ended.
    Broken(u64),
    /// The volume's process is not running or does not answer.
    Absent,
}

/// The text of [`Step::Wait`] while a service waits for its lease. The caller looks for it, because the lease arrives
/// within moments.
pub const WAITS_FOR_LEASE: &str = "waits for its lease";

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Do nothing, for this reason.
    Wait(&'static str),
    /// Get the image and create the container, so that a failover only has to start it.
    Prepare,
    Attach {
        epoch: u64,
        /// The volumes, each with its own epoch.
        volumes: BTreeMap<VolumeName, u64>,
    },
    /// Start the service's container, or those parts of an app that are due.
    Start { epoch: u64 },
    /// Stop the parts of an app that must restart together with a part that they depend on.
    StopParts { epoch: u64 },
    /// Stop the service within its time limit, for a planned move or because of `on_degraded: stop`.
    Stop {
        /// The epoch in which it runs.
        epoch: u64,
    },
    /// Kill the service at once.
    Kill,
    /// Detach the volumes: cleanly, or by force if nothing may be flushed.
    Detach { volumes: BTreeSet<VolumeName>, force: bool },
    /// Release the lease and report to the home that the service has stopped.
    ReportStopped {
        /// The epoch that ended.
        epoch: u64,
    },
    /// This epoch can't be served any longer, because its device or lease was lost: release the lease, and the home
    /// decides who serves in the next epoch.
    GiveBack {
        /// The epoch that can't be served.
        epoch: u64,
    },
}

impl Step {
    /// Whether this step, which is under way, is given up for the one that is due now. An image may take an hour and a
    /// stop minutes; what is urgent must not wait for them.
    pub fn gives_way_to(&self, due: &Step) -> bool {
        match self {
            Step::Prepare => !matches!(due, Step::Prepare | Step::Wait(_)),
            Step::Stop { .. } => *due == Step::Kill,
            Step::StopParts { .. } => matches!(due, Step::Kill | Step::Stop { .. }),
            _ => false,
        }
    }
}

/// The next step for every service that is declared or found on this radiator.
pub fn reconcile(state: &State, node: NodeId, actual: &Actual) -> BTreeMap<ServiceName, Step> {
    // A service that is gone may have left a volume mounted.
    let left_over = state.volumes.iter().filter(|(name, volume)| is_left_mounted(node, actual, name, volume));
    let left_over = left_over.map(|(_, volume)| &volume.service);
    let names: BTreeSet<&ServiceName> =
        state.services.keys().chain(actual.containers.keys()).chain(left_over).collect();
    names.into_iter().map(|name| (name.clone(), step(state, node, actual, name))).collect()
}

fn step(state: &State, node: NodeId, actual: &Actual, name: &ServiceName) -> Step {
    if running(actual, name).is_some() && folders::has_lost_any(state, node, actual, name) {
        return Step::Kill;
    }

    let step = match state.services.get(name) {
        Some(service) if service.active == Some(node) => match service.phase {
            Phase::Run => run(state, node, actual, name, service),
            Phase::Stop { .. } => stop(state, actual, name, service),
        },
        _ => stand_by(state, node, actual, name),
    };

    folders::hold_while_used(actual, name, hold_while_paused(actual, name, step))
}

/// Holds back a step that would wait for a frozen container or its volumes, or replace that container.
fn hold_while_paused(actual: &Actual, name: &ServiceName, step: Step) -> Step {
    let may_go_ahead = match step {
        Step::Kill
        | Step::Detach { force: true, .. }
        | Step::GiveBack { .. }
        | Step::ReportStopped { .. } => true,
        Step::Prepare => running(actual, name).is_none(),
        _ => false,
    };
    if may_go_ahead || !actual.paused.contains_key(name) { step } else { Step::Wait("is paused") }
}

/// Whether a service has a current container. A shared folder needs none.
fn is_prepared(state: &State, actual: &Actual, name: &ServiceName) -> bool {
    state.is_shared_folder(name) || actual.containers.get(name).is_some_and(|container| container.current)
}

/// The state of a service's attached volumes on this radiator.
#[derive(Default)]
struct Devices {
    attached: BTreeSet<VolumeName>,
    to_attach: BTreeMap<VolumeName, u64>,
    /// The volumes whose device is broken, is mounted in another epoch, or was already detached in this one or later.
    spent: BTreeSet<VolumeName>,
    absent: bool,
    degraded: bool,
}

impl Devices {
    /// Returns the spent volumes that still have to be detached.
    fn spent_and_mounted(&self, actual: &Actual) -> BTreeSet<VolumeName> {
        let is_mounted =
            |volume: &&VolumeName| !matches!(actual.devices.get(*volume), Some(Device::Detached(_)));
        self.spent.iter().filter(is_mounted).cloned().collect()
    }
}

fn devices_of(state: &State, actual: &Actual, name: &ServiceName) -> Devices {
    let mut devices = Devices::default();
    for (volume_name, volume) in state.attached_volumes(name) {
        devices.degraded |= volume.stops_its_service() && state.service_of_volume(volume_name) == Some(name);
        match actual.devices.get(volume_name).copied().unwrap_or(Device::Absent) {
            Device::Attached(epoch) if epoch == volume.epoch => {
                devices.attached.insert(volume_name.clone());
            }
            Device::Attached(_) | Device::Broken(_) => {
                devices.spent.insert(volume_name.clone());
            }
            Device::Detached(epoch) if epoch >= volume.epoch => {
                devices.spent.insert(volume_name.clone());
            }
            Device::Detached(_) => {
                devices.to_attach.insert(volume_name.clone(), volume.epoch);
            }
            Device::Absent => devices.absent = true,
        }
    }
    devices
}

fn running(actual: &Actual, name: &ServiceName) -> Option<Container> {
    actual.containers.get(name).copied().filter(|container| container.running)
}

fn is_fenced(actual: &Actual, name: &ServiceName, epoch: u64) -> bool {
    actual.fenced.get(name).is_some_and(|fenced_epoch| *fenced_epoch >= epoch)
}

/// Whether a container runs that gets no time to stop: it writes to a lost device, belongs to an ended epoch, or has
/// lost its lease while no guard is there to kill it. A program may confirm what it could not store.
fn must_be_killed(actual: &Actual, name: &ServiceName, epoch: u64, devices: &Devices) -> bool {
    let lost = is_fenced(actual, name, epoch) || !devices.spent.is_empty() || devices.absent;
    // The daemon ends a pause if the guard stays away.
    let has_epoch = actual.leases.get(name).or(actual.paused.get(name)) == Some(&epoch);
    let is_unguarded = actual.lacks_guard && !has_epoch;
    running(actual, name).is_some_and(|container| lost || container.epoch != epoch || is_unguarded)
}

/// Whether `restart: no` keeps a service from starting: it has ended in this epoch, or completed in any.
fn stays_ended(state: &State, actual: &Actual, name: &ServiceName, epoch: u64) -> bool {
    let has_ended = actual.ended_by_itself.contains(name)
        && actual.containers.get(name).is_some_and(|container| container.epoch == epoch)
        && state.declared_service(name).is_some_and(|spec| !spec.restart);
    has_ended || state.completed_services.contains(name)
}

/// Returns the step for a service that is to run here. Its volumes and its lease come before its container.
fn run(state: &State, node: NodeId, actual: &Actual, name: &ServiceName, service: &Service) -> Step {
    let epoch = service.epoch;
    let devices = devices_of(state, actual, name);
    let fenced = is_fenced(actual, name, epoch);
    if must_be_killed(actual, name, epoch, &devices) {
        return Step::Kill;
    }

    let left_over = left_mounted(state, node, actual, name);
    if !left_over.is_empty() {
        return Step::Detach { volumes: left_over, force: true };
    }
    if fenced && !devices.attached.is_empty() {
        return Step::Detach { volumes: devices.attached, force: true };
    }

    let is_current = is_prepared(state, actual, name);
    let has_lease = actual.leases.get(name) == Some(&epoch);
    // The home starts a service here again only if it is ready, and its container may have been removed meanwhile.
    let end_epoch = if has_lease || is_current || !actual.engine_answers || actual.lacks_guard {
        Step::GiveBack { epoch }
    } else {
        Step::Prepare
    };
    if !devices.spent.is_empty() {
        let volumes = devices.spent_and_mounted(actual);
        return if volumes.is_empty() { end_epoch } else { Step::Detach { volumes, force: true } };
    }
    if fenced {
        return end_epoch;
    }

    if !has_lease {
        // A service gets its lease only once it could start, and the engine may have lost its image while all was off.
        return if is_current || !actual.engine_answers {
            Step::Wait(WAITS_FOR_LEASE)
        } else {
            Step::Prepare
        };
    }
    if devices.absent {
        return Step::Wait("waits for its volume's process");
    }
    if !devices.to_attach.is_empty() {
        return Step::Attach { epoch, volumes: devices.to_attach };
    }

    container_step(state, node, actual, name, epoch, devices.degraded)
}

/// Returns why a service must not run now, although it has its lease and its volumes.
fn hold_reason(state: &State, node: NodeId, actual: &Actual, name: &ServiceName) -> Option<&'static str> {
    let for_backup = actual.stopped_for_backup.contains(name).then_some("is stopped for its backup");
    let for_data = state.awaits_data(name).then_some("waits for its data");
    let must_restart = running(actual, name).is_some() && actual.to_restart.contains(name);
    let for_restart = must_restart.then_some("is being restarted");
    let blocked = state.blocked_by_restore(name).or(state.blocked_by_update(name));
    let for_folder = folders::awaits_any(state, node, actual, name).then_some("waits for a shared folder");
    blocked.or(for_backup).or(for_data).or(for_folder).or(for_restart)
}

/// Returns the step for a service that has its lease, and whose volumes are attached.
fn container_step(
    state: &State,
    node: NodeId,
    actual: &Actual,
    name: &ServiceName,
    epoch: u64,
    is_degraded: bool,
) -> Step {
    let is_current = is_prepared(state, actual, name);
    let held = hold_reason(state, node, actual, name);
    // While its new volumes are not ready on any radiator, the service runs as it was declared before.
    let changes_volumes = state.has_pending_volume_change(name);
    let lacks_volumes =
        state.volumes_of(name).any(|(_, volume)| volume.service != *name || volume.active.is_none());

    let due = actual.apps.get(name).copied();
    let is_app = state.declared_app(name).is_some();
    let may_change_parts = actual.engine_answers && held.is_none();
    let for_parts = match due {
        Some(PartsDue::Start | PartsDue::Retry) if may_change_parts => Some(Step::Start { epoch }),
        Some(PartsDue::StopSome) if may_change_parts => Some(Step::StopParts { epoch }),
        _ => None,
    };

    match running(actual, name) {
        Some(_) if due == Some(PartsDue::StopAll) => Step::Stop { epoch },
        Some(_) if folders::must_leave_any(state, node, actual, name) => Step::Stop { epoch },
        // Building an image takes minutes and may fail, so the running container stays until then.
        Some(container) if !container.current && !is_degraded && actual.awaiting_image.contains(name) => {
            // Each start interrupts the download of an image that may be the cure.
            if due == Some(PartsDue::Retry) { Step::Prepare } else { for_parts.unwrap_or(Step::Prepare) }
        }
        Some(container)
            if !container.current && !is_degraded && held.is_none() && state.awaits_backup(name) =>
        {
            Step::Wait("runs until the backup before its update is made")
        }
        Some(container) if is_degraded || held.is_some() || (!container.current && !changes_volumes) => {
            Step::Stop { epoch }
        }
        Some(container) if !container.current => {
            Step::Wait("runs with its old volumes until the new ones are ready")
        }
        Some(_) if actual.only_commands.contains(name) && actual.engine_answers => {
            start_step(state, actual, name, epoch)
        }
        Some(_) => for_parts.unwrap_or(Step::Wait("runs")),
        // The container is ready, so the service starts as soon as its files are restored.
        None if held.is_some() && is_current => Step::Wait(held.unwrap_or_default()),
        None if is_degraded => Step::Wait("waits until enough replicas are in sync (on_degraded: stop)"),
        None if !actual.engine_answers => Step::Wait("waits for the container engine"),
        None if !is_current => Step::Prepare,
        None if state.awaits_snapshot(name) => Step::Wait("waits for the snapshot before its update"),
        None if lacks_volumes => Step::Wait("waits for its new volumes"),
        None if is_app => for_parts.unwrap_or(Step::Wait("has no part to start now")),
        None => start_step(state, actual, name, epoch),
    }
}

/// Returns the step for a service whose container is ready, and does not run.
fn start_step(state: &State, actual: &Actual, name: &ServiceName, epoch: u64) -> Step {
    if !state.may_start_part(name, WHOLE_SERVICE) {
        Step::Wait("is stopped")
    } else if stays_ended(state, actual, name, epoch) {
        Step::Wait("has ended (restart: no)")
    } else if actual.backing_off.contains(name) {
        Step::Wait("waits before its next start")
    } else {
        Step::Start { epoch }
    }
}

fn stop(state: &State, actual: &Actual, name: &ServiceName, service: &Service) -> Step {
    let devices = devices_of(state, actual, name);
    if must_be_killed(actual, name, service.epoch, &devices) {
        return Step::Kill;
    }
    if running(actual, name).is_some() {
        return Step::Stop { epoch: service.epoch };
    }

    let spent = devices.spent_and_mounted(actual);
    if !spent.is_empty() {
        return Step::Detach { volumes: spent, force: true };
    }
    if !devices.attached.is_empty() {
        return Step::Detach { volumes: devices.attached, force: false };
    }
    Step::ReportStopped { epoch: service.epoch }
}

fn stand_by(state: &State, node: NodeId, actual: &Actual, name: &ServiceName) -> Step {
    if running(actual, name).is_some() {
        return Step::Kill;
    }
    let volumes = left_mounted(state, node, actual, name);
    if !volumes.is_empty() {
        return Step::Detach { volumes, force: true };
    }

    let spec = match state.declared_service(name) {
        Some(spec) if state.services.contains_key(name) => spec,
        _ => return Step::Wait("is not declared"),
    };

    let me = state.members.get(&node).map(|member| &member.name);
    let allowed = me.is_some_and(|me| spec.place.allows(me));
    let current = is_prepared(state, actual, name) && !actual.awaiting_image.contains(name);
    if !allowed {
        Step::Wait("is not allowed here")
    } else if current {
        Step::Wait("is on standby")
    } else if actual.engine_answers {
        Step::Prepare
    } else {
        Step::Wait("waits for the container engine")
    }
}

/// Whether a volume is still mounted here although it is active elsewhere or nowhere.
fn is_left_mounted(node: NodeId, actual: &Actual, name: &VolumeName, volume: &Volume) -> bool {
    let is_mounted = matches!(actual.devices.get(name), Some(Device::Attached(_) | Device::Broken(_)));
    is_mounted && volume.active != Some(node)
}

fn left_mounted(state: &State, node: NodeId, actual: &Actual, name: &ServiceName) -> BTreeSet<VolumeName> {
    let of_service = state.volumes.iter().filter(|(_, volume)| volume.service == *name);
    of_service
        .filter(|(v, volume)| is_left_mounted(node, actual, v, volume))
        .map(|(v, _)| v.clone())
        .collect()
}

#[cfg(test)]
mod tests;
