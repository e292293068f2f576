//! Has the home give a service a volume for the folders that its image declares as `VOLUME`.
//!
//! Only the radiator on which the service has last run asks for it, because only that one knows how much data must be
//! brought in. For a service that has never run, any radiator does.

use super::Containers;
use crate::command_support::propose_command;
use crate::observed::Observed;
use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::format::bytes;
use thermidor_host::disk_space::DiskSpace;
use thermidor_host::threads::blocking;
use thermidor_model::spec::ServiceSpec;
use thermidor_model::telemetry::Readiness;
use thermidor_model::{Command, NodeId, Problem, ProblemCode, ServiceName, State};
use thermidor_services::docker::{ContainerSpec, EngineError, OwnVolume};
use thermidor_worker::{Stopped, Worker};
use tokio::sync::watch;
use tracing::{info, warn};

/// How soon a service is looked at again whose data has no volume yet, and how often the others are.
const RETRY_DELAY: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_secs(300);

/// The disk keeps this much free after the copy.
const DISK_RESERVE_BYTES: u64 = 1 << 30;

/// Why folders were not added to a service's unnamed volume.
#[derive(Debug, thiserror::Error)]
enum NotAdded {
    #[error("its data gets a volume once its update or restore is over")]
    Busy,
    #[error("its data gets a volume once that of another service is copied")]
    Queued,
    #[error("its data gets a volume once this radiator's disk has {} free, for a copy", bytes(*.0))]
    NoRoom(u64),
    #[error("can't measure the data that its container has: {0}")]
    Unmeasured(#[from] io::Error),
    #[error("the home has not added a volume for its data yet: {0}")]
    NotRecorded(CommandError),
}

/// The engine's volumes of a service's container here that have no volume of the home in their place yet.
pub(crate) fn unreplicated(observed: &Observed, spec: &ServiceSpec, service: &ServiceName) -> Vec<OwnVolume> {
    let own = observed.container(service).into_iter().flat_map(|seen| &seen.status.main().unkept);
    own.filter(|own| spec.lacks_volume_at(&own.path)).cloned().collect()
}

/// Whether a stopped service may have newer data in a volume of another radiator's engine. After an upgrade the home
/// knows where a service has last run only once all radiators have been on, or the service has started again.
fn may_have_data_elsewhere(observed: &Observed, state: &State, service: &ServiceName) -> bool {
    let has_run = state.services.get(service).is_some_and(|placed| placed.epoch > 0);
    if !has_run || !state.overrides.stopped.contains(service) {
        return false;
    }

    // Without such data here, the image that it has run with declares no volume.
    let is_in_container =
        observed.container(service).is_some_and(|seen| !seen.status.main().unkept.is_empty());
    let is_set_aside =
        observed.data_set_aside().iter().any(|aside| aside.service == *service && aside.is_of_volumes());
    is_in_container || is_set_aside || !state.last_runs.contains_key(service)
}

/// Whether the data of another service that is active on this radiator has a volume, and has not been copied into it yet.
fn is_copy_pending(observed: &Observed, state: &State, node: NodeId, except: &ServiceName) -> bool {
    let services = state.spec().into_iter().flat_map(|spec| &spec.services);
    let mut others = services.filter(|(name, _)| *name != except && state.is_active_on(name, node));
    others.any(|(name, spec)| {
        let Some(volume) = spec.unnamed_volume().and_then(|volume| state.volumes.get(volume)) else {
            return false;
        };
        volume.epoch == 0 || (volume.set_version == 1 && !observed.has_started_as_declared(name))
    })
}

/// Returns the bytes that these volumes take in a volume of the home. Fails if the data folder has no room. Blocks.
fn measure(with_data: &[OwnVolume], data_folder: &Path) -> Result<u64, NotAdded> {
    let device = data_folder.metadata()?.dev();
    let mut data_bytes = 0;
    let mut needed = DISK_RESERVE_BYTES;
    for own in with_data {
        let size = own.size_of_copy()?;
        data_bytes += size;
        // Files can't be linked across file systems, so they are then copied when they are set aside, too.
        needed += if own.source.metadata()?.dev() == device { size } else { 2 * size };
    }

    if data_bytes > 0 && DiskSpace::of(data_folder)?.free < needed {
        return Err(NotAdded::NoRoom(needed));
    }
    Ok(data_bytes)
}

impl Containers {
    /// Returns the readiness of a service whose container must not be created yet, because it would lack a volume.
    pub(super) async fn await_unnamed_volume(
        &self,
        plan: &ContainerSpec,
    ) -> Result<Option<Readiness>, EngineError> {
        let service = &plan.service;
        if !self
            .node
            .state()
            .borrow()
            .declared_service(service)
            .is_some_and(ServiceSpec::takes_unnamed_volume)
        {
            return Ok(None);
        }
        self.engine.ensure_image(&plan.image).await?;
        let mut folders = self.engine.folders_of_image(&plan.image).await?;

        let state = self.node.state().borrow();
        let Some(spec) = state.declared_service(service) else { return Ok(None) };
        let waiting = || Some(Readiness::Preparing("it gets a volume for the data of its image".into()));
        let is_planned = |path: &String| plan.mounts.iter().any(|bind| bind.path == *path);
        if !spec.volumes.iter().all(|mount| is_planned(&mount.path)) {
            // Another radiator has added the volume while the image arrived.
            return Ok(waiting());
        }

        folders.retain(|folder| spec.lacks_volume_at(folder));
        let has_run_elsewhere =
            state.last_runs.get(service).is_some_and(|last| last.radiator != self.node.id());
        if has_run_elsewhere
            || folders.is_empty()
            || may_have_data_elsewhere(&self.shared.lock(), &state, service)
        {
            return Ok(None);
        }

        // What the container has at other folders is of another image, such as one whose update has failed.
        let mut with_data = unreplicated(&self.shared.lock(), spec, service);
        with_data.retain(|own| folders.contains(&own.path));
        match self.add_unnamed_folders(service, folders, with_data).await {
            Ok(()) => Ok(waiting()),
            Err(reason @ NotAdded::NotRecorded(_)) => Ok(Some(Readiness::Preparing(reason.to_string()))),
            // Otherwise the service would start on another radiator, without its data.
            Err(reason) => {
                info!(%service, "its container gets a volume of the engine for now: {reason}");
                Ok(None)
            }
        }
    }

