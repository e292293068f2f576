//! How the programs `thermidor` and `thermidor-lab` begin and end.

use crate::standard_streams;
use std::io::IsTerminal;
use std::process::ExitCode;
use thermidor_api::CommandError;
use thermidor_worker::LastErrorLayer;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// Sends the log to standard error, and chooses the implementation of TLS.
pub fn begin() {
    let filter = EnvFilter::try_from_env("THERMIDOR_LOG")
        .unwrap_or_else(|_| EnvFilter::new("info,openraft=error,fuser=error"));
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal())
        .with_target(false)
        // The subscriber would report a line that it could not write to the same stderr, and panic if its disk is full.
        .log_internal_errors(false)
        .finish()
        .with(LastErrorLayer)
        .init();

    // This only fails if a provider is already installed, and then it is the same one.
    let _installed_before = rustls::crypto::aws_lc_rs::default_provider().install_default();
}

/// Returns the program's exit code, after printing the error if there is one.
pub fn end(result: Result<ExitCode, CommandError>) -> ExitCode {
    let unwritten =
        standard_streams::output_error().map(|e| CommandError::new(format!("can't write the output: {e}")));
    match (result, unwritten) {
        (Ok(code), None) => code,
        (Err(error), _) | (Ok(_), Some(error)) => {
            eprintln!("{}", error_text(&error));
            ExitCode::from(error.exit)
        }
    }
}

/// Formats the error and, after an empty line, its hint.
fn error_text(error: &CommandError) -> String {
    match &error.hint {
        Some(hint) => format!("error: {}\n\nhint: {hint}", error.text),
        None => format!("error: {}", error.text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_becomes_the_hint_unless_there_is_one() {
        let refused = CommandError::advised("cave is off", ": ", "switch it on");
        assert_eq!(error_text(&refused), "error: cave is off\n\nhint: switch it on");
        let hinted = refused.with_hint("wait");
        assert_eq!(error_text(&hinted), "error: cave is off: switch it on\n\nhint: wait");
        assert_eq!(error_text(&CommandError::new("cave is off")), "error: cave is off");
    }
}
