//! Finds a value, its unit and its age in what a device sends: a word, a number or JSON.

use super::doubts::ReadingDoubts;
use super::error::Flaw;
use super::leaves::{Leaf, leaves, list_names};
use super::quantity::{Conversion, Quantity, SensorValue, unit};
use super::{meter, prices, stamp, thermometer};
use serde_json::Value;
use std::time::Duration;
use thermidor_model::heat::Diagnosis;
use thermidor_model::name::UnixMs;

/// How deep a usual key is looked for.
const DEPTH_MAX: usize = 4;

/// Reads one quantity from a sensor's responses.
pub(super) struct PayloadReader {
    pub(super) quantity: Quantity,
    /// The dotted path to the value. If it is empty, the whole response or the quantity's usual key is read.
    pub(super) path: String,
    /// The MQTT topic, which is empty for other sources.
    pub(super) topic: String,
    pub(super) conversions: Vec<Conversion>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct ParsedValue {
    pub(super) value: SensorValue,
    /// The value's age by its own time stamp.
    pub(super) age: Option<Duration>,
    /// Where in the JSON the value was found, in backticks. It is empty if the value is the whole response.
    pub(super) place: String,
    pub(super) doubts: ReadingDoubts,
}

impl PayloadReader {
    pub(super) fn read(&self, bytes: &[u8], now_ms: UnixMs) -> Result<ParsedValue, Flaw> {
        let text = String::from_utf8_lossy(bytes);
        let mut parsed = self.in_text(text.trim(), now_ms)?;
        if self.quantity == Quantity::Price {
            let currency = prices::currency::checked(&parsed.value, &parsed.place, &text)?;
            parsed.doubts.currency = if self.conversions.is_empty() { currency } else { None };
        }
        Ok(parsed)
    }

    fn in_text(&self, text: &str, now_ms: UnixMs) -> Result<ParsedValue, Flaw> {
        if self.path.is_empty() && !text.starts_with(['{', '[']) {
            let key = self.topic.rsplit('/').next().unwrap_or_default();
            let value = self.scalar(text.trim_matches('"'), key, self.unit_of_key(key), &self.topic)?;
            return Ok(ParsedValue {
                value: self.signed(value, key, &Value::Null, false)?,
                age: None,
                place: String::new(),
                doubts: ReadingDoubts::default(),
            });
        }

        let json: Value =
            serde_json::from_str(text).map_err(|e| Flaw::Garbage(format!("invalid JSON ({e})").into()))?;
        self.in_json(&json, now_ms)
    }

    fn in_json(&self, json: &Value, now_ms: UnixMs) -> Result<ParsedValue, Flaw> {
        // Only a message of Home Assistant has an entity.
        let entity = json["entity_id"].as_str();
        if entity.is_some() && json["state"] == "unavailable" {
            return Err(Flaw::Absent("it is unavailable".into()));
        }

        let mut steps: Vec<String> =
            if self.path.is_empty() { Vec::new() } else { self.path.split('.').map(String::from).collect() };
        if let Some(list) = self.price_list(json, &steps)? {
            return Ok(list);
        }

        // If the path ends at an object, the value's place in that object is guessed.
        let mut chain = self.walk(json, &steps)?;
        let is_guessed = chain[steps.len()].is_object();
        if is_guessed {
            match entity {
                Some(entity) if steps.is_empty() => steps = self.place_in_entity(entity),
                _ => steps.extend(usual_place(chain[steps.len()], self.quantity)?),
            }
            chain = self.walk(json, &steps)?;
        }

        let key = steps.last().map_or("", String::as_str);
        let text = match chain[steps.len()] {
            Value::String(text) => text.clone(),
            Value::Number(number) => number.to_string(),
            Value::Bool(truth) if self.quantity.is_truth() || self.quantity == Quantity::Plug => {
                truth.to_string()
            }
            _ if steps.is_empty() => {
                return Err(Flaw::Absent(Diagnosis::new("its JSON has no value", "name one with `path`")));
            }
            Value::Null => return Err(Flaw::Absent(format!("`{}` is null", steps.join(".")).into())),
            _ => return Err(Flaw::Garbage(format!("`{}` is not a number", steps.join(".")).into())),
        };

        let stated_unit = self.stated_unit(json, &chain, key);
        let value = match text.as_str() {
            "0" | "1" if self.quantity == Quantity::Plug && is_switch(key, &chain) => {
                SensorValue::Truth(text == "1")
            }
            _ => self.scalar(&text, key, stated_unit.as_deref(), entity.unwrap_or_default())?,
        };

        // A message with only one field was made for this purpose, so its key is no guess.
        let value = self.signed(value, key, json, is_guessed && leaves(json).len() > 1)?;

        let place = format!("`{}`", steps.join("."));
        let mut doubts = ReadingDoubts::default();
        if self.quantity == Quantity::Price && is_guessed && entity.is_none() && self.conversions.is_empty() {
            doubts.tax = prices::tax_doubt(json, &steps.join("."), str::to_owned);
        }
        if self.quantity == Quantity::Temperature && is_guessed && thermometer::may_be_in_plug(&chain, &steps)
        {
            doubts.in_plug = Some(steps.join("."));
        }

        let age = chain.iter().rev().find_map(|object| stamp::age(object, now_ms));
        if entity.is_none() {
            return Ok(ParsedValue { value, age, place, doubts });
        }
        // Home Assistant's stamps are those of the last change, in its API even `last_reported`.
        match (age, self.unchanged_max_h(&value)) {
            (Some(age), Some(hours)) if age.as_secs() > hours * 3600 => {
                Err(Flaw::Absent(format!("it has not changed for {hours} h").into()))
            }
            _ => Ok(ParsedValue { value, age: None, place, doubts }),
        }
    }

