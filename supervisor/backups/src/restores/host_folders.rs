//! Restores into an app's `host:` folders. Other programs may use these too, so a restore writes to one only if it is
//! named, or if it is empty after the loss of the home. A folder that it then leaves out is reported.

use super::Restores;
use super::find_snapshot::MissingPath;
use super::plan::RestorePlan;
use super::stages::{Place, places};
use crate::backups::own_folders_inside;
use std::io;
use std::path::Path;
use thermidor_backup::restore;
use thermidor_host::mountinfo;
use thermidor_model::backup_sources::{folder_name, path_on_radiator};
use thermidor_model::folder_observation::FolderObservation;
use thermidor_model::host_needs::{accept_hint, lack_message};
use thermidor_model::restore::{Restore, RestoreOptions, RestoreStage};
use thermidor_model::restore_impossible::{FolderObstacle, Impossible};
use thermidor_model::restore_result::Skipped;
use thermidor_model::spec::app_paths::{clean, overlap};
use thermidor_model::{ServiceName, State};
use thermidor_volume::host_path::inspect;

/// The folders that a request may concern.
pub(super) fn concerned_folders(
    state: &State,
    service: &ServiceName,
    options: &RestoreOptions,
) -> Vec<Place> {
    let folders = state.declared_service(service).into_iter().flat_map(|spec| spec.backed_up_folders());
    let all = folders.map(|folder| Place { volume: folder_name(folder), root: folder.into() });
    all.filter(|place| place.is_meant_by(options)).collect()
}

/// Whether another app's restore has this shared folder, which has room for only one. A restore that names the folder
/// comes first, then that of the first app.
fn is_taken_by_other(state: &State, service: &ServiceName, place: &Place) -> bool {
    let names_it = |restore: &Restore| restore.options.path.is_some() && place.is_meant_by(&restore.options);
    let is_named_here = state.restores.get(service).is_some_and(names_it);
    state.restores.iter().filter(|(other, _)| *other != service).any(|(other, restore)| {
        let concerns_it =
            concerned_folders(state, other, &restore.options).iter().any(|it| it.root == place.root);
        concerns_it && (names_it(restore) || (!is_named_here && other < service))
    })
}

/// Fails while the restore of an earlier app may still fill a folder that this one uses too. If this app started
/// first, it would find nothing there, and its first file would keep the other restore out.
pub(super) fn ensure_first_in_folders(state: &State, service: &ServiceName) -> anyhow::Result<()> {
    let own = concerned_folders(state, service, &RestoreOptions::default());
    for (other, restore) in state.restores.iter().filter(|(other, _)| *other < service) {
        let is_under_way = restore.stage.holds_service() || restore.stage == RestoreStage::Cleaning;
        let is_shared = |it: &Place| {
            own.iter().any(|own| own.root.starts_with(&it.root) || it.root.starts_with(&own.root))
        };
        let shared = concerned_folders(state, other, &restore.options).into_iter().find(is_shared);
        if let Some(place) = shared
            && is_under_way
        {
            anyhow::bail!("it goes on once {other} is restored, since both use {}", place.root.display());
        }
    }
    Ok(())
}

/// Returns why a folder can't be filled without being named, or `None` if it can.
fn skip_reason(root: &Path) -> io::Result<Option<Skipped>> {
    Ok(if !root.try_exists()? {
        Some(Skipped::Missing)
    } else if !root.is_dir() {
        Some(Skipped::SingleFile)
    } else if !mounts_below(root)?.is_empty() {
        Some(Skipped::InnerMount)
    } else {
        restore::has_data(root)?.then_some(Skipped::HasFiles)
    })
}

