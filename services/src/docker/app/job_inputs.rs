//! What a job's work depends on. A job that has completed is skipped for as long as that stays the same.

use super::label::FoundPart;
use super::plan::{AppPlan, PartPlan, short_hash};
use super::replace::is_replaceable;
use crate::docker::{Engine, EngineError};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::spec::PartName;

/// The inputs of a job. They include nothing that differs between radiators, and nothing that can change without a
/// new start of the job or of the whole app. Otherwise the next move would run the job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobInputs {
    /// A hash of the job's command, variables and settings files, and of the mounts of all parts.
    declaration: String,
    /// The names of each part's image. The home may agree on a version only after the job has run.
    images: BTreeMap<PartName, BTreeSet<String>>,
}

impl JobInputs {
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.declaration == other.declaration
            && self.images.keys().eq(other.images.keys())
            && self.images.values().zip(other.images.values()).all(|(own, others)| !own.is_disjoint(others))
    }
}

/// Hashes what is declared for a job. The fields are listed one by one, so that a field which a later version adds
/// does not make jobs run again.
fn declaration_hash(plan: &AppPlan, job: &PartPlan) -> String {
    let container = &job.container;
    let own = (&container.command, &container.entrypoint, &container.environment, &job.settings);
    let mounts = plan.parts.values().flat_map(|part| &part.container.mounts);
    let mounts: Vec<_> = mounts.map(|bind| (&bind.subpath, &bind.path)).collect();
    short_hash(&(own, &container.user, &container.working_dir, mounts))
}

impl Engine {
    /// Returns the inputs of a job, or `None` if the app's containers are not those of this plan.
    pub async fn job_inputs(&self, plan: &AppPlan, job: &str) -> Result<Option<JobInputs>, EngineError> {
        let parts = self.found_parts(&plan.service).await?;
        let mut images = BTreeMap::new();
        for (name, planned) in &plan.parts {
            let Some(part) = parts.iter().find(|part| part.name == *name) else { return Ok(None) };
            let status = self.container_status(plan.service.clone(), &part.inspected);
            let is_planned = status.plan_hash == plan.part_hash(planned)
                || (name != job && is_replaceable(plan, part, &status));
            if !is_planned || !self.has_planned_image(&status, &planned.container.image).await {
                return Ok(None);
            }

            let id = status.image;
            let mut names = BTreeSet::from_iter(self.version_names(&id, &planned.container.image).await?);
            names.insert(self.image_identity(&id).await?.unwrap_or(id));
            images.insert(name.clone(), names);
        }

        Ok(plan.parts.get(job).map(|job| JobInputs { declaration: declaration_hash(plan, job), images }))
    }

    /// Whether a job has completed in a container of an earlier version, which recorded only the jobs under `once:`.
    pub async fn has_completed_unrecorded(&self, plan: &AppPlan, job: &str) -> Result<bool, EngineError> {
        let found = self.container_of_part(&plan.service, job).await?.map(FoundPart::of);
        Ok(found.is_some_and(|FoundPart { inspected, label, .. }| {
            let state = &inspected.state;
            !label.records_completion
                && inspected.started_at().is_some()
                && !state.running
                && state.exit_code == 0
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_runs_again_for_another_declaration_or_image_but_not_for_an_agreed_version() {
        let inputs = |declaration: &str, part: &str, names: &[&str]| JobInputs {
            declaration: declaration.into(),
            images: [(part.to_owned(), names.iter().map(|name| name.to_string()).collect())].into(),
        };
        let unagreed = inputs("a", "web", &["x86-1"]);
        let agreed = inputs("a", "web", &["x86-1", "wiki@1"]);
        assert!(unagreed.is_same_as(&agreed));

        for (what, now, is_same) in [
            ("another processor", inputs("a", "web", &["arm-1", "wiki@1"]), true),
            ("an update", inputs("a", "web", &["x86-2", "wiki@2"]), false),
            ("another command", inputs("b", "web", &["x86-1", "wiki@1"]), false),
            ("another part", inputs("a", "db", &["x86-1", "wiki@1"]), false),
        ] {
            assert_eq!(agreed.is_same_as(&now), is_same, "{what}");
        }
    }
}
