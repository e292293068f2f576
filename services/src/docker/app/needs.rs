//! Checks that this radiator has the devices, paths, runtimes and graphics cards that an app needs.

use super::memory::{EngineFacts, HungSearch};
use super::plan::AppPlan;
use crate::docker::{Engine, EngineError};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_host::mountinfo::{MountEntry, visible_mount};
use thermidor_model::ServiceName;
use thermidor_model::folder_observation::FolderObservation;
use thermidor_model::host_needs::host_paths;
use thermidor_model::spec::{AppSpec, DeviceRequestSpec, MountSource};
use thermidor_volume::host_path::inspect;

/// How long the engine's description of itself is cached.
const FACTS_AGE_MAX: Duration = Duration::from_secs(60);

const NVIDIA_DRIVER: &str = "/proc/driver/nvidia/version";
/// The possible paths of the program with which Docker hands a card to a container.
const NVIDIA_HOOKS: [&str; 2] =
    ["/usr/bin/nvidia-container-runtime-hook", "/usr/local/bin/nvidia-container-runtime-hook"];
const AMD_DRIVER: &str = "/dev/kfd";

impl Engine {
    /// Fails with [`EngineError::Lacks`] if something is missing.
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
            if let Some(name) = &options.runtime
                && !is_known(name)
                && !name.starts_with("io.containerd.")
            {
                missing.push(format!("runtime {name}"));
            }
            let cards = options.device_requests.iter().filter_map(|request| missing_card(request, &facts));
            missing.extend(cards.map(String::from));
        }

        require_nothing_missing(plan, missing)
    }

    /// Fails unless the folders under `host:` that a part mounts are what the home knows. The engine looks a path up
    /// again at each start, even while the other parts run.
    pub(super) async fn check_folders_of(&self, plan: &AppPlan, part: &str) -> Result<(), EngineError> {
        let mounts = || plan.any_part(part).into_iter().flat_map(|part| &part.spec.mounts);
        let is_mounted = |folder: &str| {
            mounts().any(|mount| matches!(&mount.source, MountSource::Host { path, .. } if path == folder))
        };
        let lacks = self.lacks_in_folders(plan, is_mounted).await?;
        require_nothing_missing(plan, lacks)
    }

    async fn missing_paths(&self, plan: &AppPlan) -> Result<Vec<String>, EngineError> {
        let found = self.search(&plan.service, needed_paths(plan), Path::exists).await?;
        let lacks = self.lacks_in_folders(plan, |path| found.get(path) == Some(&true)).await?;
        Ok(found.into_iter().filter(|(_, exists)| !exists).map(|(path, _)| path).chain(lacks).collect())
    }

    /// Returns what this radiator lacks in the folders that the home knows and `is_chosen` selects.
    async fn lacks_in_folders(
        &self,
        plan: &AppPlan,
        is_chosen: impl Fn(&str) -> bool,
    ) -> Result<Vec<String>, EngineError> {
        let chosen = plan.host_folders.iter().filter(|(path, least)| least.is_some() && is_chosen(path));
        let paths: Vec<String> = chosen.map(|(path, _)| path.clone()).collect();
        let summaries = self.inspect_folders(&plan.service, paths).await?;
        let lacks = summaries.into_iter().filter_map(|(path, summary)| match summary {
            Some(summary) => summary.lack(plan.host_folders.get(&path)?.as_ref()?, &path),
            None => Some(format!("readable {path}")),
        });
        Ok(lacks.collect())
    }

    /// Summarises what is in folders of an app on this radiator. A path that is missing or can't be read has `None`.
    pub async fn inspect_folders(
        &self,
        app: &ServiceName,
        paths: Vec<String>,
    ) -> Result<BTreeMap<String, Option<FolderObservation>>, EngineError> {
        self.search(app, paths, |path| inspect(path).ok()).await
    }

    /// Finds the mounts that contain these folders of an app. A folder whose mount is unknown has `None`.
    pub async fn mounts_of_folders(
        &self,
        app: &ServiceName,
        paths: Vec<String>,
    ) -> Result<BTreeMap<String, Option<MountEntry>>, EngineError> {
        self.search(app, paths, |path| visible_mount(path).ok().flatten()).await
    }

    /// Applies `find` to each path, with a timeout. A path may be on a file server that does not respond. Then one
    /// thread waits for it, and nothing else does.
    async fn search<T: Send + 'static>(
        &self,
        app: &ServiceName,
        paths: Vec<String>,
        find: fn(&Path) -> T,
    ) -> Result<BTreeMap<String, T>, EngineError> {
        if paths.is_empty() {
            return Ok(BTreeMap::new());
        }

        let app = self.container(app);
        let no_response =
            EngineError::Unfit(format!("one of these paths does not answer: {}", paths.join(", ")));
        if self.apps.hung.lock().get(&app).is_some_and(HungSearch::is_still_hung) {
            return Err(no_response);
        }

        let searched = paths.clone();
        let mut search = tokio::task::spawn_blocking(move || {
            paths.iter().map(|path| (path.clone(), find(Path::new(path)))).collect::<BTreeMap<String, T>>()
        });
        match tokio::time::timeout(self.config.limits.query, &mut search).await {
            Ok(found) => found.map_err(|_| no_response),
            Err(_) => {
                self.apps.hung.lock().insert(app, HungSearch::new(search.abort_handle(), searched));
                Err(no_response)
            }
        }
    }

    pub(in crate::docker) async fn facts(&self) -> Result<Arc<EngineFacts>, EngineError> {
        let cached = self.apps.facts.lock().clone();
        if let Some((_, facts)) = cached.filter(|(fetched_at, _)| fetched_at.elapsed() < FACTS_AGE_MAX) {
            return Ok(facts);
        }

        let is_podman = self.is_podman().await?;
        let reported: EngineFacts = self.get("describe itself", "/info").await?;
        let facts = Arc::new(EngineFacts { is_podman, ..reported });
        *self.apps.facts.lock() = Some((Instant::now(), facts.clone()));
        Ok(facts)
    }
}