    async fn add_unnamed_folders(
        &self,
        service: &ServiceName,
        mut folders: BTreeSet<String>,
        with_data: Vec<OwnVolume>,
    ) -> Result<(), NotAdded> {
        if !self.node.state().borrow().may_add_unnamed_folders(service) {
            return Err(NotAdded::Busy);
        }
        folders.extend(with_data.iter().map(|own| own.path.clone()));

        // The free space does not show a copy that has yet to be made, so there is one at a time.
        let state = self.node.state().borrow();
        if !with_data.is_empty() && is_copy_pending(&self.shared.lock(), &state, self.node.id(), service) {
            return Err(NotAdded::Queued);
        }

        let data_folder = self.paths.data.clone();
        let data_bytes = blocking(move || measure(&with_data, &data_folder)).await?;

        // The data gets as much room again to grow in, in whole GiB.
        let size_min_bytes = (2 * data_bytes).next_multiple_of(1 << 30);
        let command = Command::AddUnnamedFolders { service: service.clone(), folders, size_min_bytes };
        propose_command(&self.node, command).await.map(drop).map_err(NotAdded::NotRecorded)
    }
}

/// Gets a volume for the data that running containers have in volumes of the engine.
pub(super) struct UnnamedVolumeAdder {
    containers: Containers,
    changes: watch::Receiver<u64>,
    /// Whether a running container has such data, for which the home may take a volume at any moment.
    is_waiting: bool,
}

impl UnnamedVolumeAdder {
    pub(super) fn new(containers: Containers) -> Self {
        Self { changes: containers.shared.watch_containers(), is_waiting: false, containers }
    }
}

impl Worker for UnnamedVolumeAdder {
    fn name(&self) -> &'static str {
        "unnamed-volumes"
    }

