//! Prices in other currencies than euros.

use crate::sensor::error::Flaw;
use crate::sensor::leaves::has_any;
use crate::sensor::quantity::SensorValue;
use thermidor_model::heat::Diagnosis;

/// The most that a kWh may cost, in euros.
const PRICE_MAX: f64 = 10.0;
/// A kWh seldom costs more euros than this.
const USUAL_MAX: f64 = 1.0;

/// Each currency's name, its marks in a message, and very roughly how many make a euro. No price is converted by it.
const CURRENCIES: [(&str, &str, f64); 8] = [
    ("crowns", "NOK SEK DKK nok_ sek_ dkk_ kr/ öre/ Öre/ øre/ Øre/", 10.0),
    ("crowns", "CZK czk Kč", 25.0),
    ("złoty", "PLN pln zł gr/kWh", 4.0),
    ("lei", "\"RON lei/", 5.0),
    ("forints", "HUF Ft/", 400.0),
    ("francs", "CHF chf Rp/ Rp./", 1.0),
    ("pounds", "GBP gbp £ p/kWh value_inc_vat", 1.0),
    ("dollars", "USD AUD CAD NZD $/ millisUTC channelType", 1.0),
];

/// Refuses prices that are not plausible in their currency, and names that currency unless it is the euro. `place` is
/// where the message has the prices, which decides if it has several currencies.
pub(in crate::sensor) fn checked(
    value: &SensorValue,
    place: &str,
    message: &str,
) -> Result<Option<&'static str>, Flaw> {
    let is_euro = |text: &str| has_any(text, "EUR Eur/ eur_ €");
    let other = |text: &str| CURRENCIES.into_iter().find(|(_, marks, _)| has_any(text, marks));
    let currency = if is_euro(message) { other(place) } else { other(message) };
    let (name, _, per_euro) = currency.unwrap_or(("euros", "", 1.0));

    let prices: Vec<f64> = match value {
        SensorValue::Slots(slots) => slots.iter().map(|slot| slot.price).collect(),
        single => Vec::from_iter(single.number()),
    };
    let is_unusual =
        !is_euro(message) && 2 * prices.iter().filter(|price| **price > USUAL_MAX).count() > prices.len();

    match prices.into_iter().find(|price| price.is_nan() || price.abs() > PRICE_MAX * per_euro) {
        Some(price) => Err(Flaw::Garbage(Diagnosis::new(
            format!("{} {name} for a kWh is not plausible", (price * 1e3).round() / 1e3),
            "add `factor: 0.001` if it is for a MWh, 0.01 if it is in cents, or what its currency is worth in euros",
        ))),
        None => Ok(currency.map(|(name, ..)| name).or(is_unusual.then_some("probably cents or crowns"))),
    }
}
