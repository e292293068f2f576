//! Refusals of commands about updates.

use crate::problem::Problem;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum UpdateRefusal {}

impl UpdateRefusal {
    pub(super) fn is_stale(&self) -> bool {
        match *self {}
    }

    pub(super) fn problem(&self) -> Problem {
        match *self {}
    }
}
