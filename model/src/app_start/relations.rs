//! What the Compose file shows of how an app's parts relate to one another.

use super::report::{PartReport, PartState};
use crate::spec::{AppSpec, Condition, PartName, Restart};
use std::collections::{BTreeMap, BTreeSet};

impl AppSpec {
    /// Returns the parts on which `part` depends, directly or through others.
    pub fn needed_by(&self, part: &str) -> BTreeSet<PartName> {
        let mut needed = BTreeSet::new();
        let mut pending = vec![part];
        while let Some(name) = pending.pop() {
            let others = self.any_part(name).into_iter().flat_map(|part| part.depends_on.keys());
            pending.extend(others.filter(|other| needed.insert((*other).clone())).map(String::as_str));
        }
        needed
    }

    /// Returns the parts of inactive profiles that must complete before `part` runs, in their order.
    pub fn jobs_before(&self, part: &str) -> Vec<PartName> {
        let mut jobs = Vec::from_iter(self.needed_by(part));
        jobs.retain(|name| self.on_demand.contains_key(name));
        jobs.sort_by_cached_key(|name| self.needed_by(name).len());
        jobs
    }

    /// Returns an active part for which `part`, a part of an inactive profile, still has to wait.
    pub fn unmet_dependency(
        &self,
        part: &str,
        reports: &BTreeMap<PartName, PartReport>,
    ) -> Option<&PartName> {
        let unmet = self.on_demand.get(part)?.depends_on.iter().find(|(other, dependency)| {
            let is_met = reports.get(*other).is_some_and(|report| match dependency.condition {
                _ if dependency.is_optional && report.state == PartState::Failed => true,
                Condition::Started => {
                    !matches!(report.state, PartState::Waits | PartState::Blocked | PartState::Starts)
                }
                Condition::Healthy => report.state == PartState::Healthy,
                Condition::Completed => report.state == PartState::Completed,
            });
            self.parts.contains_key(*other) && !is_met
        });
        unmet.map(|(other, _)| other)
    }

    /// Whether the Compose file or `once:` shows that a part is meant to end.
    pub fn is_job(&self, name: &str) -> bool {
        self.parts.get(name).is_some_and(|part| part.restart == Restart::No) || self.is_awaited_job(name)
    }

    /// Whether a part runs its own command in another part's image. The image's `EXPOSE` then says nothing about it.
    pub fn is_worker(&self, name: &str) -> bool {
        let Some(part) = self.parts.get(name) else { return false };
        let with_same_image = self
            .parts
            .values()
            .filter(|it| it.image == part.image && (it.image.is_some() || it.build == part.build));
        (part.command.is_some() || part.entrypoint.is_some()) && with_same_image.count() > 1
    }
}
