//! Refusals of commands about friends and the recovery kit.

use crate::problem::Problem;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FriendRefusal {}

impl FriendRefusal {
    pub(super) fn is_stale(&self) -> bool {
        match *self {}
    }

    pub(super) fn problem(&self) -> Problem {
        match *self {}
    }
}
