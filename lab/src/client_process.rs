//! Runs a client of the home on the client's machine. The client prints its report when its work is done or it is
//! stopped.

use super::Lab;
use super::command::{LabError, line};
use serde::de::DeserializeOwned;
use std::process::{Child, Stdio};

/// A running client; it is killed when this is dropped.
#[derive(Debug)]
pub struct ClientProcess {
    line: String,
    child: Option<Child>,
}

impl ClientProcess {
    /// Starts a client with the arguments of `demo-client` and additional environment variables.
    pub fn start(lab: &Lab, args: &[&str], env: &[(&str, &str)]) -> Result<Self, LabError> {
        let mut command = lab.client(&lab.options.helper.to_string_lossy());
        command.arg("demo-client").args(args).envs(env.iter().copied());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());

        let line = line(&command);
        let child = command.spawn().map_err(|source| LabError::Start { command: line.clone(), source })?;
        Ok(Self { line, child: Some(child) })
    }

    /// Waits until the client has finished and returns its report.
    pub fn report<T: DeserializeOwned>(self) -> Result<T, LabError> {
        self.finish(false)
    }

    /// Stops the client and returns its report.
    pub fn stop<T: DeserializeOwned>(self) -> Result<T, LabError> {
        self.finish(true)
    }

    fn finish<T: DeserializeOwned>(mut self, stop: bool) -> Result<T, LabError> {
        let start_error = |source| LabError::Start { command: self.line.clone(), source };
        let mut child = self.child.take().ok_or_else(|| LabError::NoPower("a client".into()))?;

        let stdin = child.stdin.take();
        if stop {
            drop(stdin);
        }

        let output = child.wait_with_output().map_err(start_error)?;
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            return Err(LabError::Failed { command: self.line.clone(), status: output.status, stderr });
        }
        serde_json::from_slice(&output.stdout).map_err(|e| start_error(e.into()))
    }
}

impl Drop for ClientProcess {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // `kill` fails if the child has ended already; `wait` reaps it in both cases.
            child.kill().ok();
            child.wait().ok();
        }
    }
}
