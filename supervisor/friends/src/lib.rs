//! Friends' homes: pairing, backups, restores and the recovery kit.

#![forbid(unsafe_code)]

pub mod backups;
pub mod friends;
pub mod places;
pub mod recovery_kit;
pub mod restores;
