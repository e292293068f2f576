//! Deletes the images of volumes that somebody removed. Each radiator deletes its own and reports it; one that was away
//! does so when it returns.

use crate::command_support::{COMMAND_TIMEOUT, record};
use anyhow::Context as _;
use std::path::PathBuf;
use std::time::Duration;
use thermidor_host::paths::Paths;
use thermidor_host::ticks::within;
use thermidor_machine::membership::former::Former;
use thermidor_model::event::RadiatorEvent;
use thermidor_model::state::RemovedImage;
use thermidor_model::{Command, Outcome, VolumeName};
use thermidor_raft::{Node, StateWatch};
use thermidor_volume::control::{ControlError, VolumeControl};
use thermidor_volume::host_path::Folder;
use thermidor_volume::image::delete;
use thermidor_worker::{Stopped, Worker};
use tokio::task::spawn_blocking;
use tracing::{info, warn};

/// How soon a failed deletion is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Deletes this radiator's images of removed volumes.
pub struct ImageDeleter {
    node: Node,
    paths: Paths,
    states: StateWatch,
    /// Whether the last round has left an image.
    has_failed: bool,
}

impl ImageDeleter {
    pub fn new(node: Node, paths: Paths) -> Self {
        Self { states: node.state(), has_failed: false, node, paths }
    }
}

impl Worker for ImageDeleter {
    fn name(&self) -> &'static str {
        "volume-deletion"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let mine: Vec<RemovedImage> = {
            let state = self.states.borrow_and_update();
            let me = self.node.id();
            state.removed_images.iter().filter(|r| r.node == me).cloned().collect()
        };

        self.has_failed = false;
        for removed in mine {
            if let Err(e) = remove_image(&self.node, &self.paths, &removed).await {
                warn!(volume = %removed.volume, "can't delete the image of a removed volume, trying again: {e:#}");
                self.has_failed = true;
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        if self.has_failed {
            tokio::time::sleep(RETRY_DELAY).await;
        } else {
            self.states.changed().await?;
        }
        Ok(())
    }
}

/// The folder to delete, unless a new volume of that name has its data there by now.
fn removed_folder(node: &Node, paths: &Paths, removed: &RemovedImage) -> Option<Folder> {
    let state = node.state();
    let state = state.borrow();
    let used = state.volumes.get(&removed.volume).is_some_and(|v| v.driver.is_folder() && v.epoch > 0);
    let home = state.home.clone()?;
    if !removed.driver.is_folder() || used {
        return None;
    }
    Some(Folder::new(paths.volume(removed.volume.as_str()), home, removed.volume.clone(), &removed.driver))
}

/// The images of a deleted volume's name that are not known to be its own: only a person deletes those.
fn kept_images(paths: &Paths, volume: &VolumeName) -> anyhow::Result<Vec<PathBuf>> {
    let former = Former::all(paths)?.into_iter().map(|former| former.volumes_dir().join(volume.as_str()));
    let mut kept = Vec::new();
    for dir in former.chain([paths.volume(volume.as_str())]) {
        kept.extend(delete::images(&dir)?);
    }
    Ok(kept)
}

async fn remove_image(node: &Node, paths: &Paths, removed: &RemovedImage) -> anyhow::Result<()> {
    let state = node.state().borrow();
    let wanted_again =
        state.volumes.get(&removed.volume).is_some_and(|v| v.replicas.contains_key(&removed.node));
    let is_deleted = !state.volumes.contains_key(&removed.volume);

    if !wanted_again {
        // If this daemon was down when the volume was removed, its process is still running.
        match VolumeControl::new(&paths.run, removed.volume.clone()).quit().await {
            Ok(()) | Err(ControlError::Absent { .. }) => {}
            Err(e) => return Err(e).context("its volume process did not stop"),
        }
    }

    let dir = paths.volume(removed.volume.as_str());
    let id = removed.id;
    if let Some(folder) = removed_folder(node, paths, removed) {
        folder.remove().await?;
    }
    spawn_blocking(move || {
        if is_deleted {
            delete::remove_damaged(&dir)?;
            delete::set_aside(&dir)?;
        }
        delete::remove(&dir, id, !wanted_again)
    })
    .await??;

    let is_of_same_volume =
        |other: &&RemovedImage| other.node == removed.node && other.volume == removed.volume;
    if is_deleted && state.removed_images.iter().filter(is_of_same_volume).all(|other| other.id == id) {
        let paths = paths.clone();
        let volume = removed.volume.clone();
        let kept = spawn_blocking(move || kept_images(&paths, &volume)).await??;
        if !kept.is_empty() {
            let radiator = state.name_of(removed.node);
            let event =
                RadiatorEvent::ForeignImagesKept { volume: removed.volume.clone(), radiator, paths: kept };
            record(node, Command::Record { fact: Box::new(event.into()) }).await?;
        }
    }

    let RemovedImage { volume, node: holder, id, .. } = removed.clone();
    let command = Command::ImageRemoved { volume, node: holder, id };
    match node.propose(command, within(COMMAND_TIMEOUT)).await? {
        Outcome::Refused(reason) if reason.is_stale() => Ok(()),
        Outcome::Refused(refusal) => anyhow::bail!("{refusal}"),
        _ => {
            info!(volume = %removed.volume, "deleted the image of a removed volume");
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::box_volume;

    #[test]
    fn images_from_before_a_radiator_joined_are_found() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::of(dir.path());
        assert_eq!(kept_images(&paths, &box_volume()).unwrap(), Vec::<PathBuf>::new());
        let former = paths.volume("former.1").join("box");
        std::fs::create_dir_all(&former).unwrap();
        std::fs::write(former.join("image"), "data").unwrap();
        assert_eq!(kept_images(&paths, &box_volume()).unwrap(), [former.join("image")]);
    }
}
