//! Changes of the keys for making heat, each key by itself.

use super::value_text::{command_line, listed, sensor};
use super::{Difference, optional_text};
use thermidor_model::backup::Window;
use thermidor_model::heat::Omission;
use thermidor_model::spec::units::{duration_text, span_text};
use thermidor_model::spec::{
    AirMailSpec, ElementSpec, FillerSpec, HomeHeating, HomeSpec, LendingTerms, MqttSpec, PriceSpec,
    RadiatorHeating, RadiatorSpec, RoomSpec, SwitchSpec, exact_size_text,
};
use thermidor_model::{RadiatorName, State};

const ELEMENT_REMOVED: &str = "the heater is no longer switched: see that it is off";

pub(super) fn compare_home(old: Option<&HomeSpec>, new: &HomeSpec, state: &State, out: &mut Difference) {
    let none = HomeHeating::default();
    let was = old.map_or(&none, |old| &old.heating);
    for ((key, from), (_, to)) in home_keys(was).into_iter().zip(home_keys(&new.heating)) {
        let consequence =
            if key == "filler" && from.is_empty() { "radiators use power to make heat" } else { "" };
        out.compare_field(key.into(), from, to, consequence);
    }

    for omission in Omission::all_in(new, state) {
        if !old.is_some_and(|old| omission.is_unchanged(old, new)) {
            out.refusals.push(format!("{}: {}", omission.text(), omission.hint()));
        }
    }
}

pub(super) fn compare_time_zone(old: Option<&HomeSpec>, new: &HomeSpec, out: &mut Difference) {
    let from = old.and_then(|old| old.time_zone.clone()).unwrap_or_default();
    let to = new.time_zone.clone().unwrap_or_default();
    let consequence = if to.is_empty() {
        "the home keeps this zone"
    } else {
        "schedules and all other times of day follow it"
    };
    out.compare_field("time_zone".into(), from, to, consequence);
}

pub(super) fn compare_radiator(
    name: &RadiatorName,
    was: &RadiatorHeating,
    now: &RadiatorHeating,
    out: &mut Difference,
) {
    for ((key, from), (_, to)) in radiator_keys(was).into_iter().zip(radiator_keys(now)) {
        let consequence = if key == "element" && to.is_empty() { ELEMENT_REMOVED } else { "" };
        out.compare_field(format!("radiators.{name}.{key}"), from, to, consequence);
    }
}

/// What follows when the file no longer names a member.
pub(super) fn removed_member_consequence(old: Option<&HomeSpec>, radiator: &RadiatorSpec) -> &'static str {
    if radiator.sensor.is_some() && old.is_some_and(|old| old.makes_heat(radiator)) {
        "stays a member, and runs services until `thermidor leave`; its heating and frost protection end"
    } else {
        "stays a member, and runs services until `thermidor leave`"
    }
}

