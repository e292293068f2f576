//! Events about restores and recoveries.

use super::Weight;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RestoreEvent {}

impl RestoreEvent {
    pub(super) fn weight(&self) -> Weight {
        match *self {}
    }
}
