//! The Compose project of an app, in the container engine of this machine.

use super::arguments::runtime;
use super::processes::engine_socket;
use crate::paths::Paths;
use std::path::{Path, PathBuf};
use thermidor_model::spec::{AppSpec, Origin};
use thermidor_services::docker::compose_project::ComposeProject;
use thermidor_services::docker::{Engine, EngineConfig};
use tokio::runtime::Runtime;

/// The daemon's engine, unless Docker's own commands are told another one of this machine.
pub fn project_socket() -> PathBuf {
    let of_docker = std::env::var("DOCKER_HOST").ok().filter(|host| host.starts_with("unix://"));
    engine_socket(of_docker.or_else(|| std::env::var("THERMIDOR_DOCKER").ok()).as_deref())
}

pub struct ProjectEngine {
    pub runtime: Runtime,
    pub engine: Engine,
}

impl ProjectEngine {
    pub fn new(paths: &Paths) -> anyhow::Result<Self> {
        let config = EngineConfig { socket: project_socket(), ..EngineConfig::new("", &paths.data) };
        Ok(Self { runtime: runtime()?, engine: Engine::new(config)? })
    }

    /// `folder` has the app's Compose file.
    pub fn project(&self, app: &AppSpec, folder: Option<&Path>) -> anyhow::Result<ComposeProject> {
        let named = app.contents.values().filter_map(|content| match &content.origin {
            Origin::DockerVolume(name) => Some(name.clone()),
            _ => None,
        });
        Ok(self.runtime.block_on(self.engine.compose_project(&app.project, folder, named.collect()))?)
    }
}
