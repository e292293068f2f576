//! What runs beside the daemon: the guard, the switcher, and systemd's part.

#![forbid(unsafe_code)]

pub mod filler_floors;
pub mod guard;
pub mod membership;
pub mod replaced_program;
pub mod systemd;
pub mod upgrade;
