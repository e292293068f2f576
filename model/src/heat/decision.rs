//! The inputs of a radiator's regulator, and its decision.

use super::fault::HeatFault;
use super::prices::Prices;
use crate::name::UnixMs;
use serde::{Deserialize, Serialize};

/// How the whole home is heated.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    #[default]
    Home,
    /// Rooms have their `comfort.away`.
    Away,
    /// Rooms and tanks are only kept from freezing.
    Holiday,
    /// Rooms are only kept from freezing; tanks go on.
    Summer,
}

/// A mode that a person has set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ModeOverride {
    pub mode: Mode,
    /// From then on the mode is `Home` again, and the home is warm by then.
    pub until_ms: Option<UnixMs>,
}

/// What is known of an element whose plug does not follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElementFault {
    StaysOff,
    /// The element keeps its place on the socket, but its heat is not counted on.
    MayBeOn,
}

/// What the regulator knows of a radiator at one moment. A value of `None` is unknown.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Inputs<'a> {
    /// The wall clock, which may jump.
    pub unix_ms: UnixMs,
    /// The minute of the local day, in `0..1440`.
    pub minute_of_day: u16,
    /// The day of the week, with Monday as 0.
    pub weekday: u16,
    /// The time since the last inputs, by a clock that never jumps.
    pub seconds: f64,
    /// The temperature of the room or the water, not yet checked for plausibility.
    pub temperature_c: Option<f64>,
    /// Whether that temperature comes from a plug, and may be the plug's own.
    pub may_measure_plug: bool,
    pub outdoor_c: Option<f64>,
    /// The temperature of the air in the computer's case.
    pub case_c: Option<f64>,
    /// Whether a chip is near its critical temperature.
    pub chip_hot: bool,
    pub on_battery: bool,
    pub window_open: Option<bool>,
    /// Whether anybody is at home.
    pub anybody_home: Option<bool>,
    pub mode: ModeOverride,
    /// A target that replaces the declared ones.
    pub override_c: Option<f64>,
    /// When that override ends by itself.
    pub override_ends_ms: Option<UnixMs>,
    /// The radiator or its heat is switched off: only frost protection remains.
    pub off: bool,
    /// The computer's power since the last inputs.
    pub computer_w: f64,
    /// The part of `computer_w` that can't be throttled: idle power, steady services, other programs.
    pub steady_w: f64,
    /// The most that the computer could take with the filler that it has; `steady_w` without any.
    pub reachable_w: f64,
    /// The element's power since the last inputs, as far as it is certain.
    pub element_w: f64,
    /// `None` while the element's plug follows its commands.
    pub element_fault: Option<ElementFault>,
    /// Whether `energy.limit` leaves no room for the element.
    pub house_is_full: bool,
    pub prices: &'a Prices,
    /// This radiator's share of the power that the house would send to the grid without filler and elements.
    pub surplus_w: f64,
}

/// What a radiator should do now.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Decision {
    /// The temperature, if the reading is believed.
    pub temperature_c: Option<f64>,
    /// The target in force.
    pub target_c: Option<f64>,
    /// All the heat that is wanted; negative if it is too warm; `None` without a temperature or a target.
    pub demand_w: Option<f64>,
    /// The mean demand of the next hours.
    pub outlook_w: Option<f64>,
    /// The power that the computer should take in all. Filler makes up the difference from `steady_w`.
    pub computer_w: f64,
    /// The most power that the computer may take for heat now.
    pub limit_w: f64,
    pub element_on: bool,
    /// The element is wanted, but off between two cycles.
    pub element_rests: bool,
    /// The element would be on, if the house had room for it.
    pub element_waits: bool,
    pub activity: Activity,
    /// What a person should know.
    pub faults: Vec<HeatFault>,
}

/// Why a radiator heats as it does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Activity {
    Heating,
    /// For a later, higher target.
    Preheating,
    /// Beyond the target, because power is cheap or one's own.
    Storing,
    Disinfecting,
    FrostProtection,
    /// Without a temperature.
    Fallback,
    WindowOpen,
    /// Case, chip or tank are too hot.
    TooHot,
    OnBattery,
    Off,
    /// No heat is wanted.
    #[default]
    Idle,
}

/// Power in W or energy in kWh, by what made the heat.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default)]
pub struct ByClass {
    /// Steady services, and the machine itself.
    pub services: f64,
    /// Elastic services and volunteer computing.
    pub useful_work: f64,
    pub plain_load: f64,
    pub element: f64,
}

impl ByClass {
    pub fn total(&self) -> f64 {
        self.services + self.useful_work + self.plain_load + self.element
    }
}

/// How a radiator heats, in its report to the leader.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default)]
pub struct HeatReport {
    pub activity: Activity,
    /// The mean demand of the next hours, W.
    pub outlook_w: Option<f64>,
    /// The most that the computer may take for heat now, W.
    pub limit_w: f64,
    /// W
    pub given: ByClass,
    /// The element is wanted, but off between two cycles.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub element_rests: bool,
    /// The element would be on, but for `energy.limit`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub element_waits: bool,
    /// A person has switched its heat off, and not the radiator.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub heat_off: bool,
    /// A plug or the processor's energy counters measure the computer. Otherwise its power is estimated from its load.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_metered: bool,
    /// The element's plug reports its watts. Otherwise they are the declared ones.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub element_is_metered: bool,
    /// Of a bought kWh now, in euros.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub price: Option<f64>,
    /// The end of the published prices.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prices_until_ms: Option<UnixMs>,
    /// What the house sends to the grid, W; negative while it buys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub surplus_w: Option<f64>,
    /// °C
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outdoor_c: Option<f64>,
    /// All heat since the radiator began to count, kWh.
    pub total_kwh: f64,
    /// The end of a tank's last disinfection.
    pub disinfected_ms: Option<UnixMs>,
    /// As learned, W/K.
    pub loss_w_per_k: Option<f64>,
    /// As learned, kJ/K.
    pub capacity_kj_per_k: Option<f64>,
    pub air: Air,
}

/// The readings of a room's further sensors.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default)]
pub struct Air {
    pub co2_ppm: Option<f64>,
    pub humidity_percent: Option<f64>,
    pub window_open: Option<bool>,
    pub present: Option<bool>,
}
