//! The parts of the daemon that updates use.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use thermidor_friends::restores::Restores;
use thermidor_model::{ServiceName, State};
use thermidor_radiator::containers::Containers;

/// How far a radiator is with the images of an update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageProgress {
    Busy,
    Done,
    Failed(String),
}

/// The updates on this radiator. Cheap to clone.
#[derive(Clone)]
pub struct Updates {
    pub containers: Containers,
    pub restores: Restores,
    /// By the update's number.
    pub fetches: Arc<Mutex<BTreeMap<u64, ImageProgress>>>,
}

impl Updates {
    /// Why a service's data can't be put back as it was.
    pub(super) fn without_snapshot(&self, state: &State, service: &ServiceName) -> Option<String> {
        if let Some(why) = state.why_no_snapshots(service) {
            return Some(why);
        }
        let found = self.containers.shared.lock();
        let has_own = found.containers.get(service).is_some_and(|seen| !seen.found.unkept.is_empty());
        has_own.then(|| "it has data outside of its volumes, as `thermidor status` says".to_owned())
    }
}
