//! Turns an app's declaration into an [`AppPlan`]. Each part (a service of its Compose file) gets a container as
//! Compose would create it, which mounts folders of the app's one volume.

use super::compose::{built, reach, revealed, revealed_all};
use super::{RecipeError, ResolveInputs, VolumePlace};
use crate::docker::compose_project::ComposeNames;
use crate::docker::{AppPlan, BindMount, ContainerSpec, ImageSource, PartPlan};
use std::collections::BTreeMap;
use thermidor_model::ServiceName;
use thermidor_model::spec::{AppSpec, Arrival, MountSource, Origin, PartMount, PartSpec, ServiceSpec};

/// The limit of processes and threads of a part that declares none. A database may have thousands.
const PART_PIDS_MAX: i64 = 32_768;

/// The longest label of a host name.
const HOSTNAME_LEN_MAX: usize = 63;

/// Plans an app on this radiator. `version` gives the version that the home runs, by part and [`ImageSource::name`].
pub fn resolve(
    service: &ServiceName,
    spec: &ServiceSpec,
    app: &AppSpec,
    inputs: &ResolveInputs<'_>,
    version: &dyn Fn(&str, &str) -> Option<String>,
) -> Result<AppPlan, RecipeError> {
    let no_volume = || RecipeError::NoVolumeAt { service: service.clone(), path: "/" };
    let volume = &spec.volumes.first().ok_or_else(no_volume)?.volume;
    let no_place = || RecipeError::NoVolume { service: service.clone(), volume: volume.clone() };
    let place = inputs.volumes.get(volume).ok_or_else(no_place)?;

    let mut parts = BTreeMap::new();
    let mut on_demand = BTreeMap::new();
    for (name, part) in app.parts.iter().chain(&app.on_demand) {
        let is_active = app.parts.contains_key(name);
        // A part that runs only on demand takes its image from a regular part that has the same one, so that a command
        // does not migrate the data with a newer version than the app runs.
        let owner = if is_active { name } else { app.part_with_image_of(part).unwrap_or(name) };
        let image = image(service, app, owner, app.parts.get(owner).unwrap_or(part), inputs)?;
        let agreed = version(owner, &image.name());

        let options = &part.options;
        let container = ContainerSpec {
            service: service.clone(),
            image: image.at_version(agreed),
            command: part.command.clone(),
            entrypoint: part.entrypoint.clone(),
            environment: revealed_all(&part.environment, inputs)?,
            ports: Vec::new(),
            mounts: [binds(app, part, place), shared_binds(service, part, inputs)?].concat(),
            tmpfs: options.tmpfs.clone(),
            healthcheck: part.healthcheck.clone(),
            user: options.user.clone(),
            working_dir: options.working_dir.clone(),
            init: options.init,
            hostname: options.hostname.clone().unwrap_or_else(|| plain_name(name)),
            memory_max_bytes: options.memory_max_bytes,
            cpus_max: options.cpus_max,
            pids_max: options.pids_limit.unwrap_or(PART_PIDS_MAX),
            capabilities: options.cap_add.clone(),
            read_only_root: options.read_only,
            stop_grace_s: part.stop_grace_s,
            reach: reach(spec),
        };

        let settings = settings_hash(app, part, inputs)?;
        let planned = if is_active { &mut parts } else { &mut on_demand };
        planned.insert(name.clone(), PartPlan { container, spec: part.clone(), settings, is_service: false });
    }

    let files = app.contents.iter().filter(|(_, content)| content.arrival.is_file());
    Ok(AppPlan {
        service: service.clone(),
        parts,
        on_demand,
        project: None,
        compose_names: ComposeNames::of(app),
        networks: app.networks.clone(),
        volume: Some(place.clone()),
        trusted_roots: None,
        files: files.map(|(at, _)| at.clone()).collect(),
        host_folders: BTreeMap::new(),
        sync_writes: app.sync_writes,
    })
}

