//! Friends' homes: pairing, backups, restores, the recovery kit and the tie-breaker.

#![forbid(unsafe_code)]

pub mod backups;
mod command_errors;
pub mod friends;
pub mod places;
pub mod recovery_kit;
pub mod restores;
pub mod tie_breaker;
