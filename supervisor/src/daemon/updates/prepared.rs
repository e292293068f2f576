//! Whether the active radiator has created a service's containers as they are declared now. A changed image in `apply`
//! waits for that before its snapshot, and `import` before it stops the project.

use super::Updates;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use thermidor_model::ServiceName;
use thermidor_model::spec::PartName;
use thermidor_model::state::ImageVersion;
use thermidor_model::telemetry::Readiness;
use thermidor_model::update::{StageResult, Update};
use thermidor_model::update_cause::UpdateCause;
use thermidor_radiator::images::image_versions::images_of;
use thermidor_radiator::member_call::MemberCall;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A query for the active radiator. The response is `None` once it could start these versions, or else says why not.
#[derive(Debug, Serialize, Deserialize)]
pub struct PreparedQuery {
    pub service: ServiceName,
    pub versions: BTreeMap<PartName, ImageVersion>,
}

impl MemberCall for PreparedQuery {
    const NAME: &'static str = "update-images";
    type Response = Option<String>;
}

impl Updates {
    async fn is_prepared(&self, service: &ServiceName) -> bool {
        let seems_prepared = || {
            let observed = self.containers.shared.lock();
            let seen = observed.container(service);
            !observed.is_engine_down()
                && seen.is_some_and(|seen| seen.is_current && !seen.awaits_image && !seen.status.running)
        };
        if !seems_prepared() {
            return false;
        }

        // The containers may have been listed under the former declaration.
        self.containers.refresh().await;
        seems_prepared()
    }

    /// Does the first stage of an update that `apply` has begun. Unless a person waits, an image that can't be had is
    /// requested again and again while the old version runs, and so is anything else that the new containers need.
    pub(super) async fn have_prepared(&self, service: &ServiceName, update: &Update) -> StageResult {
        let mut has_to_fetch = update.rolls_back();
        let mut unready_since = None;
        loop {
            if has_to_fetch && let Ok(images) = images_of(&self.containers, service) {
                has_to_fetch = false;
                for image in images.values() {
                    match self.containers.engine.ensure_image(image).await {
                        Ok(()) => {}
                        Err(e) if e.is_temporary() => has_to_fetch = true,
                        Err(e) => {
                            return StageResult::Failed(UpdateCause::Failed { error: e.to_string() }.into());
                        }
                    }
                }
            }

            // A folder that is copied now belongs into the snapshot: it would count as arrived after going back.
            let awaits_data = self.containers.node.state().borrow().awaits_data(service);
            if !awaits_data && self.is_prepared(service).await {
                return StageResult::Done;
            }

            let readiness = self.containers.shared.lock().service(service).readiness().cloned();
            if let Some(Readiness::Failed(error)) = readiness
                && update.rolls_back()
                && unready_since.get_or_insert_with(Instant::now).elapsed().as_secs()
                    >= update.options.timeout_s
            {
                return StageResult::Failed(UpdateCause::Failed { error: error.text }.into());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub async fn why_unprepared(&self, query: &PreparedQuery) -> Option<String> {
        let service = &query.service;
        let state = self.containers.node.state().borrow();
        let is_known = query.versions.iter().all(|(part, wanted)| {
            state.agreed_version(service, part, &wanted.image) == Some(wanted.version.as_str())
        });
        if is_known && self.is_prepared(service).await {
            return None;
        }

        let here = state.name_of(self.containers.node.id());
        let readiness = self.containers.shared.lock().service(service).readiness().cloned();
        Some(match readiness {
            Some(Readiness::Failed(error)) => format!("{here} is not ready for {service}: {error}"),
            _ => format!("{here} gets the images that the project ran"),
        })
    }
}
