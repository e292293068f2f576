//! Sensors, plugs, filler, the thermostat and Home Assistant.

#![forbid(unsafe_code)]

pub mod air_mail;
pub mod element;
pub mod energy;
pub mod filler;
pub mod heater_watch;
pub mod history;
pub mod home_assistant;
pub mod mode;
pub mod mqtt;
pub mod sensor;
pub mod shared;
pub mod target;
pub mod thermostat;
