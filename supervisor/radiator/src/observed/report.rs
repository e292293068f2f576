//! What this radiator reports to the leader about its services and its problems.

use super::Observed;
use super::service::STEADY_RUN_TIME;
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
            awaits_response: record.probe.as_ref().is_some_and(Health::is_awaited),
            held_for_backup: record.backup_hold.is_some(),
            has_succeeded: self
                .containers
                .get(service)
                .is_some_and(|seen| !seen.status.main().running && seen.status.main().exit_code == Some(0)),
            unchanged_ms: unchanged.as_millis() as u64,
            crawler: record.crawler,
        };

        let may_be_silent = instance.running && instance.healthy != Some(false);
        let silence = if may_be_silent { record.silence.as_ref() } else { None };
        match silence {
            None => {}
            Some(NoAnswer::SinceStart(_)) if !instance.detail.is_empty() => {
                instance.serving.awaits_response = true
            }
            Some(NoAnswer::SinceStart(reason)) => {
                instance.serving.awaits_response = true;
                instance.detail.clone_from(reason);
                instance.detail_repeats_parts = false;
            }
            Some(NoAnswer::Fallen(reason)) => {
                instance.healthy = Some(false);
                instance.detail.clone_from(reason);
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
        if let Some(instance) = self.apps.instance(&seen.status, step_error) {
            return Some(instance);
        }

        let found = seen.status.main();
        let crash_history = record.crashes.as_ref().filter(|e| e.epoch == found.epoch || !found.running);
        let is_steady =
            crash_history.is_some_and(|e| found.running && now.duration_since(e.last) > STEADY_RUN_TIME);
        let health = record.probe.as_ref().filter(|h| found.running && h.is_about(found));
        let detail = crash_history
            .map(|e| e.detail.clone())
            .or(health.and_then(Health::last_error))
            .or(step_error.cloned());

        Some(Instance {
            // A start that the engine has refused gives the container no epoch.
            epoch: crash_history.map_or(found.epoch, |history| history.epoch.max(found.epoch)),
            running: found.running,
            healthy: health.and_then(Health::healthy),
            ended_count: if is_steady { 0 } else { crash_history.map_or(0, |history| history.count) },
            ended_by_itself: record.ended_by_itself,
            serving: Default::default(),
            detail: detail.unwrap_or_default(),
            detail_repeats_parts: false,
            parts: BTreeMap::new(),
        })
    }

    /// Replaces what a feature reports of this radiator under one code.
    pub fn set_problem_texts(&mut self, code: ProblemCode, texts: impl IntoIterator<Item = String>) {
        let problems = texts.into_iter().map(|text| Problem::new(code.clone(), text)).collect();
        self.set_problems(code, problems);
    }

    /// Replaces the problems that a feature reports under one code. Each may have a subject of its own.
    pub fn set_problems(&mut self, code: ProblemCode, problems: Vec<Problem>) {
        self.feature_problems.insert(code, problems);
    }

    fn engine_problem(&self) -> Option<Problem> {
        let reason = self.engine_error.as_ref()?;
        if !self.is_engine_starting {
            return Some(Problem::new(ProblemCode::Engine, reason));
        }
        let starting = Problem::new(ProblemCode::Engine, "Docker has not started yet");
        Some(Problem { severity: Severity::Notice, ..starting.with_hint("wait for a minute") })
    }

    /// Returns all problems of this radiator. `radiator` becomes the subject of those that have no other.
    pub fn problems(&self, radiator: &ProblemSubject) -> Vec<Problem> {
        let own = |code: ProblemCode, texts: &[String]| -> Vec<Problem> {
            texts.iter().map(|text| Problem::new(code.clone(), text).about(radiator.clone())).collect()
        };

        let mut all = Vec::from_iter(self.engine_problem().map(|problem| problem.about(radiator.clone())));
        all.extend(own(ProblemCode::Guard, self.guard_problem.as_slice()));
        all.extend(own(ProblemCode::Ingress, self.ingress_problem.as_slice()));
        all.extend(self.disk_problem.clone().map(|problem| problem.about(radiator.clone())));
        all.extend(self.full_volumes.iter().cloned());
        all.extend(own(ProblemCode::Network, &self.network_problems));
        all.extend(self.shortfalls.iter().map(|(volume, reason)| {
            Problem::new(ProblemCode::ReplicaShort, format!("volume {volume}: {reason}")).about(volume)
        }));

        let step_errors = self.services.select(|it| it.step_error.clone());
        let missing_contexts = self.services.select(|it| it.missing_context.clone());
        let others = missing_contexts.iter().filter(|(name, reason)| step_errors.get(*name) != Some(*reason));
        all.extend(step_errors.iter().chain(others).map(|(service, failure)| failure.problem(service)));

        all.extend(self.feature_problems.values().flatten().cloned().map(|problem| match problem.subject {
            ProblemSubject::Home => problem.about(radiator.clone()),
            _ => problem,
        }));
        all
    }
}
