//! A plain Compose service: the fields of the YAML, hardened.

use super::{RecipeError, ResolveInputs, binds};
use crate::docker::{CAPABILITIES, ContainerSpec, ImageSource, PIDS_MAX, Reach};
use std::collections::BTreeMap;
use thermidor_model::ServiceName;
use thermidor_model::spec::{BuildSpec, EnvValue, ServiceSpec};

pub(super) fn resolve(
    service: &ServiceName,
    spec: &ServiceSpec,
    inputs: &ResolveInputs<'_>,
) -> Result<ContainerSpec, RecipeError> {
    let image = match (&spec.build, &spec.image) {
        (Some(build), _) => built(service, service.to_string(), build, [&None, &None], inputs)?,
        (None, Some(reference)) => ImageSource::pull(reference),
        (None, None) => return Err(RecipeError::NoImage(service.clone())),
    };
    plan(service, spec, inputs, image)
}

/// The plan that the fields of the YAML give, with this image.
pub(super) fn plan(
    service: &ServiceName,
    spec: &ServiceSpec,
    inputs: &ResolveInputs<'_>,
    image: ImageSource,
) -> Result<ContainerSpec, RecipeError> {
    Ok(ContainerSpec {
        service: service.clone(),
        image,
        command: spec.command.clone(),
        entrypoint: spec.entrypoint.clone(),
        environment: revealed_all(&spec.environment, inputs)?,
        ports: super::ports(spec),
        mounts: binds(service, &spec.volumes, inputs)?,
        tmpfs: BTreeMap::new(),
        healthcheck: spec.healthcheck.clone(),
        user: spec.user.clone(),
        working_dir: spec.working_dir.clone(),
        init: spec.init,
        hostname: service.to_string(),
        memory_max_bytes: spec.memory_max_bytes,
        cpus_max: spec.cpus_max,
        pids_max: PIDS_MAX,
        capabilities: CAPABILITIES.map(String::from).to_vec(),
        // An arbitrary image may write anywhere; recipes know where theirs do.
        read_only_root: false,
        stop_grace_s: super::stop_grace_s(spec),
        reach: reach(spec),
    })
}

pub(super) fn reach(spec: &ServiceSpec) -> Reach {
    match (spec.own_network, spec.reaches_lan()) {
        (false, _) => Reach::Everything,
        (true, false) => Reach::Internet,
        (true, true) => Reach::Lan,
    }
}

/// Returns a value in clear text, decrypting it if it is a secret.
pub(super) fn revealed(value: &EnvValue, inputs: &ResolveInputs<'_>) -> Result<String, RecipeError> {
    match value {
        EnvValue::Plain(value) => Ok(value.clone()),
        EnvValue::Secret(secret) => {
            (inputs.secret)(secret).ok_or_else(|| RecipeError::NoSecret(secret.0.clone()))
        }
    }
}

pub(super) fn revealed_all(
    environment: &BTreeMap<String, EnvValue>,
    inputs: &ResolveInputs<'_>,
) -> Result<BTreeMap<String, String>, RecipeError> {
    environment.iter().map(|(name, value)| Ok((name.clone(), revealed(value, inputs)?))).collect()
}

/// The image of that name that is built for a service, up to a stage and for a platform if they are given.
pub(super) fn built(
    service: &ServiceName,
    name: String,
    build: &BuildSpec,
    [target, platform]: [&Option<String>; 2],
    inputs: &ResolveInputs<'_>,
) -> Result<ImageSource, RecipeError> {
    let hash = build.hash.as_ref().ok_or_else(|| RecipeError::NoContext(service.clone()))?;
    let context = (inputs.context)(hash).ok_or_else(|| RecipeError::NoContext(service.clone()))?;
    if blake3::hash(&context).to_hex().as_str() != hash {
        return Err(RecipeError::DamagedContext(service.clone()));
    }

    // Arguments and the chosen Dockerfile change the image as the context does.
    let mut hasher = blake3::Hasher::new();
    let args = build.args.iter().flat_map(|(name, value)| [name, value]);
    for part in [hash, &build.dockerfile].into_iter().chain(args) {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part.as_bytes());
    }
    if target.is_some() || platform.is_some() {
        hasher.update(serde_json::json!([target, platform]).to_string().as_bytes());
    }

    Ok(ImageSource::Build {
        name,
        hash: hasher.finalize().to_hex().to_string(),
        dockerfile: build.dockerfile.clone(),
        args: build.args.clone(),
        version: None,
        variant: crate::docker::ImageVariant { target: target.clone(), platform: platform.clone() },
        context,
    })
}
