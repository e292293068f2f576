//! The `thermidor` binary: the daemon and the processes beside it, and the command line.

#![forbid(unsafe_code)]

// First, because only later modules see its macros.
#[macro_use]
mod standard_streams;

mod advice;
pub mod api;
mod app_data;
pub mod cli;
mod clock;
mod context_files;
pub mod daemon;
pub mod element;
pub mod filler;
pub(crate) mod format;
pub mod guard;
pub mod mail_notifications;
mod membership;
pub mod mqtt;
pub mod paths;
pub mod priority;
pub mod program;
pub mod replaced_program;
pub mod sensor;
mod systemd;
#[cfg(test)]
mod testing;
mod upgrade;
