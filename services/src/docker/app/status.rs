//! Finds the parts of an app or a service, describes them as one container, and compares them with their plan.

use super::label::{FoundPart, device_number};
use super::plan::{AppPlan, PartPlan, hash_of_parts};
use crate::docker::inspect::Listed;
use crate::docker::lifecycle::planned_mounts;
use crate::docker::{ContainerSpec, ContainerStatus, Engine, EngineError};
use futures::future::try_join_all;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use thermidor_model::ServiceName;
use thermidor_model::spec::PartName;
use thermidor_model::update::WHOLE_SERVICE;

impl Engine {
    /// The id of an app as a whole, which the name of its control group contains.
    pub(super) fn app_id(&self, service: &ServiceName) -> String {
        blake3::hash(self.container(service).as_bytes()).to_hex().to_string()
    }

    /// Whether every part is as planned, in the version of its image that the home runs, and this radiator has what the
    /// parts need. An app that runs is not stopped for a device that has gone.
    pub async fn is_current(&self, found: &ContainerStatus, plan: &AppPlan) -> bool {
        if !found.parts.keys().eq(plan.parts.keys()) {
            return false;
        }
        for (name, part) in &plan.parts {
            if !self.is_part_current(&found.parts[name], plan, part).await {
                return false;
            }
        }

        // No container should be replaced only because the engine does not respond.
        found.running
            || !matches!(self.check_needs(plan).await, Err(EngineError::Unfit(_) | EngineError::Lacks(_)))
    }

    pub(super) async fn is_part_current(
        &self,
        found: &ContainerStatus,
        plan: &AppPlan,
        part: &PartPlan,
    ) -> bool {
        found.plan_hash == plan.part_hash(part) && self.has_planned_image(found, &part.container.image).await
    }

    /// Whether the service has a container that can start, with all volumes of the plan and no mount besides the
    /// planned ones. Such a container can serve while the planned image is missing. It may lack a further folder of the
    /// daemon, for which an older image has no use.
    pub async fn has_container_with_mounts_of(&self, plan: &ContainerSpec) -> Result<bool, EngineError> {
        let Some(found) = self.inspect(&plan.service).await? else { return Ok(false) };
        let can_start = !self.unstartable.lock().contains(&found.id);
        let mounts = planned_mounts(&found)?;
        let has_volumes = plan.mounts.iter().all(|bind| bind.mountpoint.is_none() || mounts.contains(bind));
        Ok(can_start && has_volumes && mounts.iter().all(|bind| plan.mounts.contains(bind)))
    }

    /// The TCP ports that a part's image exposes.
    pub async fn exposed_ports(&self, service: &ServiceName, part: &str) -> Result<Vec<u16>, EngineError> {
        let Some(found) = self.container_of_part(service, part).await? else {
            return Ok(Vec::new());
        };
        let image = self.image_facts(&found.image).await?;
        let ports = image.config["ExposedPorts"].as_object().into_iter().flatten();
        Ok(ports.filter_map(|(port, _)| port.trim_end_matches("/tcp").parse().ok()).collect())
    }

