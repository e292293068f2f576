//! This radiator's control loop: sensors -> regulator -> filler and element. It needs only the local state, so it
//! goes on without a leader. The reporter takes its last result, and does not wait for the next.

mod heat_sources;
mod memory_file;
mod off_marker;
mod problems;
mod room;

use super::energy::EnergyRecorder;
use crate::element::PlugReport;
use crate::filler::Filler;
use crate::history;
use crate::sensor::{Readings, Sensors};
use crate::shared::SharedHeat;
use heat_sources::HeatSources;
use memory_file::MemoryFile;
use off_marker::OffMarker;
use problems::Findings;
use room::HeatedRoom;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::history::HistoryPoint;
use thermidor_api::status::has_filler;
use thermidor_host::clock::boottime_ns;
use thermidor_host::paths::Paths;
use thermidor_model::energy::EnergySample;
use thermidor_model::heat::{Activity, Decision, HeatReport};
use thermidor_model::spec::{HomeHeating, RadiatorHeating, SecretName};
use thermidor_model::state::Role;
use thermidor_model::{RadiatorName, State};
use thermidor_radiator::home_keys::open_named;
use thermidor_radiator::leader::now;
use thermidor_radiator::observed::SharedObserved;
use thermidor_radiator::sealed_declaration::SealedDeclaration;
use thermidor_radiator::thermostat_dial::{Measurements, ThermostatDial, declared};
use thermidor_raft::Node;
use thermidor_regulator::{Draw, DrawRound, HouseShare};
use thermidor_services::docker::Engine;
use thermidor_worker::{Stopped, Worker};
use tokio::sync::{Notify, watch};

/// The longest time between two steps.
const STEP_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// How long a daemon that stops waits for the element's plug. After that the watch goes on trying.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(6);

/// The handle with which the daemon stops the thermostat.
#[derive(Default)]
pub struct ThermostatStop(watch::Sender<()>);

impl ThermostatStop {
    /// Ends all heat and waits for that. At a shutdown systemd waits only for the daemon, not for its watch, before it
    /// takes the network and the containers away, among which may be the plug's broker.
    pub async fn end_heat(&self) {
        self.0.send_replace(());
        if tokio::time::timeout(CLOSE_TIMEOUT, self.0.closed()).await.is_err() {
            tracing::warn!("the element may still be on");
        }
    }
}

/// Reads the sensors, lets the regulator decide, and sets filler and element, at the ticks of the reports.
pub struct Thermostat {
    node: Node,
    declaration: SealedDeclaration,
    interval: Duration,
    heat: SharedHeat,
    data: PathBuf,
    sensors: Sensors,
    room: Option<HeatedRoom>,
    sources: HeatSources,
    house: HouseShare,
    /// What the last decision has requested of the house.
    requested_draw: Draw,
    memory: MemoryFile,
    memory_error: Option<String>,
    off_marker: OffMarker,
    energy: EnergyRecorder,
    latest: watch::Sender<Option<Measurements>>,
    step_now: Arc<Notify>,
    /// This is the last field, so that the channel closes only when all others are dropped.
    stop: watch::Receiver<()>,
}

impl Thermostat {
    pub fn new(
        node: Node,
        declaration: SealedDeclaration,
        engine: Engine,
        paths: &Paths,
        shared: SharedObserved,
        heat: SharedHeat,
        stop: &ThermostatStop,
    ) -> Self {
        let off_marker = OffMarker::open(&paths.data);
        heat.lock().unstored_heat_off = off_marker.is_off().then_some(true);

        let report_interval = Duration::from_millis(node.state().borrow().timing.report_ms);
        Self {
            declaration,
            interval: report_interval.min(STEP_INTERVAL_MAX),
            off_marker,
            data: paths.data.clone(),
            sensors: Sensors::of_this_machine(),
            room: None,
            sources: HeatSources::new(
                node.clone(),
                shared,
                Filler::new(engine, paths.clone()).sharing(heat.clone()),
            ),
            house: HouseShare::default(),
            requested_draw: Draw::default(),
            memory: MemoryFile::open(&paths.data),
            memory_error: None,
            energy: EnergyRecorder::new(node.clone(), paths.data.clone(), heat.clone()),
            latest: watch::channel(None).0,
            step_now: Arc::default(),
            stop: stop.0.subscribe(),
            heat,
            node,
        }
    }

