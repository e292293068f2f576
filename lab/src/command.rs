//! Runs the system's tools (`ip`, `nft`, `nsenter`, `docker`). Errors contain the command and its output. Also waits
//! for conditions, with a time limit.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

/// Why an action of the lab failed.
#[derive(Debug, thiserror::Error)]
pub enum LabError {
    /// The program is missing or not executable.
    #[error("can't start `{command}`")]
    Start {
        command: String,
        #[source]
        source: io::Error,
    },
    #[error("`{command}` failed ({status}): {stderr}")]
    Failed {
        command: String,
        status: ExitStatus,
        /// What the command printed on standard error, or else on standard output.
        stderr: String,
    },
    #[error("can't {what} {}", path.display())]
    File {
        what: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// A condition was not met in time.
    #[error("after {seconds} s still waiting for {what}")]
    Late {
        /// What was waited for.
        what: String,
        seconds: u64,
    },
    /// See [`crate::promise`].
    #[error("BROKEN PROMISE: {0}")]
    BrokenPromise(String),
    /// No command can run on a machine without power.
    #[error("{0} has no power")]
    NoPower(String),
    #[error("the lab has no {what} named `{name}`")]
    Unknown { what: &'static str, name: String },
    /// The name is in use or invalid.
    #[error("can't create `{name}`: {reason}")]
    Refused { name: String, reason: String },
}

/// Adds the path to an I/O error.
pub(crate) fn at(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> LabError {
    let path = path.to_owned();
    move |source| LabError::File { what, path, source }
}

/// The command line, for messages.
pub(crate) fn line(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    words.map(|w| w.to_string_lossy()).collect::<Vec<_>>().join(" ")
}

/// Runs a command without standard input and returns its output; an exit code other than 0 is an error.
pub fn output(command: &mut Command) -> Result<String, LabError> {
    let output = output_and_status(command)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }

    let stream = if output.stderr.is_empty() { &output.stdout } else { &output.stderr };
    let message = String::from_utf8_lossy(stream).trim().to_owned();
    Err(LabError::Failed { command: line(command), status: output.status, stderr: message })
}

/// Runs a command and returns its output and exit code.
pub fn output_and_status(command: &mut Command) -> Result<Output, LabError> {
    command.stdin(Stdio::null()).output().map_err(|source| LabError::Start { command: line(command), source })
}

/// Calls `done` until it returns a value, for at most `limit`.
pub fn until<T>(
    limit: Duration,
    what: &str,
    mut done: impl FnMut() -> Result<Option<T>, LabError>,
) -> Result<T, LabError> {
    let began = Instant::now();
    loop {
        if let Some(value) = done()? {
            return Ok(value);
        }
        if began.elapsed() > limit {
            return Err(LabError::Late { what: what.to_owned(), seconds: limit.as_secs() });
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_tool_is_quoted_with_its_command_line() {
        let error = output(Command::new("sh").args(["-c", "echo no such radiator >&2; exit 3"])).unwrap_err();
        let text = error.to_string();
        assert!(text.contains("sh -c") && text.contains("no such radiator") && text.contains('3'), "{text}");
        assert!(matches!(output(&mut Command::new("no-such-tool-here")), Err(LabError::Start { .. })));
    }

    #[test]
    fn waiting_ends_at_its_bound_and_says_for_what() {
        let error = until::<()>(Duration::ZERO, "the engine", || Ok(None)).unwrap_err();
        assert_eq!(error.to_string(), "after 0 s still waiting for the engine");
    }
}
