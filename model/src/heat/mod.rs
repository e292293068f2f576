//! Heat: how much a radiator wants, and how rooms and tanks react.

mod cadence;
mod controller;
mod decision;
mod disinfection;
mod element;
mod estimator;
mod heater_watch;
mod hot_water;
mod limits;
mod loose_probe;
mod open_window;
mod outlook;
mod plausibility;
mod preheating;
mod prices;
pub mod reference;
mod regulator;
pub mod simulation;
mod store;
mod surplus;
mod targets;
mod tariff;

pub use controller::{Controller, Sample};
pub use decision::{Activity, Air, ByClass, Decision, ElementFault, HeatReport, Inputs, Mode, ModeOverride};
pub use estimator::{LearnedRoom, RoomEstimator};
pub use heater_watch::{HeaterDuties, HeaterMessage, HeaterNews, HeaterNotice, HeaterWatch};
pub use plausibility::SensorDoubts;
pub use preheating::RampLessons;
pub use prices::{PriceSlot, Prices};
pub use regulator::{Memory, Regulator};
pub use surplus::{SurplusTurn, surplus_share};
pub use targets::{FROST_C, target_in_mode};

#[cfg(test)]
mod tests;
