//! Creates a holder, and hands it all that a container's request says about the network.

use super::{LABEL_HOLDER, LABEL_HOLDER_OF};
use crate::docker::create::LABEL_WATCHTOWER;
use crate::docker::{ContainerSpec, Engine, EngineError, LABEL_NETWORK};
use bollard::models::{
    ContainerCreateBody, EndpointSettings, HostConfig, HostConfigLogConfig, Mount, MountBindOptions,
    MountType,
};
use bollard::query_parameters::CreateImageOptionsBuilder;
use std::collections::HashMap;
use std::path::Path;
use thermidor_model::ServiceName;

/// An image without files, so nothing is downloaded. The radiator's own `sleep` runs in it.
const IMAGE: &str = "thermidor/network-holder:1";
const EMPTY_TAR: &[u8] = &[0; 1024];
const PROGRAM_FOLDERS: [&str; 4] = ["/usr", "/bin", "/lib", "/lib64"];
const NOBODY: &str = "65534:65534";

/// The runtimes that work with a holder. Others, such as gVisor, take the namespace's addresses for themselves.
const RUNTIMES: [&str; 3] = ["runc", "crun", "nvidia"];

impl ContainerSpec {
    /// Whether a holder is worth having for this container. If it has no ports, no client waits for its start.
    pub fn wants_holder(&self) -> bool {
        !self.reach.is_default_bridge() && !self.ports.is_empty()
    }
}

impl Engine {
    /// Gives the container of that name a holder, which also joins the `further` networks, and changes its request to
    /// match. Returns false and changes nothing if it gets none. An earlier container of that name must not run.
    pub(in crate::docker) async fn give_holder(
        &self,
        service: &ServiceName,
        container: &str,
        body: &mut ContainerCreateBody,
        further: &[(String, EndpointSettings)],
    ) -> Result<bool, EngineError> {
        let Some(name) = self.holder_name(service, container).await? else { return Ok(false) };

        let mut joining = body.clone();
        let holder = take_network(&mut joining, &self.config.home, self.config.cgroup_parent.clone());
        let id = match self.create_holder(&name, holder, further).await {
            Ok(id) => id,
            Err(e) if e.is_temporary() || e.is_status(409) => return Err(e),
            Err(e) => {
                tracing::warn!("{container} gets no network holder, so it starts more slowly: {e}");
                self.holders.failed.lock().insert(name);
                return Ok(false);
            }
        };

        joining.host_config.get_or_insert_default().network_mode = Some(format!("container:{id}"));
        joining.labels.get_or_insert_default().insert(LABEL_HOLDER.to_owned(), id);
        *body = joining;
        Ok(true)
    }

    /// Marks a standby's container to be created again, if that gives it a holder and loses no file that it has
    /// written.
    pub async fn outdate_for_holder(&self, plan: &ContainerSpec) -> Result<(), EngineError> {
        let name = self.container(&plan.service);
        if plan.wants_holder()
            && let Some(container) = self.inspect_alone(&name).await?
            && container.label(LABEL_HOLDER).is_none()
            && (plan.read_only_root || container.started_at().is_none())
            && self.holder_name(&plan.service, &name).await?.is_some()
        {
            self.holders.to_change.lock().insert(container.last_run());
        }
        Ok(())
    }

    /// Returns the name for a container's holder, or `None` if the container can't have a holder here.
    async fn holder_name(
        &self,
        service: &ServiceName,
        container: &str,
    ) -> Result<Option<String>, EngineError> {
        let name = container.replacen('.', "-network.", 1);
        let is_allowed = self.config.has_network_holders && self.holders.allowed.lock().contains(service);
        if !is_allowed || self.is_trial || self.holders.failed.lock().contains(&name) {
            return Ok(None);
        }

        let facts = self.facts().await?;
        let is_supported = !facts.is_podman && RUNTIMES.contains(&facts.default_runtime.as_str());
        Ok(is_supported.then_some(name))
    }

    /// Creates a holder, in place of an earlier one of that name, and returns its id.
    async fn create_holder(
        &self,
        name: &str,
        body: ContainerCreateBody,
        further: &[(String, EndpointSettings)],
    ) -> Result<String, EngineError> {
        self.ensure_holder_image().await?;
        if let Some(earlier) = self.inspect_alone(name).await? {
            self.remove_holder(&earlier.id).await?;
        }
        let id = self.create_named(name, body).await?.id;
        self.join_networks(&id, name, further).await?;
        Ok(id)
    }

    async fn ensure_holder_image(&self) -> Result<(), EngineError> {
        let _once = self.apps.lock(IMAGE.to_owned()).await;
        if self.find_image(IMAGE).await?.is_some() {
            return Ok(());
        }

        let client = self.client().await?;
        let options = CreateImageOptionsBuilder::default().from_src("-").repo(IMAGE).build();
        let progress = client.create_image(Some(options), Some(bollard::body_full(EMPTY_TAR.into())), None);
        self.follow(IMAGE, self.config.limits.action, progress).await.map(drop)
    }
}

/// Moves the network settings out of a container's request, and returns the holder's request with them. The engine
/// refuses these settings for the container that joins, and gives it the holder's.
fn take_network(
    from: &mut ContainerCreateBody,
    home: &str,
    cgroup_parent: Option<String>,
) -> ContainerCreateBody {
    let mut labels = HashMap::from([
        (LABEL_HOLDER_OF.to_owned(), home.to_owned()),
        (LABEL_WATCHTOWER.to_owned(), false.to_string()),
    ]);
    labels.extend(from.labels.clone().unwrap_or_default().remove_entry(LABEL_NETWORK));

    let folders = PROGRAM_FOLDERS.into_iter().filter(|folder| Path::new(folder).is_dir());
    let host = from.host_config.get_or_insert_default();
    let host_config = HostConfig {
        network_mode: host.network_mode.take(),
        extra_hosts: host.extra_hosts.take(),
        dns: host.dns.take(),
        dns_search: host.dns_search.take(),
        dns_options: host.dns_options.take(),
        mounts: Some(folders.map(read_only_mount).collect()),
        readonly_rootfs: Some(true),
        init: Some(false),
        cap_drop: Some(vec!["ALL".into()]),
        security_opt: Some(vec!["no-new-privileges".into()]),
        log_config: Some(HostConfigLogConfig { typ: Some("none".into()), config: None }),
        // The holder stays outside of an app's group, which must be empty on a standby.
        cgroup_parent,
        ..HostConfig::default()
    };

    ContainerCreateBody {
        hostname: from.hostname.take(),
        domainname: from.domainname.take(),
        exposed_ports: from.exposed_ports.take(),
        networking_config: from.networking_config.take(),
        image: Some(IMAGE.into()),
        cmd: Some(vec!["sleep".into(), "infinity".into()]),
        user: Some(NOBODY.into()),
        // As a first process `sleep` would ignore SIGTERM, and delay a shutdown.
        stop_signal: Some("SIGKILL".into()),
        labels: Some(labels),
        host_config: Some(host_config),
        ..ContainerCreateBody::default()
    }
}

/// Mounts a folder of the radiator without the mounts below it, which the holder would keep busy.
fn read_only_mount(folder: &str) -> Mount {
    Mount {
        typ: Some(MountType::BIND),
        source: Some(folder.into()),
        target: Some(folder.into()),
        read_only: Some(true),
        bind_options: Some(MountBindOptions { non_recursive: Some(true), ..MountBindOptions::default() }),
        ..Mount::default()
    }
}
