//! Lists of prices, recognised by their shape.

pub(super) mod currency;
mod fields;
mod shapes;
#[cfg(test)]
mod tests;
mod units;

use super::doubts::ReadingDoubts;
use super::error::Flaw;
use super::leaves::{has_any, leaves, list_names, plain};
use super::payload::ParsedValue;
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

/// A list with a lower mean, in euros a kWh, more likely comes from an exchange than from a household's tariff.
const RETAIL_MEAN_MIN: f64 = 0.15;

/// More lists than this are not joined.
const LISTS_MAX: usize = 16;

/// This many entries may repeat a start with another price, as local times do when summer time ends.
const REPEATS_MAX: usize = 4;

/// The end, if there is one, and the price, by the start.
type DatedPrices = BTreeMap<UnixMs, (Option<UnixMs>, f64)>;

/// Returns the prices in the last of `chain` in the order of time, or `None` if it has no list. `chain` begins with
/// the whole message, and `steps` lead along it. `field` names the price in each entry, unless it is empty.
pub(super) fn slots(
    (chain, steps): (&[&Value], &[String]),
    field: &[String],
    declared: &[Conversion],
) -> Result<Option<ParsedValue>, Flaw> {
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
    // Lists that agree are joined, such as those of today, of tomorrow, and of both days.
    for list in &lists {
        let (prices, place) = read(list, field, declared)?;
        for (from_ms, (end_ms, price)) in prices {
            if all.insert(from_ms, (end_ms, price)).is_some_and(|(_, other)| (other - price).abs() > 1e-9) {
                return Err(ambiguous());
            }
        }
        places.push(place);
    }

    let Some(list) = lists.first() else { return Ok(None) };
    let slots = to_slots(&all);
    let tax = list_tax_doubt(list, field, declared, &slots)?;
    if slots.is_empty() {
        return Err(Flaw::Absent("its list has no price".into()));
    }
    let doubts = ReadingDoubts { tax, ..ReadingDoubts::default() };
    Ok(Some(ParsedValue { value: SensorValue::Slots(slots), age: None, place: list_names(places), doubts }))
}

/// Gives each price an end, which is never later than the next price's start.
fn to_slots(all: &DatedPrices) -> Vec<PriceSlot> {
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
    slots
}

/// Returns why a list's prices seem to lack tax or fees, if they do.
fn list_tax_doubt(
    list: &PriceList<'_>,
    field: &[String],
    declared: &[Conversion],
    slots: &[PriceSlot],
) -> Result<Option<Diagnosis>, Flaw> {
    let fields = EntryFields::of(list, field)?;
    let mut doubt = None;
    if field.is_empty() && declared.is_empty() {
        doubt = tax_doubt(&list.entries[0], &fields.price, |name| list.path_of(name));
    }

    let unit = units::of(list, &fields, !declared.is_empty())?;
    if doubt.is_none() && is_wholesale(&fields.price, unit.as_deref()) {
        doubt = Some(Diagnosis::new("these are wholesale prices", SURCHARGE_HINT));
    }
    if doubt.is_none() && is_too_cheap(slots) {
        doubt = Some(Diagnosis::new(
            "these prices are so low that they seem to lack fees and tax",
            SURCHARGE_HINT,
        ));
    }
    Ok(doubt)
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
