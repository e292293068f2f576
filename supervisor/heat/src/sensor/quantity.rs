//! What sensors measure: the usual keys, the units and the plausible values of each quantity.

use super::error::Flaw;
use super::leaves::{has_any, plain};
use thermidor_model::heat::Diagnosis;
use thermidor_model::heat::PriceSlot;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Quantity {
    Temperature,
    Co2,
    Humidity,
    Power,
    /// A plug's watts, or true while it is on.
    Plug,
    Price,
    /// True while a window is open.
    Open,
    Presence,
}

/// A reading. Numbers are in °C, ppm, %, W or euros for a kWh.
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

/// The hundredths of currencies.
const HUNDREDTHS: [&str; 17] = [
    "c", "ct", "cts", "cent", "cents", "¢", "€ct", "€c", "eurocent", "snt", "p", "pence", "öre", "øre",
    "ore", "rp", "gr",
];

/// Returns which of our quantities a unit measures, if any, and how to convert it. Returns `None` for an unknown unit.
pub(super) fn unit(name: &str) -> Option<(Option<Quantity>, Conversion)> {
    let bare = |c: char| c.is_whitespace() || "°º˚[]()".contains(c);
    let name = name.to_lowercase().replace(bare, "").replace("per", "/").replace('_', "/");
    let degrees = ["degrees", "degree", "deg", "grad"].iter().find_map(|word| name.strip_prefix(word));

    let (quantity, conversion) =
        match (degrees.unwrap_or(&name).trim_start_matches('/'), name.rsplit_once('/')) {
            (_, Some((currency, amount @ ("kwh" | "mwh")))) => {
                let is_hundredth = HUNDREDTHS.contains(&currency.trim_matches(['/', '.']));
                let factor =
                    if amount == "mwh" { MILLI.0 } else { 1.0 } * if is_hundredth { CENTI.0 } else { 1.0 };
                (Quantity::Price, (factor, 0.0))
            }
            ("c" | "℃" | "celsius", _) => (Quantity::Temperature, SAME),
            ("f" | "℉" | "fahrenheit" | "imperial", _) => (Quantity::Temperature, FAHRENHEIT),
            ("k" | "kelvin", _) => (Quantity::Temperature, KELVIN),
            ("mc", _) => (Quantity::Temperature, MILLI),
            ("ppm", _) => (Quantity::Co2, SAME),
            ("%", _) => (Quantity::Humidity, SAME),
            ("w", _) => (Quantity::Power, SAME),
            ("kw", _) => (Quantity::Power, KILO),
            ("mw", _) => (Quantity::Power, MILLI),
            ("wh" | "kwh", _) => return Some((None, SAME)),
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

    /// Returns the quantity that this one's numbers measure.
    fn as_number(self) -> Self {
        if self == Self::Plug { Self::Power } else { self }
    }

    pub(super) fn is_truth(self) -> bool {
        matches!(self, Self::Open | Self::Presence)
    }

    /// Returns the keys under which devices put this quantity in their JSON, the best first.
    pub(super) fn usual_keys(self) -> &'static [&'static str] {
        match self {
            Self::Temperature => &["temperature"],
            Self::Co2 => &["co2", "CarbonDioxide", "eCO2"],
            Self::Humidity => &["humidity", "rh", "hum"],
            Self::Power => &[
                "surplus",
                "power",
                "total_act_power",
                "act_power",
                "total_power",
                "active_power_w",
                "P_Grid",
            ],
            Self::Plug => &["apower", "power", "active_power_w", "ison", "output"],
            Self::Price => &["price", "total"],
            Self::Open => &["contact", "window_open"],
            Self::Presence => &["occupancy", "presence", "motion"],
        }
    }

    /// Rates how much a path looks like a path to this quantity, from 0 (not at all) to 3.
    pub(super) fn likeness(self, path: &str) -> u8 {
        let (like, better, worse) = match self {
            Self::Temperature => {
                ("temp tmp", "room air ambient probe ext", "set target min max offset calib unit")
            }
            Self::Co2 => ("co2 carbon ppm", "co2", "calib alarm"),
            Self::Humidity => ("hum rh", "hum", "abs calib alarm"),
            Self::Power | Self::Plug => (
                "power watt grid surplus leistung",
                "grid total sum",
                "l1 l2 l3 wh energy factor fail react appar average peak totalin totalout number unit batt solar load",
            ),
            Self::Price => (
                "pri preis total cost tarif grid allin",
                "invoice allin total",
                "exc notax without sell feedin",
            ),
            Self::Open => ("contact window open door", "contact", "count"),
            Self::Presence => ("occup presen motion", "occup", "time sensitiv"),
        };

        let name = plain(path);
        match [like, better, worse].map(|words| has_any(&name, words)) {
            [false, ..] => 0,
            [.., true] => 1,
            [_, false, _] => 2,
            _ => 3,
        }
    }

    pub(super) fn likeliest_first(self, paths: impl Iterator<Item = String>) -> Vec<String> {
        let mut paths: Vec<String> = paths.collect();
        paths.sort_by_cached_key(|path| std::cmp::Reverse(self.likeness(path)));
        paths
    }

    /// Converts a number to our unit. A `stated_unit` replaces a declared unit, and other factors apply after it.
    pub(super) fn convert(
        self,
        number: f64,
        stated_unit: Option<&str>,
        declared: &[Conversion],
    ) -> Result<f64, Flaw> {
        let apply = |number: f64, (factor, offset): Conversion| number * factor + offset;
        let factor: f64 = declared.iter().map(|(factor, _)| factor.abs()).product();
        let number = match stated_unit.and_then(|name| Some((name, unit(name)?))) {
            None => declared.iter().copied().fold(number, apply),
            // A factor as small as that of the unit has the unit in it.
            Some((_, (Some(Self::Price), conversion))) if self == Self::Price => {
                let number = if factor <= 2.0 * conversion.0 { number } else { apply(number, conversion) };
                declared.iter().copied().fold(number, apply)
            }
            Some((_, (measures, conversion))) if measures == Some(self.as_number()) => {
                declared.iter().map(|step| self.without_unit(*step)).fold(apply(number, conversion), apply)
            }
            Some((name, _)) => return Err(Flaw::Garbage(format!("its unit is {name}").into())),
        };
        self.check_plausible(number)
    }

    /// Returns the number, which is in our unit, unless it is implausible.
    fn check_plausible(self, number: f64) -> Result<f64, Flaw> {
        let (plausible, name) = match self {
            Self::Temperature => (-60.0..=150.0, "°C"),
            Self::Co2 => (100.0..=50_000.0, "ppm"),
            Self::Humidity => (0.0..=100.0, "%"),
            Self::Power | Self::Plug | Self::Open | Self::Presence => (-1e6..=1e6, "W"),
            // What is plausible depends on the message's currency.
            Self::Price => return Ok(number),
        };

        let hint = match self {
            Self::Temperature if (230.0..330.0).contains(&number) => {
                Some("add `unit: K` if it is in kelvins")
            }
            Self::Temperature if number >= 330.0 => Some("add `factor: 0.01` if it is in hundredths"),
            _ => None,
        };
        let diagnosis = || Diagnosis {
            text: format!("{} {name} is not plausible", (number * 1e3).round() / 1e3),
            hint: hint.map(String::from),
        };

        if plausible.contains(&number) {
            Ok(number)
        } else if self == Self::Temperature && number > 0.0 && number.is_finite() {
            Err(Flaw::TooHot(number, diagnosis()))
        } else {
            Err(Flaw::Garbage(diagnosis()))
        }
    }

    /// Removes the unit from a declared conversion. For example, `unit: kW` with `factor: -1` is stored as -1000.
    fn without_unit(self, (factor, offset): Conversion) -> Conversion {
        let units: &[Conversion] = match self {
            Self::Temperature => &[FAHRENHEIT, KELVIN, MILLI],
            Self::Power | Self::Plug => &[KILO, MILLI],
            _ => &[],
        };
        // A correction, or a tax, is a factor near 1; units are further apart.
        let is_in_it = |unit: &&Conversion| {
            (offset - unit.1).abs() < 1e-6 && (offset != 0.0 || (0.5..2.0).contains(&(factor / unit.0).abs()))
        };
        units.iter().find(is_in_it).map_or((factor, offset), |unit| (factor / unit.0, 0.0))
    }
}
