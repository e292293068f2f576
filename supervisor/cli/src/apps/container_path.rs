//! Finds a path of an app's container in its volume, for `cp` and `restore`.

use crate::apps::data_copy::CopyConnection;
use crate::arguments::refused;
use std::path::Path;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_app_data::live::container_paths::{ContainerPathError, PartView, is_volume_path, rooted};
use thermidor_app_data::live::requests::UnexpectedResponse;
use thermidor_app_data::live_orders::{ImageVolumes, LiveOrder, LiveResponse};
use thermidor_host::paths::Paths;
use thermidor_model::spec::AppSpec;
use thermidor_model::spec::app_paths::clean;
use thermidor_model::{ServiceName, State};

/// How long to wait for a radiator that has the app's containers.
const RADIATOR_TIMEOUT: Duration = Duration::from_secs(10);

/// The folders at the root of an app's volume.
const VOLUME_ROOTS: [&str; 8] =
    ["folder", "outside", "paths", "volumes", "unnamed", "configs", "secrets", ".thermidor"];

/// Explains why a path was not found in the volume. `with_part` shows how the command takes a part with a path.
pub fn container_path_error(error: ContainerPathError, app: &ServiceName, with_part: &str) -> CommandError {
    refused(format!("{app}: {error}")).with_hint(match error {
        ContainerPathError::Outside { .. } => {
            "give one of these paths, or one below it; the image's own files, `host:` folders and a NAS are not in the volume".into()
        }
        _ => format!("name one of these parts: {with_part}"),
    })
}

pub fn part_view(
    paths: &Paths,
    name: &ServiceName,
    app: &AppSpec,
    part: Option<&str>,
    path: &Path,
) -> Result<PartView, ContainerPathError> {
    if app.is_folder {
        return PartView::containing(app, &ImageVolumes::new(), part, path);
    }

    let images = image_volumes(paths, name).unwrap_or_else(|e| {
        eprintln!(
            "warning: only the mounts in the Compose file are known, not the volumes of its images: {e:#}"
        );
        ImageVolumes::new()
    });
    PartView::containing(app, &images, part, path)
}

/// The volumes that an app's images declare.
pub fn image_volumes(paths: &Paths, name: &ServiceName) -> anyhow::Result<ImageVolumes> {
    match LiveOrder::ImageVolumes.send(&mut CopyConnection::waiting(paths, name, 0, RADIATOR_TIMEOUT), &[])? {
        LiveResponse::ImageVolumes(images) => Ok(images),
        _ => Err(UnexpectedResponse.into()),
    }
}

/// Returns the radiator's path that `path` stands for, if it is in a backed-up `host:` folder. `path` may also be
/// the radiator's path already.
fn in_host_folder(state: &State, name: &ServiceName, part: Option<&str>, path: &str) -> Option<String> {
    let service = state.declared_service(name)?;
    let as_given = part.is_none().then(|| path.to_owned());
    let mut meanings = as_given.into_iter().chain(service.host_path_behind(part, path));
    meanings.find(|path| service.host_path_in_backup(path).is_some())
}

/// Turns `/PATH` or `PART:/PATH` in a container of an app into a path from the root of its volume. A path that
/// starts at that root already is returned unchanged, and so is the argument for a service that is no app.
pub fn for_restore(
    paths: &Paths,
    state: &State,
    name: &ServiceName,
    typed: &str,
) -> Result<String, CommandError> {
    let (part, text) = match typed.split_once(':') {
        Some((part, path)) if !part.contains('/') => (Some(part), path),
        _ => (None, typed),
    };
    let is_plain = text.starts_with('/') && !text.split('/').any(|step| step == "..");
    let app = match state.declared_app(name) {
        Some(app) if is_plain => app,
        _ => return Ok(typed.into()),
    };

    if let Some(on_radiator) = in_host_folder(state, name, part, &clean(text)) {
        eprintln!("{on_radiator} is in a `host:` folder of {name}.");
        return Ok(on_radiator);
    }

    let path = rooted(text);
    if part.is_none() && is_volume_path(&path, app.contents.keys().chain(state.settled_contents(name).keys()))
    {
        return Ok(typed.into());
    }

    let with_hint = |e| container_path_error(e, name, &format!("PART:{text}"));
    let view = match part_view(paths, name, app, part, &path) {
        // A backup may have mounts that the volume has never had.
        Err(ContainerPathError::Outside { .. })
            if part.is_none() && VOLUME_ROOTS.iter().any(|root| path.starts_with(rooted(root))) =>
        {
            return Ok(typed.into());
        }
        view => view.map_err(with_hint)?,
    };
    let place = view.place(&path).map_err(with_hint)?;
    // Restoring a shared folder stops other apps too, and `--keep` and `--undo` would need the folder's name.
    if let Some(folder) = &view.shared_folder {
        return Err(refused(format!("{text} is in the shared folder {folder}, which has its own backups"))
            .with_hint(format!("run `thermidor restore {folder}` with the path /{}", place.display())));
    }

    for point in
        view.mounts_below(&path).filter(|point| !view.place(point).is_ok_and(|it| it.starts_with(&place)))
    {
        eprintln!("warning: {} is a mount of its own, and is not restored with {text}", point.display());
    }
    eprintln!("{text} is /{} in the volume of {name}.", place.display());
    Ok(format!("/{}", place.display()))
}
