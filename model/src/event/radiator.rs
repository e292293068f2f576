//! Events about what a radiator observes on its own machine.

use super::Weight;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RadiatorEvent {}

impl RadiatorEvent {
    pub(super) fn weight(&self) -> Weight {
        match *self {}
    }
}
