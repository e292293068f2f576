//! Watches mail and the web server while their new image is on trial, and returns to the previous one if it fails.

use super::Containers;
use crate::command_support::record_event;
use crate::container_specs::service_containers;
use crate::images::image_trial::{ImageTrial, TrialFinding};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use thermidor_api::events::Wording;
use thermidor_host::threads::blocking;
use thermidor_model::event::{Fact, RadiatorEvent};
use thermidor_model::spec::RecipeSpec;
use thermidor_model::telemetry::CRASHES_MAX;
use thermidor_model::{Problem, ProblemCode, ServiceName, State};
use thermidor_services::docker::{ContainerSpec, EngineError, ImageSource, PREVIOUS_IMAGE};
use thermidor_worker::{Stopped, Worker};
use tokio::sync::watch;
use tracing::warn;

/// How often a service on trial is checked while it is active here, and how often otherwise.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(60);

/// How long a healthy container must have run for its image to pass the trial.
const TRIAL_DURATION: Duration = Duration::from_secs(60);

/// How many ends of its container fail an image. This is fewer than it takes to move the service, because the next
/// radiator has the same image.
const ENDS_MAX: u32 = CRASHES_MAX - 2;

/// The id of each service's container, and since when it is watched.
type WatchedContainers = BTreeMap<ServiceName, (String, Instant)>;

/// Judges the new images that are on trial here, and returns to the previous ones if they fail.
pub(super) struct ImageFallback {
    containers: Containers,
    changes: watch::Receiver<u64>,
    watched: WatchedContainers,
    has_active_trial: bool,
}

impl ImageFallback {
    pub(super) fn new(containers: Containers) -> Self {
        Self {
            changes: containers.shared.watch_containers(),
            watched: WatchedContainers::new(),
            has_active_trial: false,
            containers,
        }
    }
}

impl Worker for ImageFallback {
    fn name(&self) -> &'static str {
        "image-fallback"
    }

    fn interval(&self) -> Option<Duration> {
        Some(if self.has_active_trial { POLL_INTERVAL } else { IDLE_POLL_INTERVAL })
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let containers = &self.containers;
        self.changes.borrow_and_update();
        let plans = containers.specs.plans();
        let state = containers.node.state().borrow();

        let mut problems = Vec::new();
        self.has_active_trial = false;
        for plan in service_containers(&plans) {
            let service = &plan.service;
            let Some(trial) = containers.trial_of(plan) else { continue };
            if state.is_active_on(service, containers.node.id()) {
                self.has_active_trial = true;
                if let Err(e) = containers.judge_image(&state, plan, trial, &mut self.watched).await {
                    warn!(%service, "can't return to its previous image yet: {e}");
                }
            }
            problems.extend(containers.image_problem(plan));
        }

        containers.shared.lock().set_problems(ProblemCode::ImageFailed, problems);
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        Ok(self.changes.changed().await?)
    }
}

/// The image in the version that the home has agreed on.
fn wanted_image(state: &State, plan: &ContainerSpec) -> ImageSource {
    let version = state.image_version(&plan.service, &plan.image.name()).map(str::to_owned);
    plan.image.clone().at_version(version)
}

impl Containers {
    /// Records the image of a container that an upgrade is about to replace.
    pub(super) async fn remember_previous_image(&self, plan: &ContainerSpec) -> Result<(), EngineError> {
        let service = &plan.service;
        let state = self.node.state().borrow();
        let recipe = state.declared_service(service).and_then(|spec| spec.recipe.as_ref());
        if !matches!(recipe, Some(RecipeSpec::Mail(_) | RecipeSpec::Web(_))) {
            return Ok(());
        }

        if let Some(trial) = self.trial_of(plan) {
            if plan.image.version() == Some(PREVIOUS_IMAGE) {
                self.offer_previous_image(plan, &trial).await?;
            }
            return Ok(());
        }

        let Some(mut previous_id) = self.engine.superseded_image(plan).await? else { return Ok(()) };
        // The image of the last upgrade has never worked here.
        if let Some(open) = self.specs.image_trial(service)
            && self.engine.has_image_with_id(&open.previous_id).await?
        {
            previous_id = open.previous_id;
        }
        self.store_trial(service, Some(ImageTrial::new(plan.image.name(), previous_id))).await;
        Ok(())
    }

