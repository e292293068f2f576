//! Changes of the keys for making heat, each key by itself.

use super::value_text::{line, listed, sensor};
use super::{Difference, words_of};
use thermidor_model::backup::Window;
use thermidor_model::heat::Omission;
use thermidor_model::spec::units::{duration_text, span_text};
use thermidor_model::spec::{
    AirMailSpec, ElementSpec, FillerSpec, HomeHeating, HomeSpec, LendingTerms, MqttSpec, PriceSpec,
    RadiatorHeating, RadiatorSpec, RoomSpec, SwitchSpec, exact_size_text,
};
use thermidor_model::{RadiatorName, State};

const LEFT_ALONE: &str = "the heater is no longer switched: see that it is off";

pub(super) fn of_home(old: Option<&HomeSpec>, new: &HomeSpec, state: &State, out: &mut Difference) {
    let none = HomeHeating::default();
    let was = old.map_or(&none, |old| &old.heating);
    for ((key, from), (_, to)) in home_keys(was).into_iter().zip(home_keys(&new.heating)) {
        let consequence =
            if key == "filler" && from.is_empty() { "radiators use power to make heat" } else { "" };
        out.field(key.into(), from, to, consequence);
    }

    for omission in Omission::all_in(new, state) {
        if !old.is_some_and(|old| omission.is_unchanged(old, new)) {
            out.refusals.push(format!("{}: {}", omission.text(), omission.hint()));
        }
    }
}

pub(super) fn of_time_zone(old: Option<&HomeSpec>, new: &HomeSpec, out: &mut Difference) {
    let [from, to] =
        [old, Some(new)].map(|spec| spec.and_then(|it| it.time_zone.clone()).unwrap_or_default());
    let consequence = if to.is_empty() {
        "the home keeps this zone"
    } else {
        "schedules and all other times of day follow it"
    };
    out.field("time_zone".into(), from, to, consequence);
}

pub(super) fn of_radiator(
    name: &RadiatorName,
    was: &RadiatorHeating,
    now: &RadiatorHeating,
    out: &mut Difference,
) {
    for ((key, from), (_, to)) in radiator_keys(was).into_iter().zip(radiator_keys(now)) {
        let consequence = if key == "element" && to.is_empty() { LEFT_ALONE } else { "" };
        out.field(format!("radiators.{name}.{key}"), from, to, consequence);
    }
}

/// What follows when the file no longer names a member.
pub(super) fn of_removed_member(old: Option<&HomeSpec>, radiator: &RadiatorSpec) -> &'static str {
    if radiator.sensor.is_some() && old.is_some_and(|old| old.makes_heat(radiator)) {
        "stays a member, and runs services until `thermidor leave`; its heating and frost protection end"
    } else {
        "stays a member, and runs services until `thermidor leave`"
    }
}

