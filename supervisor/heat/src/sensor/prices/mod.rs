//! Lists of prices, recognised by their shape.

pub(super) mod currency;
mod fields;
mod shapes;
#[cfg(test)]
mod tests;
mod units;

use super::doubts::ReadingDoubts;
use super::error::Flaw;
use super::leaves::{has_any, leaves, listed, plain};
use super::payload::SaidValue;
use super::quantity::{Conversion, Quantity, SensorValue};
use super::stamp::time_ms;
use fields::EntryFields;
pub(super) use fields::tax_doubt;
use jiff::tz::TimeZone;
use serde_json::Value;
use shapes::PriceList;
pub(super) use shapes::is_list;
use std::collections::BTreeMap;
use thermidor_host::time_zone;
use thermidor_model::heat::Diagnosis;
use thermidor_model::heat::PriceSlot;
use thermidor_model::name::UnixMs;
use thermidor_model::spec::units::SURCHARGE_HINT;
pub(super) use units::{of_key as unit_of_key, stated_in as unit_stated_in};

/// The longest that a price without an end lasts.
const HOUR_MS: u64 = 3_600_000;

/// A list with a lower mean is more likely that of an exchange than that of a household, euros a kWh.
const RETAIL_MEAN_MIN: f64 = 0.15;

/// More lists than this are not joined.
const LISTS_MAX: usize = 16;

/// So many entries may repeat a start with another price: local times do in the night when summer time ends.
const REPEATS_MAX: usize = 4;

/// The end, if there is one, and the price, by the start.
type DatedPrices = BTreeMap<UnixMs, (Option<UnixMs>, f64)>;

/// The prices in the last of `chain` in the order of time, and where they were found; `None`: it has no list. `chain`
/// begins with the whole message, and `steps` lead along it. `field` names the price in each entry, unless it is empty.
pub(super) fn slots(
    (chain, steps): (&[&Value], &[String]),
    field: &[String],
    declared: &[Conversion],
) -> Result<Option<SaidValue>, Flaw> {
    let lists = shapes::lists(chain, steps);
    let ambiguous = || {
        let names = lists.iter().map(|list| list.steps.join("."));
        Flaw::ambiguous("it has the lists", Quantity::Price.likeliest_first(names))
    };
    if lists.len() > LISTS_MAX {
        return Err(ambiguous());
    }
    let mut all = DatedPrices::new();
    let mut places = Vec::new();
    // Lists that agree are one: today and tomorrow, and both together.
    for list in &lists {
        let (prices, place) = read(list, field, declared)?;
        for (from_ms, (end_ms, price)) in prices {
            if all.insert(from_ms, (end_ms, price)).is_some_and(|(_, other)| (other - price).abs() > 1e-9) {
                return Err(ambiguous());
            }
        }
        places.push(place);
    }
    let mut slots: Vec<PriceSlot> = Vec::new();
    let nexts = all.keys().skip(1).copied().map(Some).chain([None]);
    for ((&from_ms, &(end_ms, price)), next_ms) in all.iter().zip(nexts) {
        let length_ms = match (next_ms, slots.last()) {
            (None, Some(before)) => before.until_ms - before.from_ms,
            _ => HOUR_MS,
        };
        let until_ms = end_ms.unwrap_or(from_ms.saturating_add(length_ms)).min(next_ms.unwrap_or(u64::MAX));
        if from_ms < until_ms {
            slots.push(PriceSlot { from_ms, until_ms, price });
        }
    }
    let place = listed(places);
    let mut doubts = ReadingDoubts::default();
    if let Some(list) = lists.first() {
        let fields = EntryFields::of(list, field)?;
        if field.is_empty() && declared.is_empty() {
            doubts.tax = tax_doubt(&list.entries[0], &fields.price, |name| list.path_of(name));
        }
        let unit = units::of(list, &fields, !declared.is_empty())?;
        if doubts.tax.is_none() && is_wholesale(&fields.price, unit.as_deref()) {
            doubts.tax = Some(Diagnosis::new("these are wholesale prices", SURCHARGE_HINT));
        }
        if doubts.tax.is_none() && is_too_cheap(&slots) {
            doubts.tax = Some(Diagnosis::new(
                "these prices are so low that they seem to lack fees and tax",
                SURCHARGE_HINT,
            ));
        }
    }
    match (lists.is_empty(), slots.is_empty()) {
        (true, _) => Ok(None),
        (_, true) => Err(Flaw::Absent("its list has no price".into())),
        _ => Ok(Some(SaidValue { value: SensorValue::Slots(slots), age: None, place, doubts })),
    }
}

/// A single price says nothing: it may be that of a cheap hour.
fn is_too_cheap(slots: &[PriceSlot]) -> bool {
    let sum: f64 = slots.iter().map(|slot| slot.price).sum();
    slots.len() > 1 && sum < RETAIL_MEAN_MIN * slots.len() as f64
}

/// Only exchanges count in MWh.
fn is_wholesale(field: &str, unit: Option<&str>) -> bool {
    has_any(&plain(field), "marketprice spot dayahead wholesale")
        || unit.is_some_and(|it| plain(it).contains("mwh"))
}

fn read(
    list: &PriceList<'_>,
    field: &[String],
    declared: &[Conversion],
) -> Result<(DatedPrices, String), Flaw> {
    let fields = EntryFields::of(list, field)?;
    let unit = units::of(list, &fields, !declared.is_empty())?;
    let zone = if fields.start.to_lowercase().contains("utc") { TimeZone::UTC } else { time_zone::get() };
    let mut prices = DatedPrices::new();
    let mut repeats = 0;
    for entry in list.entries.iter() {
        let entry = leaves(entry);
        let value = |path: &str| entry.iter().find(|leaf| leaf.path() == path).map(|leaf| leaf.value);
        let time = |path: &str| time_ms(value(path)?, &zone).map(on_the_minute);
        let from_ms =
            time(&fields.start).ok_or_else(|| Flaw::Garbage("a price has no valid start".into()))?;
        // Hours whose price is not known yet are null.
        let Some(price) = value(&fields.price).and_then(fields::number) else { continue };
        let price = Quantity::Price.convert(price, unit.as_deref(), declared)?;
        let (_, first) = prices.entry(from_ms).or_insert((fields.end.as_deref().and_then(time), price));
        repeats += usize::from(*first != price);
    }
    if repeats > REPEATS_MAX.min(prices.len() / 2) {
        return Err(Flaw::Garbage(Diagnosis::new(
            "it has several prices for the same time",
            "ask for one area or tariff only",
        )));
    }
    Ok((prices, list.path_of(&fields.price)))
}

/// Some slots begin a second late, or end a millisecond early.
fn on_the_minute(at_ms: UnixMs) -> UnixMs {
    let minute_ms = at_ms.saturating_add(1000) / 60_000 * 60_000;
    if minute_ms.abs_diff(at_ms) <= 1000 { minute_ms } else { at_ms }
}
