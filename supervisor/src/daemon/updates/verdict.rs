//! Decides whether the new version is good: it has to be healthy for a while, without a start in between.

use super::Updates;
use std::time::{Duration, Instant};
use thermidor_host::clock::{boottime_ns, unix_ms};
use thermidor_model::app_start::PartState;
use thermidor_model::telemetry::CRASHES_MAX;
use thermidor_model::update::{StageResult, Update, UpdateOptions, UpdateOrder, WHOLE_SERVICE};
use thermidor_model::update_cause::UpdateCause;
use thermidor_model::{Command, ServiceName, State};
use thermidor_radiator::health::site_errors::fault_at_backend;
use thermidor_radiator::ingress::client_writes;
use thermidor_services::docker::{ContainerStatus, EngineError};
use tracing::warn;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The least time that a radiator gives the new version, if it takes over late.
const TAKEOVER_TIMEOUT_MIN: Duration = Duration::from_secs(60);

/// How long a version that was healthy may be unhealthy, although its timeout has passed.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a part without a health check, such as a database, may need before the others can use it.
const WARM_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// How a service is at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Wellness {
    /// The service is healthy. These are the start times of its containers.
    Well(Vec<Option<String>>),
    Unwell(String),
    /// A part keeps crashing, perhaps only until another one is ready.
    Crashing(String),
    /// The service keeps crashing, or a part has failed and is not started again.
    Failed(String),
    /// Clients may be writing, and nothing speaks for or against the new version.
    Unseen(String),
    /// The service is frozen, so this time does not count.
    Paused,
}

/// Judges a series of observations. It is pure: times are arguments, counted from when this radiator began to watch.
struct Judge {
    wait: Duration,
    timeout: Duration,
    well_since: Option<(Duration, Vec<Option<String>>)>,
    last_well: Option<Duration>,
    last_poll: Duration,
    paused: Duration,
}

impl Judge {
    /// `passed` is the time since the switch.
    fn new(options: &UpdateOptions, passed: Duration) -> Self {
        let timeout = Duration::from_secs(options.timeout_s);
        let timeout = timeout.saturating_sub(passed).max(TAKEOVER_TIMEOUT_MIN.min(timeout));
        let wait = Duration::from_secs(options.wait_s);
        Self {
            wait,
            timeout,
            well_since: None,
            last_well: None,
            last_poll: Duration::ZERO,
            paused: Duration::ZERO,
        }
    }

    /// Takes in an observation, and returns the result once there is one.
    fn verdict(&mut self, wellness: Wellness, now: Duration) -> Option<StageResult> {
        let since_last_poll = now - std::mem::replace(&mut self.last_poll, now);
        let now = now - self.paused;

        let before = self.well_since.take();
        let is_late = now >= self.timeout + self.wait;
        let may_recover =
            !is_late && self.last_well.is_some_and(|at| now.saturating_sub(at) < RECOVERY_TIMEOUT);
        if matches!(wellness, Wellness::Well(_)) {
            self.last_well = Some(now);
        }

        let error = match wellness {
            Wellness::Paused => {
                self.well_since = before;
                self.paused += since_last_poll;
                return None;
            }
            Wellness::Unseen(error) => {
                self.well_since = before;
                return is_late.then(|| StageResult::Unjudged(UpdateCause::Unwatched { error }.into()));
            }
            Wellness::Unwell(_) if may_recover => return None,
            Wellness::Well(starts) => match before {
                Some((since, same)) if same == starts => {
                    self.well_since = Some((since, starts));
                    return (now.saturating_sub(since) >= self.wait).then_some(StageResult::Done);
                }
                _ if now < self.timeout || before.is_none() => {
                    self.well_since = Some((now, starts));
                    return None;
                }
                _ => return Some(StageResult::Failed(UpdateCause::KeepsRestarting.into())),
            },
            Wellness::Failed(reason) => reason,
            Wellness::Crashing(reason) if now >= WARM_UP_TIMEOUT => reason,
            Wellness::Unwell(reason) | Wellness::Crashing(reason) if now >= self.timeout => reason,
            Wellness::Unwell(_) | Wellness::Crashing(_) => return None,
        };
        Some(StageResult::Failed(UpdateCause::Unhealthy { error }.into()))
    }
}

