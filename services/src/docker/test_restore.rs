//! Starts a service or an app for a restore test: on restored data, cut off from the network, beside the real one. Its
//! containers have their own names and labels and none of the labels by which services are found, so nothing adopts,
//! moves, probes or publishes them. They have no lease.

use super::logs_and_events::in_lines;
use super::{AppPlan, ContainerStatus, Engine, EngineError, LABEL_TEST_RESTORE, TRIAL_PREFIX};
use bollard::query_parameters::LogsOptionsBuilder;
use futures::StreamExt;
use std::collections::HashMap;
use thermidor_model::ServiceName;
use thermidor_model::telemetry::Readiness;
use thermidor_model::update::WHOLE_SERVICE;

/// A test holds no lease, so any epoch does.
pub const TEST_RESTORE_EPOCH: u64 = 1;
/// The CPU shares of a test. All other containers have 1024.
pub(super) const CPU_SHARES: i64 = 64;
/// The kernel kills this container first when memory is short.
pub(super) const OOM_SCORE: i64 = 1000;

impl Engine {
    /// The name of a service's test container; it differs from that of the service itself.
    pub fn test_container(&self, service: &ServiceName) -> String {
        format!("{TRIAL_PREFIX}.{}.{service}", self.config.home)
    }

    /// Returns a client for restore tests. It prepares, starts and finds them like real apps and services, which it
    /// does not see. Their plans come from [`AppPlan::for_test_restore`](super::AppPlan::for_test_restore).
    pub fn for_test_restores(&self) -> Self {
        Self { is_trial: true, epochs: self.epochs.of_test_restores(), ..self.clone() }
    }

    /// Starts a service without a network, and returns its container. The plan must name the test's folders.
    pub async fn start_test_restore(&self, plan: &AppPlan) -> Result<ContainerStatus, EngineError> {
        let engine = self.for_test_restores();
        let plan = plan.clone().for_test_restore();
        if let Readiness::Preparing(reason) = engine.try_prepare(&plan, std::future::ready(())).await? {
            return Err(EngineError::Unfit(reason));
        }
        Ok(engine.start_part(&plan, WHOLE_SERVICE, TEST_RESTORE_EPOCH).await?.main().clone())
    }

    /// A service's test container, if there is one on this radiator.
    pub async fn find_test_restore(
        &self,
        service: &ServiceName,
    ) -> Result<Option<ContainerStatus>, EngineError> {
        Ok(self.for_test_restores().find(service).await?.map(|found| found.main().clone()))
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
    fn test_restores_are_not_found_among_services() {
        let dir = tempfile::tempdir().unwrap();
        let engine = engine(dir.path());
        let labels = engine.for_test_restores().labels_of(&plan().service);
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
