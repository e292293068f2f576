//! A sensor: its source, and the unit of its number.

use super::diagnostics::Findings;
use super::fields::{Fields, choice, duration, non_empty_text, number, temperature, text};
use super::mqtt::topic;
use super::secret_reference::secret;
use super::service::{absolute, argv};
use super::yaml_tree::{Key, Node, Value};
use std::collections::BTreeMap;
use thermidor_model::spec::units::TEMPERATURE_UNITS;
use thermidor_model::spec::{EnvValue, SecretName, SensorSpec};

const HOUR_S: u64 = 3600;

/// Default age after which the number in a file is ignored, s.
const FILE_STALE_S: u64 = 600;

/// The same for a number from a URL or a command, s.
const ASKED_STALE_S: u64 = 300;

const SOURCES: &[&str] = &["http", "file", "command", "mqtt", "hwmon", "thermal", "simulated"];

const SEAL_IT: &str = "run `thermidor secret set sensor` and write `secret:sensor`; `token: secret:sensor` sends it after `Bearer`";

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
    fn value(self) -> &'static str {
        match self {
            Self::Own | Self::Temperature => "temperature",
            Self::Power | Self::Plug => "power",
            Self::Price => "price",
            Self::Air | Self::YesOrNo => "reading",
        }
    }

    fn takes(self, source: &str) -> bool {
        match source {
            "simulated" => self == Self::Own,
            "thermal" => matches!(self, Self::Own | Self::Temperature),
            "hwmon" => !matches!(self, Self::Price | Self::YesOrNo),
            _ => true,
        }
    }

    /// Each unit with the factor and the offset that lead to °C or W.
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
            Self::Power => ASKED_STALE_S,
            // Tasmota reports its watts every five minutes.
            Self::Plug => HOUR_S / 4,
            Self::Price | Self::YesOrNo => self.stale_max_s(),
        }
    }

    fn stale_max_s(self) -> u64 {
        // Windows and presence report only changes.
        if self == Self::YesOrNo { 168 * HOUR_S } else { 24 * HOUR_S }
    }
}

/// Takes the sensor under a key; `None` if there is none, or if it is wrong.
pub(super) fn take(
    fields: &mut Fields<'_>,
    key: &str,
    of: SensorUse,
    findings: &mut Findings,
) -> Option<SensorSpec> {
    let node = fields.take(key)?;
    read(Fields::of(node, node.place, &fields.at(key), findings)?, of, &[], findings)
}

