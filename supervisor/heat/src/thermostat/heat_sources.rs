//! The computer and the element: their power is measured, and they are made to follow the regulator's decision.

use super::room::{GivenHeat, HeatedRoom};
use crate::element::{Element, ElementState, PlugCheck, PlugFault, PlugReport};
use crate::filler::{Filler, Filling, RunningService, Wanted};
use crate::sensor::PowerMeter;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use thermidor_api::status::has_filler;
use thermidor_model::heat::{ByClass, Decision, Diagnosis, ElementFault};
use thermidor_model::spec::{EnvValue, FillerSpec, HomeSpec, SecretName};
use thermidor_model::state::Phase;
use thermidor_model::{ServiceName, State};
use thermidor_radiator::Measured;
use thermidor_radiator::home_keys::open_named;
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::Node;
use thermidor_services::docker::cgroup_of;
use thermidor_services::recipe::boinc::{self, BoincAccount};
use thermidor_services::recipe::worker::Work;

/// The least time between two rounds of filler; the thermostat's ticks make it 2 s.
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(1750);

/// An `on` may still be on its way to the element for this long.
const SWITCHING_TIMEOUT: Duration = Duration::from_secs(6);

/// The computer and the element of this radiator. When this is dropped, filler ends and the element is switched off.
pub struct HeatSources {
    node: Node,
    shared: SharedObserved,
    meter: PowerMeter,
    /// The settings of `meter`: whether the room is simulated, and the idle power in watts.
    metered: (bool, f64),
    filler: Filler,
    element: Element,
    /// The element's declared power.
    element_w: f64,
    /// `None` if the plug reports nothing. It is then taken to obey its commands.
    plug: Option<PlugReport>,
    plug_check: PlugCheck,
    /// When the element was last requested to be on.
    on_requested_at: Option<Instant>,
    round_at: Option<Instant>,
    /// The power that the computer's own plug reports. It comes too slowly to steer filler by.
    pub meter_w: Option<f64>,
    /// The measurement of the last round.
    measured: Measured,
    filling: Filling,
}

impl HeatSources {
    pub fn new(node: Node, shared: SharedObserved, filler: Filler) -> Self {
        Self {
            node,
            shared,
            meter: PowerMeter::of_this_machine(),
            metered: (false, 0.0),
            filler,
            element: Element::default(),
            element_w: 0.0,
            plug: None,
            plug_check: PlugCheck::default(),
            on_requested_at: None,
            round_at: None,
            meter_w: None,
            measured: Measured::default(),
            filling: Filling::default(),
        }
    }

    pub fn heat(&self) -> GivenHeat {
        let element = self.element.state();
        GivenHeat {
            computer_w: self.measured.power_w,
            steady_w: self.filling.steady_w,
            reachable_w: self.filling.reachable_w,
            element_w: if element.on { self.element_w } else { 0.0 },
            element_fault: fault_of(&element),
        }
    }

    /// Returns the heat that is given now, in watts.
    pub fn given(&self) -> ByClass {
        let report = self.plug.unwrap_or(PlugReport::Switched(self.element.state().on));
        ByClass { element: report.given_w(self.element_w), ..metered(self.filling.given, self.meter_w) }
    }

    /// Returns the machine's measurement as it is reported to the home.
    pub fn reported(&self) -> Measured {
        let mut machine = self.measured.clone();
        if let Some(meter_w) = self.meter_w {
            let factor = meter_w / machine.power_w.max(1.0);
            machine.service_w.values_mut().for_each(|watts| *watts *= factor);
            machine.power_w = meter_w;
            machine.is_metered = true;
        }
        machine
    }

    /// Records what the plug reports after `passed`. Without a report, it is unknown whether the plug obeys.
    pub fn record_plug(&mut self, room: Option<&HeatedRoom>, report: Option<PlugReport>, passed: Duration) {
        self.plug = report;
        match report {
            Some(report) => self.plug_check.observe(self.element.state().on, report, self.element_w, passed),
            None if room.is_some_and(|room| room.spec.heating.plug_reports().is_some()) => {}
            None => self.plug_check = PlugCheck::default(),
        }
    }

    pub fn plug_fault(&self) -> Option<PlugFault> {
        self.plug_check.fault()
    }

    pub fn element_state(&self) -> ElementState {
        self.element.state()
    }

    pub fn meter_error(&self) -> Option<&Diagnosis> {
        self.measured.problem.as_ref()
    }

    pub fn filler_errors(&self) -> &[String] {
        &self.filling.errors
    }

    /// Makes filler and element follow a decision. If a round was due, returns the time over which it has measured.
    pub async fn follow(
        &mut self,
        state: &State,
        room: Option<&HeatedRoom>,
        decision: &Decision,
    ) -> Option<Duration> {
        // The plug of a superseded home is its successor's.
        let declared = room.and_then(|room| room.spec.heating.element.as_ref());
        let element = if state.superseded_by().is_none() { declared } else { None };
        let mqtt = state.spec().and_then(|home| home.heating.mqtt.as_ref());
        self.element.follow(element, mqtt, |name: &SecretName| open_named(&self.node, state, name));
        self.element_w = element.map_or(0.0, |element| element.power_w);

        let now = Instant::now();
        let mut measured_for = None;
        if self.round_at.is_none_or(|at| now - at >= ROUND_INTERVAL_MIN) {
            measured_for = self.round_at.replace(now).map(|at| now - at);
            self.round(state, room, decision).await;
        }

        // The element is never on while nothing would switch it off after this process has died.
        let on = decision.element_on && self.filling.element_is_watched;
        self.element.set(on);
        if on {
            self.on_requested_at = Some(now);
        }
        measured_for
    }

