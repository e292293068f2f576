//! Starts a service for a restore test: on restored data, without a network, beside the service itself. Its container
//! has its own name and label and none of the labels by which services are found, so nothing adopts, moves, probes or
//! publishes it. It has no lease and no epoch.

use super::create::body;
use super::lifecycle::planned_mounts;
use super::logs_and_events::in_lines;
use super::{
    ContainerSpec, ContainerStatus, Engine, EngineError, LABEL_TEST_RESTORE, TRIAL_PREFIX, populate_volume,
    subpath,
};
use bollard::models::ContainerCreateBody;
use bollard::query_parameters::LogsOptionsBuilder;
use futures::StreamExt;
use std::collections::HashMap;
use thermidor_model::ServiceName;

/// A test has no network but loopback, since restored mail may still be queued that was sent long ago.
const NO_NETWORK: &str = "none";
/// The CPU shares of a test. All other containers have 1024.
pub(super) const CPU_SHARES: i64 = 64;
/// The kernel kills this container first when memory is short.
pub(super) const OOM_SCORE: i64 = 1000;

impl Engine {
    /// The name of a service's test container; it differs from that of the service itself.
    pub fn test_container(&self, service: &ServiceName) -> String {
        format!("{TRIAL_PREFIX}.{}.{service}", self.config.home)
    }

    /// Returns a client for the apps of restore tests. It prepares, starts and finds them like real apps, which it does
    /// not see. Their plans come from [`AppPlan::for_test_restore`](super::AppPlan::for_test_restore).
    pub fn for_test_restores(&self) -> Self {
        Self { is_trial: true, epochs: self.epochs.of_test_restores(), ..self.clone() }
    }

    /// Starts a container of this plan without a network. The image must be on this machine, and the plan must name the
    /// test's folders.
    pub async fn start_test_restore(&self, plan: &ContainerSpec) -> Result<ContainerStatus, EngineError> {
        let name = self.test_container(&plan.service);
        plan.mounts.iter().try_for_each(subpath::create)?;
        let body = ContainerCreateBody {
            image: Some(self.local_name(&plan.image).await?),
            ..self.trial_body(plan)?
        };
        self.create_named(&name, body).await?;

        let gone = || EngineError::NotPrepared { service: name.clone() };
        let inspected = self.inspect_named(&name).await?.ok_or_else(gone)?;
        for bind in planned_mounts(&inspected)? {
            if bind.seed && populate_volume::is_empty(&bind.source())? {
                self.seed(&name, self.trial_labels(), &inspected, &bind).await?;
            }
        }

        self.start_named(&inspected.id, &name).await?;
        self.find_test_restore(&plan.service).await?.ok_or_else(gone)
    }

    /// A service's test container, if there is one on this radiator.
    pub async fn find_test_restore(
        &self,
        service: &ServiceName,
    ) -> Result<Option<ContainerStatus>, EngineError> {
        let inspected = self.inspect_named(&self.test_container(service)).await?;
        Ok(inspected.map(|inspected| self.container_status(service.clone(), &inspected)))
    }

    /// The last lines of a test container's log.
    pub async fn test_restore_logs(
        &self,
        service: &ServiceName,
        lines: usize,
    ) -> Result<Vec<String>, EngineError> {
        self.last_lines(&self.test_container(service), lines).await
    }

    /// The last lines of the log of the container with that name.
    pub(super) async fn last_lines(&self, name: &str, lines: usize) -> Result<Vec<String>, EngineError> {
        let client = self.client().await?;
        let options = LogsOptionsBuilder::default().stdout(true).stderr(true).tail(&lines.to_string());
        let output = in_lines(client.logs(name, Some(options.build()))).collect::<Vec<_>>();
        let read = async { output.await.into_iter().collect::<Result<Vec<_>, _>>() };
        let output = self.call(&format!("read the log of {name}"), self.config.limits.query, read).await?;

        let line = |out: bollard::container::LogOutput| {
            self.masked(String::from_utf8_lossy(&out.into_bytes()).trim_end())
        };
        Ok(output.into_iter().map(line).filter(|line| !line.is_empty()).collect())
    }

