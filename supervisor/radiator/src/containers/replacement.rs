//! Whether a service could start again here if it stopped now: with its new image, or with its old container in place of
//! that.

use super::Containers;
use super::planned::{Planned, readiness_without_plan};
use std::time::Instant;
use thermidor_model::spec::RecipeSpec;
use thermidor_model::state::Role;
use thermidor_model::telemetry::Readiness;
use thermidor_model::{NodeId, ServiceName, State};
use thermidor_services::docker::{ContainerStatus, ImageSource};

impl Containers {
    /// Whether this radiator has what a service's container is created from. A container that stands in does not count.
    pub async fn replacement_readiness(&self, service: &ServiceName) -> Readiness {
        if self.shared.lock().engine_trouble.is_some() {
            return self.shared.lock().readiness(service, Instant::now());
        }
        let plans = self.specs.all_plans();
        let plan = match Planned::of(&plans, service) {
            Some(Ok(plan)) => plan,
            Some(Err(why)) => return readiness_without_plan(why),
            // Nothing replaces a service that has left home.yaml.
            None => return Readiness::Ready,
        };
        if let Some(lack) = plan.lack(&self.engine).await {
            return Readiness::Failed(lack);
        }
        if let Planned::Service(plan) = plan
            && let Some(problem) = self.image_problem(plan)
        {
            return Readiness::Failed(problem.to_string());
        }
        let found = self.shared.lock().containers.get(service).map(|seen| seen.found.clone());
        if let Some(found) = found
            && plan.is_current(&self.engine, &found).await
        {
            return Readiness::Ready;
        }
        match plan.has_images(&self.engine).await {
            Ok(true) => Readiness::Ready,
            Ok(false) => self.shared.lock().services.edit(service).readiness_without_image(&plan.images()),
            Err(e) => Readiness::Preparing(e.to_string()),
        }
    }

    /// The services that may run here and whose images are built from this program's files, so that a new version of it
    /// may need new ones.
    pub fn services_with_own_images(&self) -> Vec<ServiceName> {
        let (state, plans) = (self.node.state().borrow(), self.specs.plans());
        let me = state.members.get(&self.node.id()).filter(|me| me.role == Role::Radiator);
        let Some((me, spec)) = me.zip(state.spec()) else { return Vec::new() };
        let is_built = |name: &ServiceName| {
            let plan = plans.get(name).and_then(|plan| plan.as_ref().ok());
            plan.is_some_and(|plan| matches!(plan.image, ImageSource::Build { .. }))
        };
        let recipes = spec.services.iter().filter(|(_, s)| s.recipe.is_some() && s.place.allows(&me.name));
        recipes.map(|(name, _)| name.clone()).filter(is_built).collect()
    }

    /// Whether a container may start in place of the planned one, while the image of that can't be had.
    pub(super) async fn may_stand_in(
        &self,
        state: &State,
        plan: Planned<'_>,
        found: &ContainerStatus,
    ) -> bool {
        let recipe = state.declared_service(&found.service).and_then(|spec| spec.recipe.as_ref());
        // Such an image is only Debian with our own files, and each version of it reads the data of the others.
        let is_own = matches!(
            recipe,
            Some(RecipeSpec::Mail(_) | RecipeSpec::Vault(_) | RecipeSpec::Web(_) | RecipeSpec::Jobs)
        );
        if found.plan_hash == plan.hash() {
            return is_own || was_last_to_run(state, self.node.id(), found);
        }
        let (true, Planned::Service(plan)) = (is_own, plan) else { return false };
        if !matches!(plan.image, ImageSource::Build { .. }) {
            return false;
        }
        match self.engine.has_container_with_mounts_of(plan).await {
            Ok(has) => has,
            Err(e) => {
                tracing::debug!(service = %found.service, "can't inspect its container: {e}");
                self.has_stand_in(&found.service)
            }
        }
    }
}

/// Whether no newer program has used the data since the container ran here.
fn was_last_to_run(state: &State, node: NodeId, found: &ContainerStatus) -> bool {
    let Some(service) = state.services.get(&found.service) else { return false };
    let last_before = service.active == Some(node) && found.epoch + 1 == service.epoch;
    found.epoch > 0 && (found.epoch == service.epoch || last_before)
}
