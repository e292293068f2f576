//! A part's `logging:`. A missing driver or a log server that is down must not keep an app from running, least of all
//! in a failover, so the part then gets the usual local log.

use super::label::FoundPart;
use super::request::NewPart;
use crate::docker::{Engine, EngineError};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use thermidor_model::ServiceName;
use thermidor_model::spec::LogDriver;

/// The label whose value is [`IN_USE`] or [`SUSPENDED`]. It is missing if the part has no driver that the engine
/// accepts.
const LABEL_LOG_DRIVER: &str = "thermidor.log-driver";
const IN_USE: &str = "in-use";
const SUSPENDED: &str = "suspended";

/// How long after a failed start a driver is not tried again.
const SUSPENSION: Duration = Duration::from_secs(600);

impl Engine {
    /// Sends the request that creates a part's container, with its log driver if that can be used.
    pub(super) async fn create_with_log_driver(
        &self,
        new: &NewPart<'_>,
        what: &str,
        path: &str,
        mut body: Value,
    ) -> Result<Value, EngineError> {
        let Some(logging) = &new.part.spec.options.logging else { return self.post(what, path, &body).await };

        let service = &new.plan.service;
        if self.facts().await?.is_podman {
            tracing::warn!(%service, part = new.name, "its log stays local: `logging:` needs Docker");
        } else if self.is_log_driver_suspended(service, new.name) {
            body["Labels"][LABEL_LOG_DRIVER] = json!(SUSPENDED);
        } else {
            let mut with_driver = body.clone();
            with_driver["Labels"][LABEL_LOG_DRIVER] = json!(IN_USE);
            with_driver["HostConfig"]["LogConfig"] = log_config(logging);
            match self.post::<Value>(what, path, &with_driver).await {
                Err(e @ EngineError::Refused { .. }) => {
                    tracing::warn!(%service, part = new.name, "trying without its log driver: {e}");
                }
                result => return result,
            }
        }

        self.post(what, path, &body).await
    }

    /// Suspends the log driver of a part that the engine has refused to start. No error code tells whether the driver
    /// was the cause.
    pub(super) fn suspend_log_driver(&self, service: &ServiceName, part: &FoundPart) {
        if part.inspected.label(LABEL_LOG_DRIVER).is_some_and(|state| state == IN_USE) {
            tracing::warn!(%service, part = %part.name, "it did not start: trying without its log driver");
            self.apps
                .failed_log_drivers
                .lock()
                .insert(self.part_container(service, &part.name), Instant::now());
        }
    }

    fn is_log_driver_suspended(&self, service: &ServiceName, part: &str) -> bool {
        let failed = self.apps.failed_log_drivers.lock();
        failed.get(&self.part_container(service, part)).is_some_and(|at| at.elapsed() < SUSPENSION)
    }

    /// Whether a part must be created again, to lose its driver or to get it back. No app is stopped to get it back.
    pub(super) fn has_wrong_log_driver(
        &self,
        service: &ServiceName,
        part: &FoundPart,
        all: &[FoundPart],
    ) -> bool {
        let is_suspended = || self.is_log_driver_suspended(service, &part.name);
        match part.inspected.label(LABEL_LOG_DRIVER).map(String::as_str) {
            Some(IN_USE) => !part.inspected.state.running && is_suspended(),
            Some(SUSPENDED) => !all.iter().any(|other| other.inspected.state.running) && !is_suspended(),
            _ => false,
        }
    }
}

fn log_config(logging: &LogDriver) -> Value {
    let mut options = logging.options.clone();
    // `thermidor logs` reads the engine's local cache.
    options.remove("cache-disabled");
    // A slow server would otherwise block the part's output.
    options.entry("mode".into()).or_insert_with(|| "non-blocking".into());
    // The server is often another part, which may not listen yet.
    if logging.driver == "fluentd" && !options.contains_key("fluentd-async-connect") {
        options.entry("fluentd-async".into()).or_insert_with(|| "true".into());
    }
    json!({ "Type": logging.driver, "Config": options })
}
