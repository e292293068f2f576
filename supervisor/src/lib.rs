//! The program `thermidor`. This crate puts the daemon together from the core and the features (`daemon`), and starts
//! the daemon and the processes beside it ([`processes`]).
//!
//! ```no_run
//! use thermidor_cli::process_commands::ProcessCommand;
//! use thermidor_host::paths::Paths;
//! use thermidor_supervisor::processes;
//!
//! # fn guard() -> Result<(), thermidor_api::CommandError> {
//! let paths = Paths { data: "/var/lib/thermidor".into(), run: "/run/thermidor".into() };
//! processes::run(&paths, ProcessCommand::Guard)
//! # }
//! ```
//!
//! Unsafe code is allowed here in one place: the calls that make the allocator return free memory.

#![deny(unsafe_code)]

mod daemon;
pub mod processes;