impl Restores {
    /// Returns the volumes and folders that a restore is to fill, and the folders that it should fill but can't.
    pub(super) async fn places_to_fill(
        &self,
        state: &State,
        service: &ServiceName,
        options: &RestoreOptions,
        plan: &RestorePlan,
    ) -> anyhow::Result<(Vec<Place>, Vec<(Place, Skipped)>)> {
        let stage = state.restores.get(service).map(|restore| restore.stage);
        let was_lost = stage == Some(RestoreStage::Filling { held: true });

        let mut all = places(&self.paths, state, service);
        let mut skipped = Vec::new();
        for place in concerned_folders(state, service, options) {
            if options.path.is_some() {
                self.ensure_restorable(state, service, options, &place).await?;
                all.push(place);
            } else if was_lost {
                let reason = if plan.paths.iter().all(|(volume, _)| *volume != place.volume) {
                    Some(Skipped::NotInBackup)
                } else if is_taken_by_other(state, service, &place) {
                    Some(Skipped::OtherRestore)
                } else {
                    place.run(skip_reason).await?
                };
                match reason {
                    Some(reason) => skipped.push((place, reason)),
                    None => all.push(place),
                }
            }
        }
        Ok((all, skipped))
    }

    /// The volumes of a service, and the folders in which a restore has files.
    pub(super) async fn places_in_use(
        &self,
        state: &State,
        service: &ServiceName,
        options: &RestoreOptions,
    ) -> anyhow::Result<Vec<Place>> {
        let mut all = places(&self.paths, state, service);
        for place in concerned_folders(state, service, options) {
            if !is_taken_by_other(state, service, &place) && place.run(restore::has_restore_entries).await? {
                all.push(place);
            }
        }
        Ok(all)
    }

    /// Returns the places in use, for a stage that puts files in use. It fails if a named folder has been unmounted
    /// since it was filled, or if the app has moved away from it.
    pub(super) async fn filled_places(
        &self,
        state: &State,
        service: &ServiceName,
        restore: &Restore,
    ) -> anyhow::Result<Vec<Place>> {
        let all = self.places_in_use(state, service, &restore.options).await?;
        let named = restore.options.path.as_deref().and_then(path_on_radiator);
        if let Some(path) = named
            && !all.iter().any(|place| place.is_meant_by(&restore.options))
        {
            anyhow::bail!(
                "the restored files of {path} are not on this radiator: mount the disk that has them"
            );
        }
        Ok(all)
    }

    async fn ensure_restorable(
        &self,
        state: &State,
        service: &ServiceName,
        options: &RestoreOptions,
        place: &Place,
    ) -> anyhow::Result<()> {
        let folder = place.root.display().to_string();
        let known = state.least_in_host_folders(service, self.node.id()).remove(&folder).flatten();
        // The folder may be empty, because its files may be what is missing.
        let least = FolderObservation { has_files: false, ..known.unwrap_or_default() };
        if let Some(lack) = place.run(inspect).await?.lack(&least, &folder) {
            anyhow::bail!("{}. {}", lack_message(&[lack]), accept_hint(service));
        }

        // Restored files get to their places by being renamed.
        let named = options.path.as_deref().map(clean).unwrap_or_default();
        let target = path_on_radiator(&named).unwrap_or_else(|| folder.clone());
        let inner_mounts = place.run(mounts_below).await?;
        let own_folders = own_folders_inside(state, service, &self.paths.data);

        let obstacle = if is_taken_by_other(state, service, place) {
            FolderObstacle::OtherRestore
        } else if !place.run(|root| Ok(root.is_dir())).await? {
            FolderObstacle::SingleFile
        } else if inner_mounts.iter().any(|point| overlap(point, &target)) {
            FolderObstacle::InnerMount
        } else if options.replace && own_folders.iter().any(|own| overlap(&clean(own), &named)) {
            FolderObstacle::OwnData
        } else {
            return Ok(());
        };
        Err(MissingPath::new(service, Impossible::HostFolder { folder, obstacle }).into())
    }
}

/// The mount points inside a folder, below the path by which it is given.
fn mounts_below(root: &Path) -> io::Result<Vec<String>> {
    let real = root.canonicalize()?;
    let inner = mountinfo::all()?.into_iter().filter(|mount| mount.point != real);
    Ok(inner
        .filter_map(|mount| Some(root.join(mount.point.strip_prefix(&real).ok()?).display().to_string()))
        .collect())
}
