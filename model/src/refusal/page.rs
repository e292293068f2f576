//! Refusals of commands about the web page's logins.

use crate::problem::Problem;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum PageRefusal {}

impl PageRefusal {
    pub(super) fn is_stale(&self) -> bool {
        match *self {}
    }

    pub(super) fn problem(&self) -> Problem {
        match *self {}
    }
}
