//! The engine's network of each service: a bridge with a small subnet, and only that service's container on it.

use super::inspect::Inspected;
use super::lifecycle::ignore_statuses;
use super::listed_network::ListedNetwork;
use super::{Engine, EngineError, LABEL_HOME, LABEL_NETWORK, LABEL_SERVICE};
use crate::network::{Subnet, bridge_name, free_subnet, kernel_routes};
use bollard::models::{Ipam, IpamConfig, NetworkCreateRequest};
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashMap};
use std::fmt::Display;
use thermidor_model::ServiceName;

const OPTION_BRIDGE_NAME: &str = "com.docker.network.bridge.name";

const PODMANS_CREATE: &str = "/v4.0.0/libpod/networks/create";

const LIST_TRIES: u32 = 3;

impl ListedNetwork {
    /// The service of this home that it was created for.
    fn service(&self, home: &str) -> Option<ServiceName> {
        let labels = self.labels.as_ref()?;
        labels.get(LABEL_HOME).filter(|of| *of == home)?;
        ServiceName::new(labels.get(LABEL_SERVICE)?.clone()).ok()
    }
}

struct NewNetwork {
    name: String,
    bridge: String,
    subnet: Subnet,
    labels: HashMap<String, String>,
}

impl NewNetwork {
    fn for_docker(&self) -> NetworkCreateRequest {
        let addresses = IpamConfig {
            subnet: Some(self.subnet.to_string()),
            gateway: Some(self.subnet.gateway().to_string()),
            ..Default::default()
        };
        NetworkCreateRequest {
            name: self.name.clone(),
            driver: Some("bridge".into()),
            ipam: Some(Ipam { config: Some(vec![addresses]), ..Default::default() }),
            enable_ipv6: Some(false),
            options: Some(HashMap::from([(OPTION_BRIDGE_NAME.to_owned(), self.bridge.clone())])),
            labels: Some(self.labels.clone()),
            ..Default::default()
        }
    }

    /// Through Docker's API, Podman puts a name server on port 53 of the bridge. A firewall of the radiator may block
    /// that port, and another program may have it.
    fn for_podman(&self) -> Value {
        json!({
            "name": self.name,
            "driver": "bridge",
            "network_interface": self.bridge,
            "subnets": [{ "subnet": self.subnet.to_string(), "gateway": self.subnet.gateway().to_string() }],
            "dns_enabled": false,
            "options": { "isolate": "true" },
            "labels": self.labels,
        })
    }
}

impl Engine {
    /// The name of the interface of a service's network.
    pub fn bridge(&self, service: &impl Display) -> String {
        bridge_name(&self.config.home, service)
    }

    /// A service's network, which is created if there is none. It has the name of the container.
    pub(super) async fn ensure_network(
        &self,
        service: &(impl Display + Sync),
    ) -> Result<ListedNetwork, EngineError> {
        let _one_at_a_time = self.networking.lock().await;
        let name = self.container(service);
        let mut all = self.networks().await?;
        if let Some(at) = all.iter().position(|network| network.name == name) {
            return Ok(all.swap_remove(at));
        }
        let wanted = self.new_network(service, &all)?;
        let (client, what) = (self.client().await?, format!("create the network of {service}"));
        let created = if self.is_podman().await? {
            self.post(&what, PODMANS_CREATE, &wanted.for_podman()).await
        } else {
            self.call(&what, self.config.limits.act, client.create_network(wanted.for_docker()))
                .await
                .map(drop)
        };
        // The list decides: an earlier request that took too long may have created it.
        match self.networks().await?.into_iter().find(|network| network.name == name) {
            Some(network) => Ok(network),
            None => {
                Err(created.err().unwrap_or(EngineError::Garbled { what, why: "it is not listed".into() }))
            }
        }
    }

    async fn is_podman(&self) -> Result<bool, EngineError> {
        let version: Value = self.get("ask for the engine's version", "/version").await?;
        Ok(version["Components"].as_array().into_iter().flatten().any(|part| part["Name"] == "Podman Engine"))
    }

    fn new_network(
        &self,
        service: &impl Display,
        others: &[ListedNetwork],
    ) -> Result<NewNetwork, EngineError> {
        let routes = kernel_routes()
            .map_err(|source| EngineError::Files { what: "can't read the table of routes".into(), source })?;
        // Podman's networks have a route only while a container runs.
        let listed = others.iter().flat_map(|network| network.addresses.config.iter().flatten());
        let listed = listed.filter_map(|listed| Subnet::parse(&listed.subnet));
        let used: Vec<Subnet> = listed.chain(routes.iter().map(|route| route.to)).collect();
        let bridge = self.bridge(service);
        let subnet = free_subnet(&bridge, &used)
            .ok_or_else(|| EngineError::NoSubnet { service: service.to_string() })?;
        let labels = HashMap::from([
            (LABEL_HOME.to_owned(), self.config.home.clone()),
            (LABEL_SERVICE.to_owned(), service.to_string()),
        ]);
        Ok(NewNetwork { name: self.container(service), bridge, subnet, labels })
    }

    /// Has a container created again if its network is gone: `docker network prune` removes those of standbys, and the
    /// engine takes no other of the same name for it.
    pub(super) async fn note_lost_network(&self, container: &Inspected) -> Result<(), EngineError> {
        let Some(network) = container.label(LABEL_NETWORK) else { return Ok(()) };
        match self.get::<IgnoredAny>("inspect a network", &format!("/networks/{network}")).await {
            Err(e) if e.is_status(404) => {
                self.without_network.lock().insert(container.id.clone());
                Ok(())
            }
            found => found.map(drop),
        }
    }

    /// Removes the networks of this home, except those of these services and of services that have a container.
    pub async fn remove_networks_except(&self, kept: &BTreeSet<ServiceName>) -> Result<(), EngineError> {
        let _one_at_a_time = self.networking.lock().await;
        let (client, with_container) = (self.client().await?, self.services().await?);
        for network in self.networks().await? {
            let Some(service) = network.service(&self.config.home) else { continue };
            if !kept.contains(&service) && !with_container.contains(&service) {
                let what = format!("remove the network of {service}");
                let removed = self.call(&what, self.config.limits.act, client.remove_network(&network.name));
                ignore_statuses(removed.await, &[404])?;
            }
        }
        Ok(())
    }

    async fn networks(&self) -> Result<Vec<ListedNetwork>, EngineError> {
        let list = || self.get::<Vec<ListedNetwork>>("list networks", "/networks");
        // Podman looks at every container for this, and may fail if one is removed meanwhile.
        for _ in 1..LIST_TRIES {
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
        let network =
            NewNetwork { name: "mail".into(), bridge: "br-thm1".into(), subnet, labels: HashMap::new() };
        let request = network.for_podman();
        assert_eq!(request["dns_enabled"], false);
        assert_eq!(request["subnets"], json!([{ "subnet": "172.16.240.8/29", "gateway": "172.16.240.9" }]));
    }
}
