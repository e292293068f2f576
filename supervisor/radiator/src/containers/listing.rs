//! Lists the engine's containers, and compares each with its plan.

use super::{Containers, network_holders};
use crate::container_specs::{Plans, readiness_without_plan};
use crate::observed::{ListingFindings, ObservedContainer};
use crate::shared_listing::ListingEnd;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;
use thermidor_model::spec::PartName;
use thermidor_model::telemetry::Readiness;
use thermidor_model::{ServiceName, State};
use thermidor_services::docker::{AppPlan, ContainerStatus, EngineError};
use tracing::debug;

/// How the listed containers compare with their plans.
struct Comparison {
    /// The services whose planned images are not here yet.
    awaiting: BTreeSet<ServiceName>,
    /// The services whose containers need not be replaced as a whole.
    current: BTreeSet<ServiceName>,
    /// The services whose old containers may start while the planned image is missing.
    stand_ins: BTreeSet<ServiceName>,
    /// The running apps that need a device or a path which this radiator lacks.
    lacking: BTreeMap<ServiceName, Readiness>,
    /// The parts of running apps that get new containers.
    to_replace: BTreeMap<ServiceName, BTreeSet<PartName>>,
}

impl Containers {
    /// Asks the engine which containers there are.
    pub async fn refresh(&self) {
        self.listing.request(self.list()).await;
    }

    async fn list(&self) -> ListingEnd {
        let revision = self.node.state().borrow().declared.as_ref().map_or(0, |declared| declared.revision);
        let plans = self.specs.plans();
        let requested_at = Instant::now();
        let listed = match self.engine.list().await {
            Ok(listed) => listed,
            Err(e) => {
                self.record_engine_failure(&e);
                let is_slow = matches!(e, EngineError::Slow { .. });
                return if is_slow { ListingEnd::TimedOut } else { ListingEnd::Answered };
            }
        };

        let state = self.node.state().borrow();
        // With older `plans`, a service that was declared meanwhile would lose its holder.
        if state.declared.as_ref().map_or(0, |declared| declared.revision) == revision {
            self.engine.allow_network_holders(network_holders::chosen(&state, &plans));
        }

        let Comparison { awaiting, mut current, stand_ins, lacking, to_replace } =
            self.compare_with_plans(&state, &plans, &listed).await;
        let identities = self.image_identities(&listed).await;
        let mut seen: BTreeMap<ServiceName, ObservedContainer> = listed
            .into_iter()
            .map(|status| {
                let current = match plans.get(&status.service) {
                    Some(Ok(_)) => current.contains(&status.service),
                    // The container cannot be configured (a secret is missing): that must not stop one that runs.
                    Some(Err(_)) => status.running,
                    None => false,
                };
                let awaits_image = awaiting.contains(&status.service);
                (status.service.clone(), ObservedContainer { status, is_current: current, awaits_image })
            })
            .collect();

        let mut observed = self.shared.lock();
        observed.keep_later_starts(&mut seen, requested_at);
        observed.keep_early_ends(&mut seen);
        for (service, container) in &seen {
            let readiness = match plans.get(service) {
                Some(Err(failure)) => readiness_without_plan(failure),
                _ if container.is_current || stand_ins.contains(service) => Readiness::Ready,
                _ => continue,
            };
            observed.update_readiness(service, &readiness);
        }
        for (service, readiness) in lacking {
            observed.update_readiness(&service, &readiness);
        }

        // A stopped part gets its new container when it starts, and `apply` does not wait for that.
        current.retain(|app| {
            to_replace.get(app).into_iter().flatten().all(|part| state.stopped_parts(app).contains(part))
        });
        let findings = ListingFindings {
            stand_ins,
            image_identities: identities,
            matched_revisions: current.into_iter().map(|it| (it, revision)).collect(),
            parts_to_replace: to_replace,
        };

        let has_changed = observed.record_listing(seen, findings, requested_at);
        drop(observed);
        if has_changed {
            self.announce_change();
        }
        ListingEnd::Answered
    }

    async fn compare_with_plans(
        &self,
        state: &State,
        plans: &Plans,
        listed: &[ContainerStatus],
    ) -> Comparison {
        let mut awaiting = BTreeSet::new();
        let mut current = BTreeSet::new();
        let mut stand_ins = BTreeSet::new();
        let mut lacking = BTreeMap::new();
        let mut to_replace = BTreeMap::new();
        for found in listed {
            let Some(Ok(plan)) = plans.get(&found.service) else { continue };
            let mut is_current = self.engine.is_current(found, plan).await;
            if !is_current && let Some(parts) = self.parts_to_replace(found, plan).await {
                to_replace.insert(found.service.clone(), parts);
                is_current = true;
            }

            let stands_in = !is_current && self.may_stand_in(state, plan, found).await;
            if !is_current && (found.running || stands_in) {
                // What runs is not stopped for an image of which the engine says nothing.
                if !self.engine.has_images(plan).await.is_ok_and(|is_present| is_present) {
                    awaiting.insert(found.service.clone());
                    if stands_in {
                        stand_ins.insert(found.service.clone());
                    }
                    is_current = stands_in && !found.running;
                } else {
                    // The image may have arrived between the two queries, and be the one that runs.
                    is_current = self.engine.is_current(found, plan).await;
                }
            }

            if found.running
                && let Some(lack) = self.lack(plan).await
            {
                lacking.insert(found.service.clone(), Readiness::Failed(lack));
            }
            if is_current {
                current.insert(found.service.clone());
            }
        }

        Comparison { awaiting, current, stand_ins, lacking, to_replace }
    }

    /// The parts whose replacement makes a running app current, or `None` if all of it has to start again.
    async fn parts_to_replace(&self, found: &ContainerStatus, plan: &AppPlan) -> Option<BTreeSet<PartName>> {
        if !found.running || !found.is_app() {
            return None;
        }

        let parts = self.engine.parts_to_replace(found, plan).await;
        let parts = parts.inspect_err(|e| debug!(service = %found.service, "all its parts start again: {e}"));
        parts.ok().filter(|parts| !parts.is_empty())
    }

    async fn image_identities(&self, listed: &[ContainerStatus]) -> BTreeMap<String, String> {
        let mut identities = BTreeMap::new();
        for found in listed.iter().filter(|found| !found.is_app()).map(ContainerStatus::main) {
            match self.engine.image_identity(&found.image).await {
                Ok(identity) => identities.extend(identity.map(|identity| (found.image.clone(), identity))),
                Err(e) => debug!(service = %found.service, "only the id of its image is compared: {e}"),
            }
        }
        identities
    }
}