    pub fn dial(&self) -> ThermostatDial {
        ThermostatDial::new(self.node.id(), self.latest.subscribe(), self.step_now.clone())
    }

    async fn step(&mut self, state: &State) -> Measurements {
        self.follow(state);
        let (readings, decision) = self.decide(state).await;
        self.sources.meter_w = readings.meter_w;
        self.heat.lock().sensors = self.sensors.list(&readings, decision.temperature_c);
        if let Some(passed) = self.sources.follow(state, self.room.as_ref(), &decision).await {
            self.sources.record_plug(self.room.as_ref(), readings.plug, passed);
            self.record(state, passed, &readings, &decision).await;
        }

        let unstored = self.heat.lock().unstored_heat_off;
        self.off_marker.set(unstored == Some(true)).await;

        let findings = Findings {
            readings: &readings,
            faults: &decision.faults,
            element: self.sources.element_state(),
            plug: self.sources.plug_fault(),
            memory_file: self.memory_error.as_deref(),
            meter: self.sources.meter_error(),
            filler: self.sources.filler_errors(),
            is_declared: self.room.is_some(),
        };
        Measurements {
            sensor: self.room.as_ref().and_then(|room| room.spec.sensor.clone()),
            demand_w: decision.demand_w,
            temperature_c: decision.temperature_c,
            target_c: decision.target_c,
            machine: self.sources.reported(),
            heat: self.room.as_ref().map(|room| self.heat_report(room, &readings, &decision)),
            problems: findings.problems(state, &state.name_of(self.node.id())),
        }
    }

    /// Adopts a changed declaration.
    fn follow(&mut self, state: &State) {
        let declared = declared(state, self.node.id());
        if declared == self.room.as_ref().map(|room| (&room.name, &room.spec)) {
            return;
        }

        let before = self.room.take();
        self.memory_error = None;
        match declared {
            Some((name, spec)) => {
                let stored = self.memory.recall(name, spec.heats);
                self.room = Some(HeatedRoom::new(name, spec, before, stored, &self.data));
            }
            None => self.sensors = Sensors::of_this_machine(),
        }
    }

    /// Reads the sensors and asks the regulator. Without a declaration it returns the default, which makes no heat.
    async fn decide(&mut self, state: &State) -> (Readings, Decision) {
        let (Some(home), Some(room)) = (state.spec(), &mut self.room) else { return Default::default() };
        let node = &self.node;
        let makes_heat = has_filler(state, node.id(), &room.spec);
        let open = |name: &SecretName| open_named(node, state, name);
        self.sensors.uses_doubted_price = state.inherited_heating.price;
        let readings = self.sensors.read(&home.heating, &room.spec, makes_heat, open).await;

        // The home's state is read last and afresh, because a switch that was just stored may be missing from `state`.
        let unstored = self.heat.lock().unstored_heat_off;
        room.heat_off =
            unstored.unwrap_or_else(|| node.state().borrow().overrides.heat_off.contains(&room.name));

        // The element may be on only while the house's limit leaves room for it.
        let given = self.sources.given();
        let element_w = self.sources.heat().element_w;
        let holds = self.sources.element_may_be_on();
        let own = Draw { computer_w: given.total() - given.element, element_w, holds, ..self.requested_draw };
        room.house_is_full = !house_allows_element(
            &mut self.house,
            (state, &self.heat),
            (&room.name, own),
            readings.surplus_w,
        );

        let mut decision = room.decide(state, now(), &readings, self.sources.heat());
        self.requested_draw.wants = decision.element_on || decision.element_waits;
        self.requested_draw.is_urgent =
            matches!(decision.activity, Activity::FrostProtection | Activity::Fallback);
        self.requested_draw.may_freeze = self.requested_draw.is_urgent && room.regulator.may_freeze();

        // A superseded home makes no heat.
        if state.superseded_by().is_some() {
            decision = Decision {
                computer_w: 0.0,
                limit_w: 0.0,
                element_on: false,
                element_rests: false,
                element_waits: false,
                activity: Activity::Off,
                ..decision
            };
        }
        (readings, decision)
    }

