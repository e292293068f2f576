//! The program `thermidor`: it puts the daemon together from the core and the features, and starts the processes beside it.

#![forbid(unsafe_code)]

mod daemon;
pub mod processes;
