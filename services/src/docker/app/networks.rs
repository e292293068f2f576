//! The engine's networks of an app: one bridge for each that it declares, and what it shares with other apps. A service
//! has one bridge with a small subnet.

use super::plan::{AppPlan, SERVICE_NETWORK};
use crate::docker::network::{ListedNetwork, NewNetwork, routes, used_subnets, with_gateway};
use crate::docker::{Engine, EngineError, LABEL_HOME, LABEL_PLAN, LABEL_SERVICE};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::ServiceName;
use thermidor_model::spec::{AppNetwork, AppSpec, AppSubnet};
use thermidor_network::{KernelRoute, Subnet, free_subnet_with_prefix};
use tokio::sync::OwnedMutexGuard;

/// The prefix of the bridges of restore tests. They lead nowhere, and the firewall does not know which of them exist.
const TRIAL_BRIDGES: &str = "br-try";

impl Engine {
    /// Creates the app's networks where needed, and returns them by their keys. A network that has changed is created
    /// again, so no container may be using it.
    pub(super) async fn ensure_app_networks(
        &self,
        plan: &AppPlan,
    ) -> Result<BTreeMap<String, ListedNetwork>, EngineError> {
        let _one_at_a_time = self.networking.lock().await;
        let mut own = BTreeMap::new();
        let [home, owner] = self.owner_labels();
        let key_of = |network: &ListedNetwork| {
            plan.networks.keys().find(|key| self.network_name(plan, key) == network.name)
        };
        let (found, others): (Vec<_>, Vec<_>) = self.networks().await?.into_iter().partition(|network| {
            network.label(home) == Some(&self.config.home)
                && (key_of(network).is_some()
                    || network.label(owner).is_some_and(|owner| owner == plan.service.as_str()))
        });

        // All apps wait for each listing, so a new app reuses this one.
        let mut listed = found.is_empty().then_some(others);

        // Keep the networks that are as planned, and remove the rest.
        for network in found {
            // The network of a service has no settings that could change.
            let is_as_planned = |key: &&String| {
                *key == SERVICE_NETWORK || network.label(LABEL_PLAN) == Some(&plan.network_hash(key))
            };
            match key_of(&network).filter(is_as_planned) {
                Some(key) => {
                    own.insert(key.clone(), network);
                }
                None => self.remove_network(&network).await?,
            }
        }

        let mut missing: Vec<_> = plan.networks.iter().filter(|(key, _)| !own.contains_key(*key)).collect();
        // A subnet that is chosen must not take the place of one that is declared.
        missing.sort_by_key(|(_, declared)| declared.subnets.is_empty());
        for (key, declared) in missing {
            let others = match listed.take() {
                Some(others) => others,
                None => self.networks().await?,
            };
            let routes = routes()?;
            check_subnets(key, declared, &others, &routes)?;

            let wanted = self.new_app_network(plan, key, &used_subnets(&others, &routes))?;
            let what = format!("create the network of {}", super::plan::display_name(&plan.service, key));
            let is_podman = self.facts().await?.is_podman;
            own.insert(key.clone(), self.create_network(&wanted, is_podman, what).await?);
        }
        Ok(own)
    }

    /// The networks among the `old` ones of a Compose project that have a subnet of its app. Fails if anything else
    /// here has such a subnet, because the app could not start after the project has stopped.
    pub async fn networks_in_the_way(
        &self,
        service: &ServiceName,
        app: &AppSpec,
        old: &BTreeSet<String>,
    ) -> Result<BTreeSet<String>, EngineError> {
        let mut in_the_way = BTreeSet::new();
        let mut others = Vec::new();
        let mut routes = routes()?;
        for network in self.networks().await? {
            let is_of_app = network.label(LABEL_SERVICE).is_some_and(|owner| owner == service.as_str())
                || network
                    .label(LABEL_SHARED)
                    .is_some_and(|name| app.shared_networks().any(|shared| shared == name));
            if !is_of_app && !old.contains(&network.name) {
                others.push(network);
                continue;
            }

            routes.retain(|route| network.subnets().all(|(subnet, _)| !subnet.overlaps(route.to)));
            let mut declared = app.networks.values().flat_map(|network| &network.subnets);
            if !is_of_app && declared.any(|wanted| network.overlaps(&wanted.subnet)) {
                in_the_way.insert(network.name);
            }
        }

        for (key, declared) in &app.networks {
            check_subnets(key, declared, &others, &routes)?;
        }
        Ok(in_the_way)
    }

    /// Removes the networks of one app, or of all.
    pub(super) async fn remove_app_networks(&self, service: Option<&ServiceName>) -> Result<(), EngineError> {
        let _one_at_a_time = self.networking.lock().await;
        let [home, name] = self.owner_labels();
        for network in self.networks().await? {
            let owner = network.label(name).map(String::as_str);
            let is_selected = network.label(home) == Some(&self.config.home)
                && service.is_none_or(|service| owner == Some(service.as_str()));
            if is_selected {
                self.remove_network(&network).await?;
            }
        }
        Ok(())
    }

