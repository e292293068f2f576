//! Creates containers before they are needed, so that a failover only has to start one.

use super::lifecycle::planned_mounts;
use super::network::ListedNetwork;
use super::{
    BindMount, ContainerSpec, ContainerStatus, Engine, EngineConfig, EngineError, LABEL_HOME,
    LABEL_IMAGE_VERSION, LABEL_INHERITS, LABEL_INIT, LABEL_MOUNTS, LABEL_NETWORK, LABEL_PLAN, LABEL_SERVICE,
    PREVIOUS_IMAGE,
};
use bollard::models::{
    ContainerCreateBody, ContainerCreateResponse, HealthConfig, HostConfig, HostConfigLogConfig, Mount,
    MountBindOptions, MountBindOptionsPropagationEnum, MountType, RestartPolicy, RestartPolicyNameEnum,
};
use bollard::query_parameters::{CreateContainerOptionsBuilder, RenameContainerOptionsBuilder};
use std::collections::HashMap;
use thermidor_host::{memory_cgroup, mountinfo};
use thermidor_model::ServiceName;
use thermidor_model::spec::HealthSpec;
use thermidor_model::telemetry::Readiness;

/// The usual `oom_score_adj` of a container.
pub(super) const OOM_SCORE_USUAL: i64 = 500;

/// Watchtower skips a container that has `false` here. Otherwise it would replace the container on one radiator,
/// without a lease or a snapshot.
pub(super) const LABEL_WATCHTOWER: &str = "com.centurylinklabs.watchtower.enable";

impl Engine {
    /// Prepares the service to start here: pulls or builds the image and creates the container. May take as long as a
    /// build does. Problems are returned as a state, not as an error.
    pub async fn prepare(&self, plan: &ContainerSpec) -> Readiness {
        self.prepare_locked(plan, || std::future::ready(())).await
    }

    /// Like [`Self::prepare`], but holds what `lock_volumes` returns while folders are created in the service's
    /// volumes. It is not held during a download.
    pub async fn prepare_locked<F: Future>(
        &self,
        plan: &ContainerSpec,
        lock_volumes: impl Fn() -> F,
    ) -> Readiness {
        readiness(self.try_prepare(plan, lock_volumes).await)
    }

    async fn try_prepare<F: Future>(
        &self,
        plan: &ContainerSpec,
        lock_volumes: impl Fn() -> F,
    ) -> Result<Readiness, EngineError> {
        let hash = plan.hash();
        // There are two attempts, because another process may create or remove the container at the same time.
        for _ in 0..2 {
            let found = match self.find_single(&plan.service).await? {
                None => self.promote_successor(&plan.service).await?,
                found => found,
            };
            if let Some(found) = &found
                && self.is_current(found, plan).await
            {
                return Ok(Readiness::Ready);
            }

            self.ensure_image(&plan.image).await?;
            // An app may have had this name.
            let found = match found {
                None => self.find_app(&plan.service).await?,
                found => found,
            };
            // The network is created before the present container goes, because the next one can't do without it.
            let network = if plan.reach.is_default_bridge() {
                None
            } else {
                Some(self.ensure_network(&plan.service).await?)
            };
            if found.as_ref().is_some_and(|found| found.running) {
                return Ok(older_one_runs());
            }

            let has_subpaths = plan.mounts.iter().any(|bind| bind.subpath.is_some());
            let _volumes = if has_subpaths { Some(lock_volumes().await) } else { None };
            let unkept = found.iter().flat_map(|found| &found.unkept);
            let declared = || plan.mounts.iter().map(|bind| bind.path.as_str());
            let own_volumes: Vec<Mount> = unkept.map(|own| own.mount_beside(declared())).collect();
            let created = if own_volumes.is_empty() {
                if found.is_some() {
                    self.remove_keeping_data(&plan.service).await?;
                }
                self.create(&self.container(&plan.service), plan, &hash, network, own_volumes).await
            } else {
                self.replace(plan, &hash, network, own_volumes).await
            };

            match created {
                Ok(()) => {
                    // While a new image is on trial, the service may need either one again.
                    if let Some(older) = found.filter(|found| found.plan_hash == hash)
                        && older.image_version != PREVIOUS_IMAGE
                        && plan.image.version() != Some(PREVIOUS_IMAGE)
                    {
                        self.remove_replaced_image(older);
                    }
                    return Ok(Readiness::Ready);
                }
                Err(e) if e.is_status(409) || e.is_name_in_use() => {}
                Err(e) => return Err(e),
            }
        }
        Ok(Readiness::Preparing("another process is changing its container".into()))
    }

