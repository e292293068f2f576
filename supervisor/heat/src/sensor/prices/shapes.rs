//! Finds the lists of prices in JSON, and turns each of their shapes into an array of entries.

use crate::sensor::leaves::{KEY_MAX, children, has_any, plain};
use crate::sensor::stamp::is_time;
use serde_json::{Map, Value, json};
use std::borrow::Cow;

const DEPTH_MAX: usize = 12;

/// The most values that are copied from columns into entries, in all lists of a message. A copy takes hundreds of
/// times the memory of its text.
const CELLS_MAX: usize = 50_000;

pub(super) struct PriceList<'a> {
    pub steps: Vec<String>,
    /// The objects and arrays that hold the list, the outermost first.
    pub around: Vec<&'a Value>,
    /// Objects or arrays, each with a time and a price. There is at least one.
    pub entries: Cow<'a, [Value]>,
}

impl PriceList<'_> {
    /// Returns the `path:` that names a field of the list's entries.
    pub fn path_of(&self, field: &str) -> String {
        [self.steps.as_slice(), &[field.to_owned()]].concat().join(".")
    }
}

/// Returns the lists in the last of `chain`, to which `steps` lead.
pub(super) fn lists<'a>(chain: &[&'a Value], steps: &[String]) -> Vec<PriceList<'a>> {
    let mut cell_budget = CELLS_MAX;
    lists_within(chain, steps, &mut cell_budget)
}

pub(in crate::sensor) fn is_list(json: &Value) -> bool {
    let mut cell_budget = CELLS_MAX;
    entries(json, &mut cell_budget).is_some()
}

fn lists_within<'a>(chain: &[&'a Value], steps: &[String], cell_budget: &mut usize) -> Vec<PriceList<'a>> {
    if steps.len() >= DEPTH_MAX {
        return Vec::new();
    }
    let Some(json) = chain.last() else { return Vec::new() };
    if let Some(entries) = entries(json, cell_budget) {
        return vec![PriceList { steps: steps.to_vec(), around: chain.to_vec(), entries }];
    }

    let inner = children(json).into_iter().filter(|(key, value)| {
        (value.is_object() || value.is_array()) && !has_any(&plain(key), "aggregate gas")
    });
    inner
        .flat_map(|(key, value)| {
            lists_within(&[chain, &[value]].concat(), &[steps, &[key]].concat(), cell_budget)
        })
        .collect()
}

fn entries<'a>(json: &'a Value, cell_budget: &mut usize) -> Option<Cow<'a, [Value]>> {
    match json {
        Value::Array(items) => {
            let first = children(items.first()?);
            let holds_list = first.iter().any(|(_, value)| is_list(value));
            let has_start = first.iter().any(|(key, value)| key == "start" || is_time(value));
            (has_start && !holds_list).then_some(Cow::Borrowed(items))
        }
        Value::Object(fields) => {
            by_time(fields).or_else(|| side_by_side(fields, cell_budget)).map(Cow::Owned)
        }
        _ => None,
    }
}

/// Reads the shape `{ "2027-01-01T00:00": 0.3 }`.
fn by_time(fields: &Map<String, Value>) -> Option<Vec<Value>> {
    let entry = |(time, value): (&String, &Value)| {
        let mut entry = if value.is_object() { value.clone() } else { json!({ "amount": value }) };
        entry["time"] = json!(time);
        (is_time(&entry["time"]) && !value.is_array()).then_some(entry)
    };
    let entries: Vec<Value> = fields.iter().filter_map(entry).collect();
    // The other keys may say the unit.
    (!entries.is_empty() && 2 * entries.len() >= fields.len()).then_some(entries)
}

/// Reads the shape `{ "time": [...], "price": [...] }`.
fn side_by_side(fields: &Map<String, Value>, cell_budget: &mut usize) -> Option<Vec<Value>> {
    let columns = fields.iter().filter_map(|(key, value)| Some((key, value.as_array()?)));
    let (_, times) = columns.clone().find(|(_, column)| column.first().is_some_and(is_time))?;
    let columns: Vec<_> =
        columns.filter(|(key, column)| column.len() == times.len() && key.len() <= KEY_MAX).collect();
    *cell_budget = cell_budget.checked_sub(columns.len() * times.len())?;

    let entry =
        |at: usize| columns.iter().map(|(key, column)| ((*key).clone(), column[at].clone())).collect();
    (columns.len() > 1).then(|| (0..times.len()).map(|at| Value::Object(entry(at))).collect())
}
