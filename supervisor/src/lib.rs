//! The program `thermidor`: it puts the daemon together from the core and the features, and starts the processes beside it.
//!
//! Unsafe code is allowed here in one place: the calls that make the allocator return free memory.

#![deny(unsafe_code)]

mod daemon;
pub mod processes;
