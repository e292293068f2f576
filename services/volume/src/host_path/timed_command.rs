//! Runs commands that may hang in child processes with a time limit.

use super::FolderError;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

const TIMEOUT: Duration = Duration::from_secs(5);
/// The longest part of a command's error output that is reported.
const STDERR_MAX_CHARS: usize = 300;

/// Why a script did not succeed.
#[derive(Debug)]
pub(super) enum ScriptError {
    /// The script exited with this status. The error applies unless the script gives the status a meaning of its own.
    With(i32, FolderError),
    /// The script did not end in time, or could not be started.
    Other(FolderError),
}

impl From<ScriptError> for FolderError {
    fn from(ended: ScriptError) -> Self {
        match ended {
            ScriptError::With(_, error) | ScriptError::Other(error) => error,
        }
    }
}

/// Runs a short shell script for a limited time, and returns its output.
pub(super) async fn run(what: &str, script: &str, args: &[&Path]) -> Result<Vec<u8>, ScriptError> {
    run_within(TIMEOUT, what, script, args).await
}

/// Like [`run`], with this time limit. A child that hangs in the kernel survives its SIGKILL; nothing waits for it.
pub(super) async fn run_within(
    timeout: Duration,
    what: &str,
    script: &str,
    args: &[&Path],
) -> Result<Vec<u8>, ScriptError> {
    let failed = |error: std::io::Error| {
        ScriptError::Other(FolderError::Failed { what: what.into(), message: error.to_string() })
    };

    let mut command = Command::new("sh");
    command.args(["-c", script, "folder"]).args(args).stdin(Stdio::null()).kill_on_drop(true);
    let output = match tokio::time::timeout(timeout, command.output()).await {
        Err(_) => {
            return Err(ScriptError::Other(FolderError::Hangs {
                what: what.into(),
                limit_s: timeout.as_secs(),
            }));
        }
        Ok(output) => output.map_err(failed)?,
    };
    if output.status.success() {
        return Ok(output.stdout);
    }

    let stderr: String =
        String::from_utf8_lossy(&output.stderr).trim().chars().take(STDERR_MAX_CHARS).collect();
    let message = if stderr.is_empty() { output.status.to_string() } else { stderr };
    Err(ScriptError::With(
        output.status.code().unwrap_or(-1),
        FolderError::Failed { what: what.into(), message },
    ))
}
