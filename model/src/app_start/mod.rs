//! Decides which parts of an app start now: in the order of `depends_on`, and again after an end as `restart` says.

mod jobs;
mod relations;
mod report;
mod run;

pub use report::{PartReport, PartState};
pub use run::{AppRun, HealthTestResult, ObservedPart};

use crate::spec::{AppSpec, Condition, Dependency, PartName, PartSpec};
use run::{PartRecord, PartStage};
use std::collections::{BTreeMap, BTreeSet};

/// What is to be done for an app now, and the state of each of its parts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AppDecision {
    /// The parts to start. They may start at the same time.
    pub start: BTreeSet<PartName>,
    /// The running parts to stop, because a person has stopped them or they have to start again.
    pub stop: BTreeSet<PartName>,
    /// The parts to test, because another part waits for their health.
    pub test: BTreeSet<PartName>,
    /// When to decide again: the earliest time at which a restart delay or the hold of a skipped job ends.
    pub next_ms: Option<u64>,
    pub parts: BTreeMap<PartName, PartReport>,
    /// How often in a row the part that keeps crashing has exited. It is 0 while another part works, because a move
    /// would only interrupt that part.
    pub crashes: u32,
}

impl AppDecision {
    /// Whether every part runs and is not unhealthy, has completed, or was stopped. Returns `None` while some parts
    /// are on their way and none has a problem.
    pub fn healthy(&self) -> Option<bool> {
        let states = || self.parts.values().map(|part| part.state);
        if states().any(PartState::is_problem) {
            Some(false)
        } else {
            states().all(PartState::is_well).then_some(true)
        }
    }

    /// Whether nothing runs, and nothing starts until the app does again.
    pub fn has_ended(&self) -> bool {
        let is_over = |state| {
            matches!(
                state,
                PartState::Completed | PartState::Failed | PartState::Blocked | PartState::Stopped
            )
        };
        self.parts.values().all(|part| is_over(part.state))
    }

    /// Describes the parts that have a problem or, if there are none, the parts that are on their way.
    pub fn detail(&self) -> String {
        let is_unhealthy = self.healthy() == Some(false);
        let is_shown = |state: PartState| if is_unhealthy { state.is_problem() } else { !state.is_well() };
        let shown = self.parts.iter().filter(|(_, part)| is_shown(part.state));
        shown.map(|(name, part)| format!("{name} {part}")).collect::<Vec<_>>().join("; ")
    }
}

/// Returns the parts in groups, each of which depends only on earlier groups.
fn start_order(app: &AppSpec) -> Vec<Vec<&PartName>> {
    let mut remaining: BTreeMap<&PartName, &PartSpec> = app.parts.iter().collect();
    let mut groups = Vec::new();
    while !remaining.is_empty() {
        let is_free = |part: &PartSpec| part.depends_on.keys().all(|other| !remaining.contains_key(other));
        let mut group: Vec<&PartName> =
            remaining.iter().filter(|(_, part)| is_free(part)).map(|(name, _)| *name).collect();

        // This only ends the loop: a home.yaml with a dependency cycle is refused.
        if group.is_empty() {
            group = remaining.keys().copied().collect();
        }

        remaining.retain(|name, _| !group.contains(name));
        groups.push(group);
    }
    groups
}

/// Decides which parts start, stop and are tested. `now_ms` must come from the clock with which `run` was observed.
pub fn decide_parts(app: &AppSpec, run: &AppRun, now_ms: u64) -> AppDecision {
    let mut decider =
        PartDecider { app, run, now_ms, held: BTreeMap::new(), decision: AppDecision::default() };
    for name in start_order(app).into_iter().flatten() {
        let part = &app.parts[name];
        let record = run.record(name);
        let mut report = decider.decide(name, part);
        if record.stage != PartStage::Unstarted && !record.is_over(part.restart) {
            report.ends = record.recent_crashes(now_ms);
        }
        decider.decision.parts.insert(name.clone(), report);
    }

    let mut decision = decider.decision;
    // A part may crash for want of a stopped one, and would do so on any radiator.
    let has_working_part =
        decision.parts.values().any(|part| matches!(part.state, PartState::Runs | PartState::Healthy));
    if run.stopped.is_empty() && !has_working_part {
        let crashing = decision.parts.iter().filter(|(_, part)| part.state == PartState::Crashing);
        decision.crashes = crashing.map(|(name, _)| run.record(name).crashes).max().unwrap_or(0);
    }

    if run.is_stopping() {
        return AppDecision { parts: decision.parts, ..AppDecision::default() };
    }
    decision
}

/// How likely it is that a condition will be met. The best prospect comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PartProspect {
    OnItsWay,
    /// The other part has failed, but may recover.
    Doubtful,
    /// The condition is not met until a person starts a part.
    Stopped,
    Never,
}

/// Builds an [`AppDecision`] part by part. A part must be decided after the parts on which it depends.
struct PartDecider<'a> {
    app: &'a AppSpec,
    run: &'a AppRun,
    now_ms: u64,
    /// The parts that are stopped or wait for others, each with its prospect of starting.
    held: BTreeMap<&'a PartName, PartProspect>,
    decision: AppDecision,
}

