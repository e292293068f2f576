//! What a series of probes says about one instance. A failure counts once a second probe has confirmed it, and a
//! service that has just started is given time. Pure: time comes in as an argument.

use std::time::{Duration, Instant};
use thermidor_model::telemetry::{ProbeLeg, ProbeReport};
use thermidor_services::docker;
use thermidor_services::probe::ProbeOutcome;

/// How soon a failure is checked again.
const RECHECK_DELAY: Duration = Duration::from_secs(5);

/// The first and the longest interval between probes of a service that has not answered since its start.
const START_INTERVAL_MIN: Duration = Duration::from_secs(1);
const START_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// The longest interval between probes of an unhealthy service, so that its recovery is noticed.
const UNHEALTHY_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// How often a service is probed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeSchedule {
    /// Interval between two probes of a healthy service.
    pub interval: Duration,
    /// How long it may take to answer for the first time after a start.
    pub start_timeout: Duration,
}

/// The health of one instance.
#[derive(Debug, Clone)]
pub struct Health {
    /// The instance's epoch, and the start time of its container.
    instance: (u64, Option<String>),
    schedule: ProbeSchedule,
    started: Instant,
    next: Instant,
    failure_count: u32,
    healthy: Option<bool>,
    has_answered: bool,
    silent_since: Option<Instant>,
    last: Option<(Instant, ProbeOutcome)>,
}

impl Health {
    /// Creates the health of an instance that was never probed. The first probe is due now.
    pub fn new(container: &docker::ContainerStatus, schedule: ProbeSchedule, now: Instant) -> Self {
        let instance = (container.epoch, container.started_at.clone());
        Self {
            instance,
            schedule,
            started: now,
            next: now,
            failure_count: 0,
            healthy: None,
            has_answered: false,
            silent_since: None,
            last: None,
        }
    }

    /// Whether this is the health of the instance that runs in the container.
    pub fn is_about(&self, container: &docker::ContainerStatus) -> bool {
        self.instance == (container.epoch, container.started_at.clone())
    }

    /// Adopts a changed interval.
    pub fn set_schedule(&mut self, schedule: ProbeSchedule, now: Instant) {
        if self.schedule != schedule {
            self.next = self.next.min(now + schedule.interval);
            self.schedule = schedule;
        }
    }

    /// Leaves a pause that has just ended out of the time that the instance has had to start, or has been silent.
    pub fn skip(&mut self, pause: Duration, now: Instant) {
        self.started = now.min(self.started + pause);
        self.silent_since = self.silent_since.map(|since| now.min(since + pause));
    }

    /// Whether a probe is due.
    pub fn is_due(&self, now: Instant) -> bool {
        self.next <= now
    }

    /// Takes the result of a probe.
    pub fn record(&mut self, probed: ProbeOutcome, now: Instant) {
        let age = now.duration_since(self.started);
        let wait = match probed.healthy {
            Some(true) => {
                self.failure_count = 0;
                self.healthy = Some(true);
                self.schedule.interval
            }
            // A probe that could not be made says nothing about the service.
            None => RECHECK_DELAY,
            Some(false) if self.healthy.is_none() && age < self.schedule.start_timeout => {
                (age / 4).clamp(START_INTERVAL_MIN, START_INTERVAL_MAX)
            }
            Some(false) => {
                self.failure_count += 1;
                if self.failure_count >= 2 {
                    self.healthy = Some(false);
                    self.schedule.interval.min(UNHEALTHY_INTERVAL_MAX)
                } else {
                    RECHECK_DELAY
                }
            }
        };

        self.has_answered |= probed.healthy == Some(true);
        self.silent_since = probed.is_silent.then(|| self.silent_since.unwrap_or(now));
        self.next = now + wait;
        self.last = Some((now, probed));
    }

    /// Whether the instance is healthy, or `None` until the first result counts.
    pub fn healthy(&self) -> Option<bool> {
        self.healthy
    }

    /// Whether the instance may still be starting. It is not waited for if a probe can't be made, and says why.
    pub fn is_awaited(&self) -> bool {
        let is_impossible =
            |(_, last): &(Instant, ProbeOutcome)| last.healthy.is_none() && !last.problem.is_empty();
        self.healthy.is_none() && !self.last.as_ref().is_some_and(is_impossible)
    }

    /// Whether a probe has ever succeeded.
    pub fn has_answered(&self) -> bool {
        self.has_answered
    }

    /// Since when no probe has got any answer, if one did before.
    pub fn fell_silent(&self) -> Option<Instant> {
        self.silent_since.filter(|_| self.has_answered)
    }

    /// What went wrong in the last probe.
    pub fn last_error(&self) -> Option<String> {
        self.last.as_ref().map(|(_, probed)| probed.problem.clone()).filter(|t| !t.is_empty())
    }

