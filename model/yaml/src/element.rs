//! `element:` of a radiator: a heater, and how it is switched.

use super::diagnostics::{Findings, Place};
use super::fields::{Fields, boolean, non_empty_text, number};
use super::mqtt::topic;
use super::secret_reference::password;
use super::sensor::{self, SensorUse, http_url, program};
use super::yaml_tree::{Key, Node, Value};
use thermidor_model::spec::{ElementSpec, SwitchSpec};

const POWER_MAX_W: f64 = 20_000.0;

/// The keywords that start the timer of a Shelly, of a plug behind zigbee2mqtt, and of Tasmota.
const TIMER_KEYWORDS: [&str; 5] = ["timer", "toggle_after", "on_time", "pulsetime", "timedpower"];

pub(super) fn read(key: &Key, node: &Node, path: &str, findings: &mut Findings) -> Option<ElementSpec> {
    let mut fields = Fields::of(node, key.place, path, findings)?;

    let power = fields.require("power", "1000", findings);
    let power_path = fields.path_of("power");
    let power_w = power.and_then(|n| number(n, &power_path, "in watts", 1.0..=POWER_MAX_W, findings));
    if let Some((power, watts)) = power.zip(power_w)
        && watts * 1e3 <= POWER_MAX_W
    {
        findings.notice(
            power.place,
            format!("`{power_path}` is {watts} W: for {watts} kW write {:.0}", watts * 1e3),
        );
    }

    let mut switch_keys: Vec<_> =
        ["mqtt", "http", "command"].iter().filter_map(|k| fields.take_entry(k)).collect();
    switch_keys.sort_by_key(|(key, _)| key.place);
    let has_own_timer = fields.read("timer", boolean, findings);
    let reports = sensor::take(&mut fields, "reports", SensorUse::Plug, findings);
    let problems_before = findings.problems.len();
    fields.finish(&["power", "mqtt", "http", "command", "timer", "reports"], findings);

    let switch = match switch_keys.as_slice() {
        [(key, node)] => read_switch(key, node, &format!("{path}.{}", key.text), findings),
        [] if findings.problems.len() > problems_before => None,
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

/// Whether `on` names one of [`TIMER_KEYWORDS`], followed by a time. A time of 0 is no timer.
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
        TIMER_KEYWORDS.contains(&pair[0].trim_end_matches(|c: char| c.is_ascii_digit()))
            && pair[1].parse::<u64>().is_ok_and(|time| time > 0)
    })
}

fn read_switch(key: &Key, node: &Node, path: &str, findings: &mut Findings) -> Option<SwitchSpec> {
    match key.text.as_str() {
        "mqtt" => mqtt_switch(key, node, path, findings),
        "http" => http_switch(key, node, path, findings),
        _ => command_switch(key, node, path, findings),
    }
}

fn mqtt_switch(key: &Key, node: &Node, path: &str, findings: &mut Findings) -> Option<SwitchSpec> {
    let mut fields = Fields::of_or_short(node, key.place, path, findings)?;
    let topic = fields.read_required("topic", "cmnd/plug/POWER", topic, findings);
    let payloads = [("on", "ON"), ("off", "OFF")].map(|(key, default)| match fields.take(key) {
        Some(node) => payload(node, &fields.path_of(key), findings),
        None => Some(default.to_string()),
    });
    fields.finish(&["topic", "on", "off"], findings);

    let (on, off) = require_different(payloads, key.place, path, findings)?;
    Some(SwitchSpec::Mqtt { topic: topic?, on, off })
}

fn http_switch(key: &Key, node: &Node, path: &str, findings: &mut Findings) -> Option<SwitchSpec> {
    let mut fields = Fields::of(node, key.place, path, findings)?;
    let urls = ["on", "off"].map(|key| {
        let url = fields.require(key, &format!("\"http://plug.lan/relay/0?turn={key}\""), findings)?;
        http_url(url, &fields.path_of(key), findings)
    });
    let body = fields.read("body", json, findings);
    let token = fields.take("token").and_then(|n| password(n, &fields.path_of("token"), "plug", findings));
    fields.finish(&["on", "off", "body", "token"], findings);

    let (on, off) = require_different(urls, key.place, path, findings)?;
    Some(SwitchSpec::Http { on, off, body, token })
}

fn command_switch(key: &Key, node: &Node, path: &str, findings: &mut Findings) -> Option<SwitchSpec> {
    let mut fields = Fields::of(node, key.place, path, findings)?;
    let commands = ["on", "off"].map(|key| {
        let command = fields.require(key, &format!("[/usr/local/bin/heater, {key}]"), findings)?;
        program(command, &fields.path_of(key), findings)
    });
    fields.finish(&["on", "off"], findings);

    let (on, off) = require_different(commands, key.place, path, findings)?;
    Some(SwitchSpec::Command { on, off })
}

/// Returns the values of `on` and `off` if they differ. A toggle would not do: "off" is repeated, and is sent when the
/// heater's state is unknown.
fn require_different<T: PartialEq>(
    on_and_off: [Option<T>; 2],
    place: Place,
    path: &str,
    findings: &mut Findings,
) -> Option<(T, T)> {
    let [Some(on), Some(off)] = on_and_off else { return None };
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
    if let Err(error) = serde_json::from_str::<serde_json::Value>(&body) {
        findings
            .error(node.place, format!("`{path}` is not JSON: {error}"))
            .help("write it as in `'{\"entity_id\": \"switch.heater\"}'`");
        return None;
    }
    Some(body)
}
