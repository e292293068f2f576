//! `make bench`: measures groups of figures, stores them in `figures.json` and prints them.

#![forbid(unsafe_code)]

use anyhow::Result;
use clap::{Parser, Subcommand};
use std::ffi::OsString;
use std::process::ExitCode;
use thermidor_bench::{backup, spread_backup, vault, volumes};

/// Measure groups of figures.
#[derive(Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Arguments {
    /// Names of the groups; all if none is given.
    groups: Vec<String>,
    #[command(subcommand)]
    part: Option<Part>,
}

/// The part of this program that runs when a group starts it again.
#[derive(Subcommand)]
#[command(disable_help_subcommand = true)]
enum Part {
    /// The measurement on the lab's machine.
    #[command(hide = true, name = volumes::INSIDE)]
    Inside(volumes::Orders),
    /// A volume process.
    #[command(hide = true, name = volumes::REPLICA)]
    Replica {
        /// Its arguments.
        orders: String,
    },
    /// The server of a disk with slow flushes.
    #[command(hide = true, name = volumes::SLOW_DISK)]
    SlowDisk {
        /// The folder with the disk's file.
        dir: std::path::PathBuf,
    },
    /// A friend's vault.
    #[command(hide = true, name = vault::COMMAND)]
    Vault {
        /// The folder for its data.
        root: std::path::PathBuf,
        /// The address for friends.
        listen: std::net::SocketAddr,
    },
    /// A home that backs up or restores.
    #[command(hide = true, name = backup::home::COMMAND)]
    Home(backup::home::HomeOrders),
    /// A home that spreads a backup or restores it.
    #[command(hide = true, name = spread_backup::home::COMMAND)]
    SpreadHome(spread_backup::home::SpreadOrders),
    /// A volume process's watchdog.
    #[command(hide = true, name = volumes::WATCHDOG)]
    Watchdog {
        /// Its arguments.
        arguments: Vec<OsString>,
    },
}

fn run(arguments: Arguments) -> Result<()> {
    match arguments.part {
        None => thermidor_bench::run(&arguments.groups),
        Some(Part::Inside(orders)) => volumes::run_inside(&orders),
        Some(Part::Replica { orders }) => volumes::run_replica(&orders),
        Some(Part::SlowDisk { dir }) => volumes::serve_slow_disk(&dir),
        Some(Part::Vault { root, listen }) => vault::serve(&root, listen),
        Some(Part::Home(orders)) => backup::home::run(&orders),
        Some(Part::SpreadHome(orders)) => spread_backup::home::run(&orders),
        Some(Part::Watchdog { arguments }) => volumes::run_watchdog(&arguments),
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // An error means that this provider is installed already.
    let _installed_before = rustls::crypto::aws_lc_rs::default_provider().install_default();
    match run(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("thermidor-bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}
