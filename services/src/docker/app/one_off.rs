//! The container of a one-off command is a copy of a part's, in the app's control group. It is no part of the app's
//! status, but the app counts as running while it does, and so whatever stops or fences the app ends it too.

use super::attached::{AttachedCommand, CommandId, DETACH_KEYS, UserCommand};
use super::folders::{file_sources, make_mountable, subpath};
use super::label::{FoundPart, LABEL_ONE_OFF};
use super::plan::{AppPlan, PartPlan, display_name};
use super::wiring::{PartWiring, wire_in_order};
use crate::docker::inspect::Inspected;
use crate::docker::lifecycle::{not_prepared, planned_mounts, require_all_mounted};
use crate::docker::{Engine, EngineError, LABEL_HOME, LABEL_PART};
use bollard::query_parameters::AttachContainerOptionsBuilder;
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use thermidor_host::threads::blocking;
use thermidor_model::ServiceName;
use thermidor_model::spec::{Attachment, PartNetwork};

impl Engine {
    /// Starts a command with the image, mounts, variables and networks of a prepared part. The lease is checked last.
    pub async fn start_one_off(
        &self,
        plan: &AppPlan,
        name: &str,
        command: &UserCommand,
        epoch: u64,
        has_lease: impl FnOnce() -> bool,
    ) -> Result<AttachedCommand, EngineError> {
        let service = &plan.service;
        let shown = display_name(service, name);
        let _app_lock = self.apps.lock(self.container(service)).await;
        let parts = self.found_parts(service).await?;
        let (Some(app), Some(part)) = (self.app_status(service, &parts), plan.any_part(name)) else {
            return Err(not_prepared(&shown));
        };

        // The guard could not kill both containers at once.
        if parts.iter().any(FoundPart::is_ungrouped) {
            return Err(EngineError::Unfit(format!(
                "{service} has its container from an earlier version, beside which no other can run: use `thermidor \
                 exec {service}`, until an update or a change in home.yaml replaces that container"
            )));
        }

        self.ready_volume(plan, name, &app, &parts).await?;
        let id = self.create_one_off(plan, name, &with_command(part, command), epoch, &parts).await?;

        let starting = async {
            let found = self.inspect_named(&id).await?.ok_or_else(|| not_prepared(&shown))?;
            if plan.is_service() {
                self.refuse_engine_volumes(service, &found)?;
            }
            let binds = planned_mounts(&found)?;
            let files = file_sources(plan);
            require_all_mounted(service, &binds)?;

            // No start of the app fills the unnamed volumes of such a part.
            if plan.on_demand.contains_key(name) {
                let own = FoundPart::of(found.clone());
                for bind in &binds {
                    if bind.seed && subpath(bind).starts_with(format!("unnamed/{name}")) {
                        self.seed_part(plan, &own, bind).await?;
                    }
                }
            }

            let folders = self.lock_shared_folders(plan).await;
            blocking(move || make_mountable(&binds, &files)).await?;
            drop(folders);

            let options = AttachContainerOptionsBuilder::default().stdin(true).stdout(true).stderr(true);
            let client = self.client().await?;
            let options = options.stream(true).detach_keys(DETACH_KEYS).build();
            let attaching = client.attach_container(&id, Some(options));
            let streams = self.call("attach to the command", self.config.limits.action, attaching).await?;

            self.start_on_checked_mounts(plan, &parts, &found, "the command", has_lease).await?;
            Ok::<_, EngineError>(AttachedCommand::new(CommandId::OneOff(id.clone()), streams))
        };

        let started = starting.await;
        if started.is_err()
            && let Err(e) = self.remove_named(&id, &shown, true).await
        {
            tracing::warn!(%service, "the container of a one-off command stays: {e}");
        }
        started
    }

    /// Fails if a command's container has a volume of the engine. It lacks the service's data, and goes with the
    /// container.
    fn refuse_engine_volumes(&self, service: &ServiceName, container: &Inspected) -> Result<(), EngineError> {
        let rules = (self.layer_rules)(service);
        let volumes = container.engine_volumes();
        let Some(own) = volumes.iter().find(|own| own.is_kept(&rules)) else {
            return Ok(());
        };
        Err(EngineError::Unfit(format!(
            "{service} has no volume for {} yet, so the command would neither see nor keep data there: start it, and \
             use `thermidor exec {service}`",
            own.path
        )))
    }

