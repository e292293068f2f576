//! Lists of prices as evcc, Tibber and aWATTar publish them.

use super::error::Flaw;
use super::quantity::{Conversion, Quantity};
use super::stamp::time_ms;
use jiff::tz::TimeZone;
use serde_json::Value;
use thermidor_model::heat::PriceSlot;

const START_KEYS: [&str; 4] = ["start", "startsAt", "start_time", "start_timestamp"];
const END_KEYS: [&str; 3] = ["end", "end_time", "end_timestamp"];
const PRICE_KEYS: [&str; 5] = ["total", "price", "value", "marketprice", "price_per_kwh"];

/// The longest that a price without an end lasts.
const HOUR_MS: u64 = 3_600_000;

fn field<'a>(entry: &'a Value, keys: &[&str]) -> Option<&'a Value> {
    keys.iter().find_map(|key| entry.get(*key))
}

/// The entries of the one list in this JSON, in the order of time; `None`: it has no list. `unit` is that of entries
/// that say none.
pub(super) fn slots(
    json: &Value,
    unit: Option<&str>,
    declared: &[Conversion],
) -> Result<Option<Vec<PriceSlot>>, Flaw> {
    let mut found = Vec::new();
    lists(json, "", &mut found);
    let entries = match found.as_slice() {
        [] => return Ok(None),
        [(_, entries)] => entries,
        [(one, _), (other, _), ..] => {
            return Err(Flaw::Garbage(format!(
                "it has the lists `{one}` and `{other}`: choose one with `path`"
            )));
        }
    };
    let zone = TimeZone::system();
    let mut read = Vec::new();
    for entry in entries {
        let time = |keys: &[&str]| time_ms(field(entry, keys)?, &zone);
        let from_ms = time(&START_KEYS).ok_or_else(|| Flaw::Garbage("a price has no valid start".into()))?;
        // Hours whose price is not known yet are null.
        let Some(price) = field(entry, &PRICE_KEYS).and_then(Value::as_f64) else { continue };
        let unit = entry.get("unit").and_then(Value::as_str).or(unit);
        read.push((from_ms, time(&END_KEYS), Quantity::Price.convert(price, unit, declared)?));
    }
    read.sort_by_key(|entry| entry.0);
    read.dedup_by_key(|entry| entry.0);
    let mut slots: Vec<PriceSlot> = Vec::new();
    for (index, &(from_ms, end_ms, price)) in read.iter().enumerate() {
        let next_ms = read.get(index + 1).map(|next| next.0);
        let length_ms = match (next_ms, slots.last()) {
            (None, Some(before)) => before.until_ms - before.from_ms,
            _ => HOUR_MS,
        };
        let until_ms = end_ms.unwrap_or(from_ms.saturating_add(length_ms)).min(next_ms.unwrap_or(u64::MAX));
        if from_ms < until_ms {
            slots.push(PriceSlot { from_ms, until_ms, price });
        }
    }
    if slots.is_empty() { Err(Flaw::Absent("its list has no price".into())) } else { Ok(Some(slots)) }
}

/// Collects the lists of entries that have a start, each with its key. `today` and `tomorrow` are one list.
fn lists<'a>(json: &'a Value, key: &'a str, found: &mut Vec<(&'a str, Vec<&'a Value>)>) {
    match json {
        Value::Array(items) if items.first().is_some_and(|first| field(first, &START_KEYS).is_some()) => {
            found.push((key, items.iter().collect()));
        }
        Value::Array(items) => {
            for item in items {
                lists(item, key, found);
            }
        }
        Value::Object(fields) => {
            let mut days = Vec::new();
            for (key, value) in fields {
                let is_day = key.ends_with("today") || key.ends_with("tomorrow");
                lists(value, key, if is_day { &mut days } else { &mut *found });
            }
            if !days.is_empty() {
                found.push(("today", days.into_iter().flat_map(|(_, entries)| entries).collect()));
            }
        }
        _ => {}
    }
}
