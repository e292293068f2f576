//! Checks that this radiator has the devices, paths, runtimes and graphics cards that an app needs.

use super::memory::EngineFacts;
use super::plan::AppPlan;
use crate::docker::{Engine, EngineError};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_model::host_needs::{host_paths, lack_words};
use thermidor_model::spec::{AppSpec, DeviceRequestSpec};

/// How long the engine's description of itself is believed.
const FACTS_KEPT: Duration = Duration::from_secs(60);

const NVIDIA_DRIVER: &str = "/proc/driver/nvidia/version";
/// Where the program may be with which Docker hands a card to a container.
const NVIDIA_HOOKS: [&str; 2] =
    ["/usr/bin/nvidia-container-runtime-hook", "/usr/local/bin/nvidia-container-runtime-hook"];
const AMD_DRIVER: &str = "/dev/kfd";

impl Engine {
    /// Fails with [`EngineError::Unfit`] if something is missing.
    pub async fn check_needs(&self, plan: &AppPlan) -> Result<(), EngineError> {
        let mut missing = self.missing_paths(plan).await?;
        for part in plan.parts.values() {
            let options = &part.spec.options;
            if options.runtime.is_none() && options.device_requests.is_empty() {
                continue;
            }
            let facts = self.facts().await?;
            let is_known = |name: &str| facts.runtimes.as_ref().is_some_and(|all| all.contains_key(name));
            // Docker does not list the runtimes that are programs of containerd.
            let runtime = options
                .runtime
                .as_ref()
                .filter(|name| !is_known(name) && !name.starts_with("io.containerd."));
            missing.extend(runtime.map(|name| format!("runtime {name}")));
            let cards = options.device_requests.iter().filter_map(|request| missing_card(request, &facts));
            missing.extend(cards.map(String::from));
        }
        missing.dedup();
        match missing.is_empty() {
            true => Ok(()),
            false => Err(EngineError::Unfit(lack_words(&missing))),
        }
    }

    /// A path may be on a file server that does not answer. Then one thread waits for it, and nothing else.
    async fn missing_paths(&self, plan: &AppPlan) -> Result<Vec<String>, EngineError> {
        let paths = needed_paths(plan);
        if paths.is_empty() {
            return Ok(Vec::new());
        }
        let app = self.container(&plan.service);
        let silent = EngineError::Unfit(format!("one of these paths does not answer: {}", paths.join(", ")));
        if self.apps.hung.lock().get(&app).is_some_and(|search| !search.is_finished()) {
            return Err(silent);
        }
        let mut search = tokio::task::spawn_blocking(move || {
            paths.into_iter().filter(|path| !Path::new(path).exists()).collect::<Vec<String>>()
        });
        match tokio::time::timeout(self.config.limits.ask, &mut search).await {
            Ok(missing) => missing.map_err(|_| silent),
            Err(_) => {
                self.apps.hung.lock().insert(app, search);
                Err(silent)
            }
        }
    }

    pub(super) async fn facts(&self) -> Result<Arc<EngineFacts>, EngineError> {
        let known = self.apps.facts.lock().clone();
        if let Some((_, facts)) = known.filter(|(asked, _)| asked.elapsed() < FACTS_KEPT) {
            return Ok(facts);
        }
        let is_podman = self.is_podman().await?;
        let said: EngineFacts = self.get("describe itself", "/info").await?;
        let facts = Arc::new(EngineFacts { is_podman, ..said });
        *self.apps.facts.lock() = Some((Instant::now(), facts.clone()));
        Ok(facts)
    }
}

fn needed_paths(plan: &AppPlan) -> Vec<String> {
    let parts = plan.parts.iter().map(|(name, part)| (name.clone(), part.spec.clone())).collect();
    let declared = AppSpec { parts, ..AppSpec::default() };
    host_paths(&declared).into_iter().map(String::from).collect()
}

fn missing_card(request: &DeviceRequestSpec, facts: &EngineFacts) -> Option<&'static str> {
    let exists = |path: &str| Path::new(path).exists();
    match request.driver.as_deref().unwrap_or_default() {
        // It would pass over the request without a word.
        _ if facts.is_podman => Some("Docker (Podman takes a graphics card only under `devices:`)"),
        "" | "amd" if exists(AMD_DRIVER) => None,
        "amd" => Some("AMD graphics card"),
        "" | "nvidia" if !exists(NVIDIA_DRIVER) => Some("NVIDIA graphics card with its driver"),
        "" | "nvidia" if !NVIDIA_HOOKS.into_iter().any(exists) => Some("package nvidia-container-toolkit"),
        _ => None,
    }
}
