//! Builds the request that creates a part's container, with what Compose would give it. That of a service is hardened.

use super::held_parts::gets_holder;
use super::label::{LABEL_CREATION, PartLabel, device_number};
use super::plan::{AppPlan, PartPlan, short_hash};
use super::wiring::{PartEndpoint, PartWiring};
use crate::docker::create::{OOM_SCORE_USUAL, body};
use crate::docker::test_restore::{CPU_SHARES, OOM_SCORE};
use crate::docker::{
    BindMount, ContainerSpec, Engine, EngineError, LABEL_IMAGE_VERSION, LABEL_NETWORK, LABEL_PART,
    LABEL_PLAN, compose_project,
};
use bollard::models::{
    ContainerCreateBody, DeviceMapping, DeviceRequest, HostConfig, Mount, MountBindOptions, MountType,
    MountVolumeOptions, NetworkingConfig, ResourcesUlimits,
};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use thermidor_model::ServiceName;
use thermidor_model::spec::sharing::TRAEFIK_NETWORK;
use thermidor_model::spec::{EngineOptions, MountSource, PartMount, PartName, PartNetwork};

/// Docker's command line turns this entry of `security_opt:` into other fields; the engine does not know it.
const UNMASKED: [&str; 2] = ["systempaths=unconfined", "systempaths:unconfined"];

/// A part with what this radiator adds to its plan.
pub(super) struct NewPart<'a> {
    pub plan: &'a AppPlan,
    pub name: &'a str,
    pub part: &'a PartPlan,
    /// The mounts of the part's plan, and those for the volumes that its image declares.
    pub binds: Vec<BindMount>,
    pub wiring: &'a PartWiring,
    /// The containers of the other parts.
    pub ids: &'a BTreeMap<PartName, String>,
    pub cgroup_parent: Option<String>,
}

impl NewPart<'_> {
    /// Translates the mode of a name space for the engine: `service:PART` becomes `container:ID`.
    fn namespace_mode(&self, mode: &Option<String>) -> Option<String> {
        let mode = mode.as_ref()?;
        let owner = mode.strip_prefix("service:").and_then(|owner| self.ids.get(owner));
        match owner {
            Some(id) => Some(format!("container:{id}")),
            None => Some(mode.clone()),
        }
    }

    /// The `container_name:` that a part with a network holder needs as an alias. A one-off command has none of its
    /// part's names.
    pub(super) fn further_name(&self, endpoint: &PartEndpoint) -> Option<&String> {
        let is_held = gets_holder(self.plan, self.name) && !endpoint.attachment.names.is_empty();
        if is_held { self.part.spec.options.container_name.as_ref() } else { None }
    }

    fn network_mode(&self) -> Option<String> {
        match (&self.part.spec.network, self.wiring.endpoints.first()) {
            (PartNetwork::Host, _) => Some("host".into()),
            (PartNetwork::OfPart(owner), _) => self.namespace_mode(&Some(format!("service:{owner}"))),
            (_, Some(endpoint)) => Some(endpoint.network.clone()),
            // The engine chooses its default bridge.
            (PartNetwork::Joined(_), None) if self.part.is_service => None,
            (_, None) => Some("none".into()),
        }
    }

    /// The ports to expose. They publish nothing, but a proxy without a label for the port takes the lowest. The engine
    /// refuses them for a part on another part's network.
    fn exposed_ports(&self) -> Option<Vec<String>> {
        let spec = &self.part.spec;
        let published = spec.ports.iter().map(|port| (port.target, if port.udp { "udp" } else { "tcp" }));
        let all: BTreeSet<_> = published.chain(spec.inner_ports.iter().map(|port| (*port, "tcp"))).collect();
        if !matches!(spec.network, PartNetwork::Joined(_)) || all.is_empty() {
            return None;
        }
        Some(all.iter().map(|(port, protocol)| format!("{port}/{protocol}")).collect())
    }

    fn label(&self) -> PartLabel {
        let spec = &self.part.spec;
        let devices = spec.options.devices.iter().map(|device| &device.host);
        let optional = spec.mounts.iter().filter_map(|mount| match &mount.source {
            MountSource::HostIfThere(path) => Some(path),
            _ => None,
        });

        PartLabel {
            needs: spec.depends_on.keys().cloned().chain(self.part.owners().map(String::from)).collect(),
            owners: self.part.owners().filter_map(|owner| self.ids.get(owner).cloned()).collect(),
            networks: self.wiring.endpoints.iter().map(|endpoint| endpoint.network.clone()).collect(),
            network_of: match &spec.network {
                PartNetwork::OfPart(owner) => Some(owner.clone()),
                _ => None,
            },
            folders: spec.shared_folders().cloned().collect(),
            is_on_host: spec.network == PartNetwork::Host,
            wiring: short_hash(self.wiring),
            surroundings: self.plan.surroundings_hash(self.part),
            records_completion: true,
            paths: devices.chain(optional).map(|path| (path.clone(), device_number(path))).collect(),
        }
    }
}

