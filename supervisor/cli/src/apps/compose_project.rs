//! The Compose project of an app, in the container engine of this machine.

use crate::arguments::runtime;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use thermidor_host::paths::Paths;
use thermidor_model::spec::{AppSpec, Origin, PartName};
use thermidor_services::docker::compose_project::{ComposeProject, RanImage};
use thermidor_services::docker::{Engine, EngineConfig, ImageSource, usual_socket};
use tokio::runtime::Runtime;

/// Returns the socket of the daemon's engine, unless `DOCKER_HOST` names another engine of this machine.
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

    /// Inspects the app's Compose project. `folder` is the folder of its Compose file.
    pub fn project(&self, app: &AppSpec, folder: Option<&Path>) -> anyhow::Result<ComposeProject> {
        let named = app.contents.values().filter_map(|content| match &content.origin {
            Origin::DockerVolume(name) => Some(name.clone()),
            _ => None,
        });
        Ok(self.runtime.block_on(self.engine.compose_project(&app.project, folder, named.collect()))?)
    }

    /// Returns the image that each part has run, as far as Docker knows.
    pub fn ran_images(
        &self,
        app: &AppSpec,
        project: &ComposeProject,
    ) -> anyhow::Result<BTreeMap<PartName, RanImage>> {
        let mut ran_by_part = BTreeMap::new();
        for (name, part) in &app.parts {
            let of_part = project.containers.iter().filter(|it| it.part.as_ref() == Some(name));
            let container = of_part.max_by_key(|it| it.is_running);
            let declared = app.pulled_image(name).map(|image| ImageSource::Pull {
                reference: image.to_owned(),
                version: None,
                platform: part.options.platform.clone(),
            });

            let ran = self.runtime.block_on(self.engine.ran_image(container, declared.as_ref()))?;
            if let Some(ran) = ran {
                ran_by_part.insert(name.clone(), ran);
            }
        }
        Ok(ran_by_part)
    }
}

/// The container engine's socket: the given one, or the default.
pub fn engine_socket(named: Option<&str>) -> PathBuf {
    named.map_or_else(usual_socket, |named| PathBuf::from(named.trim_start_matches("unix://")))
}