    /// Returns once the element is off, or its plug has failed.
    pub async fn close(&mut self) {
        if self.element_may_be_on() {
            self.element.close().await;
        }
    }

    pub fn element_may_be_on(&self) -> bool {
        self.element.state().maybe_on
            || self.on_requested_at.is_some_and(|at| at.elapsed() < SWITCHING_TIMEOUT)
    }

    async fn round(&mut self, state: &State, room: Option<&HeatedRoom>, decision: &Decision) {
        let running = self.running(state);
        self.measure(state, room, &running);
        let Some(home) = state.spec() else { return };

        let may_be_on = decision.element_on || self.element_may_be_on();
        let wanted = Wanted {
            home,
            radiator: room.map(|room| &room.spec),
            has_target: decision.target_c.is_some() && room.is_some_and(|room| room.spec.sensor.is_some()),
            computer_w: decision.computer_w,
            limit_w: decision.limit_w,
            measured: &self.measured,
            running,
            workers: self.workers(state, home),
            element: if may_be_on { self.element.switch().cloned() } else { None },
        };
        self.filling = self.filler.follow(wanted).await;
    }

    fn measure(&mut self, state: &State, room: Option<&HeatedRoom>, running: &[RunningService]) {
        // Simulated rooms share their machine (a demo): each is warmed by its own services and filler only.
        let metered = room.map_or((false, 0.0), |room| (room.simulated.is_some(), room.spec.heating.idle_w));
        if metered != self.metered {
            self.meter = PowerMeter::of_this_machine().shared(metered.0).with_idle(metered.1);
            self.metered = metered;
        }

        let time = |pid| cgroup_of(pid).and_then(|group| group.cpu_ns()).ok().map(Duration::from_nanos);
        let cpu: BTreeMap<ServiceName, Duration> =
            running.iter().filter_map(|service| Some((service.name.clone(), time(service.pid)?))).collect();

        self.meter.check_counters(room.is_some_and(|room| has_filler(state, self.node.id(), &room.spec)));
        self.meter.count_filler(self.filler.cpu());
        self.measured = self.meter.measure(room.map_or(0.0, |room| room.spec.power_w), &cpu);
    }

    fn running(&self, state: &State) -> Vec<RunningService> {
        let found = self.shared.lock();
        let containers = found.containers().iter().filter(|(_, container)| container.status.running);
        let running = containers.filter_map(|(name, container)| {
            let here = state.services.get(name).filter(|service| service.active == Some(self.node.id()));
            let health = found.service(name).probe().filter(|health| health.is_about(&container.status));
            Some(RunningService {
                name: name.clone(),
                pid: container.status.pid?,
                // During a start a probe that fails has no verdict.
                healthy: health.map(|health| health.healthy() == Some(true)),
                // A stop for a backup or for a new container leaves the phase as it is.
                stopping: found.service(name).is_stopping()
                    || here.is_none_or(|service| service.phase != Phase::Run),
            })
        });
        running.collect()
    }

    fn workers(&self, state: &State, home: &HomeSpec) -> BTreeMap<ServiceName, Result<Work, String>> {
        let open = |name: &SecretName| open_named(&self.node, state, name).map_err(|e| format!("{e:#}"));
        let variable = |(name, value): (&String, &EnvValue)| match value {
            EnvValue::Plain(value) => Ok((name.clone(), value.clone())),
            EnvValue::Secret(secret) => open(secret).map(|value| (name.clone(), value)),
        };
        let work = |entry: &FillerSpec| match entry {
            FillerSpec::Boinc { project, key } => {
                let account = open(project).and_then(|project| Ok(BoincAccount { project, key: open(key)? }));
                Some((boinc::name(), account.map(Work::Boinc)))
            }
            FillerSpec::Worker(spec) => {
                let environment: Result<_, String> = spec.environment.iter().map(variable).collect();
                Some((spec.name.clone(), environment.map(|opened| Work::Image(spec.clone(), opened))))
            }
            FillerSpec::Service(_) | FillerSpec::Load => None,
        };

        // Workers are confined as services are, so none runs while the rules for that are missing.
        let rules_error = self.shared.lock().missing_rules().map(|missing| missing.failure().text);
        let workers = home.heating.filler.iter().filter_map(work);
        workers.map(|(name, work)| (name, rules_error.clone().map_or(work, Err))).collect()
    }
}

/// Divides what a meter shows among the classes, in the proportions of the estimate.
fn metered(estimate: ByClass, meter_w: Option<f64>) -> ByClass {
    let Some(meter_w) = meter_w else { return estimate };
    let factor = meter_w / estimate.total().max(1.0);
    let useful_work = factor * estimate.useful_work;
    let plain_load = factor * estimate.plain_load;
    ByClass { services: meter_w - useful_work - plain_load, useful_work, plain_load, element: 0.0 }
}

fn fault_of(element: &ElementState) -> Option<ElementFault> {
    match (element.on, element.maybe_on) {
        (true, _) => None,
        (false, true) => Some(ElementFault::MayBeOn),
        (false, false) => element.error.as_ref().map(|_| ElementFault::StaysOff),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plug_that_fails_is_a_fault_and_one_that_is_off_is_none() {
        let fault = |on, maybe_on, trouble: Option<&str>| {
            fault_of(&ElementState { on, maybe_on, error: trouble.map(String::from) })
        };
        assert_eq!([fault(true, true, None), fault(false, false, None)], [None, None]);
        assert_eq!(fault(false, true, Some("no answer")), Some(ElementFault::MayBeOn));
        assert_eq!(fault(false, false, Some("refused")), Some(ElementFault::StaysOff));
    }
}
