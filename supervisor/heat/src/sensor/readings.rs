//! Runs all declared sensors of one radiator, except a simulated room, and collects their latest values.

use super::machine::{MachineState, MachineWatch};
use super::meter::NightWatch;
use super::quantity::{Quantity, SensorValue};
use super::running::{RunningSensor, SensorSetup};
use super::trial::SensorList;
use crate::element::PlugReport;
use crate::mqtt::{Broker, Login};
use anyhow::Context as _;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue, InvalidHeaderValue};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_model::heat::{Air, Diagnosis, Prices};
use thermidor_model::spec::{EnvValue, Heats, HomeHeating, PriceSpec, RadiatorSpec, SecretName, SensorSpec};
use thermidor_radiator::leader::now;

/// How long to wait for the first temperature, which decides where new services start.
const FIRST_READING_TIMEOUT: Duration = Duration::from_millis(500);

/// The sensors' present values. A value is `None` if it is not declared, has not arrived yet, or has a problem.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Readings {
    /// The temperature of the room or the water.
    pub temperature_c: Option<f64>,
    /// Whether that temperature comes from a plug, and may be the plug's own.
    pub may_measure_plug: bool,
    pub outdoor_c: Option<f64>,
    pub case_c: Option<f64>,
    pub air: Air,
    pub anybody_home: Option<bool>,
    /// The power that the whole house sends to the grid. It is negative while the house buys.
    pub surplus_w: Option<f64>,
    pub plug: Option<PlugReport>,
    /// The computer's power as a plug reports it.
    pub meter_w: Option<f64>,
    /// The prices, whether declared or read.
    pub prices: Prices,
    pub chip_hot: bool,
    pub on_battery: bool,
    /// The sensors that have failed. Each text stays the same for as long as the failure lasts.
    pub problems: Vec<SensorProblem>,
    /// The topics that have had no value yet, but have not failed, because `stale` has not passed since their start.
    pub awaited: Vec<SensorProblem>,
    /// The doubts about values that are used all the same, so their sensors have not failed.
    pub doubts: Vec<SensorProblem>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct SensorProblem {
    pub sensor: SensorRole,
    pub diagnosis: Diagnosis,
}

/// What a sensor is declared for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SensorRole {
    Temperature,
    Outdoor,
    Case,
    Co2,
    Humidity,
    Window,
    InRoom,
    AtHome,
    Surplus,
    Plug,
    Meter,
    Price,
}

impl SensorRole {
    pub(super) fn quantity(self) -> Quantity {
        match self {
            Self::Temperature | Self::Outdoor | Self::Case => Quantity::Temperature,
            Self::Co2 => Quantity::Co2,
            Self::Humidity => Quantity::Humidity,
            Self::Window => Quantity::Open,
            Self::InRoom | Self::AtHome => Quantity::Presence,
            Self::Surplus => Quantity::Power,
            Self::Plug | Self::Meter => Quantity::Plug,
            Self::Price => Quantity::Price,
        }
    }

    /// The longest time between two requests to a URL or a command.
    fn poll_interval(self) -> Duration {
        Duration::from_secs(match self {
            Self::Temperature | Self::Case | Self::Surplus => 5,
            Self::Window | Self::InRoom | Self::AtHome | Self::Plug | Self::Meter => 10,
            Self::Co2 | Self::Humidity => 30,
            Self::Outdoor | Self::Price => 150,
        })
    }

    /// Returns the sensor's key in home.yaml.
    pub fn key(self) -> &'static str {
        match self {
            Self::Temperature => "sensor",
            Self::Outdoor => "outdoor",
            Self::Case => "case",
            Self::Co2 => "air.co2",
            Self::Humidity => "air.humidity",
            Self::Window => "air.window",
            Self::InRoom => "air.presence",
            Self::AtHome => "presence",
            Self::Surplus => "energy.surplus",
            Self::Plug => "element.reports",
            Self::Meter => "meter",
            Self::Price => "energy.price",
        }
    }

    /// Makes a problem whose text begins with the sensor's key, unless it is about the temperature.
    fn problem(self, reason: impl Into<Diagnosis>) -> SensorProblem {
        let mut diagnosis = reason.into();
        if self != Self::Temperature {
            diagnosis = diagnosis.context(format_args!("`{}`", self.key()));
        }
        SensorProblem { sensor: self, diagnosis }
    }
}

