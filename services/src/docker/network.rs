//! Lists, creates, joins and removes the engine's networks.

use super::inspect::Inspected;
use super::lifecycle::ignore_statuses;
use super::{Engine, EngineError, LABEL_HOME, LABEL_NETWORK, LABEL_SERVICE};
use bollard::models::{EndpointSettings, Ipam, IpamConfig, NetworkConnectRequest, NetworkCreateRequest};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashMap};
use std::fmt::Display;
use std::net::Ipv4Addr;
use thermidor_model::ServiceName;
use thermidor_model::spec::{AppNetwork, AppSubnet};
use thermidor_network::{KernelRoute, Subnet, bridge_name, kernel_routes};

const OPTION_BRIDGE_NAME: &str = "com.docker.network.bridge.name";
const OPTION_MTU: &str = "com.docker.network.driver.mtu";
const OPTION_NO_ADDRESS: &str = "com.docker.network.bridge.inhibit_ipv4";

const PODMAN_CREATE_PATH: &str = "/v4.0.0/libpod/networks/create";

const LIST_ATTEMPTS: u32 = 3;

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

    /// The service of this home for which the network was created.
    fn service(&self, home: &str) -> Option<ServiceName> {
        self.label(LABEL_HOME).filter(|owner| *owner == home)?;
        ServiceName::new(self.label(LABEL_SERVICE)?.clone()).ok()
    }

    /// Whether one of the network's subnets overlaps `subnet`. A subnet of IPv6 counts only if it is written alike.
    pub(super) fn overlaps(&self, subnet: &str) -> bool {
        match Subnet::parse(subnet) {
            Some(wanted) => self.subnets().any(|(used, _)| used.overlaps(wanted)),
            None => self
                .addresses
                .config
                .iter()
                .flatten()
                .any(|listed| listed.subnet.eq_ignore_ascii_case(subnet)),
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

/// A network that is to be created.
#[derive(Default)]
pub(super) struct NewNetwork {
    pub name: String,
    pub bridge: String,
    /// The network's settings, with all its subnets.
    pub settings: AppNetwork,
    /// Whether Podman puts a name server on port 53 of the bridge. A firewall of the radiator may block that port, and
    /// another program may have it. Docker's is inside of each container.
    pub has_name_server: bool,
    /// Whether the radiator itself has no address on it.
    pub is_sealed: bool,
    pub labels: HashMap<String, String>,
}

impl NewNetwork {
    fn for_docker(&self) -> NetworkCreateRequest {
        let addresses = self.settings.subnets.iter().map(|subnet| IpamConfig {
            subnet: Some(subnet.subnet.clone()),
            gateway: subnet.gateway.clone(),
            ip_range: subnet.ip_range.clone(),
            ..Default::default()
        });

        let mut options = HashMap::from([(OPTION_BRIDGE_NAME.to_owned(), self.bridge.clone())]);
        if let Some(mtu) = self.settings.mtu {
            options.insert(OPTION_MTU.to_owned(), mtu.to_string());
        }
        if self.is_sealed {
            options.insert(OPTION_NO_ADDRESS.to_owned(), "true".to_owned());
        }

        NetworkCreateRequest {
            name: self.name.clone(),
            driver: Some("bridge".into()),
            ipam: Some(Ipam { config: Some(addresses.collect()), ..Default::default() }),
            internal: Some(self.settings.internal),
            enable_ipv6: Some(self.settings.ipv6),
            options: Some(options),
            labels: Some(self.labels.clone()),
            ..Default::default()
        }
    }

    fn for_podman(&self) -> Value {
        let subnets = self.settings.subnets.iter().map(|subnet| match &subnet.gateway {
            Some(gateway) if !self.is_sealed => json!({ "subnet": subnet.subnet, "gateway": gateway }),
            _ => json!({ "subnet": subnet.subnet }),
        });

        let mut options = HashMap::from([("isolate", "true".to_owned())]);
        if let Some(mtu) = self.settings.mtu {
            options.insert("mtu", mtu.to_string());
        }

        json!({
            "name": self.name,
            "driver": "bridge",
            "network_interface": self.bridge,
            "subnets": subnets.collect::<Vec<_>>(),
            "internal": self.settings.internal,
            "ipv6_enabled": self.settings.ipv6,
            "dns_enabled": self.has_name_server,
            "options": options,
            "labels": self.labels,
        })
    }
}

/// A subnet whose first address is the radiator's.
pub(super) fn with_gateway(subnet: Subnet) -> AppSubnet {
    AppSubnet { subnet: subnet.to_string(), gateway: Some(subnet.gateway().to_string()), ip_range: None }
}

pub(super) fn routes() -> Result<Vec<KernelRoute>, EngineError> {
    kernel_routes()
        .map_err(|source| EngineError::Files { what: "can't read the table of routes".into(), source })
}

/// Returns the subnets of all networks and routes. Routes alone are not enough, since Podman's networks have a route
/// only while a container runs.
pub(super) fn used_subnets(networks: &[ListedNetwork], routes: &[KernelRoute]) -> Vec<Subnet> {
    let listed = networks.iter().flat_map(ListedNetwork::subnets).map(|(subnet, _)| subnet);
    listed.chain(routes.iter().map(|route| route.to)).collect()
}

impl Engine {
    /// The name of the interface of a service's network.
    pub fn bridge(&self, service: &impl Display) -> String {
        bridge_name(&self.config.home, service)
    }

    pub(super) async fn create_network(
        &self,
        wanted: &NewNetwork,
        is_podman: bool,
        what: String,
    ) -> Result<ListedNetwork, EngineError> {
        let client = self.client().await?;
        let created = if is_podman {
            self.post::<IgnoredAny>(&what, PODMAN_CREATE_PATH, &wanted.for_podman()).await.map(drop)
        } else {
            let request = client.create_network(wanted.for_docker());
            self.call(&what, self.config.limits.action, request).await.map(drop)
        };

        // The list decides: an earlier request that took too long may have created it.
        let listed = self.networks().await?.into_iter().find(|network| network.name == wanted.name);
        if let Some(network) = listed {
            return Ok(network);
        }
        created?;
        Err(EngineError::Garbled { what, reason: "it is not listed".into() })
    }

    pub async fn is_podman(&self) -> Result<bool, EngineError> {
        let version: Value = self.get("ask for the engine's version", "/version").await?;
        Ok(version["Components"].as_array().into_iter().flatten().any(|part| part["Name"] == "Podman Engine"))
    }

    /// Connects the container with that id to further networks. Errors refer to it as `display_name`.
    pub(super) async fn join_networks(
        &self,
        id: &str,
        display_name: &str,
        networks: &[(String, EndpointSettings)],
    ) -> Result<(), EngineError> {
        let client = self.client().await?;
        for (network, settings) in networks {
            let request =
                NetworkConnectRequest { container: id.to_owned(), endpoint_config: Some(settings.clone()) };
            let what = format!("connect {display_name} to {network}");
            self.call(&what, self.config.limits.action, client.connect_network(network, request)).await?;
        }
        Ok(())
    }

    /// Marks a container to be created again if its network is gone. `docker network prune` removes the networks of
    /// standbys, and the engine does not accept another network of the same name instead.
    pub(super) async fn mark_if_network_lost(&self, container: &Inspected) -> Result<(), EngineError> {
        let Some(networks) = container.label(LABEL_NETWORK) else { return Ok(()) };
        for network in networks.split(',') {
            match self.get::<IgnoredAny>("inspect a network", &format!("/networks/{network}")).await {
                Err(e) if e.is_status(404) => {
                    self.unstartable.lock().insert(container.id.clone());
                }
                Err(e) => return Err(e),
                Ok(_) => {}
            }
        }
        Ok(())
    }

    /// Removes the networks of this home, except those of the `kept` services and of services that have a container.
    pub async fn remove_networks_except(&self, kept: &BTreeSet<ServiceName>) -> Result<(), EngineError> {
        let _one_at_a_time = self.networking.lock().await;
        let with_container = self.services().await?;
        for network in self.networks().await? {
            let Some(service) = network.service(&self.config.home) else { continue };
            if !kept.contains(&service) && !with_container.contains(&service) {
                self.remove_network(&network).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn remove_network(&self, network: &ListedNetwork) -> Result<(), EngineError> {
        self.remove_holders_on(&network.id).await?;
        let client = self.client().await?;
        let what = format!("remove the network {}", network.name);
        let removed = self.call(&what, self.config.limits.action, client.remove_network(&network.name));
        ignore_statuses(removed.await, &[404])
    }

    pub(super) async fn networks(&self) -> Result<Vec<ListedNetwork>, EngineError> {
        let list = || self.get::<Vec<ListedNetwork>>("list networks", "/networks");
        // Podman looks at every container for this, and may fail if one is removed meanwhile.
        for _ in 1..LIST_ATTEMPTS {
            match list().await {
                Err(e) if e.is_status(500) => {}
                listed => return listed,
            }
        }
        list().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn podman_is_asked_for_a_network_without_a_name_server() {
        let subnet = Subnet::new([172, 16, 240, 8], 29);
        let settings = AppNetwork { subnets: vec![with_gateway(subnet)], ..AppNetwork::default() };
        let request = NewNetwork { settings, ..NewNetwork::default() }.for_podman();
        assert_eq!(request["dns_enabled"], false);
        assert_eq!(request["subnets"], json!([{ "subnet": "172.16.240.8/29", "gateway": "172.16.240.9" }]));
    }
}
