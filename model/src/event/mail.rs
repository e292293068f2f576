//! Events about mail.

use super::Weight;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MailEvent {}

impl MailEvent {
    pub(super) fn weight(&self) -> Weight {
        match *self {}
    }
}
