//! How much heat a radiator wants, and how rooms and tanks react.
//!
//! [`Regulator`] is one radiator's thermostat. It drives a [`Controller`], learns its room with a [`RoomEstimator`],
//! and keeps a [`Memory`] over restarts. [`HouseShare`], [`surplus_share`] and [`HeaterWatch`] let radiators cooperate
//! without a leader, and [`simulation`] has models of rooms and tanks.
//!
//! ```no_run
//! use thermidor_regulator::{Memory, Regulator};
//!
//! # fn run(spec: &thermidor_model::spec::RadiatorSpec, inputs: &thermidor_model::heat::Inputs<'_>) {
//! let mut regulator = Regulator::new(spec, Memory::default());
//! let decision = regulator.step(inputs);
//! println!("computer: {} W, element on: {}", decision.computer_w, decision.element_on);
//! # }
//! ```

#![forbid(unsafe_code)]

mod balance;
mod cold_room;
mod controller;
mod disinfection;
mod element;
mod estimator;
mod glitch;
mod heater_watch;
mod hot_water;
mod house_limit;
mod last_trusted;
mod limits;
mod open_window;
mod outlook;
mod plausibility;
mod preheating;
mod reckoning;
mod regulator;
pub mod simulation;
mod store;
mod surplus;
mod targets;
mod tariff;

pub use balance::HeatBalance;
pub use controller::{Controller, Sample};
pub use element::LastSwitch;
pub use estimator::{LearnedRoom, RoomEstimator};
pub use heater_watch::{HeaterDuties, HeaterMessage, HeaterNews, HeaterNotice, HeaterWatch};
pub use house_limit::{Draw, DrawRound, HouseShare};
pub use last_trusted::LastTrusted;
pub use plausibility::SensorDoubts;
pub use preheating::RampLessons;
pub use regulator::{Memory, Regulator};
pub use surplus::{SurplusTurn, surplus_share};
pub use targets::{FROST_C, boosted_c, target_in_mode};

#[cfg(test)]
mod tests;
