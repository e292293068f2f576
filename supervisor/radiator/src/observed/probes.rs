//! What probes and the watch of the ports have found out about the services that run here.

use super::{Observed, SharedObserved};
use crate::health::probe_health::{Health, ProbeSchedule};
use crate::health::silence::NoAnswer;
use std::collections::BTreeMap;
use std::time::Instant;
use thermidor_model::telemetry::{CrawlerReport, ProbeReport};
use thermidor_model::{Problem, ProblemCode, ServiceName};
use thermidor_services::docker::ContainerStatus;
use thermidor_services::probe::ProbeOutcome;
use tracing::{debug, info};

impl Observed {
    /// Returns those of the `running` instances whose probe is due. Forgets the health of all that no longer run.
    pub fn schedule_probes(
        &mut self,
        running: Vec<(ServiceName, ContainerStatus, ProbeSchedule)>,
        now: Instant,
    ) -> Vec<(ServiceName, ContainerStatus)> {
        for (service, record) in self.services.iter_mut() {
            record.probe.take_if(|health| {
                !running.iter().any(|(name, instance, _)| name == service && health.is_about(instance))
            });
        }

        let mut due = Vec::new();
        for (service, instance, schedule) in running {
            let record = self.services.edit(&service);
            let is_paused = record.is_paused();
            let health = record.probe.get_or_insert_with(|| Health::new(&instance, schedule, now));
            health.set_schedule(schedule, now);
            if health.is_due(now) && !is_paused {
                due.push((service, instance));
            }
        }
        due
    }

    pub fn probe_reports(&self, now: Instant) -> BTreeMap<ServiceName, ProbeReport> {
        self.services.select(|it| it.probe.as_ref()?.report(now))
    }

    /// Replaces the reports of all crawlers.
    pub fn record_crawlers(&mut self, reports: BTreeMap<ServiceName, CrawlerReport>) {
        self.services.replace(|it| &mut it.crawler, reports);
    }
}

impl SharedObserved {
    /// Stores and logs the result of a probe of this instance. A change of its health is reported at once.
    pub fn record_probe(&self, service: &ServiceName, instance: &ContainerStatus, probed: ProbeOutcome) {
        let mut observed = self.lock();
        if observed.services.of(service).is_paused() {
            return;
        }
        // If a different instance runs by now, the result says nothing about it.
        let Some(health) = observed.services.edit(service).probe.as_mut().filter(|it| it.is_about(instance))
        else {
            return;
        };

        let before = health.healthy();
        match (before, &probed.healthy) {
            (Some(true), Some(true)) => debug!(%service, "{probed}"),
            _ => info!(%service, "{probed}"),
        }
        health.record(probed, Instant::now());
        if health.healthy() != before {
            self.request_report();
        }
    }

    /// Replaces the services that don't answer, and the closed ports. A change of those services is reported at once.
    pub(crate) fn record_port_findings(
        &self,
        silences: BTreeMap<ServiceName, NoAnswer>,
        closed: Vec<Problem>,
    ) {
        let mut observed = self.lock();
        observed.set_problems(ProblemCode::PortClosed, closed);
        if observed.services.replace(|it| &mut it.silence, silences) {
            self.request_report();
        }
    }
}