    /// Counts energy and history, and keeps what was learned unless the home declares nothing about making heat.
    async fn record(&mut self, state: &State, passed: Duration, readings: &Readings, decision: &Decision) {
        let (Some(home), Some(room)) = (state.spec(), &self.room) else { return };
        let has_no_keys = home.heating == HomeHeating::default()
            && home.radiators.values().all(|spec| spec.heating == RadiatorHeating::default());
        let learns = !has_no_keys || has_filler(state, self.node.id(), &room.spec);

        let clock = now();
        let energy = EnergySample {
            seconds: passed.as_secs_f64(),
            given: self.sources.given(),
            demand_w: decision.demand_w,
            price: readings.prices.at(clock.unix_ms, clock.minute_of_day),
            surplus_w: room.surplus_w,
            feed_in: home.heating.energy.feed_in,
            co2_g_per_kwh: home.heating.energy.co2_g_per_kwh,
        };

        let machine = self.sources.reported();
        if machine.is_metered || !room.spec.heating.is_power_guessed {
            self.energy.record(&energy, &machine.service_w);
        }

        let sample = HistoryPoint {
            at_ms: clock.unix_ms,
            temperature_c: decision.temperature_c,
            target_c: decision.target_c,
            outdoor_c: readings.outdoor_c,
            demand_w: decision.demand_w,
            given_w: self.sources.given(),
            activity: decision.activity,
        };
        self.heat.lock().history.record(&room.name, &sample, passed.as_secs_f64());

        if learns && room.simulated.is_none() {
            self.memory_error = self.memory.keep(&room.name, room.spec.heats, room.regulator.memory()).await;
        }
    }

    fn heat_report(&self, room: &HeatedRoom, readings: &Readings, decision: &Decision) -> HeatReport {
        let (loss_w_per_k, capacity_kj_per_k) = room.regulator.learned().unzip();
        let clock = now();
        HeatReport {
            activity: decision.activity,
            outlook_w: decision.outlook_w,
            limit_w: decision.limit_w,
            given: self.sources.given(),
            element_rests: decision.element_rests,
            heat_off: room.heat_off,
            element_waits: decision.element_waits && !self.house.holds(),
            is_metered: self.sources.reported().is_metered,
            element_is_metered: matches!(readings.plug, Some(PlugReport::Watts(_))),
            price: readings.prices.at(clock.unix_ms, clock.minute_of_day),
            prices_until_ms: readings.prices.until_ms(),
            surplus_w: readings.surplus_w,
            total_kwh: self.energy.total_kwh(),
            outdoor_c: readings.outdoor_c,
            disinfected_ms: room.regulator.memory().disinfected_ms(),
            loss_w_per_k,
            capacity_kj_per_k,
            air: readings.air,
        }
    }
}

impl Worker for Thermostat {
    fn name(&self) -> &'static str {
        "thermostat"
    }

    fn interval(&self) -> Option<Duration> {
        Some(self.interval)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.declaration.state_with_settings();
        let measurements = self.step(&state).await;
        self.latest.send_replace(Some(measurements));
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        tokio::select! {
            () = self.step_now.notified() => Ok(()),
            _ = self.stop.changed() => Err(Stopped),
        }
    }

    async fn stop(&mut self) {
        // Both run at once, because a plug that hangs may take all the time that is left.
        tokio::join!(self.sources.close(), history::close(&self.data, &self.heat));
    }
}

/// Returns whether `energy.limit` lets the element be on, and shares this radiator's draw with the others from now on.
/// Their draws come with the rounds of `heater_watch`. In `own`, `holds` is whether the element may still be on.
fn house_allows_element(
    share: &mut HouseShare,
    (state, heat): (&State, &SharedHeat),
    (me, own): (&RadiatorName, Draw),
    surplus_w: Option<f64>,
) -> bool {
    let mut facts = heat.lock();
    let Some(house) = state.spec().and_then(|home| Some((home, home.heating.energy.limit.as_ref()?))) else {
        facts.draw = None;
        return true;
    };

    let others = state.members.values().filter(|member| member.role == Role::Radiator && member.name != *me);
    let others = others.filter_map(|member| {
        let draw = facts.draws.others.get(&member.name).copied().flatten();
        let is_unplugged = draw.is_none() && member.is_powered_off();
        (!is_unplugged).then(|| (member.name.clone(), draw))
    });
    let round = DrawRound { asked_s: facts.draws.asked_s, others: others.collect() };

    let allows = share.allows(house, (me, own), &round, surplus_w, boottime_ns() as f64 / 1e9);
    facts.draw = Some(Draw { holds: own.holds || share.holds(), ..own });
    allows
}