    /// Returns the unit that a message states for the value under `key`. `chain` leads from `json` to that value.
    fn stated_unit(&self, json: &Value, chain: &[&Value], key: &str) -> Option<String> {
        let is_entity = json["entity_id"].is_string();
        let around = |name: &str| chain.iter().rev().find_map(|object| object[name].as_str());
        let of_price = chain.iter().rev().find_map(|object| prices::unit_stated_in(object));

        let mut stated = self.unit_of_key(key).or(match (key, self.quantity) {
            ("state", _) if is_entity => json["attributes"]["unit_of_measurement"].as_str(),
            (_, Quantity::Temperature) => thermometer::stated_unit(chain, key, &self.topic),
            (_, Quantity::Price) => of_price.as_deref(),
            // ESPHome sends `"state": "1.2 kW"` beside `"value": 1.2`.
            ("value", Quantity::Power | Quantity::Plug) => {
                around("state").and_then(|text| text.rsplit(' ').next()).filter(|name| unit(name).is_some())
            }
            _ => None,
        });
        if stated.is_none() && ["value", "state"].contains(&key) {
            stated = around("unit").or(around("units"));
        }
        stated.map(str::to_owned)
    }

    /// Reads a list of prices, if there is one. A path may go on into the entries, to name the price's field.
    fn price_list(&self, json: &Value, steps: &[String]) -> Result<Option<ParsedValue>, Flaw> {
        if self.quantity != Quantity::Price {
            return Ok(None);
        }
        let names_field = |at: &usize| {
            let list = self.walk(json, &steps[..*at]).ok().and_then(|chain| chain.last().copied());
            list.is_some_and(prices::is_list) && steps[*at].parse::<usize>().is_err()
        };
        let (to_list, field) = steps.split_at((0..steps.len()).find(names_field).unwrap_or(steps.len()));
        prices::slots((&self.walk(json, to_list)?, to_list), field, &self.conversions)
    }

    /// The state of a thermostat or of the weather is a word, and a thermostat's `temperature` is its target.
    fn place_in_entity(&self, entity: &str) -> Vec<String> {
        let path = match (entity.split('.').next(), self.quantity) {
            (Some("weather"), Quantity::Temperature) => "attributes.temperature",
            (Some("weather"), Quantity::Humidity) => "attributes.humidity",
            (Some("climate" | "water_heater"), Quantity::Temperature) => "attributes.current_temperature",
            (Some("climate"), Quantity::Humidity) => "attributes.current_humidity",
            _ => "state",
        };
        path.split('.').map(String::from).collect()
    }

    fn unit_of_key(&self, key: &str) -> Option<&'static str> {
        match self.quantity {
            Quantity::Temperature => thermometer::split_unit(key).1,
            Quantity::Price => prices::unit_of_key(key),
            Quantity::Power | Quantity::Plug => {
                let (_, end) = key.rsplit_once('_')?;
                ["kW", "mW"].into_iter().find(|name| name.eq_ignore_ascii_case(end))
            }
            _ => None,
        }
    }