impl Updates {
    pub(super) async fn judge(
        &self,
        state: &State,
        service: &ServiceName,
        update: &Update,
        epoch: u64,
    ) -> StageResult {
        let passed = Duration::from_millis(unix_ms().saturating_sub(update.since_ms));
        let mut judge = Judge::new(&update.options, passed);
        let began = Instant::now();
        let paused_time = || self.containers.shared.lock().service(service).paused_time(boottime_ns());
        let paused_before = paused_time();

        loop {
            // Earlier observations are about the old version.
            self.containers.refresh().await;
            tokio::time::sleep(POLL_INTERVAL).await;
            let paused = paused_time();
            let wellness = self.wellness(state, service, epoch).await;

            // A frozen service shows nothing, and its pause counts neither for it nor against it.
            if paused_time() != paused {
                continue;
            }

            let wellness = wellness.unwrap_or_else(|e| {
                if e.is_temporary() {
                    Wellness::Unseen(e.to_string())
                } else {
                    Wellness::Unwell(e.to_string())
                }
            });
            if matches!(wellness, Wellness::Well(_)) {
                self.let_clients_in(service, update.number, epoch).await;
            }

            match judge
                .verdict(wellness, began.elapsed().saturating_sub(paused.saturating_sub(paused_before)))
            {
                Some(StageResult::Failed(reason)) if self.may_discard_writes(service) => {
                    return StageResult::Unjudged(reason.and(UpdateCause::ClientsHaveWritten));
                }
                Some(result) => return result,
                None => {}
            }
        }
    }

    async fn let_clients_in(&self, service: &ServiceName, number: u64, epoch: u64) {
        let state = self.containers.node.state().borrow();
        if !state.holds_clients(service) {
            return;
        }
        if let Err(e) = client_writes::forget(&state, &self.containers.paths, service) {
            warn!(%service, "earlier requests count as writes to its new version: {e}");
        }
        self.record(Command::Update { service: service.clone(), order: UpdateOrder::Open { number, epoch } })
            .await;

        // A second call must not forget the writes of the first clients.
        let mut states = self.containers.node.state();
        drop(states.wait_for(|state| !state.holds_clients(service)).await);
    }

    async fn wellness(
        &self,
        state: &State,
        service: &ServiceName,
        epoch: u64,
    ) -> Result<Wellness, EngineError> {
        let found = match self.observed_wellness(state, service, epoch) {
            Ok(found) => found,
            Err(unwell) => return Ok(unwell),
        };

        // The engine has no result of a health check before its first interval is over.
        let engine = &self.containers.engine;
        let lacks_health_result = |found: &ContainerStatus| found.running && found.healthy.is_none();
        for (name, part) in found.parts.iter().filter(|(_, part)| lacks_health_result(part)) {
            if name == WHOLE_SERVICE {
                if engine.awaits_health_check(&part.id).await? {
                    return Ok(Wellness::Unwell("its health check has not passed".into()));
                }
            } else if engine.is_part_healthy(service, name).await? == Some(false) {
                return Ok(Wellness::Unwell(format!("{name} fails its health test")));
            }
        }

        if let Some(reason) = fault_at_backend(state, &self.containers.shared, service).await {
            return Ok(Wellness::Unwell(reason));
        }
        let all = found.parts.values().chain([&found]);
        Ok(Wellness::Well(all.map(|container| container.started_at.clone()).collect()))
    }

