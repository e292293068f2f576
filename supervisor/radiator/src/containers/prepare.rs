//! Prepares a service's containers, and records whether the service is ready to start.

use super::{Containers, POLL_INTERVAL, network_holders};
use crate::container_specs::readiness_without_plan;
use anyhow::bail;
use std::time::{Duration, Instant};
use thermidor_model::ServiceName;
use thermidor_model::failure::Failure;
use thermidor_model::telemetry::Readiness;
use thermidor_services::docker::{AppPlan, EngineError};

/// How long after a failure the image is requested again.
const IMAGE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// How soon the engine is asked again when it did not answer or was busy.
const ENGINE_RETRY_DELAY: Duration = Duration::from_millis(500);

impl Containers {
    /// Gets the image and creates the container.
    pub async fn prepare(&self, service: &ServiceName) -> anyhow::Result<()> {
        let began = Instant::now();
        let mut state = self.node.state();
        state.mark_unchanged();
        let plans = self.specs.plans();
        self.engine.allow_network_holders(network_holders::chosen(&state.borrow(), &plans));

        let readiness = match plans.get(service) {
            Some(Ok(plan)) => {
                // This is not an error of this radiator: the leader reports it if no radiator has what the app needs.
                if let Some(lack) = self.lack(plan).await {
                    self.shared.record_readiness(service, Readiness::Failed(lack));
                    tokio::time::sleep(POLL_INTERVAL).await;
                    return Ok(());
                }

                let image: String =
                    plan.parts.values().map(|part| part.container.image.reference() + " ").collect();
                // An older container may start meanwhile.
                let is_current = self.shared.lock().container(service).is_some_and(|seen| seen.is_current);
                if !is_current && !self.has_stand_in(service) {
                    let meanwhile = self.shared.lock().begin_preparation(service, &image);
                    self.shared.record_readiness(service, meanwhile);
                }
                let readiness = self.prepare_planned(plan).await;
                self.shared.lock().end_preparation(service, &image, &readiness);
                readiness
            }
            Some(Err(failure)) => readiness_without_plan(failure),
            None => Readiness::Failed("it is not declared in home.yaml".into()),
        };

        if self.has_stand_in(service) {
            // The stand-in may have been replaced by now.
            self.refresh().await;
        }
        if !self.has_stand_in(service) {
            self.shared.record_readiness(service, readiness.clone());
            self.refresh().await;
        }

        if let Readiness::Preparing(_) = readiness {
            tokio::time::sleep(ENGINE_RETRY_DELAY).await;
        }
        if let Readiness::Failed(failure) = readiness {
            // A build begins again each time, so a long one is retried less often.
            let delay = IMAGE_RETRY_DELAY.max(4 * began.elapsed());
            // A correction of home.yaml ends the wait, also one that came during the build.
            tokio::select! {
                _ = tokio::time::sleep(delay) => {}
                _ = state.changed() => {}
            }
            bail!(failure);
        }
        Ok(())
    }

    async fn prepare_planned(&self, plan: &AppPlan) -> Readiness {
        if let Some(container) = plan.service_container() {
            let obstacle = async {
                self.remember_previous_image(container).await?;
                self.await_unnamed_volume(container).await
            };
            match obstacle.await {
                Ok(None) => {}
                Ok(Some(readiness)) => return readiness,
                Err(e) if e.is_temporary() => return Readiness::Preparing(e.to_string()),
                Err(e) => return Readiness::Failed(e.failure()),
            }
        }

        let lock_volumes = async {
            let mut held = vec![self.shared.lock_start(&plan.service).await];
            for folder in plan.shared_folders() {
                held.push(self.shared.lock_start(folder).await);
            }
            held
        };
        self.engine.prepare_locked(plan, lock_volumes).await
    }

    /// Which devices or paths of an app this radiator lacks. Other errors show when it is prepared.
    pub(super) async fn lack(&self, plan: &AppPlan) -> Option<Failure> {
        match self.engine.check_needs(plan).await {
            Err(lack @ EngineError::Lacks(_)) => Some(lack.failure()),
            _ => None,
        }
    }

    pub(super) fn has_stand_in(&self, service: &ServiceName) -> bool {
        self.shared.lock().service(service).has_stand_in()
    }
}
