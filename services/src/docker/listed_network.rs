//! The parts of the engine's list of networks that are used.

use serde::Deserialize;
use std::collections::HashMap;
use std::net::Ipv4Addr;
use thermidor_network::Subnet;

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

impl ListedNetwork {
    pub(super) fn label(&self, name: &str) -> Option<&String> {
        self.labels.as_ref()?.get(name)
    }

    /// A subnet of IPv6 counts only if it is written alike.
    pub(super) fn overlaps(&self, subnet: &str) -> bool {
        match Subnet::parse(subnet) {
            Some(wanted) => self.subnets().any(|(used, _)| used.overlaps(wanted)),
            None => self.addresses.config.iter().flatten().any(|it| it.subnet.eq_ignore_ascii_case(subnet)),
        }
    }

    /// Its subnets of IPv4, each with the radiator's address in it.
    pub(super) fn subnets(&self) -> impl Iterator<Item = (Subnet, Ipv4Addr)> {
        self.addresses.config.iter().flatten().filter_map(|listed| {
            let subnet = Subnet::parse(&listed.subnet)?;
            let gateway = listed.gateway.as_ref().and_then(|gateway| gateway.parse().ok());
            Some((subnet, gateway.unwrap_or(subnet.gateway())))
        })
    }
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
    pub gateway: Option<String>,
}
