//! `thermidor-lab`: the program to which `thermidor demo` and the hidden commands of the lab hand over.

#![forbid(unsafe_code)]

use clap::Parser;
use std::path::PathBuf;
use std::process::ExitCode;
use thermidor_api::CommandError;
use thermidor_cli::lab::LabCommand;
use thermidor_cli::program;

/// Run a home of several radiators on this machine, for the demo and the tests.
#[derive(Debug, Parser)]
#[command(name = "thermidor-lab", version)]
struct Arguments {
    /// Program that the radiators run; `thermidor` beside this program if omitted.
    #[arg(long, value_name = "PATH")]
    thermidor: Option<PathBuf>,
    /// `thermidor` has this option for all of its commands. The lab's radiators have folders of their own.
    #[arg(long = "data", global = true, hide = true)]
    _data: Option<PathBuf>,
    #[command(subcommand)]
    command: LabCommand,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    program::begin();
    let result = thermidor_lab::commands::run(arguments.command, arguments.thermidor);
    program::end(result.map_err(CommandError::from))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;
    use thermidor_cli::Cli;

    #[test]
    fn every_line_that_thermidor_hands_over_is_understood() {
        let lines = [
            "demo",
            "--data x demo --keep",
            "demo --data=x --keep",
            "demo --keep --skip-story",
            "lab-sweep",
            "lab-sweep demo --data x",
            "lab-reap demo",
            "lab-run -- cargo test --data x",
            "demo-client record-list --to 10.77.0.50:7001",
            "demo-client smtp --to 10.77.0.50:25 --rcpt a --rcpt b --count 3",
        ];
        for line in lines {
            let words = || line.split(' ');
            Cli::command().try_get_matches_from(["thermidor"].into_iter().chain(words())).unwrap();
            let handed = ["thermidor-lab", "--thermidor", "/x/thermidor"].into_iter().chain(words());
            let arguments = Arguments::try_parse_from(handed).unwrap();
            assert_eq!(arguments.thermidor, Some(PathBuf::from("/x/thermidor")), "{line}");
        }
    }
}
