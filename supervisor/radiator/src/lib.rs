//! The core of a radiator's daemon. It observes what runs on this radiator, compares that with what the home wants,
//! and carries out the steps between the two. It also leads the home when it is elected. Heat, mail and friends build
//! on this crate, and it imports none of them.
//!
//! - [`observed`] holds what is known about this radiator. The daemon's workers share it.
//! - [`containers`] and [`volumes`] manage the containers and the volume processes.
//! - [`reconciler`] gives each service its next step, and [`executor`] carries the step out.
//! - [`reporter`] sends the observed state to the [`leader`], which decides what runs where.
//! - [`member_call`] defines the calls between members, and [`notify`] sends notifications to the household.
//!
//! One round of the reconciler, which the daemon repeats for as long as it runs:
//!
//! ```no_run
//! use thermidor_radiator::containers::Containers;
//! use thermidor_radiator::reconciler::Reconciler;
//! use thermidor_radiator::volumes::Volumes;
//! use thermidor_worker::Worker;
//!
//! # async fn example(containers: Containers, volumes: Volumes) -> anyhow::Result<()> {
//! let mut reconciler = Reconciler::new(containers, volumes);
//! reconciler.start().await;
//! reconciler.work().await?;
//! # Ok(())
//! # }
//! ```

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
