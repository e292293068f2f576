//! What this radiator reports to the leader about its services and its problems.

use super::Observed;
use super::service::STEADY;
use crate::health::probe_health::Health;
use crate::health::silence::NoAnswer;
use std::collections::BTreeMap;
use std::time::Instant;
use thermidor_model::problem::Severity;
use thermidor_model::telemetry::{Instance, Serving};
use thermidor_model::{Problem, ProblemCode, ProblemSubject, ServiceName};

impl Observed {
    /// A service's instance for the report.
    pub fn instance(&self, service: &ServiceName, now: Instant) -> Option<Instance> {
        let mut instance = self.instance_by_engine_and_probe(service, now)?;
        let record = self.services.of(service);
        let unchanged = record.changed_at.map(|at| now.duration_since(at)).unwrap_or_default();
        instance.serving = Serving {
            revision: Some(record.matched_revision.unwrap_or(0)),
            awaits_answer: record.probe.as_ref().is_some_and(Health::is_awaited),
            held_for_backup: record.backup_hold.is_some(),
            has_succeeded: self
                .containers
                .get(service)
                .is_some_and(|seen| !seen.found.running && seen.found.exit_code == Some(0)),
            unchanged_ms: unchanged.as_millis() as u64,
            crawler: record.crawler,
        };
        match record.silence.as_ref().filter(|_| instance.running && instance.healthy != Some(false)) {
            None => {}
            Some(NoAnswer::SinceStart(_)) if !instance.detail.is_empty() => {
                instance.serving.awaits_answer = true
            }
            Some(NoAnswer::SinceStart(why)) => {
                instance.serving.awaits_answer = true;
                instance.detail.clone_from(why);
                instance.detail_repeats_parts = false;
            }
            Some(NoAnswer::Fallen(why)) => {
                instance.healthy = Some(false);
                instance.detail.clone_from(why);
                instance.detail_repeats_parts = false;
            }
        }
        Some(instance)
    }

    fn instance_by_engine_and_probe(&self, service: &ServiceName, now: Instant) -> Option<Instance> {
        let record = self.services.of(service);
        if self.engine_away_since.is_some() && record.start.may_run_unlisted() {
            return None;
        }
        let seen = self.containers.get(service)?;
        let step_error = record.step_error.as_ref().map(|failure| &failure.text);
        if let Some(instance) = self.apps.instance(&seen.found, step_error) {
            return Some(instance);
        }
        let ends = record.crashes.as_ref().filter(|e| e.epoch == seen.found.epoch || !seen.found.running);
        let steady = ends.is_some_and(|e| seen.found.running && now.duration_since(e.last) > STEADY);
        let health = record.probe.as_ref().filter(|h| seen.found.running && h.is_about(&seen.found));
        let detail =
            ends.map(|e| e.detail.clone()).or(health.and_then(Health::last_error)).or(step_error.cloned());
        Some(Instance {
            epoch: seen.found.epoch,
            running: seen.found.running,
            healthy: health.and_then(Health::healthy),
            ended_count: ends.filter(|_| !steady).map_or(0, |e| e.count),
            ended_by_itself: record.ended_by_itself,
            serving: Default::default(),
            detail: detail.unwrap_or_default(),
            detail_repeats_parts: false,
            parts: BTreeMap::new(),
        })
    }

    /// Replaces what a feature reports of this radiator under one code.
    pub fn set_troubles(&mut self, code: ProblemCode, texts: impl IntoIterator<Item = String>) {
        let problems = texts.into_iter().map(|text| Problem::new(code.clone(), text)).collect();
        self.set_problems(code, problems);
    }

    /// The same for problems that may have a subject of their own.
    pub fn set_problems(&mut self, code: ProblemCode, problems: Vec<Problem>) {
        self.feature_problems.insert(code, problems);
    }

    fn engine_problem(&self) -> Option<Problem> {
        let why = self.engine_trouble.as_ref()?;
        if !self.is_engine_starting {
            return Some(Problem::new(ProblemCode::Engine, why));
        }
        let starting = Problem::new(ProblemCode::Engine, "Docker has not started yet");
        Some(Problem { severity: Severity::Notice, ..starting.with_hint("wait for a minute") })
    }

    /// Everything that is wrong on this radiator, which is the subject of what has no other.
    pub fn problems(&self, radiator: &ProblemSubject) -> Vec<Problem> {
        let own = |code: ProblemCode, texts: &[String]| -> Vec<Problem> {
            texts.iter().map(|text| Problem::new(code.clone(), text).about(radiator.clone())).collect()
        };
        let mut all = Vec::from_iter(self.engine_problem().map(|problem| problem.about(radiator.clone())));
        all.extend(own(ProblemCode::Guard, self.guard_trouble.as_slice()));
        all.extend(own(ProblemCode::Ingress, self.ingress_trouble.as_slice()));
        all.extend(self.space_trouble.clone().map(|problem| problem.about(radiator.clone())));
        all.extend(self.full_volumes.iter().cloned());
        all.extend(own(ProblemCode::Network, &self.network_troubles));
        all.extend(self.short.iter().map(|(volume, why)| {
            Problem::new(ProblemCode::ReplicaShort, format!("volume {volume}: {why}")).about(volume)
        }));
        let step_errors = self.services.select(|it| it.step_error.clone());
        let missing_contexts = self.services.select(|it| it.missing_context.clone());
        let others = missing_contexts.iter().filter(|(name, why)| step_errors.get(*name) != Some(*why));
        all.extend(step_errors.iter().chain(others).map(|(service, failure)| failure.problem(service)));
        all.extend(self.feature_problems.values().flatten().cloned().map(|problem| match problem.subject {
            ProblemSubject::Home => problem.about(radiator.clone()),
            _ => problem,
        }));
        all
    }
}
