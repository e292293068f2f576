//! Deletes the images of volumes that somebody removed. Each radiator deletes its own and reports it; one that was away
//! does so when it returns.

use crate::clock::within;
use crate::paths::Paths;
use anyhow::Context as _;
use std::time::Duration;
use thermidor_model::state::RemovedImage;
use thermidor_model::{Command, Outcome, Refusal};
use thermidor_raft::Node;
use thermidor_services::host_path::Folder;
use thermidor_services::volume::control::{ControlError, VolumeControl};
use thermidor_services::volume::image::delete;
use tracing::{info, warn};

/// How soon a failed deletion is tried again.
const AGAIN: Duration = Duration::from_secs(2);

/// Time limit for reporting a deletion.
const TELL_MAX: Duration = Duration::from_secs(5);

/// Deletes for as long as the daemon lives.
pub async fn run(node: Node, paths: Paths) {
    let mut state = node.state();
    loop {
        let mine: Vec<RemovedImage> = {
            let state = state.borrow_and_update();
            let me = node.id();
            state.removed_images.iter().filter(|r| r.node == me).cloned().collect()
        };
        let mut left = false;
        for removed in mine {
            if let Err(e) = remove_image(&node, &paths, &removed).await {
                warn!(volume = %removed.volume, "can't delete the image of a removed volume, trying again: {e:#}");
                left = true;
            }
        }
        if left {
            tokio::time::sleep(AGAIN).await;
        } else if state.changed().await.is_err() {
            return;
        }
    }
}

/// The folder to delete, unless a new volume of that name has its data there by now.
fn removed_folder(node: &Node, paths: &Paths, removed: &RemovedImage) -> Option<Folder> {
    let state = node.state();
    let state = state.borrow();
    let used = state.volumes.get(&removed.volume).is_some_and(|v| v.driver.is_folder() && v.epoch > 0);
    let home = state.home.clone().filter(|_| removed.driver.is_folder() && !used)?;
    Some(Folder::new(paths.volume(removed.volume.as_str()), home, removed.volume.clone(), &removed.driver))
}

async fn remove_image(node: &Node, paths: &Paths, removed: &RemovedImage) -> anyhow::Result<()> {
    let wanted_again = {
        let state = node.state();
        let state = state.borrow();
        state.volumes.get(&removed.volume).is_some_and(|v| v.replicas.contains_key(&removed.node))
    };
    if !wanted_again {
        // If this daemon was down when the volume was removed, its process is still running.
        match VolumeControl::new(&paths.run, removed.volume.clone()).quit().await {
            Ok(()) | Err(ControlError::Absent { .. }) => {}
            Err(e) => return Err(e).context("its volume process did not stop"),
        }
    }
    let (dir, id) = (paths.volume(removed.volume.as_str()), removed.id);
    if let Some(folder) = removed_folder(node, paths, removed) {
        folder.remove().await?;
    }
    tokio::task::spawn_blocking(move || delete::remove(&dir, id, !wanted_again)).await??;
    let RemovedImage { volume, node: holder, id, .. } = removed.clone();
    let told = Command::ImageRemoved { volume, node: holder, id };
    match node.propose(told, within(TELL_MAX)).await? {
        Outcome::Refused(Refusal::Stale(_)) => Ok(()),
        Outcome::Refused(refusal) => anyhow::bail!("{refusal}"),
        _ => {
            info!(volume = %removed.volume, "deleted the image of a removed volume");
            Ok(())
        }
    }
}
