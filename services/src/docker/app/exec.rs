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

/// Docker's, for a health test that names none.
const USUAL_TIMEOUT: Duration = Duration::from_secs(30);

/// How much of a command's last output is kept, bytes.
const OUTPUT_MAX: usize = 400;

/// How much is read of it, bytes: a password that is cut in two could not be masked.
const READ_MAX: usize = 16 << 10;

/// The same for a tool, whose output is its answer.
const ANSWER_MAX: usize = 4 << 20;

/// The engine may know the exit code a moment after the output has ended.
pub(super) const CODE_EVERY: Duration = Duration::from_millis(10);

enum ExecEnd {
    Code(i64, String),
    Late,
}

impl ExecEnd {
    fn outcome(self, limit: Duration) -> Result<(), ExecError> {
        match self {
            Self::Code(0, _) => Ok(()),
            Self::Code(code, output) => Err(ExecError::Failed { code, output }),
            Self::Late => Err(ExecError::Late(limit)),
        }
    }
}

impl Engine {
    /// Runs a part's health test now, that of its image too, without waiting for the engine's next one. `None`: it has
    /// none. A part that has one and does not run is not healthy.
    pub async fn is_part_healthy(
        &self,
        service: &ServiceName,
        part: &str,
    ) -> Result<Option<bool>, EngineError> {
        Ok(self.test_part_health(service, part).await?.map(|tested| tested.is_ok()))
    }

    /// The same, with how the test has failed.
    pub async fn test_part_health(
        &self,
        service: &ServiceName,
        part: &str,
    ) -> Result<Option<Result<(), ExecError>>, EngineError> {
        let not_running = || Some(Err(ExecError::PartNotRunning));
        let Some(found) = self.container_of_part(service, part).await? else {
            return Ok(not_running());
        };
        let Some((command, limit)) = health_test(&found.config) else { return Ok(None) };
        if !found.state.running {
            return Ok(not_running());
        }
        let hook = Hook { command, ..Hook::default() };
        let what = format!("test the health of {service}/{part}");
        match self.run_in(&found.id, &hook, &what, ServiceClock::default().sleep(limit), READ_MAX).await {
            Ok(end) => Ok(Some(self.to_show(end).outcome(limit))),
            // It has just ended, or is paused.
            Err(e) if e.is_status(409) => Ok(not_running()),
            Err(e) => Err(e),
        }
    }

    /// Whether a part has a PostgreSQL that turns clients away. It listens already while it recovers.
    pub async fn is_postgres_starting(&self, service: &ServiceName, part: &str) -> Result<bool, EngineError> {
        const REJECTING: i64 = 1;
        const LIMIT: Duration = Duration::from_secs(10);
        let Some(found) = self.container_of_part(service, part).await? else { return Ok(false) };
        let command = ["pg_isready", "--quiet", "--host=127.0.0.1"].map(String::from).into();
        let hook = Hook { command, ..Hook::default() };
        let what = format!("ask PostgreSQL in {service}/{part}");
        Ok(matches!(
            self.run_in(&found.id, &hook, &what, ServiceClock::default().sleep(LIMIT), READ_MAX).await?,
            ExecEnd::Code(REJECTING, _)
        ))
    }

    /// Runs a command in a service's container. Returns its output, or why it has failed.
    pub async fn run_tool(
        &self,
        service: &ServiceName,
        command: Vec<String>,
        limit: Duration,
    ) -> Result<String, ExecError> {
        let found = self.inspect_named(&self.container(service)).await?;
        let found = found.filter(|found| found.state.running);
        let found = found.ok_or_else(|| ExecError::NotRunning(service.clone()))?;
        let hook = Hook { command, ..Hook::default() };
        let what = format!("run a command in {service}");
        match self.run_in(&found.id, &hook, &what, ServiceClock::default().sleep(limit), ANSWER_MAX).await? {
            ExecEnd::Code(0, output) => Ok(output),
            ExecEnd::Code(_, output) if !output.is_empty() => Err(ExecError::ToolSaid(output)),
            end => end.outcome(limit).map(|()| String::new()),
        }
    }

