//! Events about where services run.

use super::Weight;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ServiceEvent {}

impl ServiceEvent {
    pub(super) fn weight(&self) -> Weight {
        match *self {}
    }
}
