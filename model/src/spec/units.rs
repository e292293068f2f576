//! Durations, sizes, temperatures and times of day, as written in home.yaml and as shown.

use crate::backup::Window;

/// Each unit of a sensor's temperature, with the factor and the offset that lead to °C.
pub const TEMPERATURE_UNITS: &[(&str, f64, f64)] =
    &[("C", 1.0, 0.0), ("F", 1.0 / 1.8, -32.0 / 1.8), ("K", 1.0, -273.15), ("mC", 0.001, 0.0)];

/// The hint for a meter of which it is not known which way it counts.
pub const METER_SIGN_HINT: &str = "add `factor: -1` if it is positive while the house buys, else `factor: 1`";

/// The hint for prices that lack what the household pays on top.
pub const SURCHARGE_HINT: &str = "add the fees of your bill in euros a kWh, as in `add: 0.18`, and its tax as in `factor: 1.19`; or `add: 0` if there are none";

/// Parses `1h30m`, `500ms` or `10s` into milliseconds. Returns `None` if the text is not a duration with units.
pub fn duration_ms(text: &str) -> Option<u64> {
    let mut rest = text.trim();
    if rest.is_empty() {
        return None;
    }

    let mut total_us = 0f64;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let number: f64 = rest[..digits].parse().ok()?;
        rest = &rest[digits..];

        let letters = rest.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(rest.len());
        let unit_us = match &rest[..letters] {
            "us" => 1.0,
            "ms" => 1e3,
            "s" => 1e6,
            "m" => 60e6,
            "h" => 3600e6,
            _ => return None,
        };
        total_us += number * unit_us;
        rest = &rest[letters..];
    }

    let ms = (total_us / 1e3).round();
    // The limit of about a century keeps the conversion exact.
    (ms.is_finite() && ms < 3.2e12).then_some(ms as u64)
}

/// Parses `50g`, `512m`, `1gb`, `1.5G` or `1024` into bytes. The units are powers of 1024.
pub fn size_bytes(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let number: f64 = text[..digits].parse().ok()?;
    let shift = match text[digits..].trim() {
        "" | "b" => 0,
        "k" | "kb" | "kib" => 10,
        "m" | "mb" | "mib" => 20,
        "g" | "gb" | "gib" => 30,
        "t" | "tb" | "tib" => 40,
        _ => return None,
    };

    let bytes = number * (1u64 << shift) as f64;
    (bytes.is_finite() && bytes < (1u64 << 60) as f64).then_some(bytes.round() as u64)
}

/// Formats bytes for people: `50 GiB`, `512 MiB`, `1000 bytes`.
pub fn size_text(bytes: u64) -> String {
    for (shift, unit) in [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")] {
        let unit_bytes = 1u64 << shift;
        if bytes >= unit_bytes {
            let rounded = (bytes as f64 / unit_bytes as f64 * 10.0).round() / 10.0;
            return format!("{rounded} {unit}");
        }
    }
    format!("{bytes} bytes")
}

/// Like [`size_text`], but without rounding, so that different sizes have different texts.
pub fn exact_size_text(bytes: u64) -> String {
    let text = size_text(bytes);
    if size_bytes(&text) == Some(bytes) {
        return text;
    }

    let units = [(30, "GiB"), (20, "MiB"), (10, "KiB")];
    let exact = units.into_iter().find(|(shift, _)| bytes > 0 && bytes.is_multiple_of(1 << shift));
    match exact {
        Some((shift, unit)) => format!("{} {unit}", bytes >> shift),
        None => format!("{bytes} bytes"),
    }
}

/// Parses `22:00-06:00` into two minutes of the day.
pub fn span_minutes(text: &str) -> Option<(u16, u16)> {
    let (from, until) = text.split_once('-')?;
    Some((clock_minutes(from)?, clock_minutes(until)?))
}

