//! `thermidor`: see `thermidor --help`.

#![forbid(unsafe_code)]

use clap::Parser;
use std::process::ExitCode;
use thermidor_supervisor::{cli, processes, program};

fn main() -> ExitCode {
    let arguments = cli::Cli::parse();
    program::begin();
    program::end(cli::main(arguments, processes::run).map(|()| ExitCode::SUCCESS))
}
