//! A person's command in a container, with its input, its output and its exit code.

use super::exec::EXIT_CODE_POLL_INTERVAL;
use super::stop::own_grace;
use crate::docker::lifecycle::not_prepared;
use crate::docker::{Engine, EngineError};
use bollard::container::{AttachContainerResults, LogOutput};
use bollard::errors::Error::IOError;
use bollard::exec::{ResizeExecOptions, StartExecOptions, StartExecResults};
use bollard::models::ExecConfig;
use bollard::query_parameters::ResizeContainerTTYOptionsBuilder;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::future::ready;
use std::io::ErrorKind;
use std::pin::Pin;
use tokio::io::AsyncWrite;

/// The keys that detach from a command. Detaching can't be turned off, and nobody could attach again, so these are
/// keys that nobody types.
pub(super) const DETACH_KEYS: &str = "ctrl-^,ctrl-@,ctrl-_,ctrl-^,ctrl-_,ctrl-@";

/// A command that a person runs. Settings that are left out are taken from the container.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UserCommand {
    #[serde(rename = "words")]
    pub argv: Vec<String>,
    /// The entrypoint, which applies only to a command that gets a container of its own.
    pub entrypoint: Option<String>,
    pub user: Option<String>,
    pub working_dir: Option<String>,
    pub environment: BTreeMap<String, String>,
    pub has_terminal: bool,
}

pub enum CommandOutput {
    Stdout(Bytes),
    Stderr(Bytes),
}

/// The engine's id of a command.
#[derive(Debug, Clone)]
pub enum CommandId {
    Exec { id: String, container: String },
    OneOff(String),
}

/// A command that has started. [`Engine::end_command`] cleans up after it.
pub struct AttachedCommand {
    pub id: CommandId,
    pub input: Pin<Box<dyn AsyncWrite + Send>>,
    pub output: BoxStream<'static, Result<CommandOutput, EngineError>>,
}

impl AttachedCommand {
    pub(super) fn new(id: CommandId, streams: AttachContainerResults) -> Self {
        // The kernel reports a reset after the last byte if the engine has left input unread.
        let until_reset = streams.output.take_while(|chunk| {
            ready(!matches!(chunk, Err(IOError { err }) if err.kind() == ErrorKind::ConnectionReset))
        });
        let output = until_reset.map(|chunk| match chunk {
            Ok(LogOutput::StdErr { message }) => Ok(CommandOutput::Stderr(message)),
            Ok(other) => Ok(CommandOutput::Stdout(other.into_bytes())),
            Err(e) => Err(EngineError::from_bollard("read the command's output", e)),
        });
        Self { id, input: streams.input, output: output.boxed() }
    }
}

impl Engine {
    /// Starts a command in the container with that name. Returns `None` if the container does not run.
    pub async fn start_exec(
        &self,
        container: &str,
        command: &UserCommand,
    ) -> Result<Option<AttachedCommand>, EngineError> {
        let found = self.inspect_named(container).await?.filter(|found| found.state.running);
        let Some(container) = found.map(|found| found.id) else { return Ok(None) };

        let client = self.client().await?;
        let what = "run the command";
        let timeout = self.config.limits.action;
        let config = ExecConfig {
            cmd: Some(command.argv.clone()),
            user: command.user.clone(),
            working_dir: command.working_dir.clone(),
            env: Some(command.environment.iter().map(|(name, value)| format!("{name}={value}")).collect()),
            tty: Some(command.has_terminal),
            detach_keys: Some(DETACH_KEYS.into()),
            attach_stdin: Some(true),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            ..Default::default()
        };

        let starting = async {
            let id = self.call(what, timeout, client.create_exec(&container, config)).await?.id;
            let options = StartExecOptions { tty: command.has_terminal, ..Default::default() };
            let started = self.call(what, timeout, client.start_exec(&id, Some(options))).await?;
            Ok::<_, EngineError>((id, started))
        };
        let (id, started) = match starting.await {
            // The container has just ended, or is paused.
            Err(e) if e.is_status(409) => return Ok(None),
            started => started?,
        };

        let StartExecResults::Attached { output, input } = started else {
            return Err(EngineError::Garbled { what: what.into(), reason: "it is not attached".into() });
        };
        Ok(Some(AttachedCommand::new(
            CommandId::Exec { id, container },
            AttachContainerResults { output, input },
        )))
    }

    pub async fn resize_terminal(
        &self,
        command: &CommandId,
        rows: u16,
        columns: u16,
    ) -> Result<(), EngineError> {
        let client = self.client().await?;
        let what = "resize a terminal";
        let timeout = self.config.limits.query;
        match command {
            CommandId::Exec { id, .. } => {
                let size = ResizeExecOptions { height: rows, width: columns };
                self.call(what, timeout, client.resize_exec(id, size)).await
            }
            CommandId::OneOff(id) => {
                let size =
                    ResizeContainerTTYOptionsBuilder::default().h(rows.into()).w(columns.into()).build();
                self.call(what, timeout, client.resize_container_tty(id, size)).await
            }
        }
    }

    /// Waits for the end of a command whose output has ended.
    pub async fn exit_code(&self, command: &CommandId) -> Result<i64, EngineError> {
        match command {
            CommandId::Exec { id, .. } => self.exec_code(id, "tell the command's exit code").await,
            CommandId::OneOff(id) => loop {
                let found = self.inspect_named(id).await?.ok_or_else(|| not_prepared(&"the command"))?;
                if !found.state.running {
                    return Ok(found.state.exit_code);
                }
                tokio::time::sleep(EXIT_CODE_POLL_INTERVAL).await;
            },
        }
    }

    /// Hangs up on a command in a service's container, or stops and removes the container of a one-off command.
    pub async fn end_command(&self, command: &CommandId) -> Result<(), EngineError> {
        match command {
            CommandId::Exec { id, container } => self.signal_exec(id, container, Signal::HUP).await,
            CommandId::OneOff(id) => {
                let shown = "a one-off command";
                if let Some(found) = self.inspect_named(id).await?.filter(|found| found.state.running) {
                    self.stop_named(id, shown, Some(&found), own_grace(&found)).await?;
                }
                self.remove_named(id, shown, true).await
            }
        }
    }
}
