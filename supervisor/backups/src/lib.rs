//! Backups and restores in the daemon: which radiator makes which, and when.

#![forbid(unsafe_code)]

pub mod backups;
pub mod kit_rotation;
pub mod restores;
