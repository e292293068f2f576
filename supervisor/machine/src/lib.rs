//! What runs beside the daemon: the guard, the installer, and systemd's part.
//!
//! Unsafe code is allowed here in one place: the guard unmaps the program's relocations.

#![deny(unsafe_code)]

pub mod filler_floors;
pub mod guard;
pub mod membership;
pub mod replaced_program;
pub mod systemd;
pub mod upgrade;