    /// Gives a meter's value the sign of a surplus, unless a declared factor says which way the meter counts.
    fn signed(
        &self,
        value: SensorValue,
        key: &str,
        message: &Value,
        is_guessed: bool,
    ) -> Result<SensorValue, Flaw> {
        let needs_sign = self.quantity == Quantity::Power && self.conversions.is_empty();
        match value.number() {
            Some(watts) if needs_sign => {
                Ok(SensorValue::Number(watts * meter::sign(key, &self.topic, message, is_guessed)?))
            }
            _ => Ok(value),
        }
    }

    /// Returns how long a working sensor may show this value, or `None` for any time, as a window or a tariff may.
    fn unchanged_max_h(&self, value: &SensorValue) -> Option<u64> {
        match self.quantity {
            Quantity::Temperature => Some(24),
            Quantity::Power if value.number() != Some(0.0) => Some(2),
            _ => None,
        }
    }

    /// Returns the JSON itself, and what is at each step.
    fn walk<'a>(&self, json: &'a Value, steps: &[String]) -> Result<Vec<&'a Value>, Flaw> {
        let mut chain = vec![json];
        let mut at = json;
        for step in steps {
            let next = match at {
                Value::Array(items) => step.parse::<usize>().ok().and_then(|index| items.get(index)),
                other => other.get(step),
            };
            at = next.ok_or_else(|| {
                Flaw::Absent(format!("its JSON has no `{step}` (path `{}`)", self.path).into())
            })?;
            chain.push(at);
        }
        Ok(chain)
    }

    /// Parses a single value. `origin` is the topic or Home Assistant's entity.
    fn scalar(
        &self,
        text: &str,
        key: &str,
        stated_unit: Option<&str>,
        origin: &str,
    ) -> Result<SensorValue, Flaw> {
        let mut words = text.trim().lines().next().unwrap_or_default().split_whitespace();
        let word = words.next().ok_or_else(|| Flaw::Absent("it is empty".into()))?;
        if ["unavailable", "unknown"].contains(&word) {
            return Err(Flaw::Absent(format!("it is {word}").into()));
        }

        let is_not = |what: &str| {
            let shown: String = word.chars().filter(|c| !c.is_control()).take(40).collect();
            Flaw::Garbage(format!("`{shown}` is {what}").into())
        };

        if self.quantity.is_truth() {
            // A person who is not at home may have the name of any other place as their state.
            let is_person = origin.split(['/', '.']).any(|part| ["person", "device_tracker"].contains(&part));
            let truth = if is_person && self.quantity == Quantity::Presence {
                text.trim() == "home"
            } else {
                truth(word, key).ok_or_else(|| is_not("neither on nor off"))?
            };
            return Ok(SensorValue::Truth(truth));
        }

        let pointed = with_decimal_point(word);
        if self.quantity == Quantity::Plug
            && let Some(is_on) = truth(word, key)
            && pointed.parse::<f64>().is_err()
        {
            return Ok(SensorValue::Truth(is_on));
        }

        let (number, attached) = split_number(&pointed);
        // A unit may be attached to the number or follow it, and may have several words. The longest known one counts.
        let rest: Vec<&str> = [attached].into_iter().chain(words).take(4).collect();
        let written = (1..=rest.len())
            .rev()
            .map(|words| rest[..words].join(" ").trim().to_owned())
            .find(|name| unit(name).is_some());

        let is_number = written.is_some() || attached.is_empty() || ["°", "º"].contains(&attached);
        let number = match number {
            Some(number) if is_number => number,
            _ => return Err(is_not("not a number")),
        };
        self.quantity
            .convert(number, written.as_deref().or(stated_unit), &self.conversions)
            .map(SensorValue::Number)
    }
}

/// Tasmota's `Power` is on or off in its status and behind its Zigbee bridge. `chain` ends with the value.
fn is_switch(key: &str, chain: &[&Value]) -> bool {
    let is_beside = |name: &str| chain.iter().rev().nth(1).is_some_and(|object| object.get(name).is_some());
    key == "ison"
        || (key == "Power" && ["Endpoint", "LinkQuality", "PowerOnState"].into_iter().any(is_beside))
}

