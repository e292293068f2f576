//! Finds a value, its unit and its age in what a device says: a word, a number or JSON.

use super::error::Flaw;
use super::quantity::{Conversion, Quantity, SensorValue, unit};
use super::{prices, stamp};
use serde_json::Value;
use std::time::Duration;
use thermidor_model::name::UnixMs;

/// How deep a usual key is looked for.
const DEPTH_MAX: usize = 4;

/// What a sensor's answers are read for.
pub(super) struct PayloadReader {
    pub(super) quantity: Quantity,
    /// Dotted; empty: the whole answer, or the quantity's usual key.
    pub(super) path: String,
    /// Empty for other sources than MQTT.
    pub(super) topic: String,
    pub(super) conversions: Vec<Conversion>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct SaidValue {
    pub(super) value: SensorValue,
    /// By its own time stamp.
    pub(super) age: Option<Duration>,
}

impl PayloadReader {
    pub(super) fn read(&self, bytes: &[u8], now_ms: UnixMs) -> Result<SaidValue, Flaw> {
        let text = String::from_utf8_lossy(bytes);
        let text = text.trim();
        if self.path.is_empty() && !text.starts_with(['{', '[']) {
            let key = self.topic.rsplit('/').next().unwrap_or_default();
            let value = self.scalar(text.trim_matches('"'), key, unit_of_key(key), &self.topic)?;
            return Ok(SaidValue { value, age: None });
        }
        let json: Value =
            serde_json::from_str(text).map_err(|e| Flaw::Garbage(format!("invalid JSON ({e})")))?;
        self.in_json(&json, now_ms)
    }

    fn in_json(&self, json: &Value, now_ms: UnixMs) -> Result<SaidValue, Flaw> {
        // Of Home Assistant.
        let entity = json["entity_id"].as_str();
        let entity_unit = json["attributes"]["unit_of_measurement"].as_str();
        if entity.is_some() && json["state"] == "unavailable" {
            return Err(Flaw::Absent("it is unavailable".into()));
        }
        let mut steps: Vec<&str> = self.path.split('.').filter(|_| !self.path.is_empty()).collect();
        let mut chain = self.walk(json, &steps)?;
        if self.quantity == Quantity::Price
            && let Some(slots) = prices::slots(chain[steps.len()], entity_unit, &self.conversions)?
        {
            return Ok(SaidValue { value: SensorValue::Slots(slots), age: None });
        }
        if chain[steps.len()].is_object() {
            match entity {
                Some(_) if steps.is_empty() => steps.push("state"),
                _ => steps.extend(usual_place(chain[steps.len()], self.quantity)?),
            }
            chain = self.walk(json, &steps)?;
        }
        let key = steps.last().copied().unwrap_or_default();
        let text = match chain[steps.len()] {
            Value::String(text) => text.clone(),
            Value::Number(number) => number.to_string(),
            Value::Bool(truth) if self.quantity.is_truth() || self.quantity == Quantity::Plug => {
                truth.to_string()
            }
            _ if steps.is_empty() => {
                return Err(Flaw::Absent("its JSON has no value: name one with `path`".into()));
            }
            Value::Null => return Err(Flaw::Absent(format!("`{}` is null", steps.join(".")))),
            _ => return Err(Flaw::Garbage(format!("`{}` is not a number", steps.join(".")))),
        };
        let around = |name: &str| chain.iter().rev().find_map(|object| object[name].as_str());
        let is_temperature = self.quantity == Quantity::Temperature;
        let said = unit_of_key(key).or(match key {
            "state" if entity.is_some() => entity_unit,
            // zigbee2mqtt has this key too, but for the device's display.
            _ if is_temperature && entity.is_some() => around("temperature_unit"),
            "value" | "state" => around("unit").or(around("units")),
            _ if is_temperature => around("TempUnit"),
            _ => None,
        });
        let value = self.scalar(&text, key, said, entity.unwrap_or_default())?;
        let age = chain.iter().rev().find_map(|object| stamp::age(object, now_ms));
        if entity.is_none() {
            return Ok(SaidValue { value, age });
        }
        // Home Assistant's stamps are those of the last change, in its API even `last_reported`.
        match (age, self.unchanged_max_h(&value)) {
            (Some(age), Some(hours)) if age.as_secs() > hours * 3600 => {
                Err(Flaw::Absent(format!("it has not changed for {hours} h")))
            }
            _ => Ok(SaidValue { value, age: None }),
        }
    }

    /// How long a working sensor may show this same value. `None`: for any time, as a closed window or a tariff does.
    fn unchanged_max_h(&self, value: &SensorValue) -> Option<u64> {
        match self.quantity {
            Quantity::Temperature => Some(24),
            Quantity::Power if value.number() != Some(0.0) => Some(2),
            _ => None,
        }
    }

