//! Events about heating.

use super::Weight;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum HeatEvent {}

impl HeatEvent {
    pub(super) fn weight(&self) -> Weight {
        match *self {}
    }
}
