//! What the regulator gets and decides, as reports and the state have it.

mod decision;
mod diagnosis;
mod fault;
mod omissions;
mod prices;

pub use decision::{Activity, Air, ByClass, Decision, ElementFault, HeatReport, Inputs, Mode, ModeOverride};
pub use diagnosis::Diagnosis;
pub use fault::{Disbelief, Doubt, HeatFault};
pub use omissions::{InheritedHeating, Omission};
pub use prices::{PriceSlot, Prices};
