//! Finds out how old the images of the recipes are that this radiator builds. They get no security updates until they are
//! built again, so `status` warns about old ones.

use crate::containers::Containers;
use crate::observed::Observed;
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_model::ServiceName;
use thermidor_model::name::UnixMs;
use thermidor_services::docker::ImageSource;
use thermidor_worker::{Stopped, Worker};
use tokio::sync::watch;

/// How soon the engine is asked again about an image of which it gave no time.
const RETRY_DELAY: Duration = Duration::from_secs(60);

const DAY_MS: u64 = 24 * 3_600_000;

/// Asks the engine once about each image.
pub struct ImageAgeReader {
    containers: Containers,
    changes: watch::Receiver<u64>,
}

impl ImageAgeReader {
    pub fn new(containers: Containers) -> Self {
        Self { changes: containers.shared.watch_containers(), containers }
    }
}

impl Worker for ImageAgeReader {
    fn name(&self) -> &'static str {
        "image-age"
    }

    fn interval(&self) -> Option<Duration> {
        Some(RETRY_DELAY)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        self.changes.borrow_and_update();
        let images = running_recipe_images(&self.containers);
        let mut known = self.containers.shared.lock().packages_installed_ms().clone();
        known.retain(|image, _| images.contains(image));

        for image in images {
            if known.contains_key(&image) {
                continue;
            }
            match self.containers.engine.packages_installed_ms(&image).await {
                Ok(Some(at_ms)) => {
                    known.insert(image, at_ms);
                }
                Ok(None) => {}
                Err(e) => tracing::debug!("the age of image {image} is unknown: {e}"),
            }
        }

        self.containers.shared.lock().record_package_times(known);
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        Ok(self.changes.changed().await?)
    }
}

/// The ids of the built images in which recipes run here.
fn running_recipe_images(containers: &Containers) -> Vec<String> {
    let plans = containers.specs.plans();
    let state = containers.node.state().borrow();
    let observed = containers.shared.lock();

    let mut images = Vec::new();
    for (service, container) in observed.containers() {
        let declared = state.declared_service(service);
        let is_recipe = declared.is_some_and(|declared| declared.recipe.is_some());
        let Some(plan) = plans.get(service).and_then(|plan| plan.as_ref().ok()?.service_container()) else {
            continue;
        };
        let is_built = matches!(plan.image, ImageSource::Build { .. });
        if is_recipe && is_built && container.status.running && !container.status.main().image.is_empty() {
            images.push(container.status.main().image.clone());
        }
    }
    images
}

/// Returns the ages in days for a report. They are computed each time, so a wrong clock has no effect once it is
/// corrected.
pub(crate) fn days(observed: &Observed, now_ms: UnixMs) -> BTreeMap<ServiceName, u64> {
    let running = observed.containers().iter().filter(|(_, container)| container.status.running);
    let ages = running.filter_map(|(service, container)| {
        let installed_ms = observed.packages_installed_ms().get(&container.status.main().image)?;
        Some((service.clone(), now_ms.saturating_sub(*installed_ms) / DAY_MS))
    });
    ages.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::ObservedContainer;
    use thermidor_model::testing::mail;
    use thermidor_services::docker::ContainerStatus;

    #[test]
    fn the_age_follows_the_clock_and_the_image_that_runs() {
        let age = |image: &str, today: u64| {
            let status = ContainerStatus {
                epoch: 1,
                image: image.into(),
                running: true,
                ..ContainerStatus::new(mail(), "container".into())
            };

            let container = ObservedContainer { status, is_current: true, awaits_image: false };
            let mut observed = Observed::default();
            observed.assume_containers([(mail(), container)].into());
            observed.record_package_times([("sha256:old".into(), 100 * DAY_MS)].into());
            days(&observed, today * DAY_MS).get(&mail()).copied()
        };
        assert_eq!(age("sha256:old", 195), Some(95));
        assert_eq!(age("sha256:old", 1), Some(0), "the clock is behind");
        assert_eq!(age("sha256:new", 195), None, "it was built again");
    }
}
