//! Runs commands in a container: a part's hooks and its health test, and the tools of a recipe.

use crate::docker::inspect::{Config, Inspected};
use crate::docker::{Engine, EngineError, ExecError};
use bollard::exec::{StartExecOptions, StartExecResults};
use bollard::models::ExecConfig;
use futures::StreamExt;
use rustix::process::{Pid, Signal, kill_process};
use std::time::Duration;
use thermidor_fence::ServiceClock;
use thermidor_model::ServiceName;
use thermidor_model::spec::Hook;

/// Docker's default timeout, for a health test that sets none.
const DEFAULT_HEALTH_TIMEOUT: Duration = Duration::from_secs(30);

/// How many bytes of the end of a command's output are kept.
const OUTPUT_MAX: usize = 400;

/// How many bytes of a command's output are read. It is more than is kept, because a password that is cut in two
/// could not be masked.
const READ_MAX: usize = 16 << 10;

/// How many bytes of a tool's output are read. The output is the tool's result.
const TOOL_OUTPUT_MAX: usize = 4 << 20;

/// The engine may know the exit code a moment after the output has ended.
pub(super) const EXIT_CODE_POLL_INTERVAL: Duration = Duration::from_millis(10);

enum ExecEnd {
    Code(i64, String),
    TimedOut,
}

impl ExecEnd {
    fn outcome(self, timeout: Duration) -> Result<(), ExecError> {
        match self {
            Self::Code(0, _) => Ok(()),
            Self::Code(code, output) => Err(ExecError::Failed { code, output }),
            Self::TimedOut => Err(ExecError::Late(timeout)),
        }
    }
}

impl Engine {
    /// Runs the health test of a part or of its image now, without waiting for the engine's next run. Returns `None` if
    /// there is no test. A part that has a test and does not run is not healthy.
    pub async fn is_part_healthy(
        &self,
        service: &ServiceName,
        part: &str,
    ) -> Result<Option<bool>, EngineError> {
        Ok(self.test_part_health(service, part).await?.map(|tested| tested.is_ok()))
    }

    /// Like [`Self::is_part_healthy`], but returns how the test has failed.
    pub async fn test_part_health(
        &self,
        service: &ServiceName,
        part: &str,
    ) -> Result<Option<Result<(), ExecError>>, EngineError> {
        let not_running = || Some(Err(ExecError::PartNotRunning));
        let Some(found) = self.container_of_part(service, part).await? else {
            return Ok(not_running());
        };
        let Some((command, timeout)) = health_test(&found.config) else { return Ok(None) };
        if !found.state.running {
            return Ok(not_running());
        }

        let hook = Hook { command, ..Hook::default() };
        let what = format!("test the health of {service}/{part}");
        match self.run_in(&found.id, &hook, &what, ServiceClock::default().sleep(timeout), READ_MAX).await {
            Ok(end) => Ok(Some(self.for_display(end).outcome(timeout))),
            // The container has just ended, or is paused.
            Err(e) if e.is_status(409) => Ok(not_running()),
            Err(e) => Err(e),
        }
    }

    /// Whether a part has a PostgreSQL that turns clients away. PostgreSQL already listens while it recovers.
    pub async fn is_postgres_starting(&self, service: &ServiceName, part: &str) -> Result<bool, EngineError> {
        const REJECTING: i64 = 1;
        const TIMEOUT: Duration = Duration::from_secs(10);

        let Some(found) = self.container_of_part(service, part).await? else { return Ok(false) };
        let command = ["pg_isready", "--quiet", "--host=127.0.0.1"].map(String::from).into();
        let hook = Hook { command, ..Hook::default() };
        let what = format!("ask PostgreSQL in {service}/{part}");
        let clock = ServiceClock::default();
        let end = self.run_in(&found.id, &hook, &what, clock.sleep(TIMEOUT), READ_MAX).await?;
        Ok(matches!(end, ExecEnd::Code(REJECTING, _)))
    }

    /// Runs a command in a service's container. Returns its output, or why it has failed.
    pub async fn run_tool(
        &self,
        service: &ServiceName,
        command: Vec<String>,
        timeout: Duration,
    ) -> Result<String, ExecError> {
        let found = self.inspect_named(&self.container(service)).await?;
        let found = found.filter(|found| found.state.running);
        let found = found.ok_or_else(|| ExecError::NotRunning(service.clone()))?;

        let hook = Hook { command, ..Hook::default() };
        let what = format!("run a command in {service}");
        match self
            .run_in(&found.id, &hook, &what, ServiceClock::default().sleep(timeout), TOOL_OUTPUT_MAX)
            .await?
        {
            ExecEnd::Code(0, output) => Ok(output),
            ExecEnd::Code(_, output) if !output.is_empty() => Err(ExecError::ToolFailed(output)),
            end => {
                end.outcome(timeout)?;
                Ok(String::new())
            }
        }
    }

