//! Events about volumes and their replicas.

use super::Weight;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum VolumeEvent {}

impl VolumeEvent {
    pub(super) fn weight(&self) -> Weight {
        match *self {}
    }
}
