//! `thermidor volume` and its subcommands.

pub mod snapshots;
pub mod volume_check;
pub mod volume_commands;
pub mod volume_control;
