//! Describes values in the terms of home.yaml, as differences show them. Different values must have different texts:
//! otherwise the change would be neither shown nor applied.

use std::collections::BTreeSet;
use thermidor_model::RadiatorName;
use thermidor_model::backup::{UploadLimit, Window};
use thermidor_model::spec::units::{TEMPERATURE_UNITS, duration_text, span_text};
use thermidor_model::spec::{
    BuildSpec, CertificateSpec, ComfortSpec, EnvValue, HealthSpec, HeatClass, OnDegraded, PlaceSpec,
    SecretName, SensorSpec, VaultTermsSpec, exact_size_text,
};

pub(super) fn sensor(sensor: &SensorSpec) -> String {
    let valid = |stale_s: &u64| format!("valid for {}", duration_text(stale_s * 1000));
    match sensor {
        SensorSpec::Http { url, path, stale_s, token, headers } => {
            let mut parts = vec![if path.is_empty() { url.clone() } else { format!("{path} of {url}") }];
            parts.extend(token.iter().map(|secret| format!("token secret:{}", secret.0)));
            parts.extend(headers.iter().map(|(name, value)| match value {
                EnvValue::Plain(text) => format!("{name}: {text}"),
                EnvValue::Secret(secret) => format!("{name}: secret:{}", secret.0),
            }));
            parts.push(valid(stale_s));
            parts.join(", ")
        }
        SensorSpec::Command { argv, stale_s } => {
            format!("command {}, {}", command_line(argv), valid(stale_s))
        }
        SensorSpec::File { path, stale_s } => format!("file {path}, {}", valid(stale_s)),
        SensorSpec::Mqtt { topic, path, stale_s } => {
            if path.is_empty() {
                format!("mqtt {topic}, {}", valid(stale_s))
            } else {
                format!("{path} of mqtt {topic}, {}", valid(stale_s))
            }
        }
        SensorSpec::Hwmon { chip, input } => {
            if input.is_empty() {
                format!("hwmon {chip}")
            } else {
                format!("{input} of hwmon {chip}")
            }
        }
        SensorSpec::Thermal { zone } => format!("thermal {zone}"),
        SensorSpec::Converted { sensor: inner, factor, offset } => {
            let conversion =
                match TEMPERATURE_UNITS.iter().find(|unit| (unit.1, unit.2) == (*factor, *offset)) {
                    _ if *offset == 0.0 => format!("times {factor}"),
                    Some((unit, ..)) => format!("in {unit}"),
                    None if *factor == 1.0 => format!("offset {offset}"),
                    None => format!("times {factor} plus {offset}"),
                };
            format!("{}, {conversion}", self::sensor(inner))
        }
        SensorSpec::Simulated { start_c, loss_w_per_k, capacity_kj_per_k, outdoor_c, speed } => format!(
            "simulated, {start_c} °C at the start and {outdoor_c} °C outdoors, {loss_w_per_k} W/K, \
             {capacity_kj_per_k} kJ/K, speed {speed}"
        ),
    }
}

/// Describes a target with its schedule, as in `20 °C, 17 °C at 22:00-06:00`.
pub(super) fn comfort(comfort: &ComfortSpec) -> String {
    let mut text = format!("{} °C", comfort.target_c);
    for span in &comfort.schedule {
        let preposition = if span.days.is_some() { "on" } else { "at" };
        text.push_str(&format!(", {} °C {preposition} {}", span.target_c, span.text()));
    }
    text
}

/// A command as typed, with quotes where a word needs them. An empty command, which removes the image's, is `[]`.
pub(super) fn command_line(words: &[String]) -> String {
    if words.is_empty() {
        return "[]".into();
    }

    let plain = |c: char| c.is_alphanumeric() || "-_./:=,@%+".contains(c);
    let word = |word: &String| {
        if !word.is_empty() && word.chars().all(plain) { word.clone() } else { format!("{word:?}") }
    };
    words.iter().map(word).collect::<Vec<_>>().join(" ")
}

