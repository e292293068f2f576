//! A sensor: its source, and the unit of its number.

use super::diagnostics::Findings;
use super::fields::{Fields, duration, non_empty_text, number, report_invalid_choice, temperature, text};
use super::mqtt::topic;
use super::secret_reference::secret;
use super::service::{absolute_path, argv};
use super::yaml_tree::{Key, Node, Value};
use std::collections::BTreeMap;
use thermidor_model::spec::units::TEMPERATURE_UNITS;
use thermidor_model::spec::{EnvValue, SecretName, SensorSpec};

const HOUR_S: u64 = 3600;

/// The default age after which the number in a file is ignored.
const FILE_STALE_S: u64 = 600;

/// The default age after which a number from a URL or a command is ignored.
const POLLED_STALE_S: u64 = 300;

const SOURCES: &[&str] = &["http", "file", "command", "mqtt", "hwmon", "thermal", "simulated"];

const SECRET_HINT: &str = "run `thermidor secret set sensor` and write `secret:sensor`; `token: secret:sensor` sends it after `Bearer`";

/// What a sensor is there for, which decides what may be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SensorUse {
    /// The temperature of a radiator's room or tank.
    Own,
    /// Any other temperature.
    Temperature,
    Power,
    /// The watts of a plug, or whether it is on.
    Plug,
    Price,
    /// CO2 or humidity.
    Air,
    /// A window, or presence.
    YesOrNo,
}

impl SensorUse {
    /// What the sensor measures, for messages.
    fn quantity(self) -> &'static str {
        match self {
            Self::Own | Self::Temperature => "temperature",
            Self::Power | Self::Plug => "power",
            Self::Price => "price",
            Self::Air | Self::YesOrNo => "reading",
        }
    }

    fn accepts(self, source: &str) -> bool {
        match source {
            "simulated" => self == Self::Own,
            "thermal" => matches!(self, Self::Own | Self::Temperature),
            "hwmon" => !matches!(self, Self::Price | Self::YesOrNo),
            _ => true,
        }
    }

    /// The allowed units, each with the factor and the offset that convert it to °C or W.
    fn units(self) -> &'static [(&'static str, f64, f64)] {
        match self {
            Self::Own | Self::Temperature => TEMPERATURE_UNITS,
            Self::Power | Self::Plug => &[("W", 1.0, 0.0), ("kW", 1000.0, 0.0)],
            Self::Price | Self::Air | Self::YesOrNo => &[],
        }
    }

    fn mqtt_stale_s(self) -> u64 {
        match self {
            // A sensor with a battery may report only once an hour.
            Self::Own | Self::Temperature | Self::Air => 2 * HOUR_S,
            // A surplus that has ended must not be spent for hours.
            Self::Power => POLLED_STALE_S,
            // Tasmota reports its watts every five minutes.
            Self::Plug => HOUR_S / 4,
            Self::Price | Self::YesOrNo => self.stale_max_s(),
        }
    }

    fn stale_max_s(self) -> u64 {
        // Windows and presence report only changes.
        if self == Self::YesOrNo { 168 * HOUR_S } else { 24 * HOUR_S }
    }
    /// The keys that may convert the sensor's number.
    fn conversion_keys(self) -> &'static [&'static str] {
        match self {
            Self::Own | Self::Temperature => &["unit", "factor", "offset"],
            Self::Power | Self::Plug => &["unit", "factor"],
            Self::Air => &["factor", "offset"],
            Self::Price => &["factor"],
            Self::YesOrNo => &[],
        }
    }
}

/// Takes the sensor under a key. Returns `None` if there is none, or if it is invalid.
pub(super) fn take(
    fields: &mut Fields<'_>,
    key: &str,
    usage: SensorUse,
    findings: &mut Findings,
) -> Option<SensorSpec> {
    let node = fields.take(key)?;
    let sensor_fields = Fields::of(node, node.place, &fields.path_of(key), findings)?;
    read(sensor_fields, usage, &[], findings)
}