/// Each key with the words for its value, which are empty if it is not given.
type KeyTexts = Vec<(&'static str, String)>;

fn home_keys(heating: &HomeHeating) -> KeyTexts {
    let HomeHeating { mqtt, outdoor, presence, energy, filler, lending } = heating;
    let lent = |(friend, terms): (_, &LendingTerms)| {
        let [memory, disk] = [terms.memory_bytes, terms.disk_bytes].map(exact_size_text);
        format!("{friend} ({} kWh a month, {memory} of memory, {disk} of disk)", terms.kwh_a_month)
    };
    let sign = if energy.surplus_lacks_sign { ", without a sign" } else { "" };
    vec![
        ("mqtt", words_of(mqtt, broker)),
        ("outdoor", words_of(outdoor, sensor)),
        ("presence", words_of(presence, sensor)),
        ("energy.price", words_of(&energy.price, price)),
        ("energy.feed_in", amount(unless_0(energy.feed_in), "€/kWh")),
        ("energy.surplus", words_of(&energy.surplus, sensor) + sign),
        ("energy.co2", amount(energy.co2_g_per_kwh, "g/kWh")),
        ("energy.limit", amount(energy.limit.as_ref().map(|limit| limit.limit_w), "W")),
        ("energy.shed", listed(energy.limit.iter().flat_map(|it| &it.shed))),
        ("filler", listed(filler.iter().map(work))),
        ("jobs.for", listed(lending.iter().map(lent))),
    ]
}

fn radiator_keys(heating: &RadiatorHeating) -> KeyTexts {
    let air = &heating.air;
    vec![
        ("idle", amount(unless_0(heating.idle_w), "W")),
        ("limit", amount(heating.limit_w, "W")),
        ("quiet", by_hours(&heating.quiet, "W").join(", ")),
        ("socket", amount(heating.socket_w, "W")),
        ("fallback", amount(heating.fallback_w, "W")),
        ("case", words_of(&heating.case, sensor)),
        ("case_limit", amount(heating.case_limit_c, "°C")),
        ("meter", words_of(&heating.meter, sensor)),
        ("element", words_of(&heating.element, element)),
        ("comfort.band", amount(heating.band_k, "K")),
        ("comfort.away", amount(heating.away_c, "°C")),
        ("comfort.minimum", amount(heating.minimum_c, "°C")),
        ("comfort.surplus", amount(heating.surplus_c, "°C")),
        ("comfort.disinfect", words_of(&heating.disinfect_every_s, |s| duration_text(s * 1000))),
        ("air.co2", words_of(&air.co2, sensor)),
        ("air.humidity", words_of(&air.humidity, sensor)),
        ("air.window", words_of(&air.window, sensor)),
        ("air.presence", words_of(&air.presence, sensor)),
        ("air.mail", mailed(&air.mail)),
        ("room", words_of(&heating.room, room)),
    ]
}

fn unless_0(value: f64) -> Option<f64> {
    (value != 0.0).then_some(value)
}

fn amount(value: Option<f64>, unit: &str) -> String {
    words_of(&value, |value| format!("{value} {unit}"))
}

fn by_hours(spans: &[(Window, f64)], unit: &str) -> Vec<String> {
    spans.iter().map(|(span, value)| format!("{value} {unit} at {}", span_text(*span))).collect()
}

fn broker(mqtt: &MqttSpec) -> String {
    let mut parts = vec![format!("{}:{}", mqtt.host, mqtt.port)];
    parts.extend(mqtt.tls.then(|| "TLS".to_string()));
    parts.extend(mqtt.user.iter().map(|user| format!("user {user}")));
    parts.extend(mqtt.password.iter().map(|secret| format!("password secret:{}", secret.0)));
    parts.extend(mqtt.home_assistant.iter().map(|prefix| format!("Home Assistant under {prefix}")));
    parts.extend(mqtt.declines_home_assistant.then(|| "no Home Assistant".to_string()));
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

fn work(filler: &FillerSpec) -> String {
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
            let body = words_of(body, |body| format!(", body {body}"));
            let token = words_of(token, |secret| format!(", token secret:{}", secret.0));
            format!("on {on}, off {off}{body}{token}")
        }
        SwitchSpec::Command { on, off } => format!("command, on {}, off {}", line(on), line(off)),
    };
    let reports = words_of(&element.reports, |from| format!(", reports {}", sensor(from)));
    let timer = if element.lacks_timer { ", without a timer" } else { "" };
    format!("{} W, {switch}{timer}{reports}", element.power_w)
}

fn mailed(mail: &AirMailSpec) -> String {
    let mut parts = Vec::new();
    parts.extend(mail.co2_ppm.map(|ppm| format!("CO2 above {ppm} ppm")));
    parts.extend(mail.humidity_percent.map(|percent| format!("humidity above {percent} %")));
    parts.extend(mail.window_s.map(|s| format!("window open for {}", duration_text(s * 1000))));
    parts.extend(mail.presence_away.then(|| "presence while away".to_string()));
    parts.extend(mail.presence_hours.iter().map(|span| format!("presence at {}", span_text(*span))));
    parts.join(", ")
}

fn room(room: &RoomSpec) -> String {
    let RoomSpec { loss_w_per_k, capacity_kj_per_k, sun_m2, gains_w, year_kwh } = room;
    let year = words_of(year_kwh, |kwh| format!(", {kwh} kWh a year"));
    format!("{loss_w_per_k} W/K, {capacity_kj_per_k} kJ/K, sun {sun_m2} m², gains {gains_w} W{year}")
}