    /// Removes all test containers of this home, running or not, including those that a killed daemon left. Returns how
    /// many there were.
    pub async fn remove_test_restores(&self) -> Result<usize, EngineError> {
        let containers = self.labelled(LABEL_TEST_RESTORE).await?;
        self.for_test_restores().remove_tested_apps().await?;
        for container in &containers {
            self.remove_named(&container.id, &format!("the test container {}", container.id), true).await?;
        }
        Ok(containers.len())
    }

    /// The same engine with new connections, for a caller that outlives the current runtime.
    pub fn with_new_connections(&self) -> Result<Self, EngineError> {
        Self::new((*self.config).clone())
    }

    pub(super) fn trial_labels(&self) -> HashMap<String, String> {
        HashMap::from([(LABEL_TEST_RESTORE.to_owned(), self.config.home.clone())])
    }

    fn trial_body(&self, plan: &ContainerSpec) -> Result<ContainerCreateBody, EngineError> {
        let mut body = body(plan, self.trial_labels(), &self.config)?;
        let host = body.host_config.get_or_insert_default();
        host.network_mode = Some(NO_NETWORK.into());
        host.cpu_shares = Some(CPU_SHARES);
        host.oom_score_adj = Some(OOM_SCORE);
        Ok(body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docker::container_spec::tests::plan;
    use crate::docker::{EngineConfig, LABEL_HOME, LABEL_SERVICE};

    fn engine(dir: &std::path::Path) -> Engine {
        let config = EngineConfig { socket: dir.join("none"), ..EngineConfig::new("maison", dir) };
        Engine::new(config).unwrap()
    }

    #[test]
    fn a_test_restore_runs_without_network_and_with_limits() {
        let dir = tempfile::tempdir().unwrap();
        let plan = ContainerSpec { memory_max_bytes: Some(64 << 20), ..plan() };
        let body = engine(dir.path()).trial_body(&plan).unwrap();
        let host = body.host_config.unwrap();
        assert_eq!(host.network_mode.as_deref(), Some("none"));
        assert_eq!(host.port_bindings, None);
        assert_eq!((host.memory, host.memory_swap), (Some(64 << 20), Some(64 << 20)));
        assert_eq!((host.cpu_shares, host.oom_score_adj), (Some(64), Some(1000)));
        assert_eq!(host.cap_drop, Some(vec!["ALL".to_owned()]));
        assert_eq!(body.image, Some(plan.image.reference()));
    }

    #[test]
    fn test_restores_are_not_found_among_services() {
        let dir = tempfile::tempdir().unwrap();
        let engine = engine(dir.path());
        let labels = engine.trial_body(&plan()).unwrap().labels.unwrap();
        assert_eq!(labels[LABEL_TEST_RESTORE], "maison");
        for of_services in [LABEL_HOME, LABEL_SERVICE] {
            assert!(!labels.contains_key(of_services), "{of_services}");
        }

        // Not even if a service or home has a similar name.
        for (home, service) in [("maison", "notes"), ("trial.maison", "notes"), ("trial", "maison.notes")] {
            let Ok(service) = ServiceName::new(service) else { continue };
            let config =
                EngineConfig { socket: dir.path().join("none"), ..EngineConfig::new(home, dir.path()) };
            let other = Engine::new(config).unwrap();
            assert_ne!(other.container(&service), engine.test_container(&plan().service));
        }
        assert!(engine.test_container(&plan().service).starts_with("thermidor-trial."));
    }

    #[tokio::test]
    async fn an_unreachable_engine_is_reported_during_a_test_restore() {
        let dir = tempfile::tempdir().unwrap();
        let gone = engine(dir.path()).remove_test_restores().await.unwrap_err();
        assert!(gone.is_temporary() && gone.to_string().contains("can't reach Docker"), "{gone}");
    }
}