fn image(
    service: &ServiceName,
    app: &AppSpec,
    name: &str,
    part: &PartSpec,
    inputs: &ResolveInputs<'_>,
) -> Result<ImageSource, RecipeError> {
    // With `build:`, `image:` names the result, which other parts may use.
    let whole_name = |part: &PartSpec| part.image.as_ref().map(|image| ImageSource::pull(image).reference());
    let wanted = whole_name(part);
    let others = app.parts.iter().filter(|(_, other)| wanted.is_some() && whole_name(other) == wanted);
    let mut candidates =
        std::iter::once((name, part)).chain(others.map(|(name, part)| (name.as_str(), part)));
    let builder = candidates.find_map(|(name, part)| Some((name, part, part.build.as_ref()?)));

    match (builder, &part.image) {
        (Some((name, builder, build)), _) => {
            let variant = [&builder.build_target, &builder.options.platform];
            built(service, format!("{service}.{}", plain_name(name)), build, variant, inputs)
        }
        (None, Some(reference)) => Ok(ImageSource::Pull {
            reference: reference.clone(),
            version: None,
            platform: part.options.platform.clone(),
        }),
        (None, None) => Err(RecipeError::NoImage(service.clone())),
    }
}

/// A part's name as it is valid for a host and in the name of an image.
fn plain_name(part: &str) -> String {
    let words: Vec<&str> =
        part.split(|c: char| !c.is_ascii_alphanumeric()).filter(|w| !w.is_empty()).collect();
    let mut name = words.join("-").to_ascii_lowercase();
    name.truncate(HOSTNAME_LEN_MAX);
    match name.trim_end_matches('-') {
        "" => "part".to_owned(),
        name => name.to_owned(),
    }
}

fn bind(place: &VolumePlace, at: &str, mount: &PartMount) -> BindMount {
    BindMount {
        subpath: Some(at.to_owned()),
        mountpoint: place.mountpoint.clone(),
        ..BindMount::plain(&place.folder, &mount.path, mount.read_only)
    }
}

fn binds(app: &AppSpec, part: &PartSpec, place: &VolumePlace) -> Vec<BindMount> {
    let binds = part.mounts.iter().filter_map(|mount| {
        let MountSource::Volume { at, seed } = &mount.source else { return None };
        let is_file = app.contents.get(at).is_some_and(|content| content.arrival.is_file());
        Some(BindMount { seed: *seed && !is_file, ..bind(place, at, mount) })
    });
    binds.collect()
}

/// The mounts of a part's shared folders. Nothing of an image is copied into a shared folder.
fn shared_binds(
    service: &ServiceName,
    part: &PartSpec,
    inputs: &ResolveInputs<'_>,
) -> Result<Vec<BindMount>, RecipeError> {
    let mut binds = Vec::new();
    for mount in &part.mounts {
        let MountSource::Shared { folder, at } = &mount.source else { continue };
        let missing = || RecipeError::NoSharedFolder { service: service.clone(), folder: folder.clone() };
        let place = inputs.volumes.get(folder.as_str()).ok_or_else(missing)?;
        binds.push(bind(place, at, mount));
    }
    Ok(binds)
}

/// A hash that changes with the files that come with `apply`, if the part mounts any, and with the texts that it
/// mounts.
fn settings_hash(app: &AppSpec, part: &PartSpec, inputs: &ResolveInputs<'_>) -> Result<String, RecipeError> {
    let mut hasher = blake3::Hasher::new();
    for mount in &part.mounts {
        let MountSource::Volume { at, .. } = &mount.source else { continue };
        let Some(content) = app.contents.get(at) else { continue };
        let text = match (&content.origin, content.arrival) {
            (Origin::Text(text), _) => revealed(text, inputs)?,
            (_, Arrival::File | Arrival::SettingsFolder) => app.files_hash.clone().unwrap_or_default(),
            _ => continue,
        };
        hasher.update(blake3::hash(text.as_bytes()).as_bytes());
    }
    Ok(hasher.finalize().to_hex().to_string())
}
