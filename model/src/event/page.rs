//! Events about the web page.

use super::Weight;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum PageEvent {}

impl PageEvent {
    pub(super) fn weight(&self) -> Weight {
        match *self {}
    }
}
