//! What a part's container records of how it was created, so that it can be judged and stopped without its plan.

use crate::docker::LABEL_PART;
use crate::docker::inspect::Inspected;
use crate::docker::network_holder::LABEL_HOLDER;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use thermidor_model::ServiceName;
use thermidor_model::spec::PartName;
use thermidor_model::update::WHOLE_SERVICE;

/// The label that holds a [`PartLabel`] as JSON.
pub(super) const LABEL_CREATION: &str = "thermidor.creation";

/// The label that marks the container of a one-off command. Its value is the epoch in which the command runs.
pub(super) const LABEL_ONE_OFF: &str = "thermidor.one-off";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PartLabel {
    /// The parts that stop after this one.
    pub needs: BTreeSet<PartName>,
    /// The ids of the containers whose name spaces or volumes it shares.
    pub owners: BTreeSet<String>,
    /// The engine's names of its networks; those that lead outside come first.
    pub networks: Vec<String>,
    pub network_of: Option<PartName>,
    /// The shared folders that it mounts.
    pub folders: BTreeSet<ServiceName>,
    pub is_on_host: bool,
    /// A hash of its networks' ids, addresses and names.
    pub wiring: String,
    /// The `surroundings_hash` of its plan. Earlier versions recorded none.
    pub surroundings: String,
    /// The [`device_number`] of its devices, and of the files that it mounts only where they exist. Podman keeps the
    /// numbers that devices had when the container was created.
    pub paths: BTreeMap<String, Option<u64>>,
    /// Whether the container was created by a version that records the completion of every job.
    pub records_completion: bool,
}

/// The number of the device at a path. Returns 0 if it is not a device, and `None` if nothing is there.
pub(super) fn device_number(path: &str) -> Option<u64> {
    std::fs::metadata(path).ok().map(|found| found.rdev())
}

/// A part's container on this radiator.
#[derive(Debug, Clone)]
pub(super) struct FoundPart {
    pub name: PartName,
    pub inspected: Inspected,
    pub label: PartLabel,
}

impl FoundPart {
    pub(super) fn of(inspected: Inspected) -> Self {
        let name = inspected.label(LABEL_PART).map_or(WHOLE_SERVICE, String::as_str).to_owned();
        // A container whose label can't be read is created again, because its wiring differs from the default.
        let label = inspected.label(LABEL_CREATION).and_then(|text| serde_json::from_str(text).ok());
        Self { name, inspected, label: label.unwrap_or_default() }
    }

    /// Whether version 0.2.0 or an earlier one has created this container for a service. It has no control group above
    /// its own. It stays until something else replaces it, so that an upgrade takes no files from it.
    pub(super) fn is_ungrouped(&self) -> bool {
        self.name == WHOLE_SERVICE && self.inspected.label(LABEL_CREATION).is_none()
    }

    /// The epoch of a one-off command, or `None` for a part of the Compose file.
    pub(super) fn one_off_epoch(&self) -> Option<u64> {
        self.inspected.label(LABEL_ONE_OFF)?.parse().ok()
    }

    /// Whether the container has joined all of its networks. It is created with one, and joins the others afterwards.
    /// A network holder has joined all of them beforehand.
    pub(super) fn has_all_networks(&self) -> bool {
        let joined = self.inspected.network_settings.networks.as_ref().map_or(0, |joined| joined.len());
        self.label.networks.len() <= joined.max(1) || self.inspected.label(LABEL_HOLDER).is_some()
    }
}