impl Engine {
    pub(super) fn part_body(&self, new: &NewPart<'_>) -> Result<ContainerCreateBody, EngineError> {
        let spec = &new.part.spec;
        let options = &spec.options;
        let container = ContainerSpec { mounts: new.binds.clone(), ..new.part.container.clone() };
        let mut body = body(&container, self.part_labels(new)?, &self.config)?;

        let hardened = body.host_config.take().unwrap_or_default();
        let mut host = if new.part.is_service { hardened } else { with_options(hardened, options)? };
        for mount in &spec.mounts {
            host.mounts.get_or_insert_default().extend(self.other_mount(&new.plan.service, mount)?);
        }
        host.cgroup_parent = new.cgroup_parent.clone();
        host.network_mode = new.network_mode();
        host.pid_mode = new.namespace_mode(&options.pid);
        host.ipc_mode = new.namespace_mode(&options.ipc);
        host.extra_hosts = non_empty(&new.wiring.extra_hosts);
        if self.is_trial {
            host.cpu_shares = Some(CPU_SHARES);
            host.oom_score_adj = Some(OOM_SCORE);
        }

        // A part that shares another's network shares its host name too.
        if matches!(spec.network, PartNetwork::Host | PartNetwork::OfPart(_)) || options.uts.is_some() {
            body.hostname = options.hostname.clone();
        }

        // Before version 1.44 of the API a container is created with one network only.
        let networking_config = new.wiring.endpoints.first().map(|endpoint| {
            let mut settings = endpoint.settings(new.further_name(endpoint));
            settings.mac_address = options.mac_address.clone();
            NetworkingConfig { endpoints_config: Some(HashMap::from([(endpoint.network.clone(), settings)])) }
        });

        Ok(ContainerCreateBody {
            domainname: options.domainname.clone(),
            exposed_ports: new.exposed_ports(),
            tty: Some(options.tty),
            open_stdin: Some(options.stdin_open),
            stop_signal: options.stop_signal.clone(),
            host_config: Some(host),
            networking_config,
            ..body
        })
    }

    fn part_labels(&self, new: &NewPart<'_>) -> Result<HashMap<String, String>, EngineError> {
        let mut labels: HashMap<String, String> = new.part.spec.options.labels.clone().into_iter().collect();
        labels.retain(|name, _| !name.starts_with("thermidor."));
        if let Some(name) = labels.get_mut(TRAEFIK_NETWORK)
            && let Some(in_engine) = self.labelled_network(new.plan, name)
        {
            *name = in_engine;
        }

        // Compose takes a container for its own only if that also has its `config-hash`.
        if let Some(project) = &new.plan.project {
            labels.entry(compose_project::LABEL_PROJECT.into()).or_insert_with(|| project.clone());
            labels.entry(compose_project::LABEL_PART.into()).or_insert_with(|| new.name.to_owned());
        }

        labels.extend(self.labels_of(&new.plan.service));
        let creation = serde_json::to_string(&new.label())
            .map_err(|e| EngineError::Garbled { what: "describe a part".into(), reason: e.to_string() })?;
        let own = [
            (LABEL_PLAN, new.plan.part_hash(new.part)),
            (LABEL_CREATION, creation),
            (LABEL_IMAGE_VERSION, new.part.container.image.version().unwrap_or_default().to_owned()),
        ];
        labels.extend(own.map(|(name, value)| (name.to_owned(), value)));
        if !new.part.is_service {
            labels.insert(LABEL_PART.to_owned(), new.name.to_owned());
        }

        let networks: Vec<&str> =
            new.wiring.endpoints.iter().map(|endpoint| endpoint.network_id.as_str()).collect();
        if !networks.is_empty() {
            labels.insert(LABEL_NETWORK.to_owned(), networks.join(","));
        }
        Ok(labels)
    }

    /// The engine's mount for a source other than the app's volume or a shared folder.
    fn other_mount(&self, service: &ServiceName, mount: &PartMount) -> Result<Option<Mount>, EngineError> {
        let mount_of = |typ, source: String| Mount {
            typ: Some(typ),
            source: Some(source),
            target: Some(mount.path.clone()),
            read_only: Some(mount.read_only),
            ..Default::default()
        };
        Ok(match &mount.source {
            MountSource::Volume { .. } | MountSource::Shared { .. } => None,
            MountSource::Host { path, propagation } => {
                let propagation = parse_option("propagation", propagation)?;
                let options = MountBindOptions { propagation, ..Default::default() };
                let bind_options = options.propagation.is_some().then_some(options);
                Some(Mount { bind_options, ..mount_of(MountType::BIND, path.clone()) })
            }
            MountSource::HostIfThere(path) => {
                device_number(path).map(|_| mount_of(MountType::BIND, path.clone()))
            }
            MountSource::EngineSocket => {
                Some(mount_of(MountType::BIND, self.config.socket.to_string_lossy().into_owned()))
            }
            MountSource::Remote { name, options } => Some(Mount {
                // Otherwise each standby would mount it, and write to it, when it creates the container.
                volume_options: Some(MountVolumeOptions { no_copy: Some(true), ..Default::default() }),
                ..mount_of(MountType::VOLUME, self.remote_volume(service, name, options))
            }),
        })
    }

