//! Switches this machine to a staged program, together with the other members. `staging` starts the `switcher`, which
//! does what `plan` decides. `DESIGN.md` has the protocol.

mod boot_unit;
pub mod dpkg;
mod home;
mod peers;
mod plan;
pub mod programs;
pub mod record;
mod rehearsal;
mod rolling_installer;
pub mod staging;
pub mod switcher;