/// Each declared sensor is read in a task of its own until this is dropped.
pub struct Sensors {
    /// Whether a price that is in doubt is used, as it was before the home's upgrade.
    pub uses_doubted_price: bool,
    sysfs: PathBuf,
    running: BTreeMap<SensorRole, Arc<RunningSensor>>,
    /// The connection to the broker, while a sensor needs one.
    broker: Option<(Login, Broker)>,
    machine: Option<MachineWatch>,
    nights: NightWatch,
    collected_at: Instant,
}

impl Sensors {
    pub fn of_this_machine() -> Self {
        Self::new(PathBuf::from("/sys"))
    }

    pub fn new(sysfs: PathBuf) -> Self {
        Self {
            uses_doubted_price: false,
            sysfs,
            running: BTreeMap::new(),
            broker: None,
            machine: None,
            nights: NightWatch::default(),
            collected_at: Instant::now(),
        }
    }

    /// Returns the list for `thermidor sensor test`. It keeps the sensors running, so replace it after each reading.
    pub fn list(&self, readings: &Readings, believed_c: Option<f64>) -> SensorList {
        SensorList { running: self.running.clone(), readings: readings.clone(), believed_c }
    }

    /// Follows the declaration and returns the latest readings. It waits only after starting a sensor, for half a
    /// second at most. Chips and battery are read while `makes_heat`, and after that until they allow heat again.
    /// `open` returns the value of a secret.
    pub async fn read(
        &mut self,
        home: &HomeHeating,
        radiator: &RadiatorSpec,
        makes_heat: bool,
        open: impl Fn(&SecretName) -> anyhow::Result<String>,
    ) -> Readings {
        let mut readings = Readings::default();
        let started = self.follow(home, radiator, open, &mut readings.problems);

        let is_held_back =
            self.machine.as_ref().is_some_and(|watch| watch.state() != MachineState::default());
        let starts_watch = makes_heat && self.machine.is_none();
        if starts_watch {
            self.machine = Some(MachineWatch::start(self.sysfs.clone()));
        } else if !makes_heat && !is_held_back {
            self.machine = None;
        }

        if started || starts_watch {
            let first = async {
                for role in [SensorRole::Temperature, SensorRole::Case] {
                    if started && let Some(sensor) = self.running.get(&role) {
                        sensor.wait_for_first().await;
                    }
                }
                if let Some(watch) = &self.machine {
                    watch.wait_for_first().await;
                }
            };
            if tokio::time::timeout(FIRST_READING_TIMEOUT, first).await.is_err() {
                tracing::debug!("a sensor has not answered yet");
            }
        }

        self.collect(home, radiator, &mut readings);
        readings
    }

    /// Starts and ends sensors, and returns whether any was started.
    fn follow(
        &mut self,
        home: &HomeHeating,
        radiator: &RadiatorSpec,
        open: impl Fn(&SecretName) -> anyhow::Result<String>,
        problems: &mut Vec<SensorProblem>,
    ) -> bool {
        let mut before = std::mem::take(&mut self.running);
        let mut started = false;
        for (role, spec) in declared(home, radiator) {
            let setup = match setup(spec, home, &open) {
                Ok(setup) => setup,
                Err(reason) => {
                    problems.push(role.problem(format!("can't ask the sensor: {reason:#}")));
                    continue;
                }
            };

            let sensor =
                before.remove(&role).filter(|sensor| *sensor.setup() == setup).unwrap_or_else(|| {
                    started = true;
                    let broker = setup.login.as_ref().map(|login| self.broker_at(login));
                    Arc::new(RunningSensor::start(
                        setup,
                        role.quantity(),
                        role.poll_interval(),
                        broker,
                        self.sysfs.clone(),
                    ))
                });
            self.running.insert(role, sensor);
        }

        if self.running.values().all(|sensor| sensor.setup().login.is_none()) {
            self.broker = None;
        }
        started
    }