/// Reads a sensor from what is left of a mapping; `taken` are the other keys that it may have.
pub(super) fn read(
    mut fields: Fields<'_>,
    of: SensorUse,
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
    let sources: Vec<&str> = SOURCES.iter().copied().filter(|source| of.takes(source)).collect();
    let one_of = format!("give one of {}", sources.join(", "));
    let before = findings.problems.len();
    let conversions: &[&str] = match of {
        SensorUse::Own | SensorUse::Temperature => &["unit", "factor", "offset"],
        SensorUse::Power | SensorUse::Plug => &["unit", "factor"],
        SensorUse::Air => &["factor", "offset"],
        SensorUse::Price => &["factor"],
        SensorUse::YesOrNo => &[],
    };
    fields.finish(&[sources.as_slice(), conversions, taken].concat(), findings);
    match given.as_slice() {
        [(key, _)] if !of.takes(&key.text) => {
            let only = match key.text.as_str() {
                "simulated" => "only a radiator's own `sensor` can be simulated",
                _ => "the kernel does not measure this",
            };
            findings.error(key.place, format!("`{path}.{}` is refused: {only}", key.text)).help(one_of);
            None
        }
        [(key, value)] => {
            let sensor = source(key, value, &path, of, findings);
            let shift = own_offset.map_or(Some(0.0), |n| shift(n, &path, &key.text, of, findings));
            if unit.is_none() && factor.is_none() {
                return Some(shifted(sensor?, shift?));
            }
            let unit = unit.map_or(Some((1.0, 0.0)), |n| conversion(n, &path, &key.text, of, findings));
            // `unit: W` must not pass for `factor: 1`, which says which way a meter counts.
            if of == SensorUse::Power && factor.is_none() && unit == Some((1.0, 0.0)) {
                return sensor;
            }
            let factor = factor.map_or(Some(1.0), |n| own_factor(n, &path, &key.text, of, findings));
            let (of_unit, offset) = unit?;
            let factor = product(factor?, of_unit);
            Some(shifted(SensorSpec::Converted { sensor: Box::new(sensor?), factor, offset }, shift?))
        }
        [] if findings.problems.len() > before => None,
        [] => {
            findings.error(place, format!("`{path}` has no source for the {}", of.value())).help(one_of);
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

/// `offset:`
fn shift(node: &Node, path: &str, source: &str, of: SensorUse, findings: &mut Findings) -> Option<f64> {
    let path = format!("{path}.offset");
    match of {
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
                .help(if of == SensorUse::Price { "`add:` adds fees to a price" } else { "leave it out" });
            None
        }
    }
}

/// With at most 15 digits, unless it is the unit's own: a longer number may come back from JSON as another one, and the
/// same file would then always differ from what is stored.
fn product(factor: f64, of_unit: f64) -> f64 {
    let exact = factor * of_unit;
    if factor == 1.0 { exact } else { format!("{exact:.14e}").parse().unwrap_or(exact) }
}

/// Factor and offset of `unit:`.
fn conversion(
    node: &Node,
    path: &str,
    source: &str,
    of: SensorUse,
    findings: &mut Findings,
) -> Option<(f64, f64)> {
    let path = format!("{path}.unit");
    let given = text(node, &path, findings)?;
    if of.units().is_empty() {
        findings
            .error(node.place, format!("`{path}` is refused: only temperatures and power have units"))
            .help("leave it out; `factor: 0.01` turns cents into euros");
        return None;
    }
    let Some(&(name, factor, offset)) = of.units().iter().find(|(name, ..)| *name == given.replace('°', ""))
    else {
        let names: Vec<&str> = of.units().iter().map(|(name, ..)| *name).collect();
        choice(node, &path, given, &names, findings);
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

fn own_factor(node: &Node, path: &str, source: &str, of: SensorUse, findings: &mut Findings) -> Option<f64> {
    let path = format!("{path}.factor");
    let factor = number(node, &path, "", -1e6..=1e6, findings)?;
    if factor == 0.0 {
        findings.error(node.place, format!("`{path}` is 0, which makes every reading 0")).help(
            if of == SensorUse::Power {
                "write `factor: -1` if the meter is positive while the house buys, else `factor: 1`"
            } else {
                "leave it out"
            },
        );
        return None;
    }
    if source == "simulated" || of == SensorUse::YesOrNo {
        findings
            .error(node.place, format!("`{path}` is refused: there is no number to convert"))
            .help("leave it out");
        return None;
    }
    Some(factor)
}

fn stale(fields: &mut Fields<'_>, default_s: u64, of: SensorUse, findings: &mut Findings) -> Option<u64> {
    fields.take("stale").map_or(Some(default_s), |n| {
        duration(n, &fields.at("stale"), 1000..=of.stale_max_s() * 1000, findings).map(|ms| ms.div_ceil(1000))
    })
}

/// The name of a chip, an input or a thermal zone.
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

fn source(key: &Key, node: &Node, path: &str, of: SensorUse, findings: &mut Findings) -> Option<SensorSpec> {
    let path = format!("{path}.{}", key.text);
    match (key.text.as_str(), &node.value) {
        ("http", _) => {
            let mut fields = Fields::of_or_short(node, key.place, &path, findings)?;
            let url = fields.read_needed("url", "http://sensor.lan/state", http_url, findings);
            let inner = fields.take("path").map_or(Some(""), |n| text(n, &fields.at("path"), findings));
            let stale_s = stale(&mut fields, ASKED_STALE_S, of, findings);
            let (token, headers) = http_login(&mut fields, findings);
            fields.finish(&["url", "path", "stale", "token", "headers"], findings);
            Some(SensorSpec::Http { url: url?, path: inner?.to_string(), stale_s: stale_s?, token, headers })
        }
        ("file", _) => {
            let mut fields = Fields::of_or_short(node, key.place, &path, findings)?;
            let file = fields.read_needed("path", "/run/sensors/room", absolute, findings);
            let stale_s = stale(&mut fields, FILE_STALE_S, of, findings);
            fields.finish(&["path", "stale"], findings);
            Some(SensorSpec::File { path: file?, stale_s: stale_s? })
        }
        ("command", Value::Map(_)) => {
            let mut fields = Fields::of(node, key.place, &path, findings)?;
            let run = fields.read_needed("run", "[/usr/local/bin/temperature, salon]", program, findings);
            let stale_s = stale(&mut fields, ASKED_STALE_S, of, findings);
            fields.finish(&["run", "stale"], findings);
            Some(SensorSpec::Command { argv: run?, stale_s: stale_s? })
        }
        ("command", _) => {
            let argv = program(node, &path, findings)?;
            Some(SensorSpec::Command { argv, stale_s: ASKED_STALE_S })
        }
        ("mqtt", _) => {
            let mut fields = Fields::of_or_short(node, key.place, &path, findings)?;
            let topic = fields.read_needed("topic", "zigbee2mqtt/salon", topic, findings);
            let inner = fields.take("path").map_or(Some(""), |n| text(n, &fields.at("path"), findings));
            let stale_s = stale(&mut fields, of.mqtt_stale_s(), of, findings);
            fields.finish(&["topic", "path", "stale"], findings);
            Some(SensorSpec::Mqtt { topic: topic?, path: inner?.to_string(), stale_s: stale_s? })
        }
        ("hwmon", _) => {
            let mut fields = Fields::of_or_short(node, key.place, &path, findings)?;
            let chip = fields.read_needed("chip", "nct6775", kernel_name, findings);
            let input = fields
                .take("input")
                .map_or(Some(String::new()), |n| kernel_name(n, &fields.at("input"), findings));
            fields.finish(&["chip", "input"], findings);
            Some(SensorSpec::Hwmon { chip: chip?, input: input? })
        }
        ("thermal", _) => Some(SensorSpec::Thermal { zone: kernel_name(node, &path, findings)? }),
        _ => simulated(key, node, &path, findings),
    }
}

/// Reads `token:` and `headers:` of an HTTP sensor. What is wrong is reported and left out.
fn http_login(
    fields: &mut Fields<'_>,
    findings: &mut Findings,
) -> (Option<SecretName>, BTreeMap<String, EnvValue>) {
    let token_node = fields.take("token");
    let token = token_node.and_then(|node| secret(node, &fields.at("token"), SEAL_IT, findings));
    let path = fields.at("headers");
    let mut headers = BTreeMap::new();
    for (key, node) in fields.take_entries("headers", findings) {
        let name = &key.text;
        let at = format!("{path}.{}", key.text);
        let is_login = name.eq_ignore_ascii_case("authorization");
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_')) {
            findings
                .error(key.place, format!("`{path}`: `{name}` is not a valid name of a header"))
                .help("use letters, digits and -, as in `X-Api-Key`");
        } else if let (true, Some(token)) = (is_login, token_node) {
            findings
                .error(key.place, format!("`{}` has both `token` and the header `{name}`", fields.path))
                .also(token.place, "the token is here")
                .help("keep one of them");
        } else {
            headers.extend(header(node, &at, is_login, findings).map(|value| (name.clone(), value)));
        }
    }
    (token, headers)
}

fn header(node: &Node, path: &str, is_login: bool, findings: &mut Findings) -> Option<EnvValue> {
    let given = text(node, path, findings)?;
    if is_login || given.starts_with("secret:") {
        return secret(node, path, SEAL_IT, findings).map(EnvValue::Secret);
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
    let words = argv(node, path, findings)?;
    if words.first().is_none_or(String::is_empty) {
        findings.error(node.place, format!("`{path}` names no program"));
        return None;
    }
    Some(words)
}

fn simulated(key: &Key, node: &Node, path: &str, findings: &mut Findings) -> Option<SensorSpec> {
    let mut fields = Fields::of(node, key.place, path, findings)?;
    let degrees = |name: &str, fields: &mut Fields<'_>, findings: &mut Findings| {
        let node = fields.need(name, "15", findings)?;
        temperature(node, &fields.at(name), -60.0..=100.0, findings)
    };
    let start_c = degrees("start", &mut fields, findings);
    let outdoor_c = degrees("outdoor", &mut fields, findings);
    let loss = fields.need("loss_w_per_k", "80", findings);
    let loss = loss.and_then(|n| number(n, &fields.at("loss_w_per_k"), "in W/K", 0.0..=10_000.0, findings));
    let capacity = fields.need("capacity_kj_per_k", "2000", findings);
    let capacity =
        capacity.and_then(|n| number(n, &fields.at("capacity_kj_per_k"), "in kJ/K", 0.001..=1e6, findings));
    let speed = fields
        .take("speed")
        .map_or(Some(1.0), |n| number(n, &fields.at("speed"), "", 0.01..=100_000.0, findings));
    fields.finish(&["start", "loss_w_per_k", "capacity_kj_per_k", "outdoor", "speed"], findings);
    Some(SensorSpec::Simulated {
        start_c: start_c?,
        loss_w_per_k: loss?,
        capacity_kj_per_k: capacity?,
        outdoor_c: outdoor_c?,
        speed: speed?,
    })
}
