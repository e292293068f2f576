//! Checks whether an older container can serve while the image of the planned one is missing.

use super::lifecycle::planned_mounts;
use super::{ContainerSpec, Engine, EngineError};

impl Engine {
    /// Whether the service has a container that can start, with all volumes of the plan and no mount besides the
    /// planned ones. An older image has no use for a further folder of the daemon.
    pub async fn has_container_with_mounts_of(&self, plan: &ContainerSpec) -> Result<bool, EngineError> {
        let Some(found) = self.inspect(&plan.service).await? else { return Ok(false) };
        let can_start = !self.unstartable.lock().contains(&found.id);
        let mounts = planned_mounts(&found)?;
        let has_volumes = plan.mounts.iter().all(|bind| bind.mountpoint.is_none() || mounts.contains(bind));
        Ok(can_start && has_volumes && mounts.iter().all(|bind| plan.mounts.contains(bind)))
    }
}