    fn broker_at(&mut self, login: &Login) -> Broker {
        self.broker.take_if(|(known, _)| *known != *login);
        let connect = || (login.clone(), Broker::connect(login.clone(), "thermidor-sensors", None));
        self.broker.get_or_insert_with(connect).1.clone()
    }

    /// Returns the running sensors' values, and adds their problems and doubts to `readings`.
    fn latest_values(
        &self,
        home: &HomeHeating,
        readings: &mut Readings,
    ) -> BTreeMap<SensorRole, SensorValue> {
        let mut values = BTreeMap::new();
        let adds_fees = matches!(home.energy.price, Some(PriceSpec::Read { add: Some(_), .. }));
        for (role, sensor) in &self.running {
            let (value, problem) = sensor.latest();
            let doubts = sensor.doubts();
            readings.may_measure_plug |= *role == SensorRole::Temperature && doubts.in_plug.is_some();
            if let (Some(reason), Some(_)) = (doubts.diagnosis(adds_fees), &value) {
                if *role == SensorRole::Price && !self.uses_doubted_price {
                    readings.problems.push(role.problem(reason));
                    continue;
                }
                readings.doubts.push(role.problem(reason));
            }

            let list = if sensor.is_awaited() { &mut readings.awaited } else { &mut readings.problems };
            list.extend(problem.map(|reason| role.problem(reason)));
            values.extend(value.map(|value| (*role, value)));
        }

        values
    }

    fn collect(&mut self, home: &HomeHeating, radiator: &RadiatorSpec, readings: &mut Readings) {
        let mut values = self.latest_values(home, readings);
        let number = |role: SensorRole| values.get(&role).and_then(SensorValue::number);
        let truth = |role: SensorRole| values.get(&role).and_then(SensorValue::truth);

        // A tank and a case have a temperature limit, so there even an implausibly hot reading stops the heat.
        let too_hot = |role: SensorRole| number(role).and(self.running.get(&role)?.too_hot_c());
        let of_tank = if radiator.heats == Heats::Room { None } else { too_hot(SensorRole::Temperature) };
        readings.temperature_c = of_tank.or(number(SensorRole::Temperature));
        readings.outdoor_c = number(SensorRole::Outdoor);
        readings.case_c = too_hot(SensorRole::Case).or(number(SensorRole::Case));
        readings.air = Air {
            co2_ppm: number(SensorRole::Co2),
            humidity_percent: number(SensorRole::Humidity),
            window_open: truth(SensorRole::Window),
            present: truth(SensorRole::InRoom),
        };
        readings.anybody_home = truth(SensorRole::AtHome);
        readings.surplus_w = number(SensorRole::Surplus);
        readings.meter_w = number(SensorRole::Meter).map(|watts| watts.max(0.0));

        if truth(SensorRole::Meter).is_some() {
            readings
                .problems
                .push(SensorRole::Meter.problem("the plug reports no watts, only whether it is on"));
        }

        let passed = std::mem::replace(&mut self.collected_at, Instant::now()).elapsed();
        if home.energy.surplus_lacks_sign {
            let problem = self.nights.observe(readings.surplus_w, now().minute_of_day, passed);
            if let Some(reason) = problem {
                readings.surplus_w = None;
                readings.problems.push(SensorRole::Surplus.problem(reason));
            }
        } else {
            self.nights = NightWatch::default();
        }

        let switched = truth(SensorRole::Plug).map(PlugReport::Switched);
        readings.plug = number(SensorRole::Plug).map(PlugReport::Watts).or(switched);
        readings.prices = prices(home.energy.price.as_ref(), values.remove(&SensorRole::Price));

        let machine = self.machine.as_ref().map(MachineWatch::state).unwrap_or_default();
        readings.chip_hot = machine.chip_hot;
        readings.on_battery = machine.on_battery;
    }
}

