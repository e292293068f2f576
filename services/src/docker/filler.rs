//! The container of a filler that is no service, such as BOINC. It has none of the labels by which services are found,
//! so nothing adopts, fences, moves or publishes it. The engine removes it when it ends.

use super::create::body;
use super::lifecycle::ignore_statuses;
use super::network::{ListedNetwork, NewNetwork, routes, used_subnets, with_gateway};
use super::{ContainerSpec, Engine, EngineError};
use crate::recipe::boinc;
use bollard::query_parameters::ListContainersOptionsBuilder;
use std::collections::HashMap;
use std::time::Duration;
use thermidor_model::ServiceName;
use thermidor_model::spec::AppNetwork;
use thermidor_network::free_subnet;

/// The label that marks a container as filler. Its value is the name of the home.
const LABEL_FILLER: &str = "thermidor.filler";
/// The kernel kills this container first when memory is short.
pub(super) const OOM_SCORE: i64 = 1000;

/// The owner of a filler's network. No service has such a name.
fn network_owner(filler: &ServiceName) -> String {
    format!("filler.{filler}")
}

impl Engine {
    pub fn filler_container(&self, filler: &ServiceName) -> String {
        format!("thermidor-filler.{}.{filler}", self.config.home)
    }

    /// Starts a new container of this plan on a network of its own, in place of an earlier one. The image must be on
    /// this machine. Returns its first process, unless that has ended already.
    pub async fn start_filler(&self, plan: &ContainerSpec) -> Result<Option<u32>, EngineError> {
        let name = self.filler_container(&plan.service);
        self.remove_named(&name, &name, true).await?;
        let network = self.ensure_filler_network(&network_owner(&plan.service)).await?;

        let labels = HashMap::from([(LABEL_FILLER.to_owned(), self.config.home.clone())]);
        let mut body = body(plan, labels, &self.config)?;
        body.image = Some(self.local_name(&plan.image).await?);
        if let Some(host) = &mut body.host_config {
            host.network_mode = Some(network.name);
            // The container of any other filler stays, because only its log says why it has failed.
            host.auto_remove = Some(plan.service == crate::recipe::boinc::name());
            host.oom_score_adj = Some(OOM_SCORE);
        }

        self.create_named(&name, body).await?;
        self.start_named(&name, &name).await?;
        let inspected = self.inspect_named(&name).await?;
        Ok(inspected.and_then(|inspected| self.container_status(plan.service.clone(), &inspected).pid))
    }

    /// A filler's network, which is created if there is none.
    async fn ensure_filler_network(&self, owner: &str) -> Result<ListedNetwork, EngineError> {
        let _one_at_a_time = self.networking.lock().await;
        let name = self.container(&owner);
        let mut all = self.networks().await?;
        if let Some(index) = all.iter().position(|network| network.name == name) {
            return Ok(all.swap_remove(index));
        }

        let bridge = self.bridge(&owner);
        let subnet = free_subnet(&bridge, &used_subnets(&all, &routes()?));
        let subnet = subnet.ok_or_else(|| EngineError::NoSubnet { service: owner.to_owned() })?;
        let settings = AppNetwork { subnets: vec![with_gateway(subnet)], ..AppNetwork::default() };
        let wanted =
            NewNetwork { name, bridge, settings, labels: self.labels_of(&owner), ..NewNetwork::default() };
        self.create_network(&wanted, self.is_podman().await?, format!("create the network of {owner}")).await
    }

    /// The last lines of a filler's log.
    pub async fn filler_logs(&self, filler: &ServiceName, lines: usize) -> Result<Vec<String>, EngineError> {
        self.last_lines(&self.filler_container(filler), lines).await
    }

    /// Stops a filler's container, if there is one.
    pub async fn stop_filler(&self, filler: &ServiceName, grace: Duration) -> Result<(), EngineError> {
        let name = self.filler_container(filler);
        self.stop_named(&name, &name, None, grace).await
    }

    /// Removes a filler's container and its network, if they are there.
    pub async fn remove_filler(&self, filler: &ServiceName) -> Result<(), EngineError> {
        let name = self.filler_container(filler);
        self.remove_named(&name, &name, true).await?;

        let client = self.client().await?;
        let network = self.container(&network_owner(filler));
        let what = format!("remove the network of {filler}");
        let removed = self.call(&what, self.config.limits.action, client.remove_network(&network)).await;
        ignore_statuses(removed, &[404])
    }

    /// Removes all filler and all sandboxes of the home.
    pub async fn remove_work(&self) -> Result<(), EngineError> {
        let filters = HashMap::from([("label", vec![format!("{LABEL_FILLER}={}", self.config.home)])]);
        let client = self.client().await?;
        let options = ListContainersOptionsBuilder::default().all(true).filters(&filters);
        let list = || client.list_containers(Some(options.clone().build()));
        let found = self.query_containers("list filler", self.config.limits.action, list).await?;

        let names = found.into_iter().flat_map(|container| container.names.unwrap_or_default());
        for filler in names.filter_map(|name| name.rsplit('.').next()?.parse().ok()).chain([boinc::name()]) {
            self.remove_filler(&filler).await?;
        }

        for lane in super::sandbox::LANES {
            self.clear_lane(lane).await?;
        }
        Ok(())
    }
}