fn clock_minutes(text: &str) -> Option<u16> {
    let (hours, minutes) = text.trim().split_once(':')?;
    let number = |digits: &str, max: u16| {
        let is_well_formed = (1..=2).contains(&digits.len()) && digits.bytes().all(|b| b.is_ascii_digit());
        let value = digits.parse::<u16>().ok()?;
        (is_well_formed && value <= max).then_some(value)
    };

    let hours = number(hours, 24)?;
    let minutes = number(minutes, 59)?;
    match (hours, minutes) {
        (24, 0) => Some(0),
        (24, _) => None,
        _ => Some(hours * 60 + minutes),
    }
}

/// Formats a minute of the day as `22:00`.
pub fn clock_text(minute: u16) -> String {
    format!("{:02}:{:02}", minute / 60, minute % 60)
}

/// Formats a span of the day as `22:00-06:00`.
pub fn span_text(span: Window) -> String {
    format!("{}-{}", clock_text(span.from), clock_text(span.to))
}

/// Formats milliseconds in one unit, rounded down: `90 s`, `5 min`, `30 h`.
pub fn rounded_duration(ms: u64) -> String {
    match ms / 1000 {
        s if s < 120 => format!("{s} s"),
        s if s < 7200 => format!("{} min", s / 60),
        s => format!("{} h", s / 3600),
    }
}

/// Formats milliseconds for people: `1h30m`, `500ms`.
pub fn duration_text(ms: u64) -> String {
    let hours = ms / 3_600_000;
    let minutes = ms / 60_000 % 60;
    let seconds = ms / 1000 % 60;
    let rest = ms % 1000;
    let parts: String = [(hours, "h"), (minutes, "m"), (seconds, "s"), (rest, "ms")]
        .iter()
        .filter(|(n, _)| *n > 0)
        .map(|(n, unit)| format!("{n}{unit}"))
        .collect();
    if parts.is_empty() { "0s".to_string() } else { parts }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_compose_s() {
        let cases = [
            ("30m", Some(1_800_000)),
            ("1h30m", Some(5_400_000)),
            ("1m30s", Some(90_000)),
            ("500ms", Some(500)),
            ("1.5s", Some(1500)),
            ("0s", Some(0)),
            ("10", None),
            ("10 minutes", None),
            ("m", None),
            ("", None),
            ("1d", None),
            ("99999999999999999999h", None),
        ];
        for (text, ms) in cases {
            assert_eq!(duration_ms(text), ms, "{text}");
        }
        assert_eq!(duration_text(5_400_000), "1h30m");
        assert_eq!(duration_text(0), "0s");
    }

    #[test]
    fn sizes_are_compose_s() {
        let cases = [
            ("50g", Some(50 << 30)),
            ("512m", Some(512 << 20)),
            ("1gb", Some(1 << 30)),
            ("1.5G", Some(3 << 29)),
            ("2t", Some(2 << 40)),
            ("1024", Some(1024)),
            ("10 MB", Some(10 << 20)),
            ("50go", None),
            ("g", None),
            ("-1g", None),
            ("9999999999999t", None),
        ];
        for (text, bytes) in cases {
            assert_eq!(size_bytes(text), bytes, "{text}");
        }

        assert_eq!(size_text(50 << 30), "50 GiB");
        assert_eq!(size_text(1000), "1000 bytes");
        assert_eq!(size_text(1060 << 30), "1 TiB");
        let exact = [1060 << 30, 2 << 40, 3 << 29, 1000, (1 << 30) + 1, 0].map(exact_size_text);
        assert_eq!(exact, ["1060 GiB", "2 TiB", "1.5 GiB", "1000 bytes", "1073741825 bytes", "0 bytes"]);
    }

    #[test]
    fn spans_are_times_of_day() {
        assert_eq!(span_minutes("22:00-06:00"), Some((1320, 360)));
        assert_eq!(span_minutes("7:30 - 24:00"), Some((450, 0)));
        for bad in ["22-6", "25:00-06:00", "22:60-06:00", "22:00", "24:01-01:00", "-1:00-02:00"] {
            assert_eq!(span_minutes(bad), None, "{bad}");
        }
        assert_eq!(clock_text(365), "06:05");
    }
}