    /// Returns the container of the new version, if nothing that is known speaks against it.
    fn observed_wellness(
        &self,
        state: &State,
        service: &ServiceName,
        epoch: u64,
    ) -> Result<ContainerStatus, Wellness> {
        let observed = self.containers.shared.lock();
        if observed.service(service).is_paused() {
            return Err(Wellness::Paused);
        }
        if let Some(reason) = observed.engine_error() {
            return Err(Wellness::Unseen(reason.to_owned()));
        }
        if observed.container(service).is_some_and(|seen| seen.awaits_image && seen.status.running) {
            return Err(Wellness::Unseen(
                "the old version runs until this radiator has the new image".into(),
            ));
        }

        let seen = observed.container(service).filter(|seen| seen.is_current && !seen.awaits_image);
        // The new version may have completed before a move.
        if let Some(seen) = seen
            && state.completed_services.contains(service)
        {
            return Ok(seen.status.clone());
        }

        let instance = observed.instance(service, Instant::now()).filter(|instance| instance.epoch == epoch);
        let (Some(seen), Some(instance)) = (seen, instance) else {
            let reason = observed.service(service).step_error();
            return Err(Wellness::Unwell(reason.map_or("it has not started", |it| &it.text).to_owned()));
        };

        let is_well = if !seen.status.is_app() {
            let is_job = state.declared_service(service).is_some_and(|spec| !spec.restart);
            let has_completed = is_job && instance.ended_by_itself && seen.status.main().exit_code == Some(0);
            let passes_probe = observed.service(service).probe().is_none() || instance.healthy == Some(true);
            has_completed || (instance.running && passes_probe && seen.status.healthy != Some(false))
        } else {
            instance.healthy == Some(true)
        };
        if is_well {
            return Ok(seen.status.clone());
        }

        let reason =
            if instance.detail.is_empty() { "it is not healthy".to_owned() } else { instance.detail };
        let has = |state: PartState| instance.parts.values().any(|part| part.state == state);
        let may_warm_up = has(PartState::Runs) || has(PartState::Starts) || has(PartState::Unhealthy);
        let keeps_crashing = has(PartState::Crashing) || instance.ended_count >= CRASHES_MAX;
        Err(if has(PartState::Failed) || (keeps_crashing && !may_warm_up) {
            Wellness::Failed(reason)
        } else if keeps_crashing {
            Wellness::Crashing(reason)
        } else {
            Wellness::Unwell(reason)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn well(start: &str) -> Wellness {
        Wellness::Well(vec![Some(start.into())])
    }

    /// The second of the verdict and whether it is good, with 60 s to wait and 600 s to become healthy.
    fn verdict(passed_s: u64, seen: impl Fn(u64) -> Wellness) -> (u64, bool) {
        let options = UpdateOptions { changes: Default::default(), wait_s: 60, timeout_s: 600 };
        let mut judge = Judge::new(&options, Duration::from_secs(passed_s));
        let at = |s| Some((s, judge.verdict(seen(s), Duration::from_secs(s))? == StageResult::Done));
        (0..1000).find_map(at).unwrap()
    }

    fn unwell() -> Wellness {
        Wellness::Unwell("it migrates".into())
    }

    #[test]
    fn it_is_good_once_one_start_has_stayed_healthy() {
        assert_eq!(verdict(0, |_| well("a")), (60, true));
        assert_eq!(verdict(0, |s| if s < 30 { well("a") } else { well("b") }), (90, true));
        assert_eq!(verdict(0, |s| if s == 30 { unwell() } else { well("a") }), (91, true));
        assert_eq!(verdict(0, |s| if s < 599 { unwell() } else { well("a") }), (659, true));
    }

    #[test]
    fn it_fails_when_its_time_is_over_and_sooner_if_waiting_does_not_help() {
        assert_eq!(verdict(0, |_| unwell()), (600, false));
        assert_eq!(verdict(0, |s| well(&(s / 50).to_string())), (600, false));
        assert_eq!(verdict(0, |_| Wellness::Crashing("it ends".into())), (60, false));
        assert_eq!(verdict(0, |_| Wellness::Failed("its job has failed".into())), (0, false));
    }

    #[test]
    fn a_short_lapse_after_the_timeout_does_not_cost_what_was_written() {
        let lapse =
            |until| move |s: u64| if s < 590 || (610..until).contains(&s) { unwell() } else { well("a") };
        assert_eq!(verdict(0, lapse(615_u64)), (675, true));
        assert_eq!(verdict(0, lapse(1000)), (660, false));
        assert_eq!(verdict(0, |s| if s % 10 == 5 { unwell() } else { well("a") }), (665, false));
    }

    #[test]
    fn a_pause_counts_neither_for_nor_against_it() {
        let pause = 10..310;
        assert_eq!(
            verdict(0, |s| if pause.contains(&s) { Wellness::Paused } else { well("a") }),
            (360, true)
        );
        assert_eq!(
            verdict(0, |s| if pause.contains(&s) { Wellness::Paused } else { unwell() }),
            (900, false)
        );
    }

    #[test]
    fn what_cannot_be_watched_does_not_go_back() {
        let options = UpdateOptions { changes: Default::default(), wait_s: 60, timeout_s: 600 };
        let mut judge = Judge::new(&options, Duration::ZERO);
        let mut at = |s| judge.verdict(Wellness::Unseen("no engine".into()), Duration::from_secs(s));
        assert_eq!(at(659), None);
        assert!(matches!(at(660), Some(StageResult::Unjudged(_))));
    }

    #[test]
    fn a_radiator_that_takes_over_has_the_rest_of_the_time_or_a_minute() {
        assert_eq!(verdict(100, |_| unwell()), (500, false));
        assert_eq!(verdict(5000, |_| unwell()), (60, false));
    }
}
