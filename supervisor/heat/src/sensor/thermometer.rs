//! Which field of a message is its temperature, and in which unit. What is not certain is refused.

use super::error::Flaw;
use super::leaves::{Leaf, children, has_any, leaves, list_names, plain};
use super::quantity::{Quantity, unit};
use serde_json::Value;
use thermidor_model::heat::Diagnosis;

/// Parts of keys that are about a temperature but measure none.
const SETTINGS: &str = "setpoint target calib offset correction unit scale precision sensitiv threshold report alarm \
    min max delta color colour comfort eco away preset frost holiday boost window dew apparent feels trend limit step \
    input attempt template mode";

/// Parts of keys for a device's own electronics.
const OWN_HEAT: &str = "device chip cpu esp32 internal board core batt";

/// Beside a key with one of these parts, a plain `temperature` is only one of several.
const RIVALS: &str =
    "ext probe room local indoor outdoor inside outside ambient air water floor current tempin 1 2 3 4";

const CANDIDATES_MAX: usize = 40;

/// Splits a key such as `tF`, `temperature_C` or `tempinf` into its name and its unit.
pub(super) fn split_unit(key: &str) -> (String, Option<&'static str>) {
    let name = plain(key);
    // An id may end in `f` too. Ecowitt has `temp1f`.
    let is_apart =
        key.trim_end_matches([')', ']']).chars().rev().nth(1).is_some_and(|c| !c.is_ascii_alphanumeric())
            || (key.len() == 6 && name.len() == 6 && name.starts_with("temp"));

    for (endings, unit) in [("fahrenheit degf f", "F"), ("celsius degc c", "C"), ("kelvin k", "K")] {
        for stem in endings.split(' ').filter_map(|ending| name.strip_suffix(ending)) {
            let is_whole = ["temp", "temperature", "tempin"].iter().any(|word| stem.ends_with(word));
            let is_word = name.len() - stem.len() > 1;
            if stem == "t" || (stem.contains("temp") && (is_whole || is_apart || is_word)) {
                return (stem.to_owned(), Some(unit));
            }
        }
    }
    (name, None)
}

/// Returns the name and unit of the key that says what a value is.
fn name_of(leaf: &Leaf<'_>) -> (String, Option<&'static str>) {
    match leaf.steps.as_slice() {
        [.., outer, key] if key == "value" => split_unit(outer),
        _ => split_unit(leaf.key()),
    }
}

fn is_temperature(leaf: &Leaf<'_>) -> bool {
    let (name, unit) = name_of(leaf);
    let is_number = match leaf.value {
        Value::String(text) => {
            text.trim().starts_with(|c: char| c.is_ascii_digit() || c == '-') || name == "temperature"
        }
        other => !other.is_boolean(),
    };

    let is_setting = |step: &String| has_any(&plain(step), "setpoint target unit forecast");
    is_number
        && (name.contains("temp") || name == "tmp" || unit.is_some())
        && !has_any(&name, SETTINGS)
        && !leaf.steps.iter().any(is_setting)
}

/// Whether a temperature is that of a device's own electronics. A relay warms its own thermometer.
fn is_own_heat(leaf: &Leaf<'_>) -> bool {
    let is_relay = |object: &Value| {
        let has = |key: &str| object.get(key).is_some();
        has("relays")
            || has("overtemperature")
            || has("apower")
            || (has("output") && has("id"))
            || (has("power") && has("consumption"))
    };
    let is_part = |step: &str| {
        ["esp32", "cpu", "battery"].contains(&plain(step).as_str())
            || ["switch:", "cover:", "light:"].iter().any(|kind| step.starts_with(kind))
    };
    let in_relay = |(object, key): (&&Value, &String)| {
        is_relay(object) && ["temperature", "tmp"].contains(&key.as_str())
    };
    // A Shelly's probes have numbers from 100 on.
    let is_meter = |object: &&Value| {
        ["em:0", "em1:0", "emdata:0", "em1data:0", "pm1:0"].iter().any(|key| object.get(*key).is_some())
            || object["src"].as_str().is_some_and(|name| has_any(name, "shellypro3em shellyproem shelly3em"))
    };

    has_any(&name_of(leaf).0, OWN_HEAT)
        || (leaf.steps.iter().any(|step| step == "temperature:0") && leaf.around.iter().any(is_meter))
        || leaf.steps.iter().any(|step| is_part(step))
        || leaf.around.iter().zip(&leaf.steps).any(in_relay)
}

