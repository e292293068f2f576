//! Events about the home's members, keys and declaration.

use super::Weight;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MemberEvent {}

impl MemberEvent {
    pub(super) fn weight(&self) -> Weight {
        match *self {}
    }
}