    /// The engine's name for the network that a label calls by its name under Compose.
    pub(super) fn labelled_network(&self, plan: &AppPlan, name: &str) -> Option<String> {
        let keys = || plan.networks.keys();
        let key = keys()
            .find(|key| plan.shared_name(key) == Some(name))
            .or_else(|| keys().find(|key| key.as_str() == name))
            .or_else(|| {
                keys().filter(|key| name.ends_with(&format!("_{key}"))).max_by_key(|key| key.len())
            })?;
        Some(self.network_name(plan, key))
    }

    fn network_name(&self, plan: &AppPlan, key: &str) -> String {
        match plan.shared_name(key) {
            Some(name) => self.shared_network_name(name),
            None if key == SERVICE_NETWORK => self.container(&plan.service),
            None => format!("{}_{key}", self.container(&plan.service)),
        }
    }

    fn new_app_network(&self, plan: &AppPlan, key: &str, used: &[Subnet]) -> Result<NewNetwork, EngineError> {
        let service = &plan.service;
        let mut bridge = self.bridge(&plan.networks[key].bridge_key(service, key));
        if self.is_trial {
            bridge.replace_range(..TRIAL_BRIDGES.len(), TRIAL_BRIDGES);
        }

        let mut settings = plan.networks[key].clone();
        let is_ipv6 = |declared: &AppSubnet| declared.subnet.contains(':');
        if settings.subnets.iter().all(is_ipv6) {
            let free = free_subnet_with_prefix(plan.prefix(key), &bridge, used);
            let free = free.ok_or_else(|| EngineError::NoSubnet { service: service.to_string() })?;
            settings.subnets.insert(0, with_gateway(free));
        }
        // Before version 27 Docker does not choose an IPv6 subnet itself.
        if settings.ipv6 && !settings.subnets.iter().any(is_ipv6) {
            settings.subnets.push(AppSubnet { subnet: private_ipv6(&bridge), ..AppSubnet::default() });
        }

        let mut labels = self.labels_of(service);
        labels.insert(LABEL_PLAN.to_owned(), plan.network_hash(key));
        if let Some(name) = &settings.shared {
            labels.remove(LABEL_SERVICE);
            labels.insert(LABEL_SHARED.to_owned(), name.clone());
        }

        let name = self.network_name(plan, key);
        let is_sealed = self.is_trial;
        let has_name_server = !is_sealed && key != SERVICE_NETWORK;
        Ok(NewNetwork { name, bridge, settings, has_name_server, is_sealed, labels })
    }
}

/// Refuses a declared subnet that the radiator or another network of its engine is in.
pub(super) fn check_subnets(
    key: &str,
    declared: &AppNetwork,
    others: &[ListedNetwork],
    routes: &[KernelRoute],
) -> Result<(), EngineError> {
    for wanted in declared.subnets.iter().filter_map(|declared| Subnet::parse(&declared.subnet)) {
        let network = others.iter().find(|other| other.subnets().any(|(used, _)| used.overlaps(wanted)));
        let route = routes.iter().find(|route| route.on_link && route.to.overlaps(wanted));
        let taken_by = match (network, route) {
            (Some(network), _) => format!(
                "the engine's network {0}: run `docker network rm {0}` if that is no longer needed, or",
                network.name
            ),
            (None, Some(route)) => format!("this radiator's network {}:", route.to),
            (None, None) => continue,
        };
        return Err(EngineError::Unfit(format!(
            "the subnet {wanted} of its network {key} overlaps {taken_by} choose another subnet in the Compose file"
        )));
    }
    Ok(())
}

/// A unique local prefix (RFC 4193) that is the same on every radiator.
fn private_ipv6(bridge: &str) -> String {
    let hex = blake3::hash(bridge.as_bytes()).to_hex();
    format!("fd{}:{}:{}::/64", &hex[..2], &hex[2..6], &hex[6..10])
}

/// The label of a network that belongs to no single app. Its value is the name that the Compose files give it.
const LABEL_SHARED: &str = "thermidor.shared";

impl Engine {
    /// The engine's name for a shared network. It is not the bare name, which a network of Docker Compose may have. It
    /// sorts after an app's own networks, so a part that has one of those takes its default route from there.
    pub(super) fn shared_network_name(&self, name: &str) -> String {
        format!("thermidor.{}_{name}", self.config.home)
    }

    /// Removes the shared networks that are not `kept`. Fails while a container runs on one of them.
    pub async fn remove_shared_networks_except(&self, kept: &BTreeSet<String>) -> Result<(), EngineError> {
        let _one_at_a_time = self.networking.lock().await;
        for network in self.networks().await? {
            let is_unused = network.label(LABEL_SHARED).is_some_and(|name| !kept.contains(name));
            if is_unused && network.label(LABEL_HOME) == Some(&self.config.home) {
                self.remove_network(&network).await?;
            }
        }
        Ok(())
    }

    /// Keeps other apps from the mount sources in this app's shared folders. An app must not start on a placeholder
    /// that another app is about to remove.
    pub(super) async fn lock_shared_folders(&self, plan: &AppPlan) -> Vec<OwnedMutexGuard<()>> {
        let mut held = Vec::new();
        for folder in plan.shared_folders() {
            held.push(self.apps.lock(self.container(folder)).await);
        }
        held
    }
}
