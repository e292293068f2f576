//! Whether a service may start with its old container while its new image is missing.

use super::Containers;
use thermidor_model::spec::RecipeSpec;
use thermidor_model::{NodeId, State};
use thermidor_services::docker::{AppPlan, ContainerStatus, ImageSource};

impl Containers {
    /// Whether a container may start in place of the planned one, while the planned image is not available.
    pub(super) async fn may_stand_in(&self, state: &State, plan: &AppPlan, found: &ContainerStatus) -> bool {
        let recipe = state.declared_service(&found.service).and_then(|spec| spec.recipe.as_ref());
        // Such an image is only Debian with our own files, and each version of it reads the data of the others.
        let is_own = matches!(
            recipe,
            Some(RecipeSpec::Mail(_) | RecipeSpec::Vault(_) | RecipeSpec::Web(_) | RecipeSpec::Jobs)
        );

        if found.plan_hash == plan.hash() {
            // The files have gone back in time, or forth, so only the planned image fits them.
            if state.has_restored_images(&found.service) {
                return false;
            }
            return is_own || was_last_to_run(state, self.node.id(), found);
        }

        if !is_own {
            return false;
        }
        let Some(plan) = plan.service_container() else { return false };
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
