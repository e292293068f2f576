//! The parts of the engine's list of networks that are used.

use serde::Deserialize;
use std::collections::HashMap;

/// A network as the engine lists it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ListedNetwork {
    pub id: String,
    pub name: String,
    pub labels: Option<HashMap<String, String>>,
    #[serde(rename = "IPAM")]
    pub addresses: ListedAddresses,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ListedAddresses {
    pub config: Option<Vec<ListedSubnet>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ListedSubnet {
    pub subnet: String,
}