    /// Replaces a container that has volumes of its own. The new one is created first, under another name, so that one
    /// of the two leads to the data wherever this fails or is interrupted.
    async fn replace(
        &self,
        plan: &ContainerSpec,
        hash: &str,
        network: Option<ListedNetwork>,
        own_volumes: Vec<Mount>,
    ) -> Result<(), EngineError> {
        let successor = self.successor(&plan.service);
        // An interrupted replacement may have left a successor.
        self.remove_named(&successor, &successor, false).await?;
        self.create(&successor, plan, hash, network, own_volumes).await?;
        self.remove_keeping_data(&plan.service).await?;
        self.promote_successor(&plan.service).await.map(drop)
    }

    /// The name of a service's next container while the present one is still there.
    fn successor(&self, service: &ServiceName) -> String {
        format!("{}_next", self.container(service))
    }

    /// Makes the successor the service's container, if there is one.
    async fn promote_successor(&self, service: &ServiceName) -> Result<Option<ContainerStatus>, EngineError> {
        let successor = self.successor(service);
        if self.inspect_named(&successor).await?.is_none() {
            return Ok(None);
        }

        let client = self.client().await?;
        let options = RenameContainerOptionsBuilder::default().name(&self.container(service)).build();
        let renamed = client.rename_container(&successor, options);
        self.call(&format!("rename {successor}"), self.config.limits.action, renamed).await?;
        self.find(service).await
    }

    async fn create(
        &self,
        name: &str,
        plan: &ContainerSpec,
        hash: &str,
        network: Option<ListedNetwork>,
        own_volumes: Vec<Mount>,
    ) -> Result<(), EngineError> {
        let mut labels = HashMap::from([
            (LABEL_HOME.to_owned(), self.config.home.clone()),
            (LABEL_SERVICE.to_owned(), plan.service.to_string()),
            (LABEL_PLAN.to_owned(), hash.to_owned()),
            (LABEL_INHERITS.to_owned(), (!own_volumes.is_empty()).to_string()),
            (LABEL_IMAGE_VERSION.to_owned(), plan.image.version().unwrap_or_default().to_owned()),
        ]);
        plan.mounts.iter().try_for_each(super::subpath::create)?;

        let mut network_mode = None;
        if let Some(network) = network {
            labels.insert(LABEL_NETWORK.to_owned(), network.id);
            network_mode = Some(network.name);
        }

        let mut body = body(plan, labels, &self.config)?;
        body.image = Some(self.local_name(&plan.image).await?);
        if let Some(host) = &mut body.host_config {
            host.mounts.get_or_insert_default().extend(own_volumes);
            host.network_mode = network_mode;
        }
        if plan.wants_holder() {
            self.give_holder(&plan.service, &self.container(&plan.service), &mut body, &[]).await?;
        }

        let created = self.create_named(name, body).await;
        for bind in plan.mounts.iter().filter(|bind| bind.subpath.is_some()) {
            super::subpath::clear_unmounted(&bind.host);
        }
        for warning in created?.warnings {
            tracing::warn!(service = %plan.service, "{warning}");
        }
        Ok(())
    }

    pub(super) async fn create_named(
        &self,
        name: &str,
        body: ContainerCreateBody,
    ) -> Result<ContainerCreateResponse, EngineError> {
        let client = self.client().await?;
        let options = CreateContainerOptionsBuilder::default().name(name).build();
        let created = client.create_container(Some(options), body);
        self.call(&format!("create {name}"), self.config.limits.action, created).await
    }
}

pub(super) fn readiness(result: Result<Readiness, EngineError>) -> Readiness {
    match result {
        Ok(ready) => ready,
        // An engine that is still starting, or busy, says nothing about the service.
        Err(e) if e.is_temporary() => Readiness::Preparing(e.to_string()),
        Err(e) => Readiness::Failed(e.failure()),
    }
}

pub(super) fn older_one_runs() -> Readiness {
    Readiness::Preparing(
        "a container with older settings still runs: the new one is created once it has stopped".into(),
    )
}

