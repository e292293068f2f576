//! The parts of a restore that an update uses: it waits for a service to stop, and exchanges its files with a
//! snapshot's.

use super::Restores;
use super::stages::{Place, SETTLE_DELAY, places};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thermidor_backup::restore;
use thermidor_model::restore::RestoreStage;
use thermidor_model::{ServiceName, State, VolumeName};
use thermidor_volume::host_path::copy_folder;
use tokio::sync::OwnedMutexGuard;

impl Restores {
    /// Waits until a service that is held has its volumes and has stopped. The service can't start until the returned
    /// guard is dropped.
    pub async fn wait_until_stopped(
        &self,
        state: &State,
        service: &ServiceName,
    ) -> anyhow::Result<OwnedMutexGuard<u64>> {
        let is_still = || {
            let engine_answers = !self.shared.lock().is_engine_down();
            engine_answers && self.is_ready(state, service, RestoreStage::Swapping)
        };

        loop {
            // If the service was starting when it was held, its container appears first.
            tokio::time::sleep(SETTLE_DELAY).await;
            if is_still() {
                let no_start = self.no_start(state, service).await?;
                if is_still() {
                    // No real epoch is 0, so this resets the count: the next version does not inherit the crashes of
                    // this one.
                    self.shared.lock().reset_backoff(service, 0);
                    return Ok(no_start);
                }
            }
        }
    }

    /// Puts the files of a mounted snapshot beside a volume's present ones, which stay as they are.
    pub async fn stage_snapshot(&self, volume: &VolumeName, snapshot: PathBuf) -> anyhow::Result<()> {
        let place = Place::of(&self.paths, volume);
        // The blocking thread holds only a weak reference to `attempt`, and so notices when this future is dropped.
        let attempt = Arc::new(());
        let wanted = Arc::downgrade(&attempt);
        let from = snapshot.clone();
        let restored = place.in_snapshot();
        let is_wanted = move || wanted.strong_count() > 0;

        let copy = place.run(move |root| restore::link_unchanged(root, &from, &restored, is_wanted)).await?;
        copy_folder(&snapshot, &copy).await?;
        place.run(restore::sync_staging).await
    }

    /// Puts the staged files in the place of the present ones, or finishes doing so. Returns `false`, and changes
    /// nothing, if a volume has no staged files.
    pub async fn swap_staged(
        &self,
        state: &State,
        service: &ServiceName,
        number: u64,
    ) -> anyhow::Result<bool> {
        let all = places(&self.paths, state, service);
        for place in &all {
            let restored = place.in_snapshot();
            if !place.run(move |root| restore::has_restored(root, number, &restored)).await? {
                return Ok(false);
            }
        }

        for place in &all {
            let restored = place.in_snapshot();
            let swap = move |root: &Path| {
                restore::carry_set_aside(root, number, &restored)?;
                restore::exchange(root, number, 0, &restored)
            };
            place.run(swap).await?;
        }
        Ok(true)
    }

    /// Deletes the files that are staged, and those set aside that are also in use, once the volumes are attached.
    pub async fn tidy_set_aside(&self, state: &State, service: &ServiceName) -> anyhow::Result<()> {
        while !self.is_ready(state, service, RestoreStage::Cleaning) {
            tokio::time::sleep(SETTLE_DELAY).await;
        }
        self.clean_volumes(state, service, restore::keep_only_changes).await
    }
}