    /// Returns a problem if the previous image runs in place of the new one.
    pub(super) fn image_problem(&self, plan: &ContainerSpec) -> Option<Problem> {
        let service = &plan.service;
        let state = self.node.state().borrow();
        let trial = self.trial_of(plan)?;
        let reason = trial.rejection_reason(&wanted_image(&state, plan))?;
        let text = format!("{service} is back on its previous image, because the new one failed ({reason})");
        let hint = format!("`thermidor update {service}` builds the new one again and tries it");
        Some(Problem::new(ProblemCode::ImageFailed, text).about(service).advise(": ", hint))
    }

    fn trial_of(&self, plan: &ContainerSpec) -> Option<ImageTrial> {
        self.specs.image_trial(&plan.service).filter(|trial| trial.image == plan.image.name())
    }

    async fn store_trial(&self, service: &ServiceName, trial: Option<ImageTrial>) {
        let specs = self.specs.clone();
        let service = service.clone();
        blocking(move || specs.set_image_trial(&service, trial)).await;
    }

    /// Returns whether a container can be created from the previous image. If not, the trial is over.
    async fn offer_previous_image(
        &self,
        plan: &ContainerSpec,
        trial: &ImageTrial,
    ) -> Result<bool, EngineError> {
        let service = &plan.service;
        let is_here = self.engine.tag_as_previous(&trial.previous_id, &plan.image).await?;
        if !is_here {
            self.store_trial(service, None).await;
            let radiator = self.node.state().borrow().name_of(self.node.id());
            self.record_in_background(RadiatorEvent::PreviousImageMissing {
                service: service.clone(),
                radiator,
            });
        }
        Ok(is_here)
    }

    async fn judge_image(
        &self,
        state: &State,
        plan: &ContainerSpec,
        trial: ImageTrial,
        watched: &mut WatchedContainers,
    ) -> Result<(), EngineError> {
        let service = &plan.service;
        let wanted = wanted_image(state, plan);
        // An update judges its own image.
        if state.is_between_versions(service) {
            return Ok(());
        }

        let was_rolled_back = trial.rejection_reason(&wanted).is_some();
        let version = if was_rolled_back { PREVIOUS_IMAGE } else { wanted.version().unwrap_or_default() };
        let Some((finding, since)) = self.trial_finding(plan, version, watched) else { return Ok(()) };
        let next = trial.clone().after(&wanted, finding, since.elapsed());
        if next.as_ref() == Some(&trial) {
            return Ok(());
        }

        let rejection = next.as_ref().and_then(|next| next.rejection_reason(&wanted)).map(str::to_owned);
        let is_rolled_back = rejection.is_some();
        if is_rolled_back && !self.offer_previous_image(plan, &trial).await? {
            return Ok(());
        }

        self.store_trial(service, next).await;
        if is_rolled_back != was_rolled_back {
            self.shared.lock().forget_crashes(service);
            let radiator = state.name_of(self.node.id());
            let service = service.clone();
            self.record_in_background(match rejection {
                Some(error) => RadiatorEvent::ImageRolledBack { service, radiator, error },
                None => RadiatorEvent::ImageRollbackUndone { service, radiator },
            });
            self.refresh().await;
        }
        Ok(())
    }

    /// What the planned container has shown with this version of its image, and since when it is watched.
    fn trial_finding(
        &self,
        plan: &ContainerSpec,
        version: &str,
        watched: &mut WatchedContainers,
    ) -> Option<(TrialFinding, Instant)> {
        let service = &plan.service;
        let hash = plan.hash();
        let now = Instant::now();
        let mut observed = self.shared.lock();
        let found = observed.container(service)?.status.main();
        if observed.is_engine_down() || found.plan_hash != hash || found.image_version != version {
            return None;
        }

        let since = watched.get(service).filter(|(id, _)| *id == found.id).map(|(_, since)| *since);
        let Some(since) = since else {
            watched.insert(service.clone(), (found.id.clone(), now));
            // The crashes so far may be those of another image.
            observed.forget_crashes(service);
            return None;
        };

        let instance = observed.instance(service, now)?;
        if instance.healthy == Some(false) || instance.ended_count >= ENDS_MAX {
            return Some((TrialFinding::Fails(instance.detail), since));
        }
        let works = instance.healthy == Some(true) && observed.has_run_for(service, TRIAL_DURATION);
        works.then_some((TrialFinding::Works, since))
    }

    fn record_in_background(&self, event: RadiatorEvent) {
        let fact = Fact::from(event);
        warn!("{}", Wording::of(&fact));
        let node = self.node.clone();
        thermidor_worker::spawn(async move { record_event(&node, fact).await });
    }
}