    /// The engine's name for a volume of another machine. The name depends on the options, because the engine can't
    /// change those of an existing volume.
    pub(super) fn remote_volume(
        &self,
        service: &ServiceName,
        name: &str,
        options: &BTreeMap<String, String>,
    ) -> String {
        format!("{}_{:.16}", self.container(service), short_hash(&(name, options)))
    }
}

/// Replaces the hardening of services with what the Compose file says. Logs and the limit of memory stay.
fn with_options(host: HostConfig, options: &EngineOptions) -> Result<HostConfig, EngineError> {
    let bytes = |bytes: Option<u64>| bytes.map(|bytes| i64::try_from(bytes).unwrap_or(i64::MAX));
    let (unmasked, security): (Vec<String>, Vec<String>) =
        options.security_opt.iter().cloned().partition(|option| UNMASKED.contains(&option.as_str()));
    let no_paths = || (!unmasked.is_empty()).then(Vec::new);

    let devices = options.devices.iter().map(|device| DeviceMapping {
        path_on_host: Some(device.host.clone()),
        path_in_container: Some(device.path.clone()),
        cgroup_permissions: Some(device.permissions.clone()),
    });
    let requests = options.device_requests.iter().map(|request| DeviceRequest {
        driver: request.driver.clone(),
        count: request.count.or(request.device_ids.is_empty().then_some(-1)),
        device_ids: non_empty(&request.device_ids),
        capabilities: Some(vec![non_empty(&request.capabilities).unwrap_or_else(|| vec!["gpu".into()])]),
        options: None,
    });
    let ulimits = options.ulimits.iter().map(|(name, (soft, hard))| ResourcesUlimits {
        name: Some(name.clone()),
        soft: Some(*soft),
        hard: Some(*hard),
    });

    let limit = host.memory.unwrap_or(i64::MAX);
    Ok(HostConfig {
        privileged: Some(options.privileged),
        cap_add: non_empty(&options.cap_add),
        cap_drop: non_empty(&options.cap_drop),
        security_opt: non_empty(&security),
        masked_paths: no_paths(),
        readonly_paths: no_paths(),
        group_add: non_empty(&options.group_add),
        devices: Some(devices.collect()),
        device_cgroup_rules: non_empty(&options.device_cgroup_rules),
        device_requests: non_empty(&requests.collect::<Vec<_>>()),
        runtime: options.runtime.clone(),
        sysctls: Some(options.sysctls.clone().into_iter().collect()),
        ulimits: non_empty(&ulimits.collect::<Vec<_>>()),
        shm_size: bytes(options.shm_size_bytes),
        dns: non_empty(&options.dns),
        dns_search: non_empty(&options.dns_search),
        dns_options: non_empty(&options.dns_opt),
        uts_mode: options.uts.clone(),
        userns_mode: options.userns_mode.clone(),
        cgroupns_mode: parse_option("cgroup", &options.cgroup)?,
        memory_reservation: bytes(options.memory_reserved_bytes).map(|reserved| reserved.min(limit)),
        memory_swap: options.memory_and_swap_bytes,
        memory_swappiness: options.mem_swappiness.map(i64::from),
        oom_kill_disable: options.oom_kill_disable.then_some(true),
        // The parts keep their order among each other, and none goes after the daemon.
        oom_score_adj: Some(OOM_SCORE_USUAL + i64::from(options.oom_score_adj.unwrap_or(0)) / 2),
        cpu_shares: options.cpu_shares.map(i64::from),
        cpuset_cpus: options.cpuset.clone(),
        ..host
    })
}

/// Returns `None` for an empty list, which leaves the engine's default.
fn non_empty<T: Clone>(list: &[T]) -> Option<Vec<T>> {
    (!list.is_empty()).then(|| list.to_vec())
}

fn parse_option<T: std::str::FromStr>(key: &str, word: &Option<String>) -> Result<Option<T>, EngineError> {
    let Some(word) = word else { return Ok(None) };
    let unknown = |_| EngineError::Unfit(format!("the engine knows no `{key}: {word}`"));
    word.parse().map(Some).map_err(unknown)
}
