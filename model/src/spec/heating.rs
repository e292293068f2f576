//! What a home.yaml says about making heat. The defaults are those of a file that says nothing.

use super::{LendingTerms, SecretName, SensorSpec, WorkerSpec};
use crate::backup::Window;
use crate::name::{HomeName, RadiatorName, ServiceName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The top-level keys of home.yaml that are about heating.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HomeHeating {
    /// `mqtt:`
    pub mqtt: Option<MqttSpec>,
    /// `outdoor:`, the sensor of the outdoor temperature in °C.
    pub outdoor: Option<SensorSpec>,
    /// `presence:`, whether anybody is at home.
    pub presence: Option<SensorSpec>,
    /// `energy:`
    pub energy: EnergySpec,
    /// `filler:`, in the order in which it is used for heat. Elastic services that it does not name come before all of
    /// these.
    pub filler: Vec<FillerSpec>,
    /// `jobs.for:`
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub lending: BTreeMap<HomeName, LendingTerms>,
}

impl HomeHeating {
    /// Whether `filler:` names work that every radiator can do: BOINC, an image or plain load.
    pub fn has_filler_everywhere(&self) -> bool {
        self.filler.iter().any(|filler| !matches!(filler, FillerSpec::Service(_)))
    }
}

/// The home's MQTT broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MqttSpec {
    pub host: String,
    pub port: u16,
    pub tls: bool,
    pub user: Option<String>,
    pub password: Option<SecretName>,
    /// The prefix of Home Assistant's discovery, as written; see
    /// [`State::assistant_prefix`](crate::State::assistant_prefix).
    pub home_assistant: Option<String>,
    /// `home_assistant: false`
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub declines_home_assistant: bool,
}

impl MqttSpec {
    /// Whether `home_assistant:` is written.
    pub fn mentions_home_assistant(&self) -> bool {
        self.home_assistant.is_some() || self.declines_home_assistant
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct EnergySpec {
    pub price: Option<PriceSpec>,
    /// What a kWh of one's own would earn if it were sold.
    pub feed_in: f64,
    /// The sensor of the power that the house sends to the grid, in W. It is negative while the house buys.
    pub surplus: Option<SensorSpec>,
    /// Whether `surplus` lacks a `factor`, which says which way the meter counts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub surplus_lacks_sign: bool,
    /// The CO₂ emissions of bought power.
    pub co2_g_per_kwh: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<HouseLimit>,
}

/// `energy.limit:` and `energy.shed:`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HouseLimit {
    /// The most that the house buys, or without `energy.surplus`, the most that its radiators take.
    pub limit_w: f64,
    /// Every radiator with an element. The first loses its element first.
    pub shed: Vec<RadiatorName>,
}

/// The price of a kWh, in euros.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum PriceSpec {
    /// `usual`, except in these spans of the day, which don't overlap.
    Fixed { usual: f64, hours: Vec<(Window, f64)> },
    /// A number, or a list as evcc, Tibber or aWATTar publish it. `add` is added to each price, for fees and taxes.
    Read { from: SensorSpec, add: Option<f64> },
}

/// Work that is done for its heat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FillerSpec {
    /// A service with `heat: elastic`, where it runs.
    Service(ServiceName),
    /// Volunteer computing, on every radiator.
    Boinc {
        project: SecretName,
        key: SecretName,
    },
    Worker(WorkerSpec),
    /// Computing without a result.
    Load,
}

