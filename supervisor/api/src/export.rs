//! What `thermidor export` needs to know of a service. It has secrets in clear, so nothing here has `Debug`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use thermidor_model::spec::AppSpec;
use thermidor_model::{RadiatorName, ServiceName, State, VolumeName};

#[derive(PartialEq, Serialize, Deserialize)]
pub struct ExportPlan {
    /// The one that was asked.
    pub radiator: RadiatorName,
    pub volumes: BTreeMap<VolumeName, ExportSource>,
    /// Each part has its exact image and its variables in clear, and each path in a volume begins with that volume's
    /// name. `None`: there is only data.
    pub project: Option<AppSpec>,
    pub warnings: Vec<String>,
}

#[derive(PartialEq, Serialize, Deserialize)]
pub enum ExportSource {
    Snapshot,
    /// It is read in place. Its epoch changes if the service starts meanwhile.
    Folder {
        path: PathBuf,
        epoch: u64,
    },
}

/// The radiator on which a stopped or removed service may still write. It stays the active until it has detached the
/// volumes, and from then on each replica in sync has all writes.
pub fn still_ending_on(state: &State, name: &ServiceName) -> Option<String> {
    let active = state.services.get(name)?.active?;
    let is_declared = state.spec().is_some_and(|home| home.services.contains_key(name));
    (!is_declared || state.overrides.stopped.contains(name)).then(|| state.name_of(active))
}
