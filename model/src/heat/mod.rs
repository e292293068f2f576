//! The regulator's inputs and decisions, in the form in which reports and the state have them.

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
