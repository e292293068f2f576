//! Backups and restores in the daemon: decides which radiator makes which, and when, and records the results in the
//! home's state. The protocols, the vault and restic are in the crate `thermidor_backup`.
//!
//! - [`backups`] schedules and makes backups, verifies them, and tests restores.
//! - [`restores`] finds the right snapshot and brings its files back, stage by stage.
//! - [`kit_rotation`] brings a new recovery kit to all friends and places.
//!
//! ```no_run
//! use thermidor_backups::backups::{self, Backups};
//! use thermidor_backups::kit_rotation::KitRotator;
//! use thermidor_backups::restores::{self, Restores};
//! use thermidor_worker::Workers;
//!
//! # fn start(backups: Backups, restores: Restores) {
//! let workers = Workers::default();
//! workers.spawn(KitRotator::new(backups.node.clone(), backups.paths.clone(), backups.queue.clone()));
//! backups::spawn_workers(&workers, backups, restores.shared.clone());
//! restores::spawn_workers(&workers, restores);
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod backups;
pub mod kit_rotation;
pub mod restores;
