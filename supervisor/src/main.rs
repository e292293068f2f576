//! The entry point of the program. `thermidor --help` lists its commands.

#![forbid(unsafe_code)]

use std::process::ExitCode;
use thermidor_cli::program;
use thermidor_supervisor::processes;

fn main() -> ExitCode {
    let result = thermidor_cli::help::read_arguments().and_then(|arguments| {
        program::begin();
        thermidor_cli::main(arguments, processes::run, processes::claim_tie_breaker, env!("THERMIDOR_COMMIT"))
    });
    program::end(result.map(|()| ExitCode::SUCCESS))
}
