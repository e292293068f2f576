//! A part's container is created under the home's name for it, and takes its `container_name:` when it starts. So a
//! standby claims no name, and a name that is taken keeps nothing from running.

use super::label::FoundPart;
use super::plan::AppPlan;
use crate::docker::inspect::Inspected;
use crate::docker::{Engine, EngineError, LABEL_PART};
use bollard::query_parameters::RenameContainerOptionsBuilder;
use thermidor_model::ServiceName;

impl Engine {
    /// A part's container, whatever its name is.
    pub(super) async fn container_of_part(
        &self,
        service: &ServiceName,
        part: &str,
    ) -> Result<Option<Inspected>, EngineError> {
        if let Some(found) = self.inspect_named(&self.part_container(service, part)).await? {
            return Ok(Some(found));
        }

        let listed = self.with_labels(self.labels_of(service)).await?;
        let found =
            listed.into_iter().find(|container| container.label(LABEL_PART).is_some_and(|name| name == part));
        match found {
            Some(found) => self.inspect_named(&found.id).await,
            None => Ok(None),
        }
    }

    /// The name that a part's container has on this radiator, or will be created with.
    pub async fn present_name(&self, service: &ServiceName, part: &str) -> Result<String, EngineError> {
        let found = self.container_of_part(service, part).await?;
        let name = found.as_ref().and_then(Inspected::plain_name);
        Ok(name.unwrap_or_else(|| self.part_container(service, part)))
    }

    /// The id of a part's container, if it is running.
    pub async fn running_part_id(
        &self,
        service: &ServiceName,
        part: &str,
    ) -> Result<Option<String>, EngineError> {
        let container = self.container_of_part(service, part).await?;
        Ok(container.filter(|container| container.state.running).map(|container| container.id))
    }

    /// Renames a part's container to its `container_name:`, or back to its usual name. A refusal is only logged.
    pub(super) async fn name_as_declared(
        &self,
        plan: &AppPlan,
        found: &FoundPart,
    ) -> Result<(), EngineError> {
        let usual = self.part_container(&plan.service, &found.name);
        let declared = plan.parts.get(&found.name).and_then(|part| part.spec.options.container_name.clone());
        let wanted = declared.unwrap_or_else(|| usual.clone());
        let present = found.inspected.plain_name().unwrap_or(usual);
        if present == wanted {
            return Ok(());
        }

        let client = self.client().await?;
        let what = format!("rename {present} to {wanted}");
        let options = RenameContainerOptionsBuilder::default().name(&wanted).build();
        let renamed = self
            .call(&what, self.config.limits.action, client.rename_container(&found.inspected.id, options))
            .await;
        match renamed {
            Err(e) if !e.is_temporary() => {
                tracing::warn!(service = %plan.service, "a part runs without its `container_name`: {e}");
                Ok(())
            }
            renamed => renamed,
        }
    }
}
