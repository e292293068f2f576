//! One entry of `radiators:`.

use super::diagnostics::{Findings, Place};
use super::fields::{Fields, number, report_invalid_choice, temperature, text};
use super::sensor::SensorUse;
use super::yaml_tree::{Key, Node};
use super::{air, comfort, day_spans, element, room, sensor};
use thermidor_model::spec::{GUESSED_POWER_W, Heats, RadiatorHeating, RadiatorSpec};

/// The highest power that home.yaml may give.
const POWER_MAX_W: f64 = 20_000.0;

const KEYS: &[&str] = &[
    "heats",
    "tank",
    "power",
    "sensor",
    "comfort",
    "idle",
    "limit",
    "quiet",
    "socket",
    "fallback",
    "case",
    "case_limit",
    "meter",
    "element",
    "air",
    "room",
];

pub(super) fn read(key: &Key, node: &Node, findings: &mut Findings) -> Option<RadiatorSpec> {
    let path = format!("radiators.{}", key.text);
    let mut fields = Fields::of(node, key.place, &path, findings)?;

    let heats_node = fields.take("heats");
    let tank = fields.take_entry("tank");
    let heats = match (heats_node, tank) {
        (Some(node), _) => heats(node, tank, &fields, findings),
        (None, None) => Some(Heats::Room),
        (None, Some((key, _))) => {
            findings
                .error(key.place, format!("`{path}` has a tank, but no `heats:`"))
                .help("write `heats: water`, or leave `tank:` out");
            None
        }
    };

    // Every other key is about heat, which can't be planned from a guess.
    let is_power_guessed =
        heats == Some(Heats::Room) && KEYS.iter().all(|key| fields.place_of(key).is_none());
    let power = if is_power_guessed {
        Some((GUESSED_POWER_W, key.place))
    } else {
        fields
            .require("power", "250", findings)
            .and_then(|n| watts(n, &fields.path_of("power"), 1.0, findings))
    };

    let sensor = sensor::take(&mut fields, "sensor", SensorUse::Own, findings);
    let mut heating = read_power_keys(&mut fields, power, findings);
    heating.is_power_guessed = is_power_guessed;
    let comfort = fields
        .take("comfort")
        .and_then(|n| comfort::read(n, &fields.path_of("comfort"), heats, &mut heating, findings));

    heating.case_limit_c = case_limit(&mut fields, findings);
    heating.case = sensor::take(&mut fields, "case", SensorUse::Temperature, findings);
    heating.meter = sensor::take(&mut fields, "meter", SensorUse::Plug, findings);
    if let Some((key, node)) = fields.take_entry("air") {
        heating.air = air::read(key, node, &fields.path_of("air"), heats, findings).unwrap_or_default();
    }
    heating.room = fields.take("room").and_then(|n| room::read(n, &fields.path_of("room"), heats, findings));
    fields.finish(KEYS, findings);

    Some(RadiatorSpec { heats: heats?, power_w: power?.0, sensor, comfort, heating })
}

fn heats(
    node: &Node,
    tank: Option<(&Key, &Node)>,
    fields: &Fields<'_>,
    findings: &mut Findings,
) -> Option<Heats> {
    match (text(node, &fields.path_of("heats"), findings)?, tank) {
        ("room", None) => Some(Heats::Room),
        ("room", Some((key, _))) => {
            findings
                .error(key.place, format!("`{}` heats a room, which has no tank", fields.path))
                .also(node.place, "heats: room")
                .help("write `heats: water`, or leave `tank:` out");
            None
        }
        ("water", Some((_, tank))) => {
            let tank_l = number(tank, &fields.path_of("tank"), "in litres", 1.0..=10_000.0, findings)?;
            Some(Heats::Water { tank_l })
        }
        ("water", None) => {
            findings
                .error(node.place, format!("`{}` heats water, but has no `tank:`", fields.path))
                .help("write `tank: 200`, in litres");
            None
        }
        (other, _) => {
            report_invalid_choice(node, &fields.path_of("heats"), other, &["room", "water"], findings);
            None
        }
    }
}

