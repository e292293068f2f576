//! Stores the epochs of an app's parts with one write. Before the first start in an epoch a file names that epoch, and
//! when each container was last started. A container that has been started since is of that epoch.

use crate::docker::epoch_file::{Epochs, file_error};
use crate::docker::{ContainerStatus, EngineError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thermidor_host::durable_file::write_atomic;
use thermidor_model::ServiceName;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct AppEpochs {
    epoch: u64,
    /// The time and the epoch of each container's last start before this epoch began, by the container's id.
    before: BTreeMap<String, (Option<String>, u64)>,
}

impl AppEpochs {
    /// Reads the epochs of an app. A missing or damaged file counts as one that names no container.
    pub(super) fn read(epochs: &Epochs, service: &ServiceName) -> Self {
        let bytes = std::fs::read(epochs.path(service.as_str())).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    /// The epoch in which a part was last started, or 0 if it never was or the epoch is unknown.
    pub(super) fn of(&self, part: &ContainerStatus) -> u64 {
        match self.before.get(&part.id) {
            Some((started_at, epoch)) if *started_at == part.started_at => *epoch,
            Some(_) if part.started_at.is_some() => self.epoch,
            _ => 0,
        }
    }

    /// Records that the app's parts start in this epoch from now on, unless that is recorded. Blocks.
    pub(super) fn begin(epochs: &Epochs, app: &ContainerStatus, epoch: u64) -> Result<(), EngineError> {
        let recorded = Self::read(epochs, &app.service);
        if recorded.epoch == epoch && app.parts.values().all(|part| recorded.before.contains_key(&part.id)) {
            return Ok(());
        }

        let before = app.parts.values().map(|part| (part.id.clone(), (part.started_at.clone(), part.epoch)));
        let path = epochs.path(app.service.as_str());
        let record = Self { epoch, before: before.collect() };
        let bytes = serde_json::to_vec(&record).map_err(|e| file_error("write", &path, e.into()))?;
        write_atomic(&path, &bytes).map_err(|e| file_error("write", &path, e))
    }
}