fn require_nothing_missing(plan: &AppPlan, mut missing: Vec<String>) -> Result<(), EngineError> {
    missing.dedup();
    if !missing.is_empty() {
        return Err(EngineError::Lacks(missing));
    }
    match unknown_folder(plan) {
        Some(reason) => Err(EngineError::Unfit(reason)),
        None => Ok(()),
    }
}

/// Why an app waits although its paths exist.
pub(super) fn unknown_folder(plan: &AppPlan) -> Option<String> {
    let (path, _) = plan.host_folders.iter().find(|(_, least)| least.is_none())?;
    Some(format!("the radiators are comparing what they have at {path}"))
}

fn needed_paths(plan: &AppPlan) -> Vec<String> {
    let parts = plan.parts.iter().map(|(name, part)| (name.clone(), part.spec.clone())).collect();
    let declared = AppSpec { parts, ..AppSpec::default() };
    host_paths(&declared).into_iter().map(String::from).collect()
}

fn missing_card(request: &DeviceRequestSpec, facts: &EngineFacts) -> Option<&'static str> {
    let exists = |path: &str| Path::new(path).exists();
    match request.driver.as_deref().unwrap_or_default() {
        // Podman would silently ignore the request.
        _ if facts.is_podman => Some("Docker (Podman takes a graphics card only under `devices:`)"),
        "" | "amd" if exists(AMD_DRIVER) => None,
        "amd" => Some("AMD graphics card"),
        "" | "nvidia" if !exists(NVIDIA_DRIVER) => Some("NVIDIA graphics card with its driver"),
        "" | "nvidia" if !NVIDIA_HOOKS.into_iter().any(exists) => Some("package nvidia-container-toolkit"),
        _ => None,
    }
}