/// Returns the declared prices, or those that were read, plus the declared surcharge.
fn prices(spec: Option<&PriceSpec>, value: Option<SensorValue>) -> Prices {
    match (spec, value) {
        (Some(PriceSpec::Fixed { usual, hours }), _) => Prices::Daily { usual: *usual, hours: hours.clone() },
        (Some(PriceSpec::Read { add, .. }), Some(SensorValue::Number(price))) => {
            Prices::Daily { usual: price + add.unwrap_or(0.0), hours: Vec::new() }
        }
        (Some(PriceSpec::Read { add, .. }), Some(SensorValue::Slots(mut slots))) => {
            for slot in &mut slots {
                slot.price += add.unwrap_or(0.0);
            }
            Prices::Published(slots)
        }
        _ => Prices::Unknown,
    }
}

fn declared<'a>(
    home: &'a HomeHeating,
    radiator: &'a RadiatorSpec,
) -> impl Iterator<Item = (SensorRole, &'a SensorSpec)> {
    let air = &radiator.heating.air;
    let price = match &home.energy.price {
        Some(PriceSpec::Read { from, .. }) => Some(from),
        _ => None,
    };
    let all = [
        (SensorRole::Temperature, radiator.sensor.as_ref()),
        (SensorRole::Outdoor, home.outdoor.as_ref()),
        (SensorRole::Case, radiator.heating.case.as_ref()),
        (SensorRole::Co2, air.co2.as_ref()),
        (SensorRole::Humidity, air.humidity.as_ref()),
        (SensorRole::Window, air.window.as_ref()),
        (SensorRole::InRoom, air.presence.as_ref()),
        (SensorRole::AtHome, home.presence.as_ref()),
        (SensorRole::Surplus, home.energy.surplus.as_ref()),
        (SensorRole::Plug, radiator.heating.plug_reports()),
        (SensorRole::Meter, radiator.heating.meter.as_ref()),
        (SensorRole::Price, price),
    ];
    let all = all.into_iter().filter_map(|(role, spec)| Some((role, spec?)));
    all.filter(|(_, spec)| !matches!(spec, SensorSpec::Simulated { .. }))
}

fn setup(
    mut spec: &SensorSpec,
    home: &HomeHeating,
    open: &impl Fn(&SecretName) -> anyhow::Result<String>,
) -> anyhow::Result<SensorSetup> {
    let mut conversions = Vec::new();
    while let SensorSpec::Converted { sensor, factor, offset } = spec {
        conversions.insert(0, (*factor, *offset));
        spec = sensor.as_ref();
    }

    let login = match spec {
        SensorSpec::Mqtt { .. } => {
            Some(Login::of(home.mqtt.as_ref().context("home.yaml has no `mqtt:`")?, open)?)
        }
        _ => None,
    };
    Ok(SensorSetup { source: spec.clone(), conversions, headers: request_headers(spec, open)?, login })
}

/// The headers of an HTTP sensor's requests, with its secrets filled in. Empty for other sensors. `open` returns the
/// value of a secret; no error contains one.
fn request_headers(
    spec: &SensorSpec,
    open: impl Fn(&SecretName) -> anyhow::Result<String>,
) -> anyhow::Result<HeaderMap> {
    let mut filled = HeaderMap::new();
    let SensorSpec::Http { token, headers, .. } = spec else { return Ok(filled) };
    let one_line = |name: &SecretName| format!("the secret {} must be a single line", name.0);
    if let Some(name) = token {
        filled.insert(AUTHORIZATION, bearer_header(&open(name)?).with_context(|| one_line(name))?);
    }

    for (name, value) in headers {
        let value = match value {
            EnvValue::Plain(text) => HeaderValue::from_str(text)?,
            EnvValue::Secret(name) => sensitive(open(name)?.trim()).with_context(|| one_line(name))?,
        };
        filled.append(HeaderName::from_bytes(name.as_bytes())?, value);
    }
    Ok(filled)
}

pub(crate) fn bearer_header(token: &str) -> Result<HeaderValue, InvalidHeaderValue> {
    sensitive(&format!("Bearer {}", token.trim()))
}

fn sensitive(text: &str) -> Result<HeaderValue, InvalidHeaderValue> {
    let mut value = HeaderValue::from_str(text)?;
    value.set_sensitive(true);
    Ok(value)
}