/// Reads a sensor from what is left of a mapping; `taken` are the other keys that it may have.
pub(super) fn read(
    mut fields: Fields<'_>,
    usage: SensorUse,
    taken: &[&str],
    findings: &mut Findings,
) -> Option<SensorSpec> {
    let path = fields.path.clone();
    let place = fields.place;
    let mut given: Vec<_> = SOURCES.iter().filter_map(|k| fields.take_entry(k)).collect();
    given.sort_by_key(|(key, _)| key.place);
    let unit = fields.take("unit");
    let factor = fields.take("factor");
    let own_offset = fields.take("offset");

    let sources: Vec<&str> = SOURCES.iter().copied().filter(|source| usage.accepts(source)).collect();
    let source_hint = format!("give one of {}", sources.join(", "));
    let problems_before = findings.problems.len();
    fields.finish(&[sources.as_slice(), usage.conversion_keys(), taken].concat(), findings);

    match given.as_slice() {
        [(key, _)] if !usage.accepts(&key.text) => {
            let only = match key.text.as_str() {
                "simulated" => "only a radiator's own `sensor` can be simulated",
                _ => "the kernel does not measure this",
            };
            findings.error(key.place, format!("`{path}.{}` is refused: {only}", key.text)).help(source_hint);
            None
        }
        [(key, value)] => {
            let sensor = read_source(key, value, &path, usage, findings);
            let shift = match own_offset {
                Some(node) => read_offset(node, &path, &key.text, usage, findings),
                None => Some(0.0),
            };
            if unit.is_none() && factor.is_none() {
                return Some(shifted(sensor?, shift?));
            }

            let unit = match unit {
                Some(node) => read_unit(node, &path, &key.text, usage, findings),
                None => Some((1.0, 0.0)),
            };
            // `unit: W` must not pass for `factor: 1`, which says which way a meter counts.
            if usage == SensorUse::Power && factor.is_none() && unit == Some((1.0, 0.0)) {
                return sensor;
            }

            let factor = match factor {
                Some(node) => read_factor(node, &path, &key.text, usage, findings),
                None => Some(1.0),
            };
            let (unit_factor, offset) = unit?;
            let factor = combined_factor(factor?, unit_factor);
            Some(shifted(SensorSpec::Converted { sensor: Box::new(sensor?), factor, offset }, shift?))
        }
        [] if findings.problems.len() > problems_before => None,
        [] => {
            findings
                .error(place, format!("`{path}` has no source for the {}", usage.quantity()))
                .help(source_hint);
            None
        }
        [(first, _), (second, _), ..] => {
            findings
                .error(second.place, format!("`{path}` has two sources"))
                .also(first.place, "the first is here")
                .help("keep one of them");
            None
        }
    }
}

fn shifted(sensor: SensorSpec, offset: f64) -> SensorSpec {
    if offset == 0.0 {
        sensor
    } else {
        SensorSpec::Converted { sensor: Box::new(sensor), factor: 1.0, offset }
    }
}

/// Reads `offset:`, which only some sensors may have.
fn read_offset(
    node: &Node,
    path: &str,
    source: &str,
    usage: SensorUse,
    findings: &mut Findings,
) -> Option<f64> {
    let path = format!("{path}.offset");
    match usage {
        SensorUse::Own | SensorUse::Temperature if source != "simulated" => {
            number(node, &path, "in K", -15.0..=15.0, findings)
        }
        SensorUse::Air => number(node, &path, "", -1000.0..=1000.0, findings),
        _ => {
            findings
                .error(
                    node.place,
                    format!("`{path}` is refused: only a measured temperature, humidity or CO2 has one"),
                )
                .help(if usage == SensorUse::Price { "`add:` adds fees to a price" } else { "leave it out" });
            None
        }
    }
}

/// Multiplies the two factors. Unless the result is the unit's own factor, it is rounded to 15 digits: a longer number
/// may come back from JSON as another one, and the same file would then always differ from what is stored.
fn combined_factor(factor: f64, unit_factor: f64) -> f64 {
    let exact = factor * unit_factor;
    if factor == 1.0 { exact } else { format!("{exact:.14e}").parse().unwrap_or(exact) }
}

/// Reads `unit:`, and returns its factor and offset.
fn read_unit(
    node: &Node,
    path: &str,
    source: &str,
    usage: SensorUse,
    findings: &mut Findings,
) -> Option<(f64, f64)> {
    let path = format!("{path}.unit");
    let given = text(node, &path, findings)?;

    if usage.units().is_empty() {
        findings
            .error(node.place, format!("`{path}` is refused: only temperatures and power have units"))
            .help("leave it out; `factor: 0.01` turns cents into euros");
        return None;
    }

    let Some(&(name, factor, offset)) =
        usage.units().iter().find(|(name, ..)| *name == given.replace('°', ""))
    else {
        let names: Vec<&str> = usage.units().iter().map(|(name, ..)| *name).collect();
        report_invalid_choice(node, &path, given, &names, findings);
        return None;
    };

    if source == "simulated" || (matches!(source, "hwmon" | "thermal") && !matches!(name, "C" | "W")) {
        findings
            .error(node.place, format!("`{path}`: `{source}` is always read in °C or W"))
            .help("leave `unit:` out");
        return None;
    }
    Some((factor, offset))
}

