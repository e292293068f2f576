//! The `thermidor` binary: the daemon and the processes beside it, and the command line.

#![forbid(unsafe_code)]

// First, because only later modules see its macros.
#[macro_use]
mod standard_streams;

mod advice;
pub mod api;
mod app_data;
pub mod cli;
mod context_files;
pub mod daemon;
pub mod element;
pub mod filler;
mod filler_floors;
pub(crate) mod format;
pub mod guard;
mod kit_connection;
pub mod mail_notifications;
mod membership;
pub mod mqtt;
pub mod paths;
pub mod priority;
pub mod processes;
pub mod program;
pub mod replaced_program;
pub mod sensor;
mod systemd;
#[cfg(test)]
mod testing;
mod ticks;
mod upgrade;

