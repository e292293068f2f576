//! `thermidor`: see `thermidor --help`.

#![forbid(unsafe_code)]

use clap::Parser;
use std::process::ExitCode;
use thermidor_cli::program;
use thermidor_supervisor::processes;

fn main() -> ExitCode {
    let arguments = thermidor_cli::Cli::parse();
    program::begin();
    program::end(thermidor_cli::main(arguments, processes::run).map(|()| ExitCode::SUCCESS))
}