/// The keys of a radiator that are about heating.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RadiatorHeating {
    /// Whether there is no `power:`, so that the radiator's watts are a guess.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_power_guessed: bool,
    /// `idle:`, the machine's power without any work.
    pub idle_w: f64,
    /// `limit:`, the most that the computer takes for heat.
    pub limit_w: Option<f64>,
    /// `quiet:`, lower limits for the computer in spans of the day, in W.
    pub quiet: Vec<(Window, f64)>,
    /// `socket:`, the most that computer and element take together.
    pub socket_w: Option<f64>,
    /// `fallback:`, the least heat without a temperature. The default is a tenth of computer and element.
    pub fallback_w: Option<f64>,
    /// `case:`, the sensor of the air in the computer's case, in °C.
    pub case: Option<SensorSpec>,
    /// `case_limit:`, the temperature at which the computer makes no more heat. The default is 35 °C.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub case_limit_c: Option<f64>,
    /// `meter:`, a plug that measures the computer's power in W.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub meter: Option<SensorSpec>,
    /// `element:`
    pub element: Option<ElementSpec>,
    /// `comfort.band`: how far price and sun may take a room from its target. The default is 0.5 K.
    pub band_k: Option<f64>,
    /// `comfort.away`. The default is 16 °C.
    pub away_c: Option<f64>,
    /// `comfort.minimum` of a tank. The default is 45 °C, or the target if that is less.
    pub minimum_c: Option<f64>,
    /// `comfort.surplus`, a tank's target with power of one's own. The default is 60 °C, or the target if that is more.
    pub surplus_c: Option<f64>,
    /// `comfort.disinfect`: the longest time between two disinfections of a tank. The default depends on its size.
    #[serde(rename = "disinfect_every_s")]
    pub disinfect_interval_s: Option<u64>,
    /// `air:`
    pub air: AirSpec,
    /// `room:`
    pub room: Option<RoomSpec>,
}

/// A heater that is switched on and off.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ElementSpec {
    pub power_w: f64,
    pub switch: SwitchSpec,
    /// Whether the plug is not known to have a timer: `on` starts none, and there is no `timer: true`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_timer: bool,
    /// Where its plug reports its watts, or whether it is on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reports: Option<SensorSpec>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SwitchSpec {
    /// A topic, and the two payloads.
    Mqtt { topic: String, on: String, off: String },
    /// Two URLs. With a `body` they get a POST of that JSON, otherwise a GET.
    Http { on: String, off: String, body: Option<String>, token: Option<SecretName> },
    /// Two programs with their arguments.
    Command { on: Vec<String>, off: Vec<String> },
}

impl SwitchSpec {
    /// Whether the switch is a command or a URL of the radiator itself, and so switches something else on every
    /// radiator.
    pub fn is_local(&self) -> bool {
        let is_loopback = |url: &String| {
            let server = url.split('/').nth(2).unwrap_or_default();
            let host = server.rsplit('@').next().unwrap_or_default().to_ascii_lowercase();
            ["localhost", "127.", "[::1]"].iter().any(|prefix| host.starts_with(prefix))
        };
        match self {
            Self::Mqtt { .. } => false,
            Self::Http { on, off, .. } => is_loopback(on) || is_loopback(off),
            Self::Command { .. } => true,
        }
    }
}

/// Further sensors of a room.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AirSpec {
    /// The sensor of CO₂, in ppm.
    pub co2: Option<SensorSpec>,
    /// The sensor of humidity, in percent.
    pub humidity: Option<SensorSpec>,
    /// A sensor that is true while the window is open.
    pub window: Option<SensorSpec>,
    /// A sensor that is true while somebody is in the room.
    pub presence: Option<SensorSpec>,
    /// `air.mail`: what is mailed.
    pub mail: AirMailSpec,
}

/// The conditions in a room of which the household is notified.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AirMailSpec {
    /// `co2:`, the level above which a message is sent.
    pub co2_ppm: Option<f64>,
    /// `humidity:`, the level above which a message is sent.
    pub humidity_percent: Option<f64>,
    /// `window:`, how long the window may be open before a message is sent.
    pub window_s: Option<u64>,
    /// `presence:`, the spans of the day in which a message is sent if somebody is there.
    pub presence_hours: Vec<Window>,
    /// `presence: [away]`, whether a message is sent if somebody is there while the home is away or on holiday.
    pub presence_away: bool,
}

/// A room or a tank as its owner knows it: what is simulated, and what the controller assumes until it has learned.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct RoomSpec {
    pub loss_w_per_k: f64,
    pub capacity_kj_per_k: f64,
    /// The area through which the sun heats the room.
    pub sun_m2: f64,
    /// The heat of people and appliances.
    pub gains_w: f64,
    /// `kwh:`, the heat of a year. The loss is then a first guess, which a simulation fits to its weather.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub year_kwh: Option<f64>,
}

/// The temperature above which no room is heated.
pub const ROOM_MAX_C: f64 = 30.0;