    /// The JSON itself, and what is at each step.
    fn walk<'a>(&self, json: &'a Value, steps: &[&str]) -> Result<Vec<&'a Value>, Flaw> {
        let (mut chain, mut at) = (vec![json], json);
        for step in steps {
            let next = match at {
                Value::Array(items) => step.parse::<usize>().ok().and_then(|index| items.get(index)),
                other => other.get(*step),
            };
            at =
                next.ok_or_else(|| Flaw::Absent(format!("its JSON has no `{step}` (path `{}`)", self.path)))?;
            chain.push(at);
        }
        Ok(chain)
    }

    /// `origin` is the topic or Home Assistant's entity.
    fn scalar(&self, text: &str, key: &str, said: Option<&str>, origin: &str) -> Result<SensorValue, Flaw> {
        let mut words = text.trim().lines().next().unwrap_or_default().split_whitespace();
        let word = words.next().ok_or_else(|| Flaw::Absent("it is empty".into()))?;
        if ["unavailable", "unknown"].contains(&word) {
            return Err(Flaw::Absent(format!("it is {word}")));
        }
        let is_not = |what: &str| {
            let shown: String = word.chars().filter(|c| !c.is_control()).take(40).collect();
            Flaw::Garbage(format!("`{shown}` is {what}"))
        };
        if self.quantity.is_truth() {
            // A person who is not at home may have the name of any other place as their state.
            let is_person = origin.split(['/', '.']).any(|part| ["person", "device_tracker"].contains(&part));
            let truth = match is_person && self.quantity == Quantity::Presence {
                true => text.trim() == "home",
                false => truth(word, key).ok_or_else(|| is_not("neither on nor off"))?,
            };
            return Ok(SensorValue::Truth(truth));
        }
        let pointed = with_decimal_point(word);
        if self.quantity == Quantity::Plug
            && let Some(is_on) = truth(word, key).filter(|_| pointed.parse::<f64>().is_err())
        {
            return Ok(SensorValue::Truth(is_on));
        }
        let (number, written) = match pointed.parse::<f64>() {
            Ok(number) => (number, words.next().filter(|name| unit(name).is_some())),
            Err(_) => with_unit(&pointed).ok_or_else(|| is_not("not a number"))?,
        };
        self.quantity.convert(number, written.or(said), &self.conversions).map(SensorValue::Number)
    }
}

/// Shelly's keys say their unit.
fn unit_of_key(key: &str) -> Option<&'static str> {
    match key {
        "tC" => Some("C"),
        "tF" | "temperature_f" => Some("F"),
        _ => None,
    }
}

/// `16,2` is 16.2. `1,200` stays as it is: its comma may separate thousands.
fn with_decimal_point(word: &str) -> String {
    let is_decimal = word.split_once(',').is_some_and(|(before, after)| {
        let digits = after.bytes().take_while(u8::is_ascii_digit).count();
        before.ends_with(|c: char| c.is_ascii_digit()) && (1..=2).contains(&digits)
    });
    if is_decimal { word.replacen(',', ".", 1) } else { word.to_owned() }
}

/// `19.5°C`
fn with_unit(word: &str) -> Option<(f64, Option<&str>)> {
    let (number, name) = word.split_at(word.find(|c: char| !c.is_ascii_digit() && !"+-.".contains(c))?);
    unit(name).and(number.parse().ok()).map(|number| (number, Some(name)))
}

fn truth(word: &str, key: &str) -> Option<bool> {
    match word.to_lowercase().as_str() {
        // A contact is made while the window is closed.
        "true" => Some(key != "contact"),
        "false" => Some(key == "contact"),
        "on" | "open" | "opened" | "tilted" | "home" | "yes" | "present" | "occupied" | "detected" => {
            Some(true)
        }
        "off" | "closed" | "close" | "not_home" | "away" | "no" | "absent" | "clear" => Some(false),
        other => other.parse::<f64>().ok().filter(|number| number.is_finite()).map(|number| number != 0.0),
    }
}

/// The steps to the quantity's usual key that is nearest to the top, else to `value` or `state`.
fn usual_place(json: &Value, quantity: Quantity) -> Result<Vec<&str>, Flaw> {
    let mut level: Vec<(Vec<&str>, &Value)> = vec![(Vec::new(), json)];
    for _ in 0..DEPTH_MAX {
        let mut places: Vec<Vec<&str>> = Vec::new();
        let mut deeper = Vec::new();
        for (steps, object) in level {
            let Some(fields) = object.as_object() else { continue };
            let own = quantity.usual_keys().iter().find_map(|usual| {
                fields.iter().find(|(key, value)| key.eq_ignore_ascii_case(usual) && !value.is_object())
            });
            places.extend(own.map(|(key, _)| [steps.as_slice(), &[key.as_str()]].concat()));
            // Tasmota reports its own chip like a sensor.
            for (key, value) in fields.iter().filter(|(key, value)| value.is_object() && *key != "ESP32") {
                deeper.push(([steps.as_slice(), &[key.as_str()]].concat(), value));
            }
        }
        if places.len() > 1 {
            let (one, other) = (places[0].join("."), places[1].join("."));
            return Err(Flaw::Garbage(format!("it has `{one}` and `{other}`: choose one with `path`")));
        }
        if let Some(place) = places.pop() {
            return Ok(place);
        }
        level = deeper;
    }
    let plain = ["value", "state"].into_iter().find(|key| json.get(*key).is_some());
    let absent =
        || Flaw::Absent(format!("its JSON has no `{}`: name the key with `path`", quantity.usual_keys()[0]));
    plain.map(|key| vec![key]).ok_or_else(absent)
}
