//! Starts an app on restored data, in the order of its parts, and waits until all of them work.

use super::TestRestoreError;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use thermidor_model::app_start::{AppDecision, AppRun, HealthTestResult, PartState, decide_parts};
use thermidor_model::host_needs::reaches_host;
use thermidor_model::spec::{AppSpec, PartName};
use thermidor_model::telemetry::Readiness;
use thermidor_radiator::observed::{seen_parts, uptime_ms};
use thermidor_services::docker::{AppPlan, Engine, EngineError, TEST_RESTORE_EPOCH};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long all parts must keep working.
const STEADY_PERIOD: Duration = Duration::from_secs(10);
/// How long an app may take: it gets little processor time, and its database may have to recover.
const START_TIMEOUT: Duration = Duration::from_secs(900);

/// Whether a second copy can run beside the app. Declared subnets are taken by the first.
pub fn may_start(app: &AppSpec) -> bool {
    // An app may need the other apps on a shared network, and a shared folder has nothing to start.
    let is_whole = !app.is_folder && app.shared_networks().next().is_none();
    is_whole && !reaches_host(app) && app.networks.values().all(|network| network.subnets.is_empty())
}

/// Starts the app, and returns how long it took until it worked. `engine` and `plan` are those for test restores.
pub async fn start(engine: &Engine, plan: &AppPlan, app: &AppSpec) -> Result<Duration, TestRestoreError> {
    let service = &plan.service;
    let start_error = |reason: String| {
        TestRestoreError::inconclusive(format!("the restored {service} can't be started: {reason}"))
    };

    let began = Instant::now();
    if let Some(volume) = &plan.volume {
        std::fs::create_dir_all(&volume.folder)
            .map_err(|e| start_error(format!("{}: {e}", volume.folder.display())))?;
    }
    let obstacle = match engine.prepare(plan).await {
        Readiness::Ready => None,
        Readiness::Preparing(reason) => Some(reason),
        Readiness::Failed(failure) => Some(failure.text),
    };
    if let Some(reason) = obstacle {
        return Err(start_error(reason));
    }

    let run = AppRun::begin(TEST_RESTORE_EPOCH, &BTreeMap::new());
    let mut tested = TestedApp { engine, plan, app, run, without_test: BTreeSet::new() };
    let mut works_since = None;
    loop {
        let decision = tested.advance().await.map_err(|e| start_error(e.to_string()))?;
        let untested = tested.untested(&decision);
        if decision.healthy() == Some(true) && untested.is_empty() {
            let since: Instant = *works_since.get_or_insert_with(Instant::now);
            if since.elapsed() >= STEADY_PERIOD {
                return Ok(since - began);
            }
        } else if has_failed(&decision) || began.elapsed() > START_TIMEOUT {
            let reason = match decision.healthy() {
                Some(true) => format!("the health test of {} does not pass", untested.join(" and ")),
                _ => decision.detail(),
            };
            return Err(TestRestoreError::not_up(service, began.elapsed(), &reason));
        } else {
            works_since = None;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// With little processor time a health test may fail for long before it passes.
fn has_failed(decision: &AppDecision) -> bool {
    decision
        .parts
        .values()
        .any(|part| matches!(part.state, PartState::Blocked | PartState::Crashing | PartState::Failed))
}

struct TestedApp<'a> {
    engine: &'a Engine,
    plan: &'a AppPlan,
    app: &'a AppSpec,
    run: AppRun,
    without_test: BTreeSet<PartName>,
}

impl TestedApp<'_> {
    /// The parts that run, and may have a health test that has not passed.
    fn untested(&self, decision: &AppDecision) -> Vec<PartName> {
        let running = decision
            .parts
            .iter()
            .filter(|(_, part)| matches!(part.state, PartState::Runs | PartState::Unhealthy));
        running.map(|(name, _)| name.clone()).filter(|name| !self.without_test.contains(name)).collect()
    }

    /// Inspects the parts and does what is due. Fails if the engine does not respond, or refuses to start a part.
    async fn advance(&mut self) -> Result<AppDecision, EngineError> {
        let engine = self.engine;
        let plan = self.plan;
        let service = &plan.service;
        let found = engine.find(service).await?;
        self.run.observe(self.app, &seen_parts(found.as_ref()), false, uptime_ms());
        let decision = decide_parts(self.app, &self.run, uptime_ms());

        for part in &decision.stop {
            self.run.record_part_stop(part);
            engine.stop_part(service, part, Some(self.app)).await?;
        }
        for part in &decision.start {
            match engine.start_part(plan, part, TEST_RESTORE_EPOCH).await {
                Ok(_) => {}
                Err(e) if matches!(e.without_output(), EngineError::Hook { .. }) => {
                    tracing::warn!(%service, "in its restore test: {e}")
                }
                Err(e) => return Err(e),
            }
        }

        for part in self.untested(&decision) {
            let Some(started_at) = self.run.running_since(&part).map(str::to_owned) else { continue };
            match engine.is_part_healthy(service, &part).await {
                Ok(Some(true)) => self.run.record_health(&part, &started_at, HealthTestResult::Passed),
                Ok(None) => {
                    self.run.record_health(&part, &started_at, HealthTestResult::NoTest);
                    self.without_test.insert(part);
                }
                // The part may have ended just now, which the next poll shows.
                failed => tracing::debug!(%service, "the restored {part} is not healthy yet: {failed:?}"),
            }
        }
        Ok(decision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::app_start::ObservedPart;
    use thermidor_model::spec::{PartSpec, Restart};

    #[test]
    fn an_unhealthy_part_is_waited_for_and_a_failed_one_is_not() {
        let part = PartSpec { restart: Restart::No, ..PartSpec::default() };
        let app = AppSpec { parts: [("db".to_owned(), part)].into(), ..AppSpec::default() };
        for running in [true, false] {
            let started_at = Some("08:00".to_owned());
            let exit_code = (!running).then_some(1);
            let seen = ObservedPart { started_at, running, exit_code, oom: false, healthy: Some(false) };

            let mut run = AppRun::begin(TEST_RESTORE_EPOCH, &BTreeMap::new());
            run.observe(&app, &[("db".to_owned(), seen)].into(), false, 0);
            let decision = decide_parts(&app, &run, 0);
            assert_eq!((decision.healthy(), has_failed(&decision)), (Some(false), !running));
        }
    }
}
