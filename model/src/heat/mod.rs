//! Heat: how much a radiator wants, and how rooms and tanks react.

mod decision;
mod prices;

pub use decision::{Activity, Air, ByClass, Decision, ElementFault, HeatReport, Inputs, Mode, ModeOverride};
pub use prices::{PriceSlot, Prices};
