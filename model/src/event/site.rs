//! Events about sites, their names and their certificates.

use super::Weight;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SiteEvent {}

impl SiteEvent {
    pub(super) fn weight(&self) -> Weight {
        match *self {}
    }
}
