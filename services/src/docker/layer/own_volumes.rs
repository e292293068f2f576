//! The volumes that the engine creates for the `VOLUME`s of a service's image, if nothing is mounted there. A container
//! has them if it is from version 0.2.0, or if the home could not give it its unnamed volume yet. Their files are set
//! aside with the container, and carried into the volume that its successor has there: one of the home, or again one of
//! the engine.

use super::set_aside::{FILES, SetAside, discard};
use super::tree::{LayerEntry, Transfer, can_link, ensure_room, entries_below, inside, place_tree};
use crate::docker::epoch_file::file_error;
use crate::docker::inspect::Inspected;
use crate::docker::{Engine, EngineError};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use thermidor_host::durable_file::{make_dir, remove_dir_if_there};
use thermidor_host::threads::blocking;
use thermidor_model::ServiceName;
use thermidor_model::layer::{LayerRules, examples_of};

/// A file system has one inode for this many bytes, so no entry counts for less.
const ENTRY_MIN_BYTES: u64 = 16 << 10;

/// A volume that the engine has created for a `VOLUME` of a container's image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnVolume {
    /// Where the engine keeps its files.
    pub source: PathBuf,
    /// Where it is mounted in the container.
    pub path: String,
}

impl OwnVolume {
    /// Whether its files count as the service's data.
    pub fn is_kept(&self, rules: &LayerRules) -> bool {
        !rules.is_disposable(Path::new(&self.path))
    }

    fn entries(&self) -> io::Result<Vec<LayerEntry>> {
        entries_below(&self.source, Path::new("/"), &|_| true)
    }

    /// How many bytes a copy of it takes in a volume. Blocks.
    pub fn size_of_copy(&self) -> io::Result<u64> {
        Ok(self.entries()?.iter().map(|entry| entry.metadata.len().max(ENTRY_MIN_BYTES)).sum())
    }
}

impl Engine {
    /// Saves what the container of a service has in its own volumes. If that fails, the container must stay.
    pub(in crate::docker) async fn set_own_volumes_aside(
        &self,
        service: &ServiceName,
        container: &Inspected,
        epoch: u64,
    ) -> Result<(), EngineError> {
        let rules = (self.layer_rules)(service);
        let mut volumes = container.own_volumes();
        volumes.retain(|own| own.is_kept(&rules));
        let is_unused = volumes.is_empty() && container.started_at().is_none();
        if self.is_trial || container.part().is_some() || is_unused {
            return Ok(());
        }

        // A container may run again after a removal that has failed, so the name is that of one run.
        let run =
            container.started_at().and_then(|at| at.parse::<jiff::Timestamp>().ok()).unwrap_or_default();
        let name = format!("{service}-{epoch}-{:.12}-volumes-{}", container.id, run.as_second());
        let of_service = self.set_aside_folder().join(service.as_str());
        let folder = of_service.join(name);
        let id = container.id.clone();
        let aside = SetAside::new(folder.clone(), service.clone(), epoch);
        let layer_lock = self.lock_layer(&container.id).await;
        // The lock goes with the work, which goes on if the caller gives up.
        blocking(move || {
            let _layer_lock = layer_lock;
            let failed = |e| file_error("set files aside in", &folder, e);
            // An earlier attempt may have got as far as the removal.
            if SetAside::read(&folder).map_err(failed)?.is_none() {
                remove_dir_if_there(&folder).map_err(failed)?;
                save(aside, &volumes).inspect_err(|_| discard(&folder)).map_err(failed)?;
            }
            dismiss_handed_on(&of_service, &id).map_err(failed)
        })
        .await
    }