/// Turns `16,2` into `16.2`. `1,200` stays as it is, because its comma may separate thousands.
fn with_decimal_point(word: &str) -> String {
    let is_decimal = word.split_once(',').is_some_and(|(before, after)| {
        let digits = after.bytes().take_while(u8::is_ascii_digit).count();
        before.ends_with(|c: char| c.is_ascii_digit()) && (1..=2).contains(&digits)
    });
    if is_decimal { word.replacen(',', ".", 1) } else { word.to_owned() }
}

/// Splits a word such as `19.5°C` into its number and what follows.
fn split_number(word: &str) -> (Option<f64>, &str) {
    let is_number = word.parse::<f64>().is_ok();
    let end = if is_number { None } else { word.find(|c: char| !c.is_ascii_digit() && !"+-.".contains(c)) };
    let (number, rest) = word.split_at(end.unwrap_or(word.len()));
    (number.parse().ok(), rest)
}

fn truth(word: &str, key: &str) -> Option<bool> {
    match word.to_lowercase().as_str() {
        // The key `contact` is true while the window is closed, so its meaning is reversed.
        "true" => Some(key != "contact"),
        "false" => Some(key == "contact"),
        "on" | "open" | "opened" | "tilted" | "home" | "yes" | "present" | "occupied" | "detected" => {
            Some(true)
        }
        "off" | "closed" | "close" | "not_home" | "away" | "no" | "absent" | "clear" => Some(false),
        other => other.parse::<f64>().ok().filter(|number| number.is_finite()).map(|number| number != 0.0),
    }
}

/// Returns the steps to the quantity's value in an object, or else to `value` or `state`.
fn usual_place(json: &Value, quantity: Quantity) -> Result<Vec<String>, Flaw> {
    let found = match quantity {
        Quantity::Temperature => thermometer::place(json)?,
        _ => nearest_key(json, quantity)?,
    };

    let plain = ["value", "state"].into_iter().find(|key| json.get(*key).is_some());
    found.or(plain.map(|key| vec![key.to_owned()])).ok_or_else(|| missing_key(json, quantity))
}

/// Describes an object that has none of the quantity's usual keys, and lists the keys that may be meant.
fn missing_key(json: &Value, quantity: Quantity) -> Flaw {
    let mut all = leaves(json);
    all.retain(|leaf| match leaf.value {
        Value::Number(_) => true,
        Value::String(text) if text.parse::<f64>().is_ok() => true,
        Value::Bool(_) if !quantity.is_truth() => false,
        _ => quantity.likeness(&leaf.path()) > 1,
    });

    let paths = quantity.likeliest_first(all.iter().map(Leaf::path));
    let likely = paths.first().filter(|path| quantity.likeness(path) > 1).cloned();
    let has = if paths.is_empty() { String::new() } else { format!(", but {}", list_names(paths)) };
    let text = format!("its JSON has no `{}`{has}", quantity.usual_keys()[0]);
    let diagnosis = Diagnosis::new(text, "name the key with `path`");
    match likely {
        Some(path) => Flaw::Unchosen { diagnosis, path, is_garbage: false },
        None => Flaw::Absent(diagnosis),
    }
}

/// Returns the steps to the best of the usual keys that are nearest to the top. These must all be in one object.
fn nearest_key(json: &Value, quantity: Quantity) -> Result<Option<Vec<String>>, Flaw> {
    let keys = quantity.usual_keys();
    let rank = |leaf: &Leaf<'_>| keys.iter().position(|key| key.eq_ignore_ascii_case(leaf.key()));
    let mut candidates = leaves(json);
    candidates.retain(|leaf| rank(leaf).is_some() && !leaf.around.iter().any(|outer| outer.is_array()));
    let depth = candidates.first().map_or(0, |leaf| leaf.steps.len());
    candidates.retain(|leaf| leaf.steps.len() == depth && depth <= DEPTH_MAX);

    if candidates.iter().any(|leaf| leaf.steps[..depth - 1] != candidates[0].steps[..depth - 1]) {
        return Err(Flaw::ambiguous("it has", quantity.likeliest_first(candidates.iter().map(Leaf::path))));
    }
    Ok(candidates.into_iter().min_by_key(rank).map(|leaf| leaf.steps))
}