    /// Returns the report for the leader, or `None` before the first probe has ended.
    pub fn report(&self, now: Instant) -> Option<ProbeReport> {
        let (at, probed) = self.last.as_ref()?;
        let ms = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
        let legs = probed.legs.iter().map(|l| ProbeLeg { name: l.name.into(), took_ms: ms(l.duration) });
        Some(ProbeReport {
            healthy: self.healthy,
            age_ms: ms(now.duration_since(*at)),
            trouble: probed.problem.clone(),
            legs: legs.collect(),
            is_refusal: probed.is_refusal,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container(epoch: u64) -> docker::ContainerStatus {
        docker::ContainerStatus {
            epoch,
            running: true,
            pid: Some(7),
            started_at: Some("then".into()),
            ..docker::ContainerStatus::new(thermidor_model::testing::mail(), "id".into())
        }
    }

    fn probe_result(healthy: Option<bool>) -> ProbeOutcome {
        let trouble = if healthy == Some(false) { "delivery: no answer in 30 s" } else { "" };
        ProbeOutcome { healthy, ..ProbeOutcome::unknown(trouble) }
    }

    const SCHEDULE: ProbeSchedule =
        ProbeSchedule { interval: Duration::from_secs(300), start_timeout: Duration::from_secs(120) };

    #[test]
    fn a_failure_counts_only_after_a_second_probe() {
        let now = Instant::now();
        let mut health = Health::new(&container(3), SCHEDULE, now);
        assert!(health.is_due(now) && health.report(now).is_none(), "at once after a start");
        health.record(probe_result(Some(true)), now);
        assert!(!health.is_due(now + RECHECK_DELAY) && health.is_due(now + SCHEDULE.interval));

        health.record(probe_result(Some(false)), now);
        assert_eq!(health.healthy(), Some(true));
        assert_eq!(health.last_error().unwrap(), "delivery: no answer in 30 s", "but it is shown");
        assert!(health.is_due(now + RECHECK_DELAY));

        health.record(probe_result(None), now);
        assert_eq!(health.healthy(), Some(true), "what can't be told is no failure");
        health.record(probe_result(Some(false)), now);
        assert_eq!(health.healthy(), Some(false));

        health.record(probe_result(Some(true)), now);
        assert_eq!((health.healthy(), health.last_error()), (Some(true), None));
        health.record(probe_result(Some(false)), now);
        assert_eq!(health.healthy(), Some(true), "counted again");
    }

    #[test]
    fn only_a_service_that_has_answered_falls_silent_and_a_refusal_is_an_answer() {
        let now = Instant::now();
        let silence = ProbeOutcome { is_silent: true, ..probe_result(Some(false)) };
        let mut health = Health::new(&container(3), SCHEDULE, now);
        health.record(silence.clone(), now);
        assert_eq!((health.fell_silent(), health.is_awaited()), (None, true));
        health.record(ProbeOutcome::unknown("it waits for the home's first friend"), now);
        assert!(!health.is_awaited());

        for probed in [probe_result(Some(true)), silence.clone()] {
            health.record(probed, now + RECHECK_DELAY);
        }
        health.record(silence, now + UNHEALTHY_INTERVAL_MAX);
        assert_eq!(health.fell_silent(), Some(now + RECHECK_DELAY));
        health.record(probe_result(Some(false)), now + UNHEALTHY_INTERVAL_MAX);
        assert_eq!(health.fell_silent(), None);
    }

    #[test]
    fn a_slow_start_is_waited_for_and_only_then_called_sick() {
        let begun = Instant::now();
        let mut health = Health::new(&container(3), SCHEDULE, begun);
        let mut at = begun;
        while at < begun + SCHEDULE.start_timeout {
            health.record(probe_result(Some(false)), at);
            assert_eq!(health.healthy(), None);
            assert!(health.is_due(at + START_INTERVAL_MAX));
            at += Duration::from_secs(7);
        }

        for _ in 0..2 {
            health.record(probe_result(Some(false)), at);
        }
        assert_eq!(health.healthy(), Some(false));
        assert!(health.is_due(at + UNHEALTHY_INTERVAL_MAX), "a sick one is asked more often");
    }

    #[test]
    fn a_pause_does_not_use_up_the_time_to_start() {
        let begun = Instant::now();
        let pause = 2 * SCHEDULE.start_timeout;
        let mut health = Health::new(&container(3), SCHEDULE, begun);
        health.skip(pause, begun + pause);
        for _ in 0..2 {
            health.record(probe_result(Some(false)), begun + pause);
        }
        assert_eq!(health.healthy(), None);
    }

    #[test]
    fn a_new_instance_is_probed_from_the_start_and_a_shorter_interval_applies_at_once() {
        let now = Instant::now();
        let mut health = Health::new(&container(3), SCHEDULE, now);
        assert!(health.is_about(&container(3)) && !health.is_about(&container(4)));
        let restarted = docker::ContainerStatus { started_at: Some("later".into()), ..container(3) };
        assert!(!health.is_about(&restarted));

        health.record(probe_result(Some(true)), now);
        health.set_schedule(ProbeSchedule { interval: Duration::from_secs(10), ..SCHEDULE }, now);
        assert!(health.is_due(now + Duration::from_secs(10)));
        assert_eq!(health.report(now + Duration::from_secs(9)).unwrap().age_ms, 9000);
    }
}
