//! Makes a radiator give the heat that is wanted. This crate reads what the regulator needs, and carries out what the
//! regulator decides.
//!
//! The [`thermostat`] is the control loop: it reads each [`sensor`], and sets the [`filler`] and the [`element`].
//! [`heater_watch`] switches off the heater of a silent radiator. [`energy`] and [`history`] keep the records, and
//! [`home_assistant`] shows the home in Home Assistant over [`mqtt`].
//!
//! ```no_run
//! use thermidor_heat::shared::SharedHeat;
//! use thermidor_heat::thermostat::{Thermostat, ThermostatStop};
//! use thermidor_worker::Workers;
//!
//! # async fn daemon(
//! #     node: thermidor_raft::Node,
//! #     declaration: thermidor_radiator::sealed_declaration::SealedDeclaration,
//! #     engine: thermidor_services::docker::Engine,
//! #     paths: thermidor_host::paths::Paths,
//! #     observed: thermidor_radiator::observed::SharedObserved,
//! # ) {
//! let workers = Workers::default();
//! let stop = ThermostatStop::default();
//! workers.spawn(Thermostat::new(node, declaration, engine, &paths, observed, SharedHeat::default(), &stop));
//!
//! // The heat must end before the workers do, because an aborted thermostat does not wait for its plug.
//! stop.end_heat().await;
//! workers.shutdown().await;
//! # }
//! ```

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
