//! Replaces the container of a part whose variables have changed, while the rest of its app keeps running.

use super::label::FoundPart;
use super::plan::AppPlan;
use super::wiring::wire;
use crate::docker::{ContainerStatus, Engine, EngineError};
use std::collections::BTreeSet;
use thermidor_model::spec::PartName;

impl Engine {
    /// The parts whose replacement makes a running app current. Empty if the whole app has to start again.
    pub async fn parts_to_replace(
        &self,
        found: &ContainerStatus,
        plan: &AppPlan,
    ) -> Result<BTreeSet<PartName>, EngineError> {
        let mut replaced = found.clone();
        let mut names = BTreeSet::new();
        for part in self.found_parts(&plan.service).await? {
            if let Some(status) = replaced.parts.get_mut(&part.name)
                && is_replaceable(plan, &part, status)
            {
                status.plan_hash = plan.part_hash(&plan.parts[&part.name]);
                names.insert(part.name);
            }
        }

        let spares_one = found.parts.iter().any(|(name, part)| part.running && !names.contains(name));
        if spares_one && self.is_current(&replaced, plan).await { Ok(names) } else { Ok(BTreeSet::new()) }
    }

    /// Replaces the container of a stopped part if it is one of [`Self::parts_to_replace`], and returns the app's
    /// containers.
    pub(super) async fn with_part_replaced(
        &self,
        plan: &AppPlan,
        name: &str,
    ) -> Result<Vec<FoundPart>, EngineError> {
        let service = &plan.service;
        let parts = self.found_parts(service).await?;
        let stopped = parts.iter().find(|part| part.name == name && !part.inspected.state.running);
        let status = |part: &FoundPart| self.container_status(service.clone(), &part.inspected);
        let Some(old) = stopped.filter(|part| is_replaceable(plan, part, &status(part))) else {
            return Ok(parts);
        };

        let networks = self.ensure_app_networks(plan).await?;
        let facts = self.facts().await?;
        let wirings = wire(plan, &networks, facts.is_podman)?;
        let ids = parts.iter().map(|part| (part.name.clone(), part.inspected.id.clone())).collect();
        let (new, image) = self.new_part(plan, name, &plan.parts[name], &wirings[name], &ids).await?;

        self.remove_part(service, old).await?;
        self.create_part(&new, &image, name, |_| {}).await?;
        self.found_parts(service).await
    }
}

/// Whether a part has changed, but in nothing that concerns another part.
pub(super) fn is_replaceable(plan: &AppPlan, found: &FoundPart, status: &ContainerStatus) -> bool {
    // A service is prepared again after each change, because its image may need a volume.
    let Some(part) = plan.parts.get(&found.name).filter(|part| !part.is_service) else { return false };
    let is_shared = plan.parts.values().any(|other| other.owners().any(|owner| owner == found.name));
    let has_changed = !status.plan_hash.is_empty() && status.plan_hash != plan.part_hash(part);
    has_changed && !is_shared && found.label.surroundings == plan.surroundings_hash(part)
}