fn read_factor(
    node: &Node,
    path: &str,
    source: &str,
    usage: SensorUse,
    findings: &mut Findings,
) -> Option<f64> {
    let path = format!("{path}.factor");
    let factor = number(node, &path, "", -1e6..=1e6, findings)?;
    if factor == 0.0 {
        findings.error(node.place, format!("`{path}` is 0, which makes every reading 0")).help(
            if usage == SensorUse::Power {
                "write `factor: -1` if the meter is positive while the house buys, else `factor: 1`"
            } else {
                "leave it out"
            },
        );
        return None;
    }

    if source == "simulated" || usage == SensorUse::YesOrNo {
        findings
            .error(node.place, format!("`{path}` is refused: there is no number to convert"))
            .help("leave it out");
        return None;
    }
    Some(factor)
}

fn stale(fields: &mut Fields<'_>, default_s: u64, usage: SensorUse, findings: &mut Findings) -> Option<u64> {
    let Some(node) = fields.take("stale") else { return Some(default_s) };
    let stale_ms = duration(node, &fields.path_of("stale"), 1000..=usage.stale_max_s() * 1000, findings)?;
    Some(stale_ms.div_ceil(1000))
}

/// Reads the name of a chip, an input or a thermal zone.
fn kernel_name(node: &Node, path: &str, findings: &mut Findings) -> Option<String> {
    let given = non_empty_text(node, path, findings)?.trim();
    if given.contains('/') {
        findings
            .error(node.place, format!("`{path}` must be a name, not the path `{given}`"))
            .help("`cat /sys/class/hwmon/*/name /sys/class/thermal/*/type` lists chips and zones");
        return None;
    }
    Some(given.to_string())
}

/// Reads `path:`, which selects a value within a response or a message. It is empty if the key is missing.
fn value_path<'n>(fields: &mut Fields<'n>, findings: &mut Findings) -> Option<&'n str> {
    let Some(node) = fields.take("path") else { return Some("") };
    text(node, &fields.path_of("path"), findings)
}

fn read_source(
    key: &Key,
    node: &Node,
    path: &str,
    usage: SensorUse,
    findings: &mut Findings,
) -> Option<SensorSpec> {
    let path = format!("{path}.{}", key.text);
    match (key.text.as_str(), &node.value) {
        ("http", _) => {
            let mut fields = Fields::of_or_short(node, key.place, &path, findings)?;
            let url = fields.read_required("url", "http://sensor.lan/state", http_url, findings);
            let inner = value_path(&mut fields, findings);
            let stale_s = stale(&mut fields, POLLED_STALE_S, usage, findings);
            let (token, headers) = http_login(&mut fields, findings);
            fields.finish(&["url", "path", "stale", "token", "headers"], findings);
            Some(SensorSpec::Http { url: url?, path: inner?.to_string(), stale_s: stale_s?, token, headers })
        }
        ("file", _) => {
            let mut fields = Fields::of_or_short(node, key.place, &path, findings)?;
            let file = fields.read_required("path", "/run/sensors/room", absolute_path, findings);
            let stale_s = stale(&mut fields, FILE_STALE_S, usage, findings);
            fields.finish(&["path", "stale"], findings);
            Some(SensorSpec::File { path: file?, stale_s: stale_s? })
        }
        ("command", Value::Map(_)) => {
            let mut fields = Fields::of(node, key.place, &path, findings)?;
            let run = fields.read_required("run", "[/usr/local/bin/temperature, salon]", program, findings);
            let stale_s = stale(&mut fields, POLLED_STALE_S, usage, findings);
            fields.finish(&["run", "stale"], findings);
            Some(SensorSpec::Command { argv: run?, stale_s: stale_s? })
        }
        ("command", _) => {
            let argv = program(node, &path, findings)?;
            Some(SensorSpec::Command { argv, stale_s: POLLED_STALE_S })
        }
        ("mqtt", _) => {
            let mut fields = Fields::of_or_short(node, key.place, &path, findings)?;
            let topic = fields.read_required("topic", "zigbee2mqtt/salon", topic, findings);
            let inner = value_path(&mut fields, findings);
            let stale_s = stale(&mut fields, usage.mqtt_stale_s(), usage, findings);
            fields.finish(&["topic", "path", "stale"], findings);
            Some(SensorSpec::Mqtt { topic: topic?, path: inner?.to_string(), stale_s: stale_s? })
        }
        ("hwmon", _) => {
            let mut fields = Fields::of_or_short(node, key.place, &path, findings)?;
            let chip = fields.read_required("chip", "nct6775", kernel_name, findings);
            let input = match fields.take("input") {
                Some(node) => kernel_name(node, &fields.path_of("input"), findings),
                None => Some(String::new()),
            };
            fields.finish(&["chip", "input"], findings);
            Some(SensorSpec::Hwmon { chip: chip?, input: input? })
        }
        ("thermal", _) => Some(SensorSpec::Thermal { zone: kernel_name(node, &path, findings)? }),
        _ => simulated(key, node, &path, findings),
    }
}