    async fn create_one_off(
        &self,
        plan: &AppPlan,
        name: &str,
        part: &PartPlan,
        epoch: u64,
        parts: &[FoundPart],
    ) -> Result<String, EngineError> {
        let wiring = self.wire_one_off(plan, name, parts).await?;
        let ids = parts.iter().map(|part| (part.name.clone(), part.inspected.id.clone())).collect();
        // With the project's labels, Traefik would take the container for a replica of the part.
        let plan = &AppPlan { project: None, ..plan.clone() };
        let (new, image) = self.new_part(plan, name, part, &wiring, &ids).await?;

        let stem = if part.is_service { plan.service.as_str() } else { name };
        let own_name = format!("{stem}-run-{:x}", thermidor_host::clock::boottime_ns());
        let adjust = |body: &mut Value| {
            body["Labels"][LABEL_PART] = json!(own_name);
            body["Labels"][LABEL_ONE_OFF] = json!(epoch.to_string());
            body["Healthcheck"] = json!({ "Test": ["NONE"] });
            // The command's output may be a dump, which must not be logged.
            body["HostConfig"]["LogConfig"] = json!({ "Type": "none" });
            for key in ["OpenStdin", "StdinOnce", "AttachStdin", "AttachStdout", "AttachStderr"] {
                body[key] = json!(true);
            }
        };
        self.create_part(&new, &image, &own_name, adjust).await
    }

    /// Wires a one-off command like its part, but without the part's names. Where addresses are fixed, the command must
    /// not take the address of a part that starts later.
    async fn wire_one_off(
        &self,
        plan: &AppPlan,
        name: &str,
        parts: &[FoundPart],
    ) -> Result<PartWiring, EngineError> {
        let networks = self.ensure_app_networks(plan).await?;
        let facts = self.facts().await?;

        // A part of an inactive profile comes last, so that the others keep their addresses.
        let inactive =
            plan.on_demand.get_key_value(name).map(|(name, part)| (name, without_names_and_addresses(part)));
        let mut ordered: Vec<_> = plan.parts.iter().collect();
        if let Some((name, part)) = &inactive {
            ordered.push((*name, part));
        }
        let mut wirings = wire_in_order(plan, &ordered, &networks, facts.is_podman)?;

        let endpoints = wirings.values().flat_map(|wiring| &wiring.endpoints);
        let fixed = endpoints.filter_map(|endpoint| endpoint.attachment.ipv4_address);
        let joined = parts.iter().flat_map(|part| part.inspected.network_settings.networks.iter().flatten());
        let used = joined.filter_map(|(_, network)| network.ip_address.as_ref()?.parse().ok());
        let taken: Vec<Ipv4Addr> = fixed.chain(used).collect();

        let mut wiring = wirings.remove(name).unwrap_or_default();
        for endpoint in &mut wiring.endpoints {
            let network = networks.values().filter(|network| network.id == endpoint.network_id);
            let subnets = network.flat_map(|network| network.subnets());
            let hosts =
                subnets.flat_map(|(subnet, gateway)| subnet.hosts().filter(move |host| *host != gateway));
            let full = || EngineError::Unfit(format!("the network {} has no free address", endpoint.network));
            let free = || hosts.filter(|address| !taken.contains(address)).last().ok_or_else(full);

            // Only the engine knows the addresses of other apps, and its range has none that are fixed.
            let is_shared = networks
                .iter()
                .any(|(key, listed)| listed.id == endpoint.network_id && plan.shared_name(key).is_some());
            let is_fixed = endpoint.attachment.ipv4_address.is_some() && !is_shared;
            let ipv4_address = if is_fixed { Some(free()?) } else { None };
            endpoint.attachment = Attachment { ipv4_address, ..Attachment::default() };
        }
        Ok(wiring)
    }

    /// The one-off commands of all apps that have a container here.
    pub async fn one_offs(&self) -> Result<Vec<CommandId>, EngineError> {
        let all = self.labelled(LABEL_HOME).await?.into_iter();
        Ok(all
            .filter(|container| container.label(LABEL_ONE_OFF).is_some())
            .map(|container| CommandId::OneOff(container.id))
            .collect())
    }
}

fn without_names_and_addresses(part: &PartPlan) -> PartPlan {
    let mut part = part.clone();
    if let PartNetwork::Joined(joined) = &mut part.spec.network {
        joined.values_mut().for_each(|attachment| *attachment = Attachment::default());
    }
    part
}

fn with_command(part: &PartPlan, command: &UserCommand) -> PartPlan {
    let mut part = part.clone();
    let container = &mut part.container;
    let options = &mut part.spec.options;

    if let Some(entrypoint) = &command.entrypoint {
        container.entrypoint = Some(vec![entrypoint.clone()]);
        container.command = None;
    }
    if !command.argv.is_empty() {
        container.command = Some(command.argv.clone());
    }
    container.user = command.user.clone().or(container.user.take());
    container.working_dir = command.working_dir.clone().or(container.working_dir.take());
    container.environment.extend(command.environment.clone());

    options.tty = command.has_terminal;
    options.mac_address = None;
    options.logging = None;
    // The part's name must lead to the part, as in `pg_dump -h db`.
    container.hostname = options.hostname.clone().unwrap_or_else(|| "one-off".to_owned());
    // A proxy that routes by labels must not find the command.
    options.labels.clear();
    part
}
