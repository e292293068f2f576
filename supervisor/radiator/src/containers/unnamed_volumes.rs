//! Has the home give a service a volume for the folders that its image declares as `VOLUME`.
//!
//! Only the radiator on which the service has last run asks for it, because only that one knows how much data must be
//! brought in. For a service that has never run, any radiator does.

use super::Containers;
use crate::command_support::propose_command;
use crate::observed::Observed;
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;
use thermidor_api::format::bytes;
use thermidor_host::disk_space::DiskSpace;
use thermidor_host::threads::blocking;
use thermidor_model::spec::ServiceSpec;
use thermidor_model::telemetry::Readiness;
use thermidor_model::{Command, Problem, ProblemCode, ServiceName, State};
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
    #[error("its data gets a volume once this radiator's disk has {} free, for a copy", bytes(*.0))]
    NoRoom(u64),
    #[error("can't measure the data that its container has: {0}")]
    Unmeasured(#[from] io::Error),
    #[error("the home has not added a volume for its data yet: {0}")]
    NotRecorded(String),
}

/// The engine's volumes of a service's container here that have no volume of the home in their place yet.
pub(crate) fn unreplicated(observed: &Observed, spec: &ServiceSpec, service: &ServiceName) -> Vec<OwnVolume> {
    let own = observed.container(service).into_iter().flat_map(|seen| &seen.status.main().unkept);
    own.filter(|own| spec.lacks_volume_at(&own.path)).cloned().collect()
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
        if has_run_elsewhere || folders.is_empty() {
            return Ok(None);
        }

        // What the container has at other folders is of another image, such as one whose update has failed.
        let mut with_data = unreplicated(&self.shared.lock(), spec, service);
        with_data.retain(|own| folders.contains(&own.path));
        match self.add_unnamed_folders(service, folders, with_data).await {
            Ok(()) | Err(NotAdded::NotRecorded(_)) => Ok(waiting()),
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

        let data_bytes =
            blocking(move || with_data.iter().map(OwnVolume::size_of_copy).sum::<io::Result<u64>>()).await?;
        let needed = data_bytes + DISK_RESERVE_BYTES;
        if data_bytes > 0 && DiskSpace::of(&self.paths.data)?.free < needed {
            return Err(NotAdded::NoRoom(needed));
        }

        // The data gets as much room again to grow in, in whole GiB.
        let size_min_bytes = (2 * data_bytes).next_multiple_of(1 << 30);
        let command = Command::AddUnnamedFolders { service: service.clone(), folders, size_min_bytes };
        propose_command(&self.node, command).await.map(drop).map_err(|e| NotAdded::NotRecorded(e.text))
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
                Err(NotAdded::Busy | NotAdded::NotRecorded(_)) => self.is_waiting = true,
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
        let hint = "the home gives it a volume as soon as no update or restore is under way, and its radiator's disk \
                    has room for a copy of that data";
        Problem::new(ProblemCode::FilesKept, text).about(&service).advise(". ", hint).without_command()
    };
    running_without_volume(observed, state).into_iter().map(problem).collect()
}
