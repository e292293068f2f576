//! What sensors measure: the usual keys, the units and the plausible values of each quantity.

use super::error::Flaw;
use thermidor_model::heat::PriceSlot;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Quantity {
    Temperature,
    Co2,
    Humidity,
    Power,
    /// Its watts, or true while it is on.
    Plug,
    Price,
    /// True while a window is open.
    Open,
    Presence,
}

/// In °C, ppm, %, W or euros for a kWh.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum SensorValue {
    Number(f64),
    Truth(bool),
    Slots(Vec<PriceSlot>),
}

impl SensorValue {
    pub(super) fn number(&self) -> Option<f64> {
        match self {
            Self::Number(number) => Some(*number),
            _ => None,
        }
    }

    pub(super) fn truth(&self) -> Option<bool> {
        match self {
            Self::Truth(truth) => Some(*truth),
            _ => None,
        }
    }
}

/// A factor, and an offset that is added after it.
pub(super) type Conversion = (f64, f64);

const SAME: Conversion = (1.0, 0.0);
const FAHRENHEIT: Conversion = (5.0 / 9.0, -160.0 / 9.0);
const KELVIN: Conversion = (1.0, -273.15);
const MILLI: Conversion = (0.001, 0.0);
const CENTI: Conversion = (0.01, 0.0);
const KILO: Conversion = (1000.0, 0.0);

/// What a unit measures, if that is any of our quantities, and how it becomes ours. `None`: it is no known unit.
pub(super) fn unit(name: &str) -> Option<(Option<Quantity>, Conversion)> {
    let (quantity, conversion) = match name.to_lowercase().as_str() {
        "c" | "°c" | "℃" => (Quantity::Temperature, SAME),
        "f" | "°f" | "℉" => (Quantity::Temperature, FAHRENHEIT),
        "k" | "°k" => (Quantity::Temperature, KELVIN),
        "mc" | "m°c" => (Quantity::Temperature, MILLI),
        "ppm" => (Quantity::Co2, SAME),
        "%" => (Quantity::Humidity, SAME),
        "w" => (Quantity::Power, SAME),
        "kw" => (Quantity::Power, KILO),
        "wh" | "kwh" => return Some((None, SAME)),
        "c/kwh" | "ct/kwh" | "cent/kwh" | "¢/kwh" => (Quantity::Price, CENTI),
        other if other.ends_with("/kwh") => (Quantity::Price, SAME),
        other if other.ends_with("/mwh") => (Quantity::Price, MILLI),
        _ => return None,
    };
    Some((Some(quantity), conversion))
}

impl Quantity {
    pub(super) fn noun(self) -> &'static str {
        match self {
            Self::Temperature => "a temperature",
            Self::Co2 => "a CO2 level",
            Self::Humidity => "a humidity",
            Self::Power => "a power",
            Self::Plug => "a power, or on or off",
            Self::Price => "a price",
            Self::Open => "open or closed",
            Self::Presence => "present or absent",
        }
    }

    /// What its numbers measure.
    fn as_number(self) -> Self {
        if self == Self::Plug { Self::Power } else { self }
    }

    pub(super) fn is_truth(self) -> bool {
        matches!(self, Self::Open | Self::Presence)
    }

    /// Where devices put it in their JSON, the best key first.
    pub(super) fn usual_keys(self) -> &'static [&'static str] {
        match self {
            Self::Temperature => &["temperature", "local_temperature", "tC", "tF"],
            Self::Co2 => &["co2", "CarbonDioxide", "eCO2"],
            Self::Humidity => &["humidity", "rh"],
            Self::Power => &["surplus", "power", "total_act_power", "act_power"],
            Self::Plug => &["apower", "power", "ison", "output"],
            Self::Price => &["price", "total"],
            Self::Open => &["contact", "window_open"],
            Self::Presence => &["occupancy", "presence", "motion"],
        }
    }

    /// A number in our unit. A unit that the sensor has `said` replaces a declared one; other factors apply after it.
    pub(super) fn convert(
        self,
        number: f64,
        said: Option<&str>,
        declared: &[Conversion],
    ) -> Result<f64, Flaw> {
        let apply = |number: f64, (factor, offset): Conversion| number * factor + offset;
        // Only its declared factor tells pence or öre from pounds or crowns.
        let is_currency = |name: &&str| self == Self::Price && unit(name) == Some((Some(Self::Price), SAME));
        let number = match said.filter(|name| !is_currency(name)).and_then(|name| Some((name, unit(name)?))) {
            None => declared.iter().copied().fold(number, apply),
            Some((_, (measures, conversion))) if measures == Some(self.as_number()) => {
                declared.iter().map(|step| self.without_unit(*step)).fold(apply(number, conversion), apply)
            }
            Some((name, _)) => return Err(Flaw::Garbage(format!("its unit is {name}"))),
        };
        let (plausible, name) = match self {
            Self::Temperature => (-60.0..=150.0, "°C"),
            Self::Co2 => (100.0..=50_000.0, "ppm"),
            Self::Humidity => (0.0..=100.0, "%"),
            Self::Power | Self::Plug | Self::Open | Self::Presence => (-1e6..=1e6, "W"),
            Self::Price => (-10.0..=10.0, "euros for a kWh"),
        };
        match plausible.contains(&number) {
            true => Ok(number),
            false => Err(Flaw::Garbage(format!("{} {name} is not plausible", (number * 1e3).round() / 1e3))),
        }
    }

    /// What is left of a declared conversion without the unit in it: `unit: kW` with `factor: -1` is stored as -1000.
    fn without_unit(self, (factor, offset): Conversion) -> Conversion {
        let units: &[Conversion] = match self {
            Self::Temperature => &[FAHRENHEIT, KELVIN, MILLI],
            Self::Power | Self::Plug => &[KILO],
            Self::Price => &[MILLI, CENTI],
            _ => &[],
        };
        // A correction, or a tax, is a factor near 1; units are further apart.
        let is_in_it = |unit: &&Conversion| {
            (offset - unit.1).abs() < 1e-6 && (offset != 0.0 || (0.5..2.0).contains(&(factor / unit.0).abs()))
        };
        units.iter().find(is_in_it).map_or((factor, offset), |unit| (factor / unit.0, 0.0))
    }
}
