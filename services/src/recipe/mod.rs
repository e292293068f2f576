//! Recipes: they turn a service's declaration and what this radiator offers into the plan of a container.

pub mod app;
pub mod boinc;
pub mod certificate;
mod compose;
mod config_files;
pub mod image_context;
pub mod jobs;
pub mod mail;
mod mail_config;
pub mod mail_filter;
pub mod mail_pages;
mod mail_people;
pub mod mail_routes;
pub mod publications;
pub mod vault;
pub mod web;
pub mod web_authority;
pub mod web_config;
pub mod worker;
pub mod yacy;

use crate::docker::{BindMount, ContainerSpec, ImageSource};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::path::PathBuf;
use thermidor_model::spec::{JOBS_DATA, MountSpec, PortSpec, RecipeSpec, SecretName, ServiceSpec};
use thermidor_model::{ServiceName, VolumeName};

/// Why a service's container cannot be planned.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecipeError {
    #[error("{service} mounts the shared folder {folder}, which is not in home.yaml")]
    NoSharedFolder { service: ServiceName, folder: ServiceName },
    #[error("{0} has neither `image`, `build` nor `recipe`")]
    NoImage(ServiceName),
    #[error(
        "this radiator does not have the build context of {0}: run `thermidor apply` from the folder that contains it"
    )]
    NoContext(ServiceName),
    #[error(
        "the build context of {0} is damaged: run `thermidor apply` again from the folder that contains it"
    )]
    DamagedContext(ServiceName),
    #[error("secret `{0}` is missing: run `thermidor secret set {0}`")]
    NoSecret(String),
    #[error("volume {volume} of {service} has no folder on this radiator")]
    NoVolume { service: ServiceName, volume: VolumeName },
    #[error("{service} needs a volume at {path}: add `volumes: [ \"{service}:{path}\" ]`")]
    NoVolumeAt { service: ServiceName, path: &'static str },
}

/// Where a volume is on this radiator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumePlace {
    /// The folder that is mounted into the container.
    pub folder: PathBuf,
    /// The mountpoint that must be mounted before a start: the folder or one above it; `None` for a local volume.
    pub mountpoint: Option<PathBuf>,
}

/// What this radiator provides for a service.
#[derive(Clone, Copy)]
pub struct ResolveInputs<'a> {
    pub volumes: &'a BTreeMap<VolumeName, VolumePlace>,
    /// The service's folder for files that the daemon writes and the container reads ([`mail::write_config`]). It must
    /// exist before the container is created.
    pub config: &'a std::path::Path,
    /// The service's folder for sockets between the daemon and the container. It must exist before the container is
    /// created.
    pub run: &'a std::path::Path,
    /// The path of this program, for containers that run it.
    pub program: &'a std::path::Path,
    /// Decrypts a secret.
    pub secret: &'a dyn Fn(&SecretName) -> Option<String>,
    /// Returns a packed build context by its hash.
    pub context: &'a dyn Fn(&str) -> Option<Bytes>,
}

/// Plans a service's container on this radiator.
pub fn resolve(
    service: &ServiceName,
    spec: &ServiceSpec,
    inputs: &ResolveInputs<'_>,
) -> Result<ContainerSpec, RecipeError> {
    match &spec.recipe {
        None => compose::resolve(service, spec, inputs),
        Some(RecipeSpec::Mail(_)) => mail::resolve(service, spec, inputs),
        Some(RecipeSpec::Yacy(settings)) => yacy::resolve(service, spec, settings, inputs),
        Some(RecipeSpec::Vault(_)) => vault::resolve(service, spec, inputs),
        Some(RecipeSpec::Web(_)) => web::resolve(service, spec, inputs),
        Some(RecipeSpec::Jobs) => {
            require_volume_at(service, spec, JOBS_DATA)?;
            let source = spec.image.as_deref().map_or_else(jobs::jobs_image, ImageSource::pull);
            let plan = compose::plan(service, spec, inputs, source)?;
            Ok(jobs::complete(plan, inputs.config))
        }
    }
}

/// The ports that a service publishes: its own, else its recipe's. They lead to the container's ports for PROXY headers
/// if the recipe has those. The ingress uses this list.
pub fn ports(spec: &ServiceSpec) -> Vec<PortSpec> {
    match &spec.recipe {
        None | Some(RecipeSpec::Web(_) | RecipeSpec::Jobs) => spec.ports.clone(),
        Some(RecipeSpec::Mail(_)) => mail::ports(&spec.ports),
        Some(RecipeSpec::Yacy(_)) => yacy::ports(spec),
        Some(RecipeSpec::Vault(_)) => vault::ports(&spec.ports),
    }
}

/// How long a planned stop may take: as long as declared, but at least what the recipe needs.
pub fn stop_grace_s(spec: &ServiceSpec) -> u64 {
    match &spec.recipe {
        Some(RecipeSpec::Yacy(_)) => spec.stop_grace_s.max(yacy::STOP_GRACE_S),
        _ => spec.stop_grace_s,
    }
}

/// The declared volumes as bind mounts of this radiator's folders.
fn binds(
    service: &ServiceName,
    mounts: &[MountSpec],
    inputs: &ResolveInputs<'_>,
) -> Result<Vec<BindMount>, RecipeError> {
    let bind = |mount: &MountSpec| {
        let place = inputs.volumes.get(&mount.volume).ok_or_else(|| RecipeError::NoVolume {
            service: service.clone(),
            volume: mount.volume.clone(),
        })?;
        Ok(BindMount {
            host: place.folder.clone(),
            subpath: mount.subpath.clone(),
            path: mount.path.clone(),
            read_only: mount.read_only,
            mountpoint: place.mountpoint.clone(),
            seed: !mount.read_only,
        })
    };
    mounts.iter().map(bind).collect()
}

/// Refuses a declaration without the recipe's volume: its data would be lost with the container.
fn require_volume_at(
    service: &ServiceName,
    spec: &ServiceSpec,
    path: &'static str,
) -> Result<(), RecipeError> {
    if spec.volumes.iter().any(|mount| mount.path.trim_end_matches('/') == path && !mount.read_only) {
        return Ok(());
    }
    Err(RecipeError::NoVolumeAt { service: service.clone(), path })
}

#[cfg(test)]
mod tests;
