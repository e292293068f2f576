//! Reads a radiator's `air:`: further sensors of its room, and which of their readings are reported by mail.

use super::diagnostics::Findings;
use super::fields::{Fields, duration, number};
use super::sensor::{self, SensorUse};
use super::yaml_tree::{Key, Node};
use thermidor_model::backup::Window;
use thermidor_model::spec::units::span_minutes;
use thermidor_model::spec::{AirMailSpec, AirSpec, Heats};

const SENSORS: [&str; 4] = ["co2", "humidity", "window", "presence"];

pub(super) fn read(
    key: &Key,
    node: &Node,
    path: &str,
    heats: Option<Heats>,
    findings: &mut Findings,
) -> Option<AirSpec> {
    if matches!(heats, Some(Heats::Water { .. })) {
        findings
            .error(key.place, format!("`{path}` is for a room, but this radiator heats water"))
            .help("leave it out, or correct `heats:`");
        return None;
    }

    let mut fields = Fields::of(node, key.place, path, findings)?;
    let mail_fields =
        fields.take("mail").and_then(|n| Fields::of(n, n.place, &fields.path_of("mail"), findings));
    for name in SENSORS.into_iter().filter(|name| fields.place_of(name).is_none()) {
        if let Some(place) = mail_fields.as_ref().and_then(|mail_fields| mail_fields.place_of(name)) {
            findings
                .error(place, format!("`{path}.mail.{name}` needs the sensor `air.{name}`"))
                .help(format!("write `{name}: {{ mqtt: TOPIC }}` beside `mail:`"));
        }
    }

    let air = AirSpec {
        co2: sensor::take(&mut fields, "co2", SensorUse::Air, findings),
        humidity: sensor::take(&mut fields, "humidity", SensorUse::Air, findings),
        window: sensor::take(&mut fields, "window", SensorUse::YesOrNo, findings),
        presence: sensor::take(&mut fields, "presence", SensorUse::YesOrNo, findings),
        mail: mail_fields.map(|mail_fields| read_mail(mail_fields, findings)).unwrap_or_default(),
    };
    fields.finish(&["co2", "humidity", "window", "presence", "mail"], findings);
    Some(air)
}

fn read_mail(mut fields: Fields<'_>, findings: &mut Findings) -> AirMailSpec {
    let co2_ppm = fields
        .take("co2")
        .and_then(|n| number(n, &fields.path_of("co2"), "in ppm", 400.0..=10_000.0, findings));
    let humidity_percent = fields
        .take("humidity")
        .and_then(|n| number(n, &fields.path_of("humidity"), "in %", 1.0..=100.0, findings));

    let window_ms = fields.read_within("window", duration, 1000..=86_400_000, findings);
    let window_s = window_ms.map(|ms| ms.div_ceil(1000));
    let mut mail = AirMailSpec { co2_ppm, humidity_percent, window_s, ..AirMailSpec::default() };

    let path = fields.path_of("presence");
    for (given, place) in fields.take_texts("presence", findings) {
        match span_minutes(given).filter(|(from, to)| from != to) {
            Some((from, to)) => mail.presence_hours.push(Window { from, to }),
            None if given == "away" => mail.presence_away = true,
            None => {
                findings
                    .error(place, format!("`{path}`: `{given}` is neither `away` nor a time span"))
                    .help("write it as in `[away, \"00:00-06:00\"]`");
            }
        }
    }

    fields.finish(&SENSORS, findings);
    mail
}
