//! Installs a package on this machine, and puts the previous one back if the new one does not become healthy.
//! `cli/upgrade.rs` takes the members in turn, and `daemon/upgrade.rs` answers for each of them.

pub mod boot_unit;
pub mod dpkg;
pub mod health;
pub mod installer;
pub mod record;
