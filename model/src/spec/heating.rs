//! What a home.yaml says about making heat. The defaults are those of a file that says nothing.

use super::{LendingTerms, SecretName, SensorSpec, WorkerSpec};
use crate::backup::Window;
use crate::name::{HomeName, RadiatorName, ServiceName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The top-level keys.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HomeHeating {
    /// `mqtt:`
    pub mqtt: Option<MqttSpec>,
    /// `outdoor:`, °C.
    pub outdoor: Option<SensorSpec>,
    /// `presence:`, whether anybody is at home.
    pub presence: Option<SensorSpec>,
    /// `energy:`
    pub energy: EnergySpec,
    /// `filler:`, the first to get heat first. Elastic services that it does not name come before all of these.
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
    /// The prefix of Home Assistant's discovery, as written; see [`State::assistant_prefix`](crate::State::assistant_prefix).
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
    /// The power that the house sends to the grid, W; negative while it buys.
    pub surplus: Option<SensorSpec>,
    /// `surplus` has no `factor`, which says which way the meter counts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub surplus_lacks_sign: bool,
    /// Of bought power, g/kWh.
    pub co2_g_per_kwh: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<HouseLimit>,
}

/// `energy.limit:` and `energy.shed:`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HouseLimit {
    /// The most that the house buys; without `energy.surplus`, the most that its radiators take, W.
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

/// The keys of a radiator.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RadiatorHeating {
    /// There is no `power:`, so the radiator's watts are a guess.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_power_guessed: bool,
    /// `idle:`, the machine's power without any work, W.
    pub idle_w: f64,
    /// `limit:`, the most that the computer takes for heat, W.
    pub limit_w: Option<f64>,
    /// `quiet:`, lower limits for the computer in spans of the day, W.
    pub quiet: Vec<(Window, f64)>,
    /// `socket:`, the most that computer and element take together, W.
    pub socket_w: Option<f64>,
    /// `fallback:`, the least heat without a temperature, W; `None`: a tenth of computer and element.
    pub fallback_w: Option<f64>,
    /// `case:`, the air in the computer's case, °C.
    pub case: Option<SensorSpec>,
    /// `case_limit:`, at which the computer makes no more heat, °C; `None`: 35.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub case_limit_c: Option<f64>,
    /// `meter:`, a plug that measures the computer, W.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub meter: Option<SensorSpec>,
    /// `element:`
    pub element: Option<ElementSpec>,
    /// `comfort.band`: how far price and sun may take a room from its target, K; `None`: 0.5.
    pub band_k: Option<f64>,
    /// `comfort.away`, °C; `None`: 16.
    pub away_c: Option<f64>,
    /// `comfort.minimum` of a tank, °C; `None`: 45, or the target if that is less.
    pub minimum_c: Option<f64>,
    /// `comfort.surplus`, a tank's target with power of one's own, °C; `None`: 60, or the target if that is more.
    pub surplus_c: Option<f64>,
    /// `comfort.disinfect`: the longest time between two disinfections of a tank, s; `None`: by its size.
    pub disinfect_every_s: Option<u64>,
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
    /// Neither does `on` start a timer in the plug, nor does `timer: true` say that the plug has one.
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
    /// A command, and a URL of the radiator itself, switch something else on every radiator.
    pub fn is_local(&self) -> bool {
        let is_own = |url: &String| {
            let server = url.split('/').nth(2).unwrap_or_default();
            let host = server.rsplit('@').next().unwrap_or_default().to_ascii_lowercase();
            ["localhost", "127.", "[::1]"].iter().any(|own| host.starts_with(own))
        };
        match self {
            Self::Mqtt { .. } => false,
            Self::Http { on, off, .. } => is_own(on) || is_own(off),
            Self::Command { .. } => true,
        }
    }
}

/// Further sensors of a room.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AirSpec {
    /// ppm
    pub co2: Option<SensorSpec>,
    /// %
    pub humidity: Option<SensorSpec>,
    /// True while it is open.
    pub window: Option<SensorSpec>,
    /// True while somebody is in the room.
    pub presence: Option<SensorSpec>,
    /// `air.mail`: what is mailed.
    pub mail: AirMailSpec,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AirMailSpec {
    /// `co2:`, above this, ppm.
    pub co2_ppm: Option<f64>,
    /// `humidity:`, above this, %.
    pub humidity_percent: Option<f64>,
    /// `window:`, open for longer than this, s.
    pub window_s: Option<u64>,
    /// `presence:`, somebody is there in these spans of the day.
    pub presence_hours: Vec<Window>,
    /// `presence: [away]`, somebody is there while the home is away or on holiday.
    pub presence_away: bool,
}

/// A room or a tank as its owner knows it: what is simulated, and what the controller assumes until it has learned.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct RoomSpec {
    pub loss_w_per_k: f64,
    pub capacity_kj_per_k: f64,
    /// Area through which the sun heats it, m².
    pub sun_m2: f64,
    /// Heat of people and appliances, W.
    pub gains_w: f64,
    /// `kwh:`, the heat of a year. The loss is then a first guess, which a simulation fits to its weather.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub year_kwh: Option<f64>,
}

/// No room is heated further, °C.
pub const ROOM_MAX_C: f64 = 30.0;