    /// Fills the own volumes of a service's container that has never started from those of its predecessor.
    pub(in crate::docker) async fn hand_own_volumes_on(
        &self,
        service: &ServiceName,
        id: &str,
    ) -> Result<(), EngineError> {
        let rules = (self.layer_rules)(service);
        if self.is_trial || !rules.keeps(Path::new("/")) {
            return Ok(());
        }

        let folder = self.set_aside_folder().join(service.as_str());
        let read = folder.clone();
        let mut waiting =
            blocking(move || SetAside::all_in(&read)).await.map_err(|e| file_error("read", &folder, e))?;
        waiting.retain(|aside| {
            aside.awaits_start && aside.is_of_volumes() && aside.handed_to.as_deref() != Some(id)
        });
        if waiting.is_empty() {
            return Ok(());
        }

        let container = self.inspect_alone(id).await?.filter(|container| container.started_at().is_none());
        let mut volumes = container.map(|container| container.engine_volumes()).unwrap_or_default();
        volumes.retain(|own| own.is_kept(&rules));
        let id = id.to_owned();
        let layer_lock = self.lock_layer(&id).await;
        let handed_on = blocking(move || {
            let _layer_lock = layer_lock;
            waiting.into_iter().try_for_each(|aside| {
                // If the service has run elsewhere since, only a person knows whether the files are still wanted.
                let volumes = if aside.epoch >= rules.outdated_before { volumes.as_slice() } else { &[] };
                hand_on(aside, volumes, &id)
            })
        });
        handed_on.await.map_err(|e| file_error("fill a new volume from", &folder, e))
    }
}

fn save(mut aside: SetAside, volumes: &[OwnVolume]) -> io::Result<()> {
    let copy = aside.folder.join(FILES);
    for volume in volumes {
        let entries = volume.entries()?;
        let files: Vec<PathBuf> =
            entries.iter().filter(|entry| entry.metadata.is_file()).map(|entry| entry.path.clone()).collect();
        let Some(first) = files.first() else { continue };

        make_dir(&copy)?;
        if !can_link(&inside(&volume.source, first), &aside.folder)? {
            ensure_room(&copy, entries.iter().map(|entry| entry.metadata.len()))?;
        }
        let top = Path::new(&volume.path);
        place_tree(&volume.source, &entries, &copy, &inside(Path::new(""), top), Transfer::Link)?;

        let in_container: Vec<PathBuf> = files.iter().map(|file| inside(top, file)).collect();
        aside.data.extend(examples_of(in_container.iter().map(PathBuf::as_path)));
        aside.volumes.insert(volume.path.clone());
    }
    if aside.volumes.is_empty() {
        return Ok(());
    }

    rustix::fs::syncfs(File::open(&copy)?)?;
    aside.awaits_start = true;
    aside.write()
}

/// Replaces the image's files in the volumes of a new container with those that were set aside at their paths.
fn hand_on(mut aside: SetAside, volumes: &[OwnVolume], id: &str) -> io::Result<()> {
    aside.handed_to = None;
    aside.handed_on.clear();
    for volume in volumes {
        let from = aside.path_of(&volume.path);
        if !aside.volumes.contains(&volume.path) || !from.is_dir() {
            continue;
        }

        remove_dir_if_there(&volume.source)?;
        fs::create_dir(&volume.source)?;
        let entries = entries_below(&from, Path::new("/"), &|_| true)?;
        place_tree(&from, &entries, &volume.source, Path::new(""), Transfer::Link)?;
        rustix::fs::syncfs(File::open(&volume.source)?)?;
        aside.handed_to = Some(id.to_owned());
        aside.handed_on.insert(volume.path.clone());
    }
    aside.write()
}

/// Lets the copies expire that a container was filled from, once its own newer files are set aside.
fn dismiss_handed_on(of_service: &Path, id: &str) -> io::Result<()> {
    for mut aside in SetAside::all_in(of_service)? {
        if aside.handed_to.as_deref() == Some(id) {
            for folder in std::mem::take(&mut aside.handed_on) {
                aside.data.retain(|file| !Path::new(file).starts_with(&folder));
                aside.volumes.remove(&folder);
            }
            aside.handed_to = None;
            aside.awaits_start = !aside.volumes.is_empty();
            aside.write()?;
        }
    }
    Ok(())
}