pub(super) fn build(build: &BuildSpec) -> String {
    let mut text = format!("{} with {}", build.context, build.dockerfile);
    for (name, value) in &build.args {
        text.push_str(&format!(", {name}={value}"));
    }
    if let Some(hash) = &build.hash {
        text.push_str(&format!(", content {}", hash.get(..16).unwrap_or(hash)));
    }
    text
}

/// Describes a health check, with Docker's defaults for what is not given. Earlier versions stored the defaults
/// themselves, and the same home.yaml must not differ from what they stored.
pub(super) fn health(health: &HealthSpec) -> String {
    let health = health.with_defaults();
    format!(
        "{}, every {} for at most {}, {} tries, from {} on",
        command_line(&health.test),
        duration_text(health.interval_ms),
        duration_text(health.timeout_ms),
        health.retries,
        duration_text(health.start_period_ms)
    )
}

pub(super) fn place(place: &PlaceSpec) -> String {
    let names = |names: &BTreeSet<RadiatorName>| {
        names.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(" or ")
    };
    match (place.only.is_empty(), place.never.is_empty()) {
        (true, true) => "anywhere".into(),
        (false, true) => format!("only {}", names(&place.only)),
        (true, false) => format!("never {}", names(&place.never)),
        (false, false) => format!("only {}, never {}", names(&place.only), names(&place.never)),
    }
}

pub(super) fn heat(heat: HeatClass) -> &'static str {
    match heat {
        HeatClass::Steady => "steady",
        HeatClass::Elastic => "elastic",
    }
}

pub(super) fn on_degraded(policy: OnDegraded) -> &'static str {
    match policy {
        OnDegraded::Continue => "continue",
        OnDegraded::Stop => "stop",
    }
}

pub(super) fn listed<T: ToString>(names: impl IntoIterator<Item = T>) -> String {
    names.into_iter().map(|name| name.to_string()).collect::<Vec<_>>().join(", ")
}

pub(super) fn secret(name: &SecretName) -> String {
    format!("secret:{}", name.0)
}

/// A root certificate, by its fingerprint.
pub(super) fn root(pem: &str) -> String {
    blake3::hash(pem.as_bytes()).to_hex()[..8].to_string()
}

/// A person's own certificate, by its fingerprint.
pub(super) fn certificate(given: &CertificateSpec) -> String {
    let hash = blake3::hash(given.chain_pem.as_bytes()).to_hex();
    format!("chain {}, key secret:{}", &hash[..16], given.key.0)
}

pub(super) fn vault_terms(terms: &VaultTermsSpec) -> String {
    let bytes = |what: &str, bytes: Option<u64>| Some(format!("{what} {}", exact_size_text(bytes?)));
    let rate = |what, bytes_s| Some(format!("{}/s", bytes(what, bytes_s)?));
    let hours = |window: &Window| Some(span_text(*window));
    let by_hours =
        (!terms.up_by_hours.is_empty()).then(|| format!("up {}", upload_limits(&terms.up_by_hours)));
    let up = rate("up", terms.up_bytes_s).or(by_hours);

    let parts = [bytes("lend", terms.lend_bytes), up, rate("down", terms.down_bytes_s)];
    let parts: Vec<String> = parts.into_iter().chain(terms.hours.iter().map(hours)).flatten().collect();
    if parts.is_empty() { "as for any friend".into() } else { parts.join(", ") }
}

/// Describes limits of uploads, as in `256 KiB/s at 07:00-23:00, 2 MiB/s at 23:00-07:00`.
pub(super) fn upload_limits(limits: &[UploadLimit]) -> String {
    let describe = |limit: &UploadLimit| {
        let hours = limit.hours.map(|hours| format!(" at {}", span_text(hours)));
        format!("{}/s{}", exact_size_text(limit.bytes_s), hours.unwrap_or_default())
    };
    listed(limits.iter().map(describe))
}
