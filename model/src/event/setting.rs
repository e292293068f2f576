//! Events about what the household sets by hand: modes, targets and the heat.

use super::Weight;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SettingEvent {}

impl SettingEvent {
    pub(super) fn weight(&self) -> Weight {
        match *self {}
    }
}
