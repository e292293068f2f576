//! Whether power is cheap or dear now, compared with the hours to come.

use thermidor_model::heat::Inputs;
use thermidor_model::spec::DAY_MINUTES;

/// A smaller difference does not pay for the loss of stored heat, as a share of the price.
const DIFFERENCE_MIN: f64 = 0.1;
/// The hours to come are looked at again after this time, or when the price changes.
const REFRESH_INTERVAL_S: f64 = 1800.0;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum PriceLevel {
    Cheap,
    #[default]
    Usual,
    Dear,
}

#[derive(Debug, Clone, Default)]
pub(super) struct PriceComparison {
    price: Option<f64>,
    age_s: f64,
    level: PriceLevel,
}

impl PriceComparison {
    /// Returns the level of the present price. `hours` is how long stored heat lasts.
    pub fn level(&mut self, inputs: &Inputs<'_>, hours: u16) -> PriceLevel {
        let price = inputs.prices.at(inputs.unix_ms, inputs.minute_of_day);
        self.age_s += inputs.seconds;
        if price != self.price || self.age_s >= REFRESH_INTERVAL_S {
            let level = price.map_or(PriceLevel::Usual, |price| compare(price, inputs, hours));
            *self = Self { price, age_s: 0.0, level };
        }
        self.level
    }
}

fn compare(price: f64, inputs: &Inputs<'_>, hours: u16) -> PriceLevel {
    let later = |quarter: u16| {
        let minute = (inputs.minute_of_day + quarter * 15) % DAY_MINUTES;
        inputs.prices.at(inputs.unix_ms.saturating_add(u64::from(quarter) * 900_000), minute)
    };
    let quarters = 4 * hours;
    let mean =
        (1..=quarters).map(|quarter| later(quarter).unwrap_or(price)).sum::<f64>() / f64::from(quarters);

    let margin = DIFFERENCE_MIN * mean.abs();
    if price < mean - margin {
        PriceLevel::Cheap
    } else if price > mean + margin {
        PriceLevel::Dear
    } else {
        PriceLevel::Usual
    }
}
