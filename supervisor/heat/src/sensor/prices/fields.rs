//! Which fields of a list's entries are start, end and price.

use super::shapes::PriceList;
use crate::sensor::error::Flaw;
use crate::sensor::leaves::{Leaf, has_any, leaves, list_names, plain};
use crate::sensor::quantity::Quantity;
use crate::sensor::stamp::is_time;
use serde_json::Value;
use thermidor_model::heat::Diagnosis;

/// The usual keys of a price, the best first.
pub(super) const PLAIN_PRICES: [&str; 5] = ["total", "price", "value", "marketprice", "price_per_kwh"];

/// Dotted paths within an entry.
pub(super) struct EntryFields {
    pub start: String,
    pub end: Option<String>,
    pub price: String,
}

pub(super) fn number(value: &Value) -> Option<f64> {
    value.as_f64().or_else(|| value.as_str()?.trim().replace(',', ".").parse().ok())
}

/// Keeps the candidates that are `wanted`, if there are any.
fn narrow(candidates: &mut Vec<&Leaf<'_>>, wanted: impl Fn(&str) -> bool) {
    if candidates.iter().any(|leaf| wanted(&plain(&leaf.path()))) {
        candidates.retain(|leaf| wanted(&plain(&leaf.path())));
    }
}

fn is_end(name: &str) -> bool {
    has_any(name, "end till until") || name.ends_with("to")
}

impl EntryFields {
    /// Finds the fields in a list's first entry. `named` is the price's field, unless it is empty.
    pub fn of(list: &PriceList<'_>, named: &[String]) -> Result<Self, Flaw> {
        let first = leaves(&list.entries[0]);
        let (times, others): (Vec<&Leaf<'_>>, Vec<&Leaf<'_>>) =
            first.iter().partition(|leaf| is_time(leaf.value));

        let mut starts = times.clone();
        narrow(&mut starts, |name| !is_end(name) && !has_any(name, "creat updat publi"));
        narrow(&mut starts, |name| has_any(name, "start from begin"));
        narrow(&mut starts, |name| name.contains("utc"));
        let start = starts.first().ok_or_else(|| Flaw::Garbage("a price has no valid start".into()))?.path();

        let mut ends = times;
        ends.retain(|leaf| {
            leaf.path() != start && (list.entries[0].is_array() || is_end(&plain(&leaf.path())))
        });
        narrow(&mut ends, |name| name.contains("utc"));

        let price = match named {
            [] => price(list, others)?,
            _ if others.iter().any(|leaf| leaf.steps == named) => named.join("."),
            _ => {
                let named = named.join(".");
                let has = list_names(others.iter().map(|leaf| leaf.path()));
                return Err(Flaw::Absent(format!("its entries have no `{named}`, but {has}").into()));
            }
        };
        Ok(Self { start, end: ends.first().map(|leaf| leaf.path()), price })
    }
}

/// Returns a doubt if `entry` also has a price with tax or fees. A home may add those itself, so the price that was
/// `taken` stays.
pub(in crate::sensor) fn tax_doubt(
    entry: &Value,
    taken: &str,
    path_of: impl Fn(&str) -> String,
) -> Option<Diagnosis> {
    let fullness = |path: &str| {
        let name = plain(path);
        (
            has_any(&name, "invoice allin total"),
            has_any(&name, "incl incvat inctax withtax withvat gross brutto"),
        )
    };

    let mut fuller = leaves(entry);
    fuller.retain(|leaf| number(leaf.value).is_some() && fullness(&leaf.path()) > fullness(taken));
    fuller.sort_by_key(|leaf| std::cmp::Reverse(fullness(&leaf.path())));

    let best = fuller.first()?;
    let others = list_names(fuller.iter().map(|leaf| path_of(&leaf.path())));
    Some(Diagnosis::new(
        format!("the price may lack tax or fees, since the message also has {others}"),
        format!("choose one, as in `path: {}`, or give them with `add:`", path_of(&best.path())),
    ))
}

fn price(list: &PriceList<'_>, mut candidates: Vec<&Leaf<'_>>) -> Result<String, Flaw> {
    candidates.retain(|leaf| leaf.value.is_null() || number(leaf.value).is_some());
    if let Some(key) = PLAIN_PRICES.into_iter().find(|key| candidates.iter().any(|leaf| leaf.path() == *key))
    {
        return Ok(key.to_owned());
    }

    narrow(&mut candidates, |name| {
        has_any(name, "price preis prix prijs pris total value cost rate tarif kwh mwh area")
    });
    // We prefer what a household pays for what it buys, in the currency in which Thermidor counts.
    narrow(&mut candidates, |name| !has_any(name, "exc notax net return feedin sell average level"));
    narrow(&mut candidates, |name| has_any(name, "inc withtax withvat gross allin"));
    narrow(&mut candidates, |name| name.contains("eur"));
    narrow(&mut candidates, |name| name.contains("kwh"));

    match candidates.as_slice() {
        [] => Err(Flaw::Absent("its list has no price".into())),
        [one] => Ok(one.path()),
        several => {
            let paths = several.iter().map(|leaf| list.path_of(&leaf.path()));
            Err(Flaw::ambiguous("it has the prices", Quantity::Price.likeliest_first(paths)))
        }
    }
}