/// Builds the request that creates the container, with these labels and the labels of mounts and init.
pub(super) fn body(
    plan: &ContainerSpec,
    mut labels: HashMap<String, String>,
    config: &EngineConfig,
) -> Result<ContainerCreateBody, EngineError> {
    let mounts_label = serde_json::to_string(&plan.mounts)
        .map_err(|e| EngineError::Garbled { what: "describe the mounts".into(), why: e.to_string() })?;
    labels.insert(LABEL_MOUNTS.to_owned(), mounts_label);
    labels.insert(LABEL_INIT.to_owned(), plan.init.to_string());
    labels.insert(LABEL_WATCHTOWER.to_owned(), false.to_string());

    let host_config = host_config(plan, config)?;
    Ok(ContainerCreateBody {
        image: Some(plan.image.reference()),
        hostname: Some(plan.hostname.clone()),
        labels: Some(labels),
        env: Some(plan.environment.iter().map(|(k, v)| format!("{k}={v}")).collect()),
        cmd: plan.command.clone(),
        entrypoint: plan.entrypoint.clone(),
        user: plan.user.clone(),
        working_dir: plan.working_dir.clone(),
        stop_timeout: Some(i64::try_from(plan.stop_grace_s).unwrap_or(i64::MAX)),
        healthcheck: plan.healthcheck.as_ref().map(health_config),
        host_config: Some(host_config),
        ..Default::default()
    })
}

/// For an empty test and for each 0, Docker takes the image's own value, or else its default.
fn health_config(health: &HealthSpec) -> HealthConfig {
    let nanoseconds = |ms: u64| i64::try_from(ms.saturating_mul(1_000_000)).unwrap_or(i64::MAX);
    HealthConfig {
        test: Some(health.test.clone()),
        interval: Some(nanoseconds(health.interval_ms)),
        timeout: Some(nanoseconds(health.timeout_ms)),
        start_period: Some(nanoseconds(health.start_period_ms)),
        retries: Some(i64::from(health.retries)),
        ..Default::default()
    }
}

/// The hardening, limits, mounts and log of a container.
fn host_config(plan: &ContainerSpec, config: &EngineConfig) -> Result<HostConfig, EngineError> {
    let cores = std::thread::available_parallelism().map_or(f64::INFINITY, |cores| cores.get() as f64);
    let memory = plan.memory_max_bytes.map(|b| i64::try_from(b).unwrap_or(i64::MAX));

    Ok(HostConfig {
        restart_policy: Some(RestartPolicy {
            name: Some(RestartPolicyNameEnum::NO),
            maximum_retry_count: None,
        }),
        init: Some(plan.init),
        security_opt: Some(vec!["no-new-privileges".into()]),
        cap_drop: Some(vec!["ALL".into()]),
        cap_add: Some(plan.capabilities.clone()),
        pids_limit: Some(plan.pids_max),
        memory: memory.or_else(|| default_memory_limit(plan)),
        memory_swap: memory,
        // When memory is used up, the largest process in a container is killed before the daemon and the engine.
        oom_score_adj: Some(OOM_SCORE_USUAL),
        // The engine refuses more than this machine has.
        nano_cpus: plan.cpus_max.map(|cpus| (cpus.min(cores) * 1e9) as i64),
        readonly_rootfs: Some(plan.read_only_root),
        tmpfs: Some(plan.tmpfs.clone().into_iter().collect()),
        mounts: Some(plan.mounts.iter().map(mount).collect::<Result<_, _>>()?),
        cgroup_parent: config.cgroup_parent.clone(),
        log_config: Some(HostConfigLogConfig {
            typ: Some("json-file".into()),
            config: Some(HashMap::from([
                ("max-size".to_owned(), "5m".to_owned()),
                ("max-file".to_owned(), "3".to_owned()),
            ])),
        }),
        ..Default::default()
    })
}

/// Three quarters of the machine's memory, so that one service leaves some to the others. Services of earlier versions
/// get this limit together with their own network.
fn default_memory_limit(plan: &ContainerSpec) -> Option<i64> {
    if plan.reach.is_default_bridge() {
        return None;
    }
    i64::try_from(memory_of_machine()? / 4 * 3).ok()
}

/// The machine's memory in bytes, or `None` if the kernel can't limit a container's share of it.
pub fn memory_of_machine() -> Option<u64> {
    if memory_cgroup::why_unavailable().is_some() {
        return None;
    }
    Some(total_memory())
}

/// The machine's memory in bytes.
pub fn total_memory() -> u64 {
    let machine = rustix::system::sysinfo();
    u64::try_from(u128::from(machine.totalram) * u128::from(machine.mem_unit)).unwrap_or(u64::MAX)
}

