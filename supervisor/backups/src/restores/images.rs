//! Gets the images that belong to a backup, before a whole restore fetches its files.

use super::find_snapshot::{ChoiceNeeded, SnapshotOffer};
use super::{PROPOSE_TIMEOUT, Restores};
use anyhow::Context as _;
use std::time::Duration;
use thermidor_api::format::listed;
use thermidor_host::ticks::within;
use thermidor_model::backup_images::PartImage;
use thermidor_model::restore::{Restore, RestoreOptions, RestoreOrder};
use thermidor_model::restore_result::Remark;
use thermidor_model::{Command, ServiceName, State};
use thermidor_radiator::containers::Containers;
use thermidor_radiator::images::image_versions::{fetch_other_image, newer_version};
use thermidor_raft::StateWatch;
use thermidor_worker::{Stopped, Worker};

/// How long a recovered service may be without a radiator before its registry is asked, and asked again.
const LOST_IMAGES_INTERVAL: Duration = Duration::from_secs(30);

/// The images that this restore puts in the place of the present ones.
pub(super) fn other_images(
    state: &State,
    service: &ServiceName,
    options: &RestoreOptions,
    offer: &SnapshotOffer,
) -> Vec<PartImage> {
    if options.path.is_some() || options.keep_images {
        return Vec::new();
    }
    state.images_to_bring_back(service, &offer.snapshot.images())
}

/// Lists the images for a person, as in "nextcloud:30 and postgres:16".
pub(super) fn names(images: &[PartImage]) -> String {
    let mut names: Vec<_> = images.iter().map(|it| it.image.as_str()).collect();
    names.sort_unstable();
    names.dedup();
    listed(&names)
}

impl Restores {
    /// Gets and records the backup's images. Returns what a person has to know of them at the end.
    pub(super) async fn prepare_images(
        &self,
        state: &State,
        service: &ServiceName,
        restore: &Restore,
        offer: &SnapshotOffer,
    ) -> anyhow::Result<Vec<Remark>> {
        let Some(containers) = &self.containers else { return Ok(Vec::new()) };
        let mut images = other_images(state, service, &restore.options, offer);
        let mut remarks = Vec::new();
        if restore.stage.holds_service() {
            remarks = replace_missing(containers, state, service, &mut images).await;
        } else {
            ensure_images(containers, service, &images, offer).await?;
        }

        let declared = state.images_of_data(service);
        for old in images.iter().filter(|old| declared.iter().all(|now| now.image != old.image)) {
            remarks.push(Remark::OlderImage { image: old.image.clone() });
        }

        if images != restore.images {
            let order = RestoreOrder::Images { number: restore.number, images };
            let command = Command::Restore { service: service.clone(), order };
            self.node
                .propose(command, within(PROPOSE_TIMEOUT))
                .await
                .context("can't record the backup's images")?;
        }
        Ok(remarks)
    }
}

/// Lets a recovered service get a radiator although its pinned images are gone. Its restore then tries the images of
/// its backup, and reports which ones it has taken.
pub(super) struct LostImageReplacer {
    restores: Restores,
    containers: Containers,
    states: StateWatch,
}

impl LostImageReplacer {
    pub fn new(restores: Restores, containers: Containers) -> Self {
        Self { states: restores.node.state(), restores, containers }
    }
}

impl Worker for LostImageReplacer {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "restore-lost-images"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.states.borrow();
        if state.radiators().all(|(id, _)| *id != self.restores.node.id()) {
            return Ok(());
        }

        for (service, restore) in state.unplaced_recoveries() {
            let mut images = Vec::new();
            for remark in replace_missing(&self.containers, &state, service, &mut images).await {
                tracing::warn!(%service, ?remark, "it gets the newest version of an image that is gone");
            }
            if !images.is_empty() {
                let order = RestoreOrder::ReplaceImages { number: restore.number, images };
                self.restores.propose_order(service, order).await;
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.states.wait_for(|state| state.unplaced_recoveries().next().is_some()).await?;
        tokio::time::sleep(LOST_IMAGES_INTERVAL).await;
        Ok(())
    }
}

async fn ensure_images(
    containers: &Containers,
    service: &ServiceName,
    images: &[PartImage],
    offer: &SnapshotOffer,
) -> Result<(), ChoiceNeeded> {
    for image in images {
        fetch_other_image(containers, service, image.clone()).await.map_err(|reason| {
            let id = offer.source().snapshot;
            ChoiceNeeded::new(format!(
                "that backup was made with {image}, which can't be had ({reason:#}). `thermidor restore {service} --snapshot \
                 {id}` tries again. With `--keep-images` the present version gets the restored files, and may migrate them"
            ))
        })?;
    }
    Ok(())
}

/// Takes the tag's newest version where the recorded one is gone, since a service without data can't wait for a
/// person. Only the registry can name that version: what a radiator has under the tag may be older than the data.
async fn replace_missing(
    containers: &Containers,
    state: &State,
    service: &ServiceName,
    images: &mut Vec<PartImage>,
) -> Vec<Remark> {
    let mut remarks = Vec::new();
    for present in state.images_of_data(service) {
        let wanted = images.iter().find(|it| it.part == present.part).cloned().unwrap_or(present);
        if wanted.version.is_none() {
            continue;
        }
        let Err(reason) = fetch_other_image(containers, service, wanted.clone()).await else { continue };

        match newer_version(containers, service, wanted.clone()).await {
            Ok(Some(newest)) => {
                remarks.push(Remark::ImageGone {
                    wanted: wanted.to_string(),
                    image: wanted.image.clone(),
                    error: format!("{reason:#}"),
                });
                images.retain(|it| it.part != wanted.part);
                images.push(PartImage { version: Some(newest), ..wanted });
            }
            // The radiator goes on trying, and reports the image that it lacks.
            Ok(None) => {}
            Err(e) => {
                tracing::info!(%service, "it keeps {wanted}, because its registry does not answer: {e:#}")
            }
        }
    }
    remarks
}
