//! Refusals of commands about backups.

use crate::problem::Problem;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum BackupRefusal {}

impl BackupRefusal {
    pub(super) fn is_stale(&self) -> bool {
        match *self {}
    }

    pub(super) fn problem(&self) -> Problem {
        match *self {}
    }
}
