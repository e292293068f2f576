//! The unit of a list of prices, from the message or from its publisher's documentation. The size of a number is no
//! evidence.

use super::fields::{EntryFields, PLAIN_PRICES};
use super::shapes::PriceList;
use crate::sensor::error::Flaw;
use crate::sensor::leaves::{children, has_any, leaves, plain};
use crate::sensor::quantity::{Quantity, unit};
use serde_json::Value;
use thermidor_model::heat::Diagnosis;

const KWH: &str = "EUR/kWh";
const CENTS: &str = "ct/kWh";
const MWH: &str = "EUR/MWh";

/// Keys that only one publisher has together, in an entry or around the list.
const PUBLISHERS: [(&[&str], &str); 13] = [
    // Nord Pool, Energi Data Service, SMARD, Elering, ESIOS
    (&["deliveryStart", "entryPerArea"], MWH),
    (&["PriceArea", "records"], MWH),
    (&["meta_data", "series"], MWH),
    (&["success", "ee", "timestamp"], MWH),
    (&["indicator", "geo_id"], MWH),
    // Octopus, ComEd, Amber
    (&["valid_from", "value_inc_vat"], CENTS),
    (&["millisUTC"], CENTS),
    (&["channelType", "perKwh"], CENTS),
    // Octopus in Home Assistant, spot-hinta.fi, EnergyZero twice, easyEnergy
    (&["is_capped", "value_inc_vat"], KWH),
    (&["Rank", "PriceWithTax"], KWH),
    (&["readingDate"], KWH),
    (&["all_in_with_vat"], KWH),
    (&["TariffUsage"], KWH),
];

/// An entry with one of these starts and a plain price has the format of evcc or Tibber.
const PLAIN_STARTS: [&str; 4] = ["start", "startsAt", "start_time", "start_timestamp"];

/// Returns the unit of a list's prices, or `None` if it is unknown and the declared factor stands for it.
pub(super) fn of(
    list: &PriceList<'_>,
    fields: &EntryFields,
    has_factor: bool,
) -> Result<Option<String>, Flaw> {
    let first = &list.entries[0];
    let price = leaves(first).into_iter().find(|leaf| leaf.path() == fields.price);
    let in_entry =
        price.iter().flat_map(|leaf| leaf.around.iter().rev()).find_map(|object| stated_in(object));
    let stated = in_entry.or_else(|| of_key(&fields.price).map(String::from));
    let stated = stated.or_else(|| list.around.iter().rev().find_map(|object| stated_in(object)));

    match stated.or_else(|| of_publisher(list, fields).map(String::from)) {
        None if !has_factor => Err(Flaw::Garbage(Diagnosis::new(
            "it does not say the unit of its prices",
            "add `factor: 1` for euros a kWh, 0.01 for cents, or 0.001 for euros a MWh",
        ))),
        unit => Ok(unit),
    }
}

pub(in crate::sensor) fn stated_in(object: &Value) -> Option<String> {
    if object["price_in_cents"] == true && object["unit"] != "MWh" {
        return Some(CENTS.to_owned());
    }

    let named = children(object).into_iter().filter(|(key, _)| has_any(&plain(key), "unit uom"));
    let texts: Vec<&str> =
        named.filter_map(|(_, value)| value.as_str().or(value["price"].as_str())).collect();
    let whole = texts.iter().find(|text| unit(text).is_some_and(|(of, _)| of == Some(Quantity::Price)));
    // Currency and amount may stand apart.
    let amount = texts.iter().find(|text| ["kwh", "mwh"].contains(&plain(text).as_str()));
    let apart = amount.map(|amount| format!("{}/{amount}", object["currency"].as_str().unwrap_or_default()));
    whole.map(|text| (*text).to_owned()).or(apart)
}

/// Returns the unit in a key such as `price_ct_per_kwh` or `EUR_per_kWh`. `kwh` alone may mean euros or cents.
pub(in crate::sensor) fn of_key(key: &str) -> Option<&'static str> {
    let name = plain(key);
    let has_currency = has_any(&name, "eur chf gbp usd sek nok dkk pln czk");
    if name.contains("mwh") {
        Some(MWH)
    } else if has_any(&name, "cent ctper ctkwh pence") || name.ends_with("pricect") {
        Some(CENTS)
    } else if name.contains("kwh") && (has_currency || name == "priceperkwh") {
        Some(KWH)
    } else {
        None
    }
}

fn of_publisher(list: &PriceList<'_>, fields: &EntryFields) -> Option<&'static str> {
    let first = &list.entries[0];
    let has = |key: &&str| list.around.iter().chain([&first]).any(|object| object.get(*key).is_some());
    let is_area =
        |key: &String| key.len() <= 4 && key.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit());

    match PUBLISHERS.iter().find(|(keys, _)| keys.iter().all(has)) {
        Some((_, unit)) => Some(unit),
        // This is Home Assistant's action for Nord Pool.
        None if has(&"service_response") && has(&"end") && list.steps.last().is_some_and(is_area) => {
            Some(MWH)
        }
        // This is what evcc sends by MQTT.
        None if fields.end.as_deref() == Some("1") && fields.price == "2" && first[0].is_u64() => Some(KWH),
        None => (PLAIN_STARTS.contains(&fields.start.as_str())
            && PLAIN_PRICES.contains(&fields.price.as_str()))
        .then_some(KWH),
    }
}
