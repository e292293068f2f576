//! Checks whether an older container can serve while the image of the planned one is missing.

use super::lifecycle::planned_mounts;
use super::{ContainerSpec, Engine, EngineError};

impl Engine {
    /// Whether the service has a container that can start, and that would use the same data and files as the plan.
    pub async fn has_container_with_mounts_of(&self, plan: &ContainerSpec) -> Result<bool, EngineError> {
        let Some(found) = self.inspect(&plan.service).await? else { return Ok(false) };
        let has_network = !self.without_network.lock().contains(&found.id);
        Ok(has_network && planned_mounts(&found)? == plan.mounts)
    }
}
