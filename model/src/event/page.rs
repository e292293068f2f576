//! Events about the web page.

use super::Weight;
use crate::page::PageRole;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum PageEvent {
    LoggedIn {
        number: u64,
        person: String,
        role: PageRole,
        device: String,
    },
    TokenMade {
        number: u64,
        name: String,
        role: PageRole,
    },
    Invited {
        by: String,
        person: String,
    },
    /// A button has run `thermidor` with these arguments.
    Ran {
        person: String,
        arguments: Vec<String>,
        needs_admin: bool,
    },
}

impl PageEvent {
    pub(super) fn weight(&self) -> Weight {
        match self {
            Self::LoggedIn { role: PageRole::Admin, .. } | Self::TokenMade { role: PageRole::Admin, .. } => {
                Weight::Mail
            }
            Self::Ran { needs_admin: false, .. } => Weight::Routine,
            // People look for these events when a phone was lost.
            Self::LoggedIn { .. } | Self::TokenMade { .. } | Self::Invited { .. } | Self::Ran { .. } => {
                Weight::Note
            }
        }
    }
}
