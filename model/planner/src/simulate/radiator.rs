//! A simulated radiator: the real regulator, a computer that takes what it is asked to, and what they heat.

use super::need::fitted;
use super::space::{HeatedSpace, room_of};
use super::totals::{HeatTotals, RadiatorHour, RadiatorTotals, WARM_WATER_C, add_by_class};
use super::weather::WeatherYear;
use crate::placement::Now;
use thermidor_model::energy::EnergySample;
use thermidor_model::heat::{ByClass, Decision, HeatReport, Inputs, ModeOverride, Prices};
use thermidor_model::spec::{FillerSpec, HeatClass, Heats, HomeSpec, RadiatorSpec, RoomSpec, SensorSpec};
use thermidor_model::telemetry::Report;
use thermidor_model::{NodeId, RadiatorName, ServiceName, State};
use thermidor_regulator::{Memory, Regulator, SurplusTurn, surplus_share};

/// The conditions of one step, which all radiators of the home share.
pub(super) struct SharedStep<'a> {
    pub now: Now,
    pub seconds: f64,
    pub outdoor_c: f64,
    pub sun_w_per_m2: f64,
    pub prices: &'a Prices,
}

/// What the home's state asks of a radiator.
#[derive(Debug, Clone, Default)]
struct Workload {
    off: bool,
    override_c: Option<f64>,
    steady_w: f64,
    /// The first of the radiator's fillers that never runs out of work. The others get no power.
    filler: Option<FillerSpec>,
}

pub(super) struct SimulatedRadiator {
    pub spec: RadiatorSpec,
    pub room: RoomSpec,
    pub space: HeatedSpace,
    pub decision: Decision,
    pub given_w: ByClass,
    pub totals: RadiatorTotals,
    regulator: Regulator,
    workload: Workload,
    knows_outdoor: bool,
    turn: SurplusTurn,
    surplus_w: f64,
    hour_w: ByClass,
}

impl SimulatedRadiator {
    /// `declared` describes the room, whatever heats it in `home`.
    pub fn new(home: &HomeSpec, name: &RadiatorName, declared: &RadiatorSpec, weather: &WeatherYear) -> Self {
        let spec = &home.radiators[name];
        let room = fitted(room_of(declared), declared, weather);
        Self {
            spec: spec.clone(),
            room,
            space: HeatedSpace::new(declared, room),
            decision: Decision::default(),
            given_w: ByClass::default(),
            totals: RadiatorTotals {
                heat: HeatTotals::default(),
                is_tank: spec.heats != Heats::Room,
                loss_w_per_k: room.loss_w_per_k,
                capacity_kj_per_k: room.capacity_kj_per_k,
                lowest_c: f64::MAX,
                highest_c: f64::MIN,
                need: None,
                hours: Vec::new(),
            },
            regulator: Regulator::new(spec, Memory::default()),
            workload: Workload::default(),
            knows_outdoor: home.heating.outdoor.is_some()
                || matches!(spec.sensor, Some(SensorSpec::Simulated { .. })),
            turn: SurplusTurn::of(home, name),
            surplus_w: 0.0,
            hour_w: ByClass::default(),
        }
    }

    /// Takes on the workload that the state places on this member.
    pub fn follow(&mut self, state: &State, node: NodeId, service_w: f64) {
        let Some((home, member)) = state.spec().zip(state.members.get(&node)) else { return };
        let runs = |name: &ServiceName| state.is_active_on(name, node);
        let of_class = |class| home.services.iter().filter(move |(name, s)| s.heat == class && runs(name));

        let listed = &home.heating.filler;
        let elastic = of_class(HeatClass::Elastic).map(|(name, _)| FillerSpec::Service(name.clone()));
        let available =
            listed.iter().filter(|filler| !matches!(filler, FillerSpec::Service(name) if !runs(name)));
        let steady_w = self.spec.heating.idle_w + service_w * of_class(HeatClass::Steady).count() as f64;

        // No recipe has endless work: YaCy rests once its sites are crawled.
        let has_work = |filler: &FillerSpec| match filler {
            FillerSpec::Service(name) => home.services.get(name).is_some_and(|s| s.recipe.is_none()),
            _ => true,
        };

        self.workload = Workload {
            off: member.off.is_some(),
            override_c: state.overrides.targets_c.get(&member.name).copied(),
            steady_w: steady_w.min(self.spec.power_w),
            filler: elastic
                .filter(|filler| !listed.contains(filler))
                .chain(available.cloned())
                .find(has_work),
        };
    }

