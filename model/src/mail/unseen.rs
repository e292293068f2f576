//! Why a fact about the home's line or its domains could not be seen.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub enum Unseen {
    /// A query to a name server, a router or another server has failed with this error.
    #[error("{0}")]
    Failed(String),
    #[error("{0} was not looked up")]
    NotLookedUp(String),
    #[error("`addresses` has none of IPv4")]
    NoIpv4,
}

impl Unseen {
    pub fn failed(error: impl std::fmt::Display) -> Self {
        Self::Failed(error.to_string())
    }
}
