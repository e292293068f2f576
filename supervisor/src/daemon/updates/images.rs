//! The images of an update. Every standby gets the new images first, and the unused ones are removed last.

use super::prepared::PreparedQuery;
use super::{ImageProgress, Updates};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::backup_images::PartImage;
use thermidor_model::restore::Restore;
use thermidor_model::update::{StageResult, Update, UpdateEnd};
use thermidor_model::update_cause::UpdateCause;
use thermidor_model::{NodeId, ServiceName, State};
use thermidor_radiator::images::image_versions::images_of;
use thermidor_radiator::member_call::{MemberCall, call};
use thermidor_raft::StateWatch;
use thermidor_services::docker::ImageSource;
use thermidor_worker::{Stopped, Worker};
use tracing::{debug, info};

/// Has a radiator fetch the images of the update with this number.
#[derive(Debug, Serialize, Deserialize)]
pub struct FetchImages(pub u64);

impl MemberCall for FetchImages {
    const NAME: &'static str = "update-images";
    type Response = ImageProgress;
}

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

impl Updates {
    /// Waits until this radiator and the standbys have the new images. An absent standby gets them on its return.
    pub(super) async fn have_fetched(&self, service: &ServiceName, update: &Update) -> StageResult {
        let node = &self.containers.node;
        let poll = |radiator: NodeId| async move {
            (radiator, call(node, radiator, &FetchImages(update.number), REQUEST_TIMEOUT).await.ok())
        };

        loop {
            let state = node.state().borrow();
            let mut is_done = true;
            for (radiator, progress) in join_all(state.members_with_data(service).into_iter().map(poll)).await
            {
                match progress {
                    Some(ImageProgress::Done) => {}
                    Some(ImageProgress::Failed(error)) => {
                        let cause = UpdateCause::NotFetched { radiator: state.name_of(radiator), error };
                        return StageResult::Failed(cause.into());
                    }
                    None if radiator != node.id() => debug!(%service, radiator, "a standby does not answer"),
                    Some(ImageProgress::Busy) | None => is_done = false,
                }
            }

            if is_done {
                return StageResult::Done;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns why the active radiator could not start an app in these versions yet, or `None` if it could.
    pub(super) async fn query_active(&self, state: &State, query: PreparedQuery) -> Option<String> {
        let service = &query.service;
        let Some(active) = state.active_radiator(service) else {
            return Some(format!("{service} has no radiator yet; `thermidor explain {service}` says why"));
        };
        let response = call(&self.containers.node, active, &query, REQUEST_TIMEOUT).await;
        response.unwrap_or_else(|error| Some(format!("{} does not answer: {error}", state.name_of(active))))
    }

    /// Begins to get the images of an update, unless that has begun.
    pub fn fetch(&self, number: u64) -> ImageProgress {
        let state = self.containers.node.state().borrow();
        // This radiator's state may not have the update yet.
        let Some((service, update)) = state.updates.iter().find(|(_, update)| update.number == number) else {
            return ImageProgress::Busy;
        };

        let is_active = state.is_active_on(service, self.containers.node.id());
        let stands_by = self.containers.shared.lock().container(service).is_some_and(|seen| seen.is_current);
        if !is_active && !stands_by {
            return ImageProgress::Done;
        }

        let mut fetches = self.fetches.lock();
        fetches.retain(|number, _| state.updates.values().any(|update| update.number == *number));
        let begin = || {
            let updates = self.clone();
            let service = service.clone();
            let update = update.clone();
            thermidor_worker::spawn(async move {
                let fetched = updates.get_new_images(&service, &update).await;
                let progress = fetched.map_or_else(ImageProgress::Failed, |()| ImageProgress::Done);
                updates.fetches.lock().insert(number, progress);
            });
            ImageProgress::Busy
        };
        fetches.entry(number).or_insert_with(begin).clone()
    }

    async fn get_new_images(&self, service: &ServiceName, update: &Update) -> Result<(), String> {
        let mut images = images_of(&self.containers, service).map_err(|e| e.to_string())?;
        for (part, change) in &update.options.changes {
            let image = images.remove(part).filter(|image| image.name() == change.image);
            let image = image.ok_or_else(|| format!("home.yaml no longer has {}", change.image))?;
            let image = image.at_version(Some(change.new.clone()));
            self.containers.engine.ensure_image(&image).await.map_err(|e| e.to_string())?;
        }
        Ok(())
    }

    async fn remove_images_of(&self, state: &State, service: &ServiceName, update: &Update) {
        // A service that has left home.yaml has no images to name.
        let Ok(mut images) = images_of(&self.containers, service) else { return };
        for (part, change) in &update.options.changes {
            let unused = if update.has_stayed() { change.old.clone() } else { Some(change.new.clone()) };
            if unused.as_deref().is_some_and(|version| state.is_version_in_use(version)) {
                continue;
            }
            let Some(image) = images.remove(part).filter(|image| image.name() == change.image) else {
                continue;
            };
            self.remove_image(service, &image.at_version(unused).reference()).await;
        }
    }

    async fn remove_images_set_aside(&self, state: &State, service: &ServiceName, ended: &Restore) {
        for PartImage { image, version, .. } in ended.images.iter().cloned() {
            if version.as_ref().is_some_and(|version| !state.is_version_in_use(version)) {
                let source = ImageSource::Pull { reference: image, version, platform: None };
                self.remove_image(service, &source.reference()).await;
            }
        }
    }

    async fn remove_image(&self, service: &ServiceName, name: &str) {
        if let Err(e) = self.containers.engine.remove_unused_image(name).await {
            info!(%service, "the image {name} stays: {e}");
        }
    }
}

/// Removes the images of the versions that the home has decided against.
pub(super) struct UnusedImageRemover {
    updates: Updates,
    states: StateWatch,
    /// The state in the last round.
    before: Arc<State>,
    /// The updates whose images were removed: the number of each, and whether its new version had stayed.
    tidied: BTreeSet<(u64, bool)>,
}

impl UnusedImageRemover {
    pub fn new(updates: Updates) -> Self {
        let states = updates.containers.node.state();
        Self { updates, before: states.borrow(), states, tidied: BTreeSet::new() }
    }
}

impl Worker for UnusedImageRemover {
    fn name(&self) -> &'static str {
        "update-image-removal"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.states.borrow_and_update();
        for (service, update) in &state.updates {
            // A later update ends the way back to the version before the last.
            let kept = update.of_present_version().map(|it| it.number);
            let replaced = self.before.updates.get(service).and_then(Update::of_present_version);
            let replaced = replaced
                .filter(|it| it.has_stayed() && it.number != update.number && Some(it.number) != kept);

            // `restore --undo` may return to the other version.
            let is_settled = !state.restores.contains_key(service)
                && (update.stage.end() == Some(UpdateEnd::WentBack)
                    || (update.has_stayed() && !update.undo.keeps_old_images));
            for ended in replaced.into_iter().chain(is_settled.then_some(update)) {
                if self.tidied.insert((ended.number, ended.has_stayed())) {
                    self.updates.remove_images_of(&state, service, ended).await;
                }
            }
        }

        for (service, restore) in &self.before.restores {
            if !state.restores.contains_key(service) {
                self.updates.remove_images_set_aside(&state, service, restore).await;
            }
        }
        self.before = state;
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        Ok(self.states.changed().await?)
    }
}
