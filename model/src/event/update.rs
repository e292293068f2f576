//! Events about updates of services and of Thermidor.

use super::Weight;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum UpdateEvent {}

impl UpdateEvent {
    pub(super) fn weight(&self) -> Weight {
        match *self {}
    }
}
