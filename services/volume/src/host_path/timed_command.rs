//! Runs commands that may hang in child processes with a time limit.

use super::FolderError;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

const LIMIT: Duration = Duration::from_secs(5);
/// Longest part of a command's error output that is reported, characters.
const SAID_MAX: usize = 300;

/// Why a script did not succeed.
#[derive(Debug)]
pub(super) enum ScriptError {
    /// It exited with this status. The error applies unless the script gives the status a meaning of its own.
    With(i32, FolderError),
    /// It did not end in time, or could not be started.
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
    run_within(LIMIT, what, script, args).await
}

/// A child that hangs in the kernel survives its SIGKILL; nothing waits for it.
pub(super) async fn run_within(
    limit: Duration,
    what: &str,
    script: &str,
    args: &[&Path],
) -> Result<Vec<u8>, ScriptError> {
    let failed = |said: std::io::Error| {
        ScriptError::Other(FolderError::Failed { what: what.into(), said: said.to_string() })
    };
    let mut command = Command::new("sh");
    command.args(["-c", script, "folder"]).args(args).stdin(Stdio::null()).kill_on_drop(true);
    let output = match tokio::time::timeout(limit, command.output()).await {
        Err(_) => {
            return Err(ScriptError::Other(FolderError::Hangs {
                what: what.into(),
                limit_s: limit.as_secs(),
            }));
        }
        Ok(output) => output.map_err(failed)?,
    };
    if output.status.success() {
        return Ok(output.stdout);
    }
    let said: String = String::from_utf8_lossy(&output.stderr).trim().chars().take(SAID_MAX).collect();
    let said = if said.is_empty() { output.status.to_string() } else { said };
    Err(ScriptError::With(
        output.status.code().unwrap_or(-1),
        FolderError::Failed { what: what.into(), said },
    ))
}
