//! The core of a radiator: what runs on it, what the home wants of it, and the steps between the two. It also leads the
//! home when it is elected. Heat, mail and friends build on it, and it imports none of them.

#![forbid(unsafe_code)]

pub mod apps;
pub mod command_errors;
pub mod command_support;
pub mod container_specs;
pub mod containers;
pub mod executor;
mod failures;
pub mod guard_client;
pub mod health;
pub mod home_keys;
pub mod images;
pub mod ingress;
mod kept_sources;
pub mod late_sealing;
pub mod leader;
pub mod lease_page;
pub mod member_call;
pub mod networks;
pub mod notify;
pub mod observed;
pub mod pauses;
mod placement_changes;
pub mod reconciler;
pub mod reporter;
pub mod sealed_declaration;
pub mod service_logs;
mod shared_listing;
mod start_queue;
pub mod thermostat_dial;
pub mod usage;
pub mod user_commands;
pub mod volumes;

pub use thermostat_dial::Measured;