/// Whether a temperature may be a plug's own, although some plugs correct it or have a probe. `around` holds it.
pub(super) fn may_be_in_plug(around: &[&Value], steps: &[String]) -> bool {
    around.iter().zip(steps).any(|(object, key)| match key.as_str() {
        "temperature" => object["power"].is_number(),
        "ANALOG" => object["ENERGY"].is_object(),
        _ => false,
    })
}

/// Returns the steps to the one temperature in an object, or `None` if it has none.
pub(super) fn place(json: &Value) -> Result<Option<Vec<String>>, Flaw> {
    let all = leaves(json).into_iter().filter(is_temperature);
    let (own, mut candidates): (Vec<Leaf<'_>>, Vec<Leaf<'_>>) = all.partition(is_own_heat);
    candidates.truncate(CANDIDATES_MAX);

    let mut prefer = |is_better: &dyn Fn(&Leaf<'_>, &[Leaf<'_>]) -> bool| {
        let better: Vec<Leaf<'_>> =
            candidates.iter().filter(|leaf| is_better(leaf, &candidates)).cloned().collect();
        if !better.is_empty() {
            candidates = better;
        }
    };

    // Lists hold forecasts and histories.
    prefer(&|leaf, _| !leaf.around.iter().any(|outer| outer.is_array()));

    // One temperature may be there in several units.
    prefer(&|leaf, all| {
        let outer = |leaf: &Leaf<'_>| leaf.steps[..leaf.steps.len() - 1].to_vec();
        let is_twin = |other: &Leaf<'_>| leaf.key() == "value" || name_of(other).0 == name_of(leaf).0;
        name_of(leaf).1 == Some("C")
            || !all
                .iter()
                .any(|other| name_of(other).1 == Some("C") && outer(other) == outer(leaf) && is_twin(other))
    });

    prefer(&|leaf, all| {
        let name = name_of(leaf).0;
        // A thermostat's many other temperatures are settings, or those of its floor.
        if all.iter().any(|other| name_of(other).0 == "localtemperature") {
            ["localtemperature", "temperature"].contains(&name.as_str())
        } else {
            ["temperature", "temp", "tmp", "t"].contains(&name.as_str()) || has_any(&name, RIVALS)
        }
    });

    match candidates.as_slice() {
        [] if own.is_empty() => Ok(None),
        [] => Err(Flaw::Absent(Diagnosis::new(
            format!("it only has the device's own temperature in {}", list_names(own.iter().map(Leaf::path))),
            "name it with `path` if you mean that",
        ))),
        [one] => Ok(Some(one.steps.clone())),
        several => Err(Flaw::ambiguous(
            "it has",
            Quantity::Temperature.likeliest_first(several.iter().map(Leaf::path)),
        )),
    }
}

/// Returns the unit that a message states for the value under `key`. `around` holds that value, the outermost first.
pub(super) fn stated_unit<'a>(around: &[&'a Value], key: &str, topic: &str) -> Option<&'a str> {
    let is_unit = |text: &&str| unit(text).is_some_and(|(of, _)| of == Some(Quantity::Temperature));
    around.iter().rev().find_map(|object| {
        let is_zigbee =
            topic.contains("zigbee") || ["linkquality", "battery"].iter().any(|it| object.get(it).is_some());
        children(object).into_iter().find_map(|(name, value)| {
            let name = plain(&name);
            match value.as_str() {
                // ESPHome sends `"state": "72.4 °F"` beside `"value": 72.4`.
                Some(text) if name == "state" && key == "value" => text.rsplit(' ').next().filter(is_unit),
                _ if !has_any(&name, "unit uom scale") => None,
                // zigbee2mqtt sends °C, whatever the device's display shows.
                Some("fahrenheit") if is_zigbee && name.starts_with("temperature") => None,
                Some(_) if object.get("linkquality").is_some() && name.starts_with("temperature") => None,
                Some(text) => Some(text).filter(is_unit),
                // Open-Meteo has the units in an object beside that of the values.
                None => value.get(key).or(value.get("temperature")).and_then(Value::as_str).filter(is_unit),
            }
        })
    })
}