    /// Runs the commands one after another until one fails, all within the limit.
    pub(super) async fn run_hooks(
        &self,
        key: &'static str,
        hooks: &[Hook],
        container: &Inspected,
        part: &str,
        limit: Duration,
    ) -> Result<(), EngineError> {
        let clock = self.clock_of(container);
        let mut time_limit = std::pin::pin!(clock.sleep(limit));
        let failed = |why| EngineError::Hook { hook: key, part: part.to_owned(), why };
        for hook in hooks {
            let what = format!("run `{key}` of {part}");
            clock.wait_while_paused().await;
            let why = match self.run_in(&container.id, hook, &what, time_limit.as_mut(), READ_MAX).await {
                Ok(end) => match self.to_show(end).outcome(limit) {
                    Ok(()) => continue,
                    Err(ExecError::Failed { code, output }) => {
                        return Err(failed(format!("exit code {code}")).with_output(output));
                    }
                    Err(why) => why.to_string(),
                },
                Err(EngineError::Refused { why, .. }) => why,
                Err(e) => return Err(e),
            };
            return Err(failed(why));
        }
        Ok(())
    }

    /// With only the last of its output, masked.
    fn to_show(&self, end: ExecEnd) -> ExecEnd {
        let ExecEnd::Code(code, output) = end else { return end };
        let masked = self.masked(&output);
        let last = &masked.as_bytes()[masked.len().saturating_sub(OUTPUT_MAX)..];
        ExecEnd::Code(code, String::from_utf8_lossy(last).trim().to_owned())
    }

    /// A command that does not end before `time_limit` is killed.
    async fn run_in(
        &self,
        container: &str,
        hook: &Hook,
        what: &str,
        time_limit: impl Future<Output = ()>,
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
        let id = self.call(what, limits.act, client.create_exec(container, config)).await?.id;
        // Without options the client library would first ask the engine whether the command has a terminal.
        let options = Some(StartExecOptions::default());
        let started = self.call(what, limits.act, client.start_exec(&id, options)).await?;
        tokio::select! {
            biased;
            ended = self.follow_exec(&id, what, started, output_max) => return ended,
            () = time_limit => {}
        }
        self.signal_exec(&id, container, Signal::KILL).await?;
        Ok(ExecEnd::Late)
    }

    /// Sends a signal to a command in the container with that id, unless it has ended.
    pub(super) async fn signal_exec(
        &self,
        id: &str,
        container: &str,
        signal: Signal,
    ) -> Result<(), EngineError> {
        let found: serde_json::Value = self.get("find a command", &format!("/exec/{id}/json")).await?;
        let pid = found["Pid"]
            .as_i64()
            .filter(|_| found["Running"] != false)
            .and_then(|pid| i32::try_from(pid).ok())
            .filter(|pid| *pid > 0);
        // The number may belong to another process by now.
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
        let mut said: Vec<u8> = Vec::new();
        // Podman ends the output when the input is closed.
        if let StartExecResults::Attached { mut output, input: _open } = started {
            // The exit code decides, also if the connection breaks.
            while let Some(Ok(piece)) = output.next().await {
                said.extend_from_slice(&piece.into_bytes());
                said.drain(..said.len().saturating_sub(output_max));
            }
        }
        Ok(ExecEnd::Code(self.exec_code(id, what).await?, String::from_utf8_lossy(&said).trim().to_owned()))
    }

    pub(super) async fn exec_code(&self, id: &str, what: &str) -> Result<i64, EngineError> {
        loop {
            let found: serde_json::Value = self.get(what, &format!("/exec/{id}/json")).await?;
            if let Some(code) = found["ExitCode"].as_i64().filter(|_| found["Running"] == false) {
                return Ok(code);
            }
            tokio::time::sleep(CODE_EVERY).await;
        }
    }
}

/// The command of a container's health test, and its time limit.
pub(super) fn health_test(config: &Config) -> Option<(Vec<String>, Duration)> {
    let health = config.healthcheck.as_ref()?;
    let (kind, words) = health.test.as_ref()?.split_first()?;
    let command = match kind.as_str() {
        "CMD" => words.to_vec(),
        "CMD-SHELL" => {
            let shell = config.shell.clone().filter(|shell| !shell.is_empty());
            let mut command = shell.unwrap_or_else(|| vec!["/bin/sh".into(), "-c".into()]);
            command.push(words.join(" "));
            command
        }
        _ => return None,
    };
    let limit = health.timeout.and_then(|ns| u64::try_from(ns).ok()).filter(|ns| *ns > 0);
    Some((command, limit.map_or(USUAL_TIMEOUT, Duration::from_nanos)))
}
