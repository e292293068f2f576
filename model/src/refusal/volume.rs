//! Refusals of commands about volumes and their replicas.

use crate::problem::Problem;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum VolumeRefusal {}

impl VolumeRefusal {
    pub(super) fn is_stale(&self) -> bool {
        match *self {}
    }

    pub(super) fn problem(&self) -> Problem {
        match *self {}
    }
}