/// Reads `case_limit:`. It must be called before `case` is taken, because it checks that the key is there.
fn case_limit(fields: &mut Fields<'_>, findings: &mut Findings) -> Option<f64> {
    let (key, node) = fields.take_entry("case_limit")?;
    let at = fields.path_of("case_limit");
    if fields.place_of("case").is_none() {
        findings
            .error(key.place, format!("`{at}` needs `case:`, the sensor that it is the limit of"))
            .help("write `case: { hwmon: { chip: nct6775, input: SYSTIN } }`, or leave `case_limit:` out");
    }
    temperature(node, &at, 25.0..=100.0, findings)
}

fn watts(node: &Node, path: &str, least_w: f64, findings: &mut Findings) -> Option<(f64, Place)> {
    Some((number(node, path, "in watts", least_w..=POWER_MAX_W, findings)?, node.place))
}

/// Reads the element and the keys in watts, and checks them against one another.
fn read_power_keys(
    fields: &mut Fields<'_>,
    power: Option<(f64, Place)>,
    findings: &mut Findings,
) -> RadiatorHeating {
    let mut take_watts = |key: &str, least_w: f64| {
        fields.take(key).and_then(|n| watts(n, &fields.path_of(key), least_w, findings))
    };
    let idle = take_watts("idle", 0.0);
    let limit = take_watts("limit", 0.0);
    let socket = take_watts("socket", 1.0);
    let fallback = take_watts("fallback", 0.0);
    let quiet = fields.take("quiet").and_then(|node| {
        let spans = Fields::of(node, node.place, &fields.path_of("quiet"), findings)?;
        Some(day_spans::read(spans, "60", "W", findings, |n, at, findings| {
            Some(watts(n, at, 0.0, findings)?.0)
        }))
    });

    let element_entry = fields.take_entry("element");
    let element =
        element_entry.and_then(|(key, node)| element::read(key, node, &fields.path_of("element"), findings));
    let idle_w = idle.map_or(0.0, |(idle_w, _)| idle_w);
    let element_w = element.as_ref().map_or(0.0, |element| element.power_w);

    if let (Some((_, place)), Some((power_w, power_place))) = (idle, power)
        && idle_w >= power_w
    {
        findings
            .error(place, format!("`{}` is {idle_w} W: it must be less than `power`", fields.path_of("idle")))
            .also(power_place, format!("`power` is {power_w} W here"))
            .help("`idle` is the machine's power without any work, `power` that at full load");
    }

    if let Some((socket_w, place)) = socket {
        if let Some((key, _)) = element_entry
            && element.is_some()
            && element_w + idle_w > socket_w
        {
            let with_idle =
                if idle_w > 0.0 { format!(" and the idle machine {idle_w} W") } else { String::new() };
            let at = fields.path_of("element");
            findings
                .error(key.place, format!("`{at}` takes {element_w} W{with_idle}, more than `socket` allows"))
                .also(place, format!("`socket` is {socket_w} W here"))
                .help("it could never be switched on: use a smaller heater");
        } else if idle_w > socket_w {
            findings
                .error(place, format!("`{}` is {socket_w} W, less than `idle`", fields.path_of("socket")))
                .help("write what the socket may carry, in watts: 10 A at 230 V are 2300");
        }
    }

    // If the element has an error, the radiator's full power is not known.
    if let (Some((fallback_w, place)), Some((power_w, _))) = (fallback, power)
        && element_entry.is_some() == element.is_some()
        && fallback_w > power_w + element_w
    {
        let at = fields.path_of("fallback");
        let most_w = power_w + element_w;
        findings
            .error(place, format!("`{at}` is {fallback_w} W, but the radiator has only {most_w} W"))
            .help("write a low power: it is given for as long as the temperature is unknown");
    }

    RadiatorHeating {
        idle_w,
        limit_w: limit.map(|(limit_w, _)| limit_w),
        quiet: quiet.unwrap_or_default(),
        socket_w: socket.map(|(socket_w, _)| socket_w),
        fallback_w: fallback.map(|(fallback_w, _)| fallback_w),
        element,
        ..RadiatorHeating::default()
    }
}