/// Each key with the text for its value, which is empty if the key is not given.
type KeyTexts = Vec<(&'static str, String)>;

fn home_keys(heating: &HomeHeating) -> KeyTexts {
    let HomeHeating { mqtt, outdoor, presence, energy, filler, lending } = heating;
    let lent = |(friend, terms): (_, &LendingTerms)| {
        let memory = exact_size_text(terms.memory_bytes);
        let disk = exact_size_text(terms.disk_bytes);
        format!("{friend} ({} kWh a month, {memory} of memory, {disk} of disk)", terms.kwh_a_month)
    };
    let sign = if energy.surplus_lacks_sign { ", without a sign" } else { "" };

    vec![
        ("mqtt", optional_text(mqtt, broker_text)),
        ("outdoor", optional_text(outdoor, sensor)),
        ("presence", optional_text(presence, sensor)),
        ("energy.price", optional_text(&energy.price, price)),
        ("energy.feed_in", amount(non_zero(energy.feed_in), "€/kWh")),
        ("energy.surplus", optional_text(&energy.surplus, sensor) + sign),
        ("energy.co2", amount(energy.co2_g_per_kwh, "g/kWh")),
        ("energy.limit", amount(energy.limit.as_ref().map(|limit| limit.limit_w), "W")),
        ("energy.shed", listed(energy.limit.iter().flat_map(|limit| &limit.shed))),
        ("filler", listed(filler.iter().map(filler_text))),
        ("jobs.for", listed(lending.iter().map(lent))),
    ]
}

fn radiator_keys(heating: &RadiatorHeating) -> KeyTexts {
    let air = &heating.air;
    vec![
        ("idle", amount(non_zero(heating.idle_w), "W")),
        ("limit", amount(heating.limit_w, "W")),
        ("quiet", by_hours(&heating.quiet, "W").join(", ")),
        ("socket", amount(heating.socket_w, "W")),
        ("fallback", amount(heating.fallback_w, "W")),
        ("case", optional_text(&heating.case, sensor)),
        ("case_limit", amount(heating.case_limit_c, "°C")),
        ("meter", optional_text(&heating.meter, sensor)),
        ("element", optional_text(&heating.element, element)),
        ("comfort.band", amount(heating.band_k, "K")),
        ("comfort.away", amount(heating.away_c, "°C")),
        ("comfort.minimum", amount(heating.minimum_c, "°C")),
        ("comfort.surplus", amount(heating.surplus_c, "°C")),
        ("comfort.disinfect", optional_text(&heating.disinfect_interval_s, |s| duration_text(s * 1000))),
        ("air.co2", optional_text(&air.co2, sensor)),
        ("air.humidity", optional_text(&air.humidity, sensor)),
        ("air.window", optional_text(&air.window, sensor)),
        ("air.presence", optional_text(&air.presence, sensor)),
        ("air.mail", air_mail_text(&air.mail)),
        ("room", optional_text(&heating.room, room)),
    ]
}

fn non_zero(value: f64) -> Option<f64> {
    (value != 0.0).then_some(value)
}

fn amount(value: Option<f64>, unit: &str) -> String {
    optional_text(&value, |value| format!("{value} {unit}"))
}

fn by_hours(spans: &[(Window, f64)], unit: &str) -> Vec<String> {
    spans.iter().map(|(span, value)| format!("{value} {unit} at {}", span_text(*span))).collect()
}

fn broker_text(mqtt: &MqttSpec) -> String {
    let mut parts = vec![format!("{}:{}", mqtt.host, mqtt.port)];
    if mqtt.tls {
        parts.push("TLS".to_string());
    }
    parts.extend(mqtt.user.iter().map(|user| format!("user {user}")));
    parts.extend(mqtt.password.iter().map(|secret| format!("password secret:{}", secret.0)));
    parts.extend(mqtt.home_assistant.iter().map(|prefix| format!("Home Assistant under {prefix}")));
    if mqtt.declines_home_assistant {
        parts.push("no Home Assistant".to_string());
    }
    parts.join(", ")
}

fn price(price: &PriceSpec) -> String {
    match price {
        PriceSpec::Fixed { usual, hours } => {
            [vec![format!("{usual} €/kWh")], by_hours(hours, "€/kWh")].concat().join(", ")
        }
        PriceSpec::Read { from, add: None } => sensor(from),
        PriceSpec::Read { from, add: Some(add) } => format!("{}, and {add} €/kWh more", sensor(from)),
    }
}

fn filler_text(filler: &FillerSpec) -> String {
    match filler {
        FillerSpec::Service(name) => name.to_string(),
        FillerSpec::Boinc { project, key } => format!("boinc for secret:{} with secret:{}", project.0, key.0),
        FillerSpec::Worker(worker) => {
            // Values may be passwords, so a digest shows that they have changed.
            let digest = blake3::hash(
                format!("{:?}", (&worker.command, &worker.environment, &worker.data)).as_bytes(),
            );
            format!("{} ({}, settings {})", worker.name, worker.image, &digest.to_hex()[..4])
        }
        FillerSpec::Load => "plain load".into(),
    }
}

fn element(element: &ElementSpec) -> String {
    let switch = match &element.switch {
        SwitchSpec::Mqtt { topic, on, off } => format!("mqtt {topic}, on {on}, off {off}"),
        SwitchSpec::Http { on, off, body, token } => {
            let body = optional_text(body, |body| format!(", body {body}"));
            let token = optional_text(token, |secret| format!(", token secret:{}", secret.0));
            format!("on {on}, off {off}{body}{token}")
        }
        SwitchSpec::Command { on, off } => {
            format!("command, on {}, off {}", command_line(on), command_line(off))
        }
    };

    let reports = optional_text(&element.reports, |from| format!(", reports {}", sensor(from)));
    let timer = if element.lacks_timer { ", without a timer" } else { "" };
    format!("{} W, {switch}{timer}{reports}", element.power_w)
}

fn air_mail_text(mail: &AirMailSpec) -> String {
    let mut parts = Vec::new();
    parts.extend(mail.co2_ppm.map(|ppm| format!("CO2 above {ppm} ppm")));
    parts.extend(mail.humidity_percent.map(|percent| format!("humidity above {percent} %")));
    parts.extend(mail.window_s.map(|s| format!("window open for {}", duration_text(s * 1000))));
    if mail.presence_away {
        parts.push("presence while away".to_string());
    }
    parts.extend(mail.presence_hours.iter().map(|span| format!("presence at {}", span_text(*span))));
    parts.join(", ")
}

fn room(room: &RoomSpec) -> String {
    let RoomSpec { loss_w_per_k, capacity_kj_per_k, sun_m2, gains_w, year_kwh } = room;
    let year = optional_text(year_kwh, |kwh| format!(", {kwh} kWh a year"));
    format!("{loss_w_per_k} W/K, {capacity_kj_per_k} kJ/K, sun {sun_m2} m², gains {gains_w} W{year}")
}