/// Reads `token:` and `headers:` of an HTTP sensor. Invalid entries are reported and left out.
fn http_login(
    fields: &mut Fields<'_>,
    findings: &mut Findings,
) -> (Option<SecretName>, BTreeMap<String, EnvValue>) {
    let token_node = fields.take("token");
    let token = token_node.and_then(|node| secret(node, &fields.path_of("token"), SECRET_HINT, findings));
    let path = fields.path_of("headers");
    let mut headers = BTreeMap::new();

    for (key, node) in fields.take_entries("headers", findings) {
        let name = &key.text;
        let at = format!("{path}.{}", key.text);
        let is_login = name.eq_ignore_ascii_case("authorization");

        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_')) {
            findings
                .error(key.place, format!("`{path}`: `{name}` is not a valid name of a header"))
                .help("use letters, digits and -, as in `X-Api-Key`");
        } else if is_login && let Some(token) = token_node {
            findings
                .error(key.place, format!("`{}` has both `token` and the header `{name}`", fields.path))
                .also(token.place, "the token is here")
                .help("keep one of them");
        } else if let Some(value) = header(node, &at, is_login, findings) {
            headers.insert(name.clone(), value);
        }
    }
    (token, headers)
}

fn header(node: &Node, path: &str, is_login: bool, findings: &mut Findings) -> Option<EnvValue> {
    let given = text(node, path, findings)?;
    if is_login || given.starts_with("secret:") {
        return secret(node, path, SECRET_HINT, findings).map(EnvValue::Secret);
    }
    if given.contains(char::is_control) {
        findings.error(node.place, format!("`{path}` must be a single line"));
        return None;
    }
    Some(EnvValue::Plain(given.to_string()))
}

pub(super) fn http_url(node: &Node, path: &str, findings: &mut Findings) -> Option<String> {
    let given = non_empty_text(node, path, findings)?;
    let rest = given.strip_prefix("http://").or_else(|| given.strip_prefix("https://"));
    if rest.is_none_or(|r| r.is_empty() || r.starts_with('/') || given.contains(char::is_whitespace)) {
        findings
            .error(node.place, format!("`{path}` must be an http or https address, not `{given}`"))
            .help("write it as in `http://sensor.lan/state`");
        return None;
    }
    Some(given.to_string())
}

pub(super) fn program(node: &Node, path: &str, findings: &mut Findings) -> Option<Vec<String>> {
    let arguments = argv(node, path, findings)?;
    if arguments.first().is_none_or(String::is_empty) {
        findings.error(node.place, format!("`{path}` names no program"));
        return None;
    }
    Some(arguments)
}

fn simulated(key: &Key, node: &Node, path: &str, findings: &mut Findings) -> Option<SensorSpec> {
    let mut fields = Fields::of(node, key.place, path, findings)?;
    let degrees = |name: &str, fields: &mut Fields<'_>, findings: &mut Findings| {
        let node = fields.require(name, "15", findings)?;
        temperature(node, &fields.path_of(name), -60.0..=100.0, findings)
    };
    let start_c = degrees("start", &mut fields, findings);
    let outdoor_c = degrees("outdoor", &mut fields, findings);

    let loss = fields.require("loss_w_per_k", "80", findings);
    let loss =
        loss.and_then(|n| number(n, &fields.path_of("loss_w_per_k"), "in W/K", 0.0..=10_000.0, findings));
    let capacity = fields.require("capacity_kj_per_k", "2000", findings);
    let capacity = capacity
        .and_then(|n| number(n, &fields.path_of("capacity_kj_per_k"), "in kJ/K", 0.001..=1e6, findings));
    let speed = match fields.take("speed") {
        Some(node) => number(node, &fields.path_of("speed"), "", 0.01..=100_000.0, findings),
        None => Some(1.0),
    };
    fields.finish(&["start", "loss_w_per_k", "capacity_kj_per_k", "outdoor", "speed"], findings);

    Some(SensorSpec::Simulated {
        start_c: start_c?,
        loss_w_per_k: loss?,
        capacity_kj_per_k: capacity?,
        outdoor_c: outdoor_c?,
        speed: speed?,
    })
}
