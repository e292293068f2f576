//! Shared folders on this radiator. They have no containers of their own.

use super::Observed;
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::reconcile::Device;
use thermidor_model::telemetry::{Instance, Serving};
use thermidor_model::{NodeId, ServiceName, State};

impl Observed {
    /// The folders of each app that runs, or may since the engine last listed it.
    pub(super) fn used_folders(&self) -> impl Iterator<Item = (&ServiceName, &BTreeSet<ServiceName>)> {
        let running = self
            .containers
            .iter()
            .filter(|(app, seen)| seen.found.running || self.services.of(app).start.may_run_unlisted());
        running.map(|(app, seen)| (app, &seen.found.folders)).filter(|(_, folders)| !folders.is_empty())
    }

    /// Whether a container may be using the volume of a service, an app or a shared folder.
    pub fn is_in_use(&self, name: &ServiceName) -> bool {
        self.containers.get(name).is_some_and(|seen| seen.found.running)
            || self.used_folders().any(|(_, folders)| folders.contains(name))
    }

    /// Whether apps may use a shared folder here.
    pub fn is_folder_open(&self, state: &State, node: NodeId, folder: &ServiceName) -> bool {
        let attached = state.volumes.get(folder.as_str()).map(|volume| Device::Attached(volume.epoch));
        state.why_folder_is_closed(folder, node).is_none()
            && attached.is_some_and(|attached| self.devices.get(folder.as_str()) == Some(&attached))
    }

    /// For the report: a shared folder runs while it is open.
    pub fn folder_instance(&self, state: &State, node: NodeId, folder: &ServiceName) -> Option<Instance> {
        let placed = state
            .services
            .get(folder)
            .filter(|it| it.active == Some(node) && state.is_shared_folder(folder))?;
        let running = self.is_folder_open(state, node, folder);
        Some(Instance {
            epoch: placed.epoch,
            running,
            healthy: running.then_some(true),
            ended_count: 0,
            ended_by_itself: false,
            serving: Serving::default(),
            detail: self.services.of(folder).step_error.clone().unwrap_or_default(),
            parts: BTreeMap::new(),
        })
    }
}