    /// Runs the hooks one after another until one fails. The timeout is for all of them together.
    pub(super) async fn run_hooks(
        &self,
        key: &'static str,
        hooks: &[Hook],
        container: &Inspected,
        part: &str,
        timeout: Duration,
    ) -> Result<(), EngineError> {
        let clock = self.clock_of(container);
        let mut deadline = std::pin::pin!(clock.sleep(timeout));
        let failed = |reason| EngineError::Hook { hook: key, part: part.to_owned(), reason };

        for hook in hooks {
            let what = format!("run `{key}` of {part}");
            clock.wait_while_paused().await;
            let reason = match self.run_in(&container.id, hook, &what, deadline.as_mut(), READ_MAX).await {
                Ok(end) => match self.for_display(end).outcome(timeout) {
                    Ok(()) => continue,
                    Err(ExecError::Failed { code, output }) => {
                        return Err(failed(format!("exit code {code}")).with_output(output));
                    }
                    Err(reason) => reason.to_string(),
                },
                Err(EngineError::Refused { reason, .. }) => reason,
                Err(e) => return Err(e),
            };
            return Err(failed(reason));
        }
        Ok(())
    }

    /// Masks the output of a command, and keeps only its end.
    fn for_display(&self, end: ExecEnd) -> ExecEnd {
        let ExecEnd::Code(code, output) = end else { return end };
        let masked = self.masked(&output);
        let last = &masked.as_bytes()[masked.len().saturating_sub(OUTPUT_MAX)..];
        ExecEnd::Code(code, String::from_utf8_lossy(last).trim().to_owned())
    }

    /// Runs a command in a container, and kills it if it has not ended by the `deadline`.
    async fn run_in(
        &self,
        container: &str,
        hook: &Hook,
        what: &str,
        deadline: impl Future<Output = ()>,
        output_max: usize,
    ) -> Result<ExecEnd, EngineError> {
        let client = self.client().await?;
        let limits = self.config.limits;
        let config = ExecConfig {
            cmd: Some(hook.command.clone()),
            user: hook.user.clone(),
            privileged: Some(hook.privileged && !self.is_trial),
            working_dir: hook.working_dir.clone(),
            env: Some(hook.environment.iter().map(|(name, value)| format!("{name}={value}")).collect()),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            ..Default::default()
        };
        let id = self.call(what, limits.action, client.create_exec(container, config)).await?.id;

        // Without options the client library would first ask the engine whether the command has a terminal.
        let options = Some(StartExecOptions::default());
        let started = self.call(what, limits.action, client.start_exec(&id, options)).await?;

        tokio::select! {
            biased;
            ended = self.follow_exec(&id, what, started, output_max) => return ended,
            () = deadline => {}
        }
        self.signal_exec(&id, container, Signal::KILL).await?;
        Ok(ExecEnd::TimedOut)
    }

    /// Sends a signal to a command in the container with that id, unless it has ended.
    pub(super) async fn signal_exec(
        &self,
        id: &str,
        container: &str,
        signal: Signal,
    ) -> Result<(), EngineError> {
        let found: serde_json::Value = self.get("find a command", &format!("/exec/{id}/json")).await?;
        let pid = if found["Running"] == false { None } else { found["Pid"].as_i64() };
        let pid = pid.and_then(|pid| i32::try_from(pid).ok()).filter(|pid| *pid > 0);

        // The pid may belong to another process by now.
        let is_inside = |pid: &i32| {
            std::fs::read_to_string(format!("/proc/{pid}/cgroup"))
                .is_ok_and(|groups| groups.contains(container))
        };
        if let Some(pid) = pid.filter(is_inside).and_then(Pid::from_raw)
            && let Err(e) = kill_process(pid, signal)
        {
            tracing::debug!("can't signal a command: {e}");
        }
        Ok(())
    }

    async fn follow_exec(
        &self,
        id: &str,
        what: &str,
        started: StartExecResults,
        output_max: usize,
    ) -> Result<ExecEnd, EngineError> {
        let mut tail: Vec<u8> = Vec::new();
        // Podman ends the output when the input is closed.
        if let StartExecResults::Attached { mut output, input: _open } = started {
            // The exit code decides, also if the connection breaks.
            while let Some(Ok(chunk)) = output.next().await {
                tail.extend_from_slice(&chunk.into_bytes());
                tail.drain(..tail.len().saturating_sub(output_max));
            }
        }

        let code = self.exec_code(id, what).await?;
        Ok(ExecEnd::Code(code, String::from_utf8_lossy(&tail).trim().to_owned()))
    }

    pub(super) async fn exec_code(&self, id: &str, what: &str) -> Result<i64, EngineError> {
        loop {
            let found: serde_json::Value = self.get(what, &format!("/exec/{id}/json")).await?;
            if let Some(code) = found["ExitCode"].as_i64()
                && found["Running"] == false
            {
                return Ok(code);
            }
            tokio::time::sleep(EXIT_CODE_POLL_INTERVAL).await;
        }
    }
}

/// The command of a container's health test, and its time limit.
pub(super) fn health_test(config: &Config) -> Option<(Vec<String>, Duration)> {
    let health = config.healthcheck.as_ref()?;
    let (kind, arguments) = health.test.as_ref()?.split_first()?;
    let command = match kind.as_str() {
        "CMD" => arguments.to_vec(),
        "CMD-SHELL" => {
            let shell = config.shell.clone().filter(|shell| !shell.is_empty());
            let mut command = shell.unwrap_or_else(|| vec!["/bin/sh".into(), "-c".into()]);
            command.push(arguments.join(" "));
            command
        }
        _ => return None,
    };

    let timeout_ns = health.timeout.and_then(|ns| u64::try_from(ns).ok()).filter(|ns| *ns > 0);
    Some((command, timeout_ns.map_or(DEFAULT_HEALTH_TIMEOUT, Duration::from_nanos)))
}