    fn interval(&self) -> Option<Duration> {
        Some(if self.is_waiting { RETRY_DELAY } else { POLL_INTERVAL })
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        self.changes.mark_unchanged();
        let containers = &self.containers;
        let state = containers.node.state().borrow();
        let running = running_without_volume(&containers.shared.lock(), &state);

        self.is_waiting = false;
        for (service, with_data) in running {
            // Once the run is on record, no other radiator takes its own older data for the present one.
            if state.last_runs.get(&service).is_none_or(|last| last.radiator != containers.node.id()) {
                self.is_waiting = true;
                continue;
            }
            match containers.add_unnamed_folders(&service, BTreeSet::new(), with_data).await {
                Ok(()) => {}
                Err(NotAdded::Busy | NotAdded::Queued) => self.is_waiting = true,
                Err(e @ NotAdded::NotRecorded(_)) => {
                    info!(%service, "{e}");
                    self.is_waiting = true;
                }
                Err(e) => warn!(%service, "{e}"),
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        Ok(self.changes.changed().await?)
    }
}

fn running_without_volume(observed: &Observed, state: &State) -> Vec<(ServiceName, Vec<OwnVolume>)> {
    let running = observed.containers().keys().filter(|service| observed.is_running(service));
    let with_data = |service: &ServiceName| {
        let own = unreplicated(observed, state.declared_service(service)?, service);
        (!own.is_empty()).then(|| (service.clone(), own))
    };
    running.filter_map(with_data).collect()
}

/// The warnings about running services whose data has no volume yet.
pub(crate) fn problems(observed: &Observed, state: &State) -> Vec<Problem> {
    let problem = |(service, own): (ServiceName, Vec<OwnVolume>)| {
        let folders: Vec<&str> = own.iter().map(|own| own.path.as_str()).collect();
        let text = format!(
            "{service} keeps data in {}, which is in no volume and no backup yet",
            folders.join(", ")
        );
        let hint = "the home gives it a volume as soon as no update, restore or other such copy is under way, and its \
                    radiator's disk has room for a copy of that data";
        Problem::new(ProblemCode::FilesKept, text).about(&service).advise(". ", hint).without_command()
    };
    running_without_volume(observed, state).into_iter().map(problem).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::ObservedContainer;
    use std::fs::{self, File};
    use thermidor_model::layer::LastRun;
    use thermidor_model::testing::{declare, done, mail, plain_service, serving_home};
    use thermidor_services::docker::ContainerStatus;

    #[test]
    fn data_on_another_file_system_needs_room_for_two_copies() {
        let data_folder = tempfile::tempdir().unwrap();
        let elsewhere = tempfile::tempdir_in("/dev/shm").unwrap();
        let size = DiskSpace::of(data_folder.path()).unwrap().free * 6 / 10;
        let measure_in = |folder: &Path| {
            let source = folder.join("volume");
            fs::create_dir(&source).unwrap();
            File::create(source.join("rows")).unwrap().set_len(size).unwrap();
            measure(&[OwnVolume { source, path: "/db".into() }], data_folder.path())
        };

        assert!(measure_in(data_folder.path()).unwrap() >= size);
        assert!(matches!(measure_in(elsewhere.path()), Err(NotAdded::NoRoom(needed)) if needed > 2 * size));
    }

    #[test]
    fn a_stopped_service_with_data_in_the_engine_gets_its_volume_only_once_it_starts() {
        let observed = |unkept: Vec<OwnVolume>| {
            let status = ContainerStatus { unkept, ..ContainerStatus::new(mail(), "1".into()) };
            let mut observed = Observed::default();
            observed.assume_containers(
                [(mail(), ObservedContainer { status, is_current: false, awaits_image: false })].into(),
            );
            observed
        };
        let with_data = observed(vec![OwnVolume { source: "/var/lib/docker".into(), path: "/db".into() }]);
        let without_data = observed(Vec::new());
        let waits = |state: &State| {
            [&with_data, &without_data].map(|observed| may_have_data_elsewhere(observed, state, &mail()))
        };

        let mut state = serving_home(3, 1);
        assert_eq!(waits(&state), [false, false]);
        state.overrides.stopped.insert(mail());
        assert_eq!(waits(&state), [true, true], "no run is on record");
        state.last_runs.insert(mail(), LastRun { radiator: 1, since_epoch: 1, former_epoch: 0 });
        assert_eq!(waits(&state), [true, false]);
    }

    #[test]
    fn a_copy_is_pending_until_the_service_has_started_with_its_new_volume() {
        let mut state = serving_home(3, 1);
        let mut spec = state.spec().unwrap().clone();
        let volumes = spec.services[&mail()].volumes.clone();
        spec.services.insert(mail(), ServiceSpec { volumes, ..plain_service() });
        let command = declare(&state, spec);
        done(&mut state, command);

        let is_pending = |state: &State, is_current: bool, started_at: Option<&str>| {
            let started_at = started_at.map(String::from);
            let status = ContainerStatus { started_at, ..ContainerStatus::new(mail(), "1".into()) };
            let mut observed = Observed::default();
            observed.assume_containers(
                [(mail(), ObservedContainer { status, is_current, awaits_image: false })].into(),
            );
            is_copy_pending(&observed, state, 1, &"other".parse().unwrap())
        };
        assert!(!is_pending(&state, false, Some("08:00")));

        let folders = ["/db".to_owned()].into();
        done(&mut state, Command::AddUnnamedFolders { service: mail(), folders, size_min_bytes: 0 });
        assert!(is_pending(&state, true, Some("08:00")), "the listing is older than the volume");

        // The volume gets its first replica, and is attached.
        let volume = state.volumes.get_mut("mail-unnamed").unwrap();
        volume.set_version = 1;
        volume.epoch = 1;
        assert!(is_pending(&state, false, Some("08:00")));
        assert!(is_pending(&state, true, None));
        assert!(!is_pending(&state, true, Some("08:01")));
    }
}
