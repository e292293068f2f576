//! What the daemon sends to `thermidor filler`: one line of JSON for each round. The answer is an empty line.

use crate::element::Switch;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;
use thermidor_machine::filler_floors::{Floor, SILENCE_MAX};

/// Replaces the previous order. All but the load says what to do when no further one comes.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct FillerOrder {
    /// The plain load to make.
    pub load_cores: f64,
    pub floors: Vec<Floor>,
    /// BOINC's lease, which is removed.
    pub lease: Option<PathBuf>,
    /// Is switched off.
    pub element: Option<Switch>,
    /// A shorter time than [`SILENCE_MAX`].
    pub silence_ms: Option<u64>,
}

impl FillerOrder {
    pub fn silence_max(&self) -> Duration {
        self.silence_ms.map_or(SILENCE_MAX, Duration::from_millis).min(SILENCE_MAX)
    }
}
