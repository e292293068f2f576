//! Encrypted backups on disks and servers, and at friends' homes. DESIGN.md explains how the modules work together.

#![forbid(unsafe_code)]

pub mod generation_claim;
pub mod home_export;
pub mod job;
pub mod pairing;
pub mod place;
pub mod recovery_kit;
pub mod restic;
pub mod restore;
pub mod schedule;
pub mod spread;
pub mod tie_breaker;
pub mod vault;
pub mod vault_connection;
pub mod vault_process;
pub mod volume_files;
mod word_list;