fn mount(bind: &BindMount) -> Result<Mount, EngineError> {
    // Docker refuses a slave mount below a private one. A private mount is a copy that ends with the container, and a
    // container always ends before its volume is detached.
    let shared = mountinfo::reaches_containers(&bind.host)
        .map_err(|e| EngineError::Files { what: "can't read the table of mounts".into(), source: e })?;
    let propagation = if shared {
        MountBindOptionsPropagationEnum::RSLAVE
    } else {
        MountBindOptionsPropagationEnum::RPRIVATE
    };

    Ok(Mount {
        typ: Some(MountType::BIND),
        source: Some(bind.source().to_string_lossy().into_owned()),
        target: Some(bind.path.clone()),
        read_only: Some(bind.read_only),
        bind_options: Some(MountBindOptions { propagation: Some(propagation), ..Default::default() }),
        ..Default::default()
    })
}

impl Engine {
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
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docker::container_spec::tests::plan;

    #[test]
    fn a_container_is_hardened_labelled_and_never_restarted_by_docker() {
        let plan = ContainerSpec { memory_max_bytes: Some(64 << 20), cpus_max: Some(0.5), ..plan() };
        let dir = std::path::Path::new("/nowhere");
        let labels = HashMap::from([(LABEL_HOME.to_owned(), "maison".to_owned())]);
        let body = body(&plan, labels, &EngineConfig::new("maison", dir)).unwrap();

        let host = body.host_config.unwrap();
        assert_eq!(host.restart_policy.unwrap().name, Some(RestartPolicyNameEnum::NO));
        assert_eq!(host.cap_drop, Some(vec!["ALL".to_owned()]));
        assert!(!host.cap_add.unwrap().contains(&"NET_RAW".to_owned()));
        assert_eq!(host.security_opt, Some(vec!["no-new-privileges".to_owned()]));
        assert_eq!((host.memory, host.memory_swap), (Some(64 << 20), Some(64 << 20)));
        assert_eq!(host.oom_score_adj, Some(500));
        assert_eq!((host.nano_cpus, host.pids_limit), (Some(500_000_000), Some(2048)));
        assert_eq!(host.port_bindings, None, "the ingress publishes, not Docker");

        let logs = host.log_config.unwrap().config.unwrap();
        assert_eq!((logs["max-size"].as_str(), logs["max-file"].as_str()), ("5m", "3"));
        assert_eq!(host.init, Some(false), "the image may have its own");

        let labels = body.labels.unwrap();
        assert_eq!(labels[LABEL_HOME], "maison");
        assert_eq!(labels[LABEL_WATCHTOWER], "false");
        assert_eq!(labels[LABEL_MOUNTS], "[]");
    }

    #[test]
    fn more_cpus_than_the_machine_has_are_limited_to_its_cores() {
        let cores = std::thread::available_parallelism().unwrap().get() as i64;
        let plan = ContainerSpec { cpus_max: Some(cores as f64 + 0.5), ..plan() };
        let config = EngineConfig::new("maison", std::path::Path::new("/nowhere"));
        let host = body(&plan, HashMap::new(), &config).unwrap().host_config.unwrap();
        assert_eq!(host.nano_cpus, Some(cores * 1_000_000_000));
    }

    #[test]
    fn two_folders_of_a_volume_are_two_mounts() {
        let bind = |subpath: Option<&str>, path: &str| BindMount {
            host: "/volume".into(),
            subpath: subpath.map(Into::into),
            path: path.into(),
            read_only: false,
            mountpoint: None,
            seed: false,
        };
        let mounts = vec![bind(None, "/all"), bind(Some("one"), "/a"), bind(Some("two/2"), "/b")];
        let plan = ContainerSpec { mounts, ..plan() };
        let config = EngineConfig::new("maison", std::path::Path::new("/nowhere"));

        let mounts = body(&plan, HashMap::new(), &config).unwrap().host_config.unwrap().mounts.unwrap();
        let sources: Vec<_> = mounts.into_iter().map(|mount| mount.source.unwrap()).collect();
        assert_eq!(sources, ["/volume", "/volume/one", "/volume/two/2"]);
    }

    #[test]
    fn fields_missing_in_a_health_check_are_left_to_the_image() {
        let given =
            HealthSpec { test: vec![], interval_ms: 0, timeout_ms: 0, start_period_ms: 0, retries: 5 };
        let plan = ContainerSpec { healthcheck: Some(given), ..plan() };
        let config = EngineConfig::new("maison", std::path::Path::new("/nowhere"));
        let sent = body(&plan, HashMap::new(), &config).unwrap().healthcheck.unwrap();
        assert_eq!((sent.test, sent.retries), (Some(vec![]), Some(5)));
        assert_eq!((sent.interval, sent.timeout, sent.start_period), (Some(0), Some(0), Some(0)));
    }
}
