//! The times that devices write into their JSON.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use serde_json::Value;
use std::time::Duration;
use thermidor_model::name::UnixMs;

/// The keys of the time stamps of zigbee2mqtt, Home Assistant (two keys) and Tasmota.
const STAMP_KEYS: [&str; 4] = ["last_seen", "last_reported", "last_updated", "Time"];

/// A time before 2020 comes from a device whose clock was never set.
pub(crate) const CLOCK_IS_SET_MS: UnixMs = 1_577_836_800_000;

/// Parses a date, or seconds or milliseconds since 1970. A date without an offset is taken to be in `zone`.
pub(super) fn time_ms(stamp: &Value, zone: &TimeZone) -> Option<UnixMs> {
    let number = stamp.as_f64().or_else(|| stamp.as_str()?.parse().ok());
    let ms = match number {
        None => {
            let text = stamp.as_str()?;
            let in_zone =
                || Some(text.parse::<DateTime>().ok()?.to_zoned_datetime(zone.clone()).ok()?.timestamp());
            u64::try_from(text.parse::<Timestamp>().ok().or_else(in_zone)?.as_millisecond()).ok()?
        }
        Some(number) => (if number < 1e11 { number * 1000.0 } else { number }) as u64,
    };
    (ms >= CLOCK_IS_SET_MS).then_some(ms)
}

/// Whether a stamp is a moment, and not only a day.
pub(super) fn is_time(stamp: &Value) -> bool {
    let is_day = stamp.as_str().is_some_and(|text| text.contains('-') && !text.contains(':'));
    !is_day && time_ms(stamp, &TimeZone::UTC).is_some()
}

/// Returns how old an object is at least, by its stamp. A stamp without a zone may be in the westernmost one,
/// because devices are rarely set to their own zone.
pub(super) fn age(object: &Value, now_ms: UnixMs) -> Option<Duration> {
    let westernmost = TimeZone::fixed(jiff::tz::offset(-12));
    let stamp_ms = STAMP_KEYS.iter().find_map(|key| time_ms(object.get(*key)?, &westernmost))?;
    Some(Duration::from_millis(now_ms.saturating_sub(stamp_ms)))
}