    /// Lets the regulator decide, and heats the room or tank for one step. `export_w` is what the house's meter shows.
    pub fn step(&mut self, step: &SharedStep<'_>, export_w: Option<f64>, house_is_full: bool) {
        let own_w = self.given_w.total() - self.given_w.services;
        self.surplus_w = surplus_share(self.surplus_w, export_w, own_w, step.seconds, self.turn);

        let Workload { off, override_c, steady_w, ref filler } = self.workload;
        let reachable_w = if filler.is_some() { self.spec.power_w } else { steady_w };
        self.decision = self.regulator.step(&Inputs {
            unix_ms: step.now.unix_ms,
            minute_of_day: step.now.minute_of_day,
            weekday: step.now.weekday,
            seconds: step.seconds,
            temperature_c: self.spec.sensor.is_some().then(|| self.space.temperature_c()),
            may_measure_plug: false,
            outdoor_c: self.knows_outdoor.then_some(step.outdoor_c),
            case_c: None,
            chip_hot: false,
            on_battery: false,
            window_open: None,
            anybody_home: None,
            mode: ModeOverride::default(),
            override_c,
            override_ends_ms: None,
            off,
            computer_w: self.given_w.total() - self.given_w.element,
            steady_w,
            reachable_w,
            element_w: self.given_w.element,
            element_fault: None,
            house_is_full,
            prices: step.prices,
            surplus_w: self.surplus_w,
        });

        // The filler takes the power that the steady load leaves.
        let filler_w = (self.decision.computer_w.min(reachable_w) - steady_w).max(0.0);
        let is_plain = *filler == Some(FillerSpec::Load);
        let element = if self.decision.element_on { self.spec.heating.element.as_ref() } else { None };
        self.given_w = ByClass {
            services: steady_w,
            useful_work: if is_plain { 0.0 } else { filler_w },
            plain_load: if is_plain { filler_w } else { 0.0 },
            element: element.map_or(0.0, |element| element.power_w),
        };

        let is_heated = self.decision.demand_w.is_some_and(|watts| watts > 0.0);
        self.space.step(self.given_w.total(), is_heated, step.outdoor_c, step.sun_w_per_m2, step.seconds);
    }

    pub fn draw(&mut self, litres: f64, is_counted: bool) {
        let too_cold_l = self.space.draw(litres, WARM_WATER_C);
        if is_counted {
            self.totals.heat.drawn_l += litres;
            self.totals.heat.too_cold_l += too_cold_l;
        }
    }

    /// Puts the radiator's measurements into its report.
    pub fn report(&self, report: &mut Report, home: &HomeSpec, service_w: f64) {
        let Decision { demand_w, outlook_w, limit_w, activity, .. } = self.decision;
        report.demand_w = demand_w;
        report.heat = Some(HeatReport { activity, outlook_w, limit_w, ..HeatReport::default() });
        for (name, watts) in &mut report.service_w {
            *watts = match &self.workload.filler {
                Some(FillerSpec::Service(first)) if first == name => self.given_w.useful_work,
                _ if home.services.get(name).is_some_and(|s| s.heat == HeatClass::Steady) => service_w,
                _ => 0.0,
            };
        }
    }

    /// Adds the last step to the totals.
    pub fn count(&mut self, step: &SharedStep<'_>, ends_an_hour: bool) {
        let hours = step.seconds / 3600.0;
        let temperature_c = self.space.temperature_c();
        let totals = &mut self.totals;
        add_by_class(&mut totals.heat.kwh, &self.given_w, hours / 1000.0);
        add_by_class(&mut self.hour_w, &self.given_w, hours);

        let seconds = step.seconds;
        let given = self.given_w;
        let demand_w = self.decision.demand_w;
        let judged = EnergySample { seconds, given, demand_w, ..EnergySample::default() }.tallies().total();
        totals.heat.wanted_kwh += judged.wanted_kwh;
        totals.heat.wasted_kwh += judged.wasted_kwh;

        totals.lowest_c = totals.lowest_c.min(temperature_c);
        totals.highest_c = totals.highest_c.max(temperature_c);
        let comfort = self.spec.comfort.as_ref();
        let target_c = comfort.map(|comfort| comfort.target_at(step.now.minute_of_week()));
        if let Some((comfort, target_c)) = comfort.zip(target_c)
            && !totals.is_tank
        {
            let highest_c =
                comfort.schedule.iter().map(|span| span.target_c).fold(comfort.target_c, f64::max);
            totals.heat.under_kh += (target_c - temperature_c).max(0.0) * hours;
            totals.heat.over_kh += (temperature_c - highest_c).max(0.0) * hours;
        }

        if ends_an_hour {
            totals.hours.push(RadiatorHour {
                temperature_c,
                target_c,
                given_w: std::mem::take(&mut self.hour_w),
            });
        }
    }
}
