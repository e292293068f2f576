//! `element:` of a radiator: a heater, and how it is switched.

use super::diagnostics::{Findings, Place};
use super::fields::{Fields, boolean, non_empty_text, number};
use super::mqtt::topic;
use super::secret_reference::password;
use super::sensor::{self, SensorUse, http_url, program};
use super::yaml_tree::{Key, Node, Value};
use thermidor_model::spec::{ElementSpec, SwitchSpec};

const POWER_MAX_W: f64 = 20_000.0;

/// What starts the timer of a Shelly, of a plug behind zigbee2mqtt, and of Tasmota.
const TIMERS: [&str; 5] = ["timer", "toggle_after", "on_time", "pulsetime", "timedpower"];

pub(super) fn read(key: &Key, node: &Node, path: &str, findings: &mut Findings) -> Option<ElementSpec> {
    let mut fields = Fields::of(node, key.place, path, findings)?;
    let power = fields.need("power", "1000", findings);
    let at = fields.at("power");
    let power_w = power.and_then(|n| number(n, &at, "in watts", 1.0..=POWER_MAX_W, findings));
    if let Some((given, watts)) = power.zip(power_w).filter(|(_, watts)| watts * 1e3 <= POWER_MAX_W) {
        findings.notice(given.place, format!("`{at}` is {watts} W: for {watts} kW write {:.0}", watts * 1e3));
    }
    let mut given: Vec<_> = ["mqtt", "http", "command"].iter().filter_map(|k| fields.take_entry(k)).collect();
    given.sort_by_key(|(key, _)| key.place);
    let has_own_timer = fields.read("timer", boolean, findings);
    let reports = sensor::take(&mut fields, "reports", SensorUse::Plug, findings);
    let before = findings.problems.len();
    fields.finish(&["power", "mqtt", "http", "command", "timer", "reports"], findings);
    let switch = match given.as_slice() {
        [(key, node)] => switch(key, node, &format!("{path}.{}", key.text), findings),
        [] if findings.problems.len() > before => None,
        [] => {
            findings
                .error(key.place, format!("`{path}` has no switch"))
                .help("give one of mqtt, http, command");
            None
        }
        [(first, _), (second, _), ..] => {
            findings
                .error(second.place, format!("`{path}` has two switches"))
                .also(first.place, "the first is here")
                .help("keep one of them");
            None
        }
    };
    let switch = switch?;
    let lacks_timer = has_own_timer != Some(true) && !starts_timer(&switch);
    Some(ElementSpec { power_w: power_w?, switch, lacks_timer, reports })
}

/// Whether `on` names one of [`TIMERS`], followed by a time. A time of 0 is no timer.
fn starts_timer(switch: &SwitchSpec) -> bool {
    let on = match switch {
        SwitchSpec::Mqtt { topic, on, .. } => format!("{topic} {on}"),
        SwitchSpec::Http { on, body, .. } => format!("{on} {}", body.as_deref().unwrap_or_default()),
        SwitchSpec::Command { on, .. } => on.join(" "),
    };
    let on = on.to_ascii_lowercase().replace("%20", " ").replace("%3b", ";");
    let words: Vec<&str> =
        on.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| !word.is_empty()).collect();
    words.windows(2).any(|pair| {
        // Tasmota appends the number of the relay.
        TIMERS.contains(&pair[0].trim_end_matches(|c: char| c.is_ascii_digit()))
            && pair[1].parse::<u64>().is_ok_and(|time| time > 0)
    })
}

fn switch(key: &Key, node: &Node, path: &str, findings: &mut Findings) -> Option<SwitchSpec> {
    let mut fields = match key.text.as_str() {
        "mqtt" => Fields::of_or_short(node, key.place, path, findings)?,
        _ => Fields::of(node, key.place, path, findings)?,
    };
    match key.text.as_str() {
        "mqtt" => {
            let topic = fields.read_needed("topic", "cmnd/plug/POWER", topic, findings);
            let both = [("on", "ON"), ("off", "OFF")].map(|(key, usual)| {
                fields.take(key).map_or(Some(usual.to_string()), |n| payload(n, &fields.at(key), findings))
            });
            fields.finish(&["topic", "on", "off"], findings);
            let (on, off) = different(both, key.place, path, findings)?;
            Some(SwitchSpec::Mqtt { topic: topic?, on, off })
        }
        "http" => {
            let both = ["on", "off"].map(|key| {
                let url = fields.need(key, &format!("\"http://plug.lan/relay/0?turn={key}\""), findings)?;
                http_url(url, &fields.at(key), findings)
            });
            let body = fields.read("body", json, findings);
            let token = fields.take("token").and_then(|n| password(n, &fields.at("token"), "plug", findings));
            fields.finish(&["on", "off", "body", "token"], findings);
            let (on, off) = different(both, key.place, path, findings)?;
            Some(SwitchSpec::Http { on, off, body, token })
        }
        _ => {
            let both = ["on", "off"].map(|key| {
                let words = fields.need(key, &format!("[/usr/local/bin/heater, {key}]"), findings)?;
                program(words, &fields.at(key), findings)
            });
            fields.finish(&["on", "off"], findings);
            let (on, off) = different(both, key.place, path, findings)?;
            Some(SwitchSpec::Command { on, off })
        }
    }
}

/// A toggle would not do: "off" is repeated, and sent when the heater's state is unknown.
fn different<T: PartialEq>(
    both: [Option<T>; 2],
    place: Place,
    path: &str,
    findings: &mut Findings,
) -> Option<(T, T)> {
    let [Some(on), Some(off)] = both else { return None };
    if on == off {
        findings
            .error(place, format!("`{path}` has the same for `on` and `off`"))
            .help("`off` must switch the heater off whatever its state is");
        return None;
    }
    Some((on, off))
}

fn payload(node: &Node, path: &str, findings: &mut Findings) -> Option<String> {
    if matches!(node.value, Value::Map(_) | Value::List(_)) {
        findings
            .error(node.place, format!("`{path}` must be a single value, not {}", node.value.kind()))
            .help("put JSON between single quotes, as in `'{\"state\": \"ON\"}'`");
        return None;
    }
    non_empty_text(node, path, findings).map(str::to_string)
}

fn json(node: &Node, path: &str, findings: &mut Findings) -> Option<String> {
    let body = payload(node, path, findings)?;
    if let Err(why) = serde_json::from_str::<serde_json::Value>(&body) {
        findings
            .error(node.place, format!("`{path}` is not JSON: {why}"))
            .help("write it as in `'{\"entity_id\": \"switch.heater\"}'`");
        return None;
    }
    Some(body)
}
