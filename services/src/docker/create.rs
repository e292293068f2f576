//! Builds and sends the request that creates a container, hardened as that of a service is.

use super::{BindMount, ContainerSpec, Engine, EngineConfig, EngineError, LABEL_INIT, LABEL_MOUNTS};
use bollard::models::{
    ContainerCreateBody, ContainerCreateResponse, HealthConfig, HostConfig, HostConfigLogConfig, Mount,
    MountBindOptions, MountBindOptionsPropagationEnum, MountType, RestartPolicy, RestartPolicyNameEnum,
};
use bollard::query_parameters::CreateContainerOptionsBuilder;
use std::collections::HashMap;
use thermidor_host::{memory_cgroup, mountinfo};
use thermidor_model::spec::HealthSpec;

/// The usual `oom_score_adj` of a container.
pub(super) const OOM_SCORE_USUAL: i64 = 500;

/// Watchtower skips a container that has `false` here. Otherwise it would replace the container on one radiator,
/// without a lease or a snapshot.
pub(super) const LABEL_WATCHTOWER: &str = "com.centurylinklabs.watchtower.enable";

impl Engine {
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

/// Builds the request that creates the container, with these labels and the labels of mounts and init.
pub(super) fn body(
    plan: &ContainerSpec,
    mut labels: HashMap<String, String>,
    config: &EngineConfig,
) -> Result<ContainerCreateBody, EngineError> {
    let mounts_label = serde_json::to_string(&plan.mounts)
        .map_err(|e| EngineError::Garbled { what: "describe the mounts".into(), reason: e.to_string() })?;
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docker::LABEL_HOME;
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