    /// Whether the images of all parts are on this machine.
    pub async fn has_images(&self, plan: &AppPlan) -> Result<bool, EngineError> {
        for part in plan.parts.values() {
            if !self.has_image(&part.container.image).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The containers of a service or an app on this radiator, if there are any.
    pub async fn find(&self, service: &ServiceName) -> Result<Option<ContainerStatus>, EngineError> {
        Ok(self.app_status(service, &self.found_parts(service).await?))
    }

    /// All containers of this home, by service.
    pub async fn list(&self) -> Result<Vec<ContainerStatus>, EngineError> {
        let mut all = Vec::new();
        for (service, listed) in self.by_service().await? {
            all.extend(self.app_status(&service, &self.inspect_parts(listed).await?));
        }
        Ok(all)
    }

    pub(super) async fn found_parts(&self, service: &ServiceName) -> Result<Vec<FoundPart>, EngineError> {
        self.inspect_parts(self.with_labels(self.labels_of(service)).await?).await
    }

    async fn inspect_parts(&self, listed: Vec<Listed>) -> Result<Vec<FoundPart>, EngineError> {
        let inspections: Vec<_> = listed.into_iter().map(|container| self.inspect_part(container)).collect();
        Ok(try_join_all(inspections).await?.into_iter().flatten().collect())
    }

    /// Inspects a listed part. A standby's parts have usually never run, so they cost no further request.
    async fn inspect_part(&self, listed: Listed) -> Result<Option<FoundPart>, EngineError> {
        match listed.if_never_started().map(FoundPart::of) {
            Some(part) if part.has_all_networks() && !part.is_ungrouped() => Ok(Some(part)),
            _ => Ok(self.inspect_named(&listed.id).await?.map(FoundPart::of)),
        }
    }

    /// Describes the parts as one container. Returns `None` if there is no part.
    pub(super) fn app_status(&self, service: &ServiceName, found: &[FoundPart]) -> Option<ContainerStatus> {
        if found.is_empty() {
            return None;
        }

        let epochs = self.epochs.read(service);
        let mut parts = BTreeMap::new();
        let mut one_offs = Vec::new();
        // No part that has stopped makes a running app start again.
        let app_runs = found.iter().any(|part| part.inspected.state.running);
        for part in found {
            let mut status = self.container_status(service.clone(), &part.inspected);
            if let Some(epoch) = part.one_off_epoch() {
                one_offs.push(ContainerStatus { epoch, ..status });
                continue;
            }

            status.epoch = epochs.of(&status);
            status.addresses = if status.running { addresses(part, found) } else { Vec::new() };
            status.address = status.addresses.first().copied();
            // In an app the only volumes of the engine are those of other machines.
            if part.name != WHOLE_SERVICE {
                status.unkept.clear();
            }
            status.folders.clone_from(&part.label.folders);

            let is_outdated = !app_runs && self.has_outdated_layer(&status);
            if is_outdated || !is_intact(part, found) || self.has_wrong_log_driver(service, part, found) {
                status.plan_hash.clear();
            }
            parts.insert(part.name.clone(), status);
        }

        let id = match found.iter().find(|part| part.is_ungrouped()) {
            Some(alone) => alone.inspected.id.clone(),
            None => self.app_id(service),
        };
        Some(combined_status(service.clone(), id, parts, &one_offs))
    }
}

/// Whether a part would start as it was meant to.
fn is_intact(part: &FoundPart, all: &[FoundPart]) -> bool {
    let has_owners = part.label.owners.iter().all(|id| all.iter().any(|other| other.inspected.id == *id));
    let has_paths = || part.label.paths.iter().all(|(path, number)| device_number(path) == *number);
    let app_runs = all.iter().any(|other| other.inspected.state.running);
    // Version 0.2.0 created a service's next container before it removed the present one.
    let is_alone = all.iter().filter(|other| other.name == part.name).count() == 1;
    has_owners && is_alone && (app_runs || (part.has_all_networks() && has_paths()))
}

/// The addresses at which a part can be reached, IPv4 first.
fn addresses<'a>(mut part: &'a FoundPart, all: &'a [FoundPart]) -> Vec<IpAddr> {
    // Follow `network_of` to the part that owns the network. The number of parts bounds the chain.
    for _ in all {
        let Some(owner) = all.iter().find(|other| part.label.network_of.as_ref() == Some(&other.name)) else {
            break;
        };
        part = owner;
    }
    if part.label.is_on_host {
        return vec![Ipv4Addr::LOCALHOST.into()];
    }

    let joined = part.inspected.network_settings.networks.as_ref();
    let networks: Vec<_> = if part.label.networks.is_empty() {
        // The container is on the engine's default bridge, or its label does not name its network.
        joined.into_iter().flat_map(|joined| joined.values()).collect()
    } else {
        part.label.networks.iter().filter_map(|name| joined?.get(name)).collect()
    };
    let texts =
        networks.into_iter().flat_map(|network| [&network.ip_address, &network.ipv6_address]).flatten();
    let mut addresses: Vec<IpAddr> = texts.filter_map(|text| text.parse().ok()).collect();
    addresses.sort_by_key(IpAddr::is_ipv6);
    addresses
}

/// Combines the statuses of the parts into that of the app.
fn combined_status(
    service: ServiceName,
    id: String,
    parts: BTreeMap<PartName, ContainerStatus>,
    one_offs: &[ContainerStatus],
) -> ContainerStatus {
    let running = || parts.values().chain(one_offs).filter(|part| part.running);
    let oldest = running().min_by_key(|part| part.started_at.clone());
    let last_epoch = parts.values().map(|part| part.epoch).max().unwrap_or(0);
    let last_run = || parts.values().filter(|part| part.epoch == last_epoch);
    let worst_code = last_run().filter_map(|part| part.exit_code).max_by_key(|code| *code != 0);

    let error = parts.values().map(|part| &part.error).find(|error| !error.is_empty());

    ContainerStatus {
        // One part of an earlier epoch is enough for the app to be stopped.
        epoch: running().map(|part| part.epoch).min().unwrap_or(last_epoch),
        plan_hash: hash_of_parts(parts.iter().map(|(name, part)| (name, part.plan_hash.clone()))),
        running: oldest.is_some(),
        pid: oldest.and_then(|part| part.pid),
        exit_code: if oldest.is_none() { worst_code } else { None },
        oom: oldest.is_none() && last_run().any(|part| part.oom),
        started_at: last_run().filter_map(|part| part.started_at.clone()).min(),
        healthy: running().filter_map(|part| part.healthy).min(),
        address: running().find_map(|part| part.address),
        error: error.cloned().unwrap_or_default(),
        is_cut_off: running().any(|part| part.is_cut_off),
        folders: parts.values().flat_map(|part| part.folders.iter().cloned()).collect(),
        parts,
        ..ContainerStatus::new(service, id)
    }
}