impl<'a> PartDecider<'a> {
    fn decide(&mut self, name: &'a PartName, part: &PartSpec) -> PartReport {
        let record = self.run.record(name);
        if self.run.stopped.contains(name) {
            self.held.insert(name, PartProspect::Stopped);
            if record.stage != PartStage::Running {
                return PartReport::new(PartState::Stopped, "");
            }
            self.decision.stop.insert(name.clone());
            return PartReport::new(PartState::Runs, "it is being stopped");
        }
        if record.stage == PartStage::Running {
            return self.decide_running(name, part, record);
        }

        if record.is_held(self.now_ms) {
            self.held.insert(name, PartProspect::OnItsWay);
            self.decide_again_at(record.held_until_ms);
            let servers = Vec::from_iter(self.app.servers_awaited_through(name)).join(", ");
            return PartReport::new(PartState::Waits, &format!("for {servers} to be ready"));
        }
        if record.is_over(part.restart) {
            return match record.stage {
                PartStage::Succeeded => PartReport::new(PartState::Completed, ""),
                _ => PartReport::new(PartState::Failed, &record.last_end),
            };
        }

        if let Some((prospect, detail)) = self.worst_unmet_condition(part) {
            self.held.insert(name, prospect);
            return match prospect {
                PartProspect::Never => PartReport::new(PartState::Blocked, &detail),
                PartProspect::Stopped => PartReport::new(PartState::Stopped, &format!("it waits {detail}")),
                _ => PartReport::new(PartState::Waits, &detail),
            };
        }

        let due_ms = record.due_ms();
        if due_ms <= self.now_ms {
            self.decision.start.insert(name.clone());
        } else {
            self.decide_again_at(due_ms);
        }

        match record.crashes {
            0 => PartReport::new(PartState::Starts, ""),
            _ if record.keeps_crashing(self.now_ms) => PartReport::new(PartState::Crashing, &record.last_end),
            _ => PartReport::new(PartState::Restarts, &record.last_end),
        }
    }

    fn decide_again_at(&mut self, due_ms: u64) {
        self.decision.next_ms = Some(self.decision.next_ms.map_or(due_ms, |next| next.min(due_ms)));
    }

    fn decide_running(&mut self, name: &PartName, part: &PartSpec, record: &PartRecord) -> PartReport {
        let run = self.run;
        let restarted = part.depends_on.iter().find(|(other, dependency)| {
            dependency.restarts && run.record(other).start_number > record.start_number
        });
        if restarted.is_some() || record.is_being_stopped {
            self.decision.stop.insert(name.clone());
            let reason = restarted.map(|(other, _)| format!("{other} has started again")).unwrap_or_default();
            return PartReport::new(PartState::Restarts, &reason);
        }

        if record.has_passed {
            PartReport::new(PartState::Healthy, "")
        } else if record.keeps_crashing(self.now_ms) {
            PartReport::new(PartState::Crashing, &record.last_end)
        } else if record.verdict == Some(false) {
            PartReport::new(PartState::Unhealthy, &record.test_failure)
        } else if record.recent_crashes(self.now_ms) > 0 {
            PartReport::new(PartState::Runs, &record.last_end)
        } else {
            PartReport::new(PartState::Runs, "")
        }
    }

    /// Returns the condition that is least likely to be met, of all those that a part waits for.
    fn worst_unmet_condition(&mut self, part: &PartSpec) -> Option<(PartProspect, String)> {
        let unmet =
            part.depends_on.iter().filter_map(|(other, dependency)| self.unmet_condition(other, *dependency));
        unmet.max_by_key(|(prospect, _)| *prospect)
    }

    /// Returns the prospect of the dependency on `other`, and a text that says what is awaited. Returns `None` if the
    /// dependency keeps nothing from starting.
    fn unmet_condition(
        &mut self,
        other: &PartName,
        dependency: Dependency,
    ) -> Option<(PartProspect, String)> {
        let record = self.run.record(other);
        let is_over = record.is_over(self.app.parts.get(other)?.restart);
        let runs = record.stage == PartStage::Running && !self.decision.stop.contains(other);
        // A part that would be stopped again as soon as `other` is back waits until then.
        let has_run = record.start_number > 0 && (is_over || !dependency.restarts);
        let (is_met, goal) = match dependency.condition {
            Condition::Started => (runs || has_run, "start"),
            Condition::Healthy => (runs && record.has_passed, "be healthy"),
            Condition::Completed => (record.has_completed && !record.is_held(self.now_ms), "complete"),
        };
        if is_met {
            return None;
        }

        let needs_health = dependency.condition == Condition::Healthy;
        let (prospect, reason) = match self.held.get(other) {
            Some(prospect @ (PartProspect::OnItsWay | PartProspect::Stopped)) => (*prospect, String::new()),
            Some(prospect) => (*prospect, ", which waits for a part that has failed".into()),
            None if is_over => (PartProspect::Never, format!(", which {}", record.last_end)),
            None if needs_health && record.lacks_test => (
                PartProspect::Never,
                format!(
                    ", which has no health test: give {other} a `healthcheck:`, or write `condition: service_started`"
                ),
            ),
            None if needs_health && runs && record.verdict == Some(false) => {
                (PartProspect::Doubtful, ", whose health test fails".into())
            }
            None if needs_health && runs && !record.test_failure.is_empty() => (
                PartProspect::OnItsWay,
                format!(", whose health test has not passed ({})", record.test_failure),
            ),
            None if !runs && record.crashes > 0 => {
                (PartProspect::Doubtful, format!(", which {}", record.last_end))
            }
            None => (PartProspect::OnItsWay, String::new()),
        };

        if dependency.is_optional && prospect != PartProspect::OnItsWay {
            return None;
        }
        if needs_health && runs && prospect != PartProspect::Never {
            self.decision.test.insert(other.clone());
        }
        Some((prospect, format!("for {other} to {goal}{reason}")))
    }
}

#[cfg(test)]
mod tests;
