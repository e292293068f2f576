//! Prepares a service's containers, and records whether the service is ready to start.

use super::planned::{Planned, readiness_without_plan};
use super::{Containers, POLL_INTERVAL, network_holders};
use anyhow::bail;
use std::time::{Duration, Instant};
use thermidor_model::ServiceName;
use thermidor_model::telemetry::Readiness;

/// How long after a failure the image is requested again.
const IMAGE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// How soon the engine is asked again when it did not answer or was busy.
const ENGINE_RETRY_DELAY: Duration = Duration::from_millis(500);

impl Planned<'_> {
    async fn prepare(self, containers: &Containers) -> Readiness {
        let Containers { engine, shared, .. } = containers;
        match self {
            Self::Service(plan) => match containers.remember_previous_image(plan).await {
                Ok(()) => engine.prepare_locked(plan, || shared.lock_start(&plan.service)).await,
                Err(e) if e.is_temporary() => Readiness::Preparing(e.to_string()),
                Err(e) => Readiness::Failed(e.failure()),
            },
            Self::App(plan) => {
                let lock_volumes = async {
                    let mut held = vec![shared.lock_start(&plan.service).await];
                    for folder in plan.shared_folders() {
                        held.push(shared.lock_start(folder).await);
                    }
                    held
                };
                engine.prepare_app_locked(plan, lock_volumes).await
            }
        }
    }
}

impl Containers {
    /// Gets the image and creates the container.
    pub async fn prepare(&self, service: &ServiceName) -> anyhow::Result<()> {
        let began = Instant::now();
        let mut state = self.node.state();
        state.mark_unchanged();
        let plans = self.specs.all_plans();
        self.engine.allow_network_holders(network_holders::chosen(&state.borrow(), &plans));

        let readiness = match Planned::of(&plans, service) {
            Some(Ok(plan)) => {
                // This is not an error of this radiator: the leader reports it if no radiator has what the app needs.
                if let Some(lack) = plan.lack(&self.engine).await {
                    self.shared.record_readiness(service, Readiness::Failed(lack));
                    tokio::time::sleep(POLL_INTERVAL).await;
                    return Ok(());
                }

                let image = plan.images();
                // An older container may start meanwhile.
                let is_current = self.shared.lock().container(service).is_some_and(|seen| seen.is_current);
                if !is_current && !self.has_stand_in(service) {
                    let meanwhile = self.shared.lock().begin_preparation(service, &image);
                    self.shared.record_readiness(service, meanwhile);
                }
                let readiness = plan.prepare(self).await;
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

    pub(super) fn has_stand_in(&self, service: &ServiceName) -> bool {
        self.shared.lock().service(service).has_stand_in()
    }
}
