//! Events about friends and the recovery kit.

use super::Weight;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FriendEvent {}

impl FriendEvent {
    pub(super) fn weight(&self) -> Weight {
        match *self {}
    }
}
