//! Events about backups.

use super::Weight;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum BackupEvent {}

impl BackupEvent {
    pub(super) fn weight(&self) -> Weight {
        match *self {}
    }
}
