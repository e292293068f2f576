//! One supervised run of restic: its priority, its own process group, secrets in the environment only. The whole group
//! is stopped when it hangs or is no longer needed.

use super::ResticSettings;
use super::error;
use super::error::ResticError;
use super::line_reader::Lines;
use super::repository::{Repository, Secret};
use super::stall_detector::{ProcessCounters, ResticTimeouts, StallDetector, Verdict};
use rustix::process::{Pid, Signal, getpriority_process, kill_process_group};
use std::collections::VecDeque;
use std::ffi::{OsStr, OsString};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use tokio::time::{MissedTickBehavior, interval, timeout};

/// How many lines of error output are kept from the start, and how many from the end.
const ERROR_LINES_MAX: usize = 40;

/// How long restic may clean up after SIGINT: it removes its lock.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for output after restic has ended.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The most output that is kept, in bytes.
const OUTPUT_MAX: usize = 64 << 20;

/// restic's share of processor and disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResticPriority {
    Low,
    /// The priority of any other program, for a run that a person waits for.
    Normal,
}

/// How to run restic.
pub(super) struct ResticCommand<'a> {
    pub settings: &'a ResticSettings,
    pub arguments: Vec<OsString>,
    pub dir: Option<&'a Path>,
    pub timeouts: ResticTimeouts,
    /// A password for restic's standard input. It has to fit into a pipe's buffer.
    pub input: Option<&'a Secret>,
}

/// What to do with a line of output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LineUse {
    /// The line shows that restic makes progress.
    Progress,
    /// The line was handled, and is dropped.
    Taken,
    /// The line is kept for the caller.
    Kept,
}

#[derive(Debug)]
pub(super) struct ProcessResult {
    pub status: ExitStatus,
    /// The kept lines of standard output.
    pub out: String,
    /// The kept lines of standard error, as far as there is space for them.
    pub error_lines: Vec<String>,
}

/// Kills the process group when dropped, unless the group has ended.
struct ProcessGroup(Option<Pid>);

impl ProcessGroup {
    fn signal(&self, signal: Signal) {
        if let Some(group) = self.0
            && let Err(error) = kill_process_group(group, signal)
            && error != rustix::io::Errno::SRCH
        {
            tracing::warn!(%error, "can't send a signal to restic");
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

/// Runs restic on a repository and calls `on_line` for each line of output. If the future is dropped, the whole process
/// group is killed.
pub(super) async fn run(
    invocation: ResticCommand<'_>,
    repository: &Repository,
    mut on_line: impl FnMut(&str) -> LineUse,
) -> Result<ProcessResult, ResticError> {
    let (mut child, mut group) = spawn(&invocation, repository)?;
    let io_error = |e| ResticError::Io(invocation.settings.program.clone(), e);
    if let (Some(secret), Some(mut input)) = (invocation.input, child.stdin.take()) {
        // If restic ended before it read this, its output has the reason.
        if let Err(error) = input.write_all(secret.expose().as_bytes()).await {
            tracing::debug!(%error, "restic did not read its input");
        }
    }
    let (Some(out), Some(err)) = (child.stdout.take(), child.stderr.take()) else {
        return Err(io_error(std::io::Error::other("no pipe to restic")));
    };

    let mut out = Lines::new(out, OUTPUT_MAX);
    let mut err = Lines::new(err, OUTPUT_MAX);

    let pid = child.id();
    let started = Instant::now();
    let mut detector = StallDetector::new(invocation.timeouts);
    let check_interval =
        (invocation.timeouts.silence / 20).clamp(Duration::from_millis(50), Duration::from_secs(5));
    let mut ticks = interval(check_interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut kept = String::new();
    let mut error_lines = OutputExcerpt::default();
    let mut last_retry = None::<String>;
    let mut status = None;
    let mut printed = 0;

    while status.is_none() || !out.at_end || !err.at_end {
        let (line, is_error) = tokio::select! {
                    line = out.next(), if !out.at_end => (line.map_err(io_error)?, false),
                    line = err.next(), if !err.at_end => (line.map_err(io_error)?, true),
                    ended = child.wait(), if status.is_none() => {
                        status = Some(ended.map_err(io_error)?);
                        // The process id may be reused from now on.
                        group.0 = None;
                        continue;
                    }
                    _ = ticks.tick(), if status.is_none() => {
        let mut counters = pid.map(read_counters).unwrap_or_default();
                        // The status line that restic prints every second does not count as progress.
                        counters.bytes = counters.bytes.saturating_sub(printed);
                        let error = match detector.check(started.elapsed(), counters) {
                            Verdict::Alive => continue,
                            Verdict::Stuck => ResticError::Stuck(invocation.timeouts.silence),
                            Verdict::TooLong => ResticError::TooLong(invocation.timeouts.computing),
                            Verdict::Troubled => {
                                ResticError::Unreachable(error::main_error_line(last_retry.as_slice(), repository))
                            }
                        };
                        terminate(&mut child, group).await;
                        return Err(error);
                    }
                    () = tokio::time::sleep(DRAIN_TIMEOUT), if status.is_some() => break,
                };
        let Some(line) = line else { continue };
        printed += line.len() as u64 + 1;

        // restic retries by itself. That is cut short if it can't help.
        if is_error && error::is_retry_message(&line) {
            let shown = repository.redact(&line);
            tracing::debug!(shown, "restic tries again");
            if let Some(error) = error::permanent_error(&line) {
                terminate(&mut child, group).await;
                return Err(error);
            }
            detector.report_retry(started.elapsed());
            last_retry = Some(shown);
            continue;
        }

        match on_line(&line) {
            LineUse::Progress => detector.report_progress(started.elapsed()),
            LineUse::Taken => {}
            LineUse::Kept if is_error => error_lines.add(line),
            LineUse::Kept => {
                if kept.len() + line.len() > OUTPUT_MAX {
                    terminate(&mut child, group).await;
                    return Err(ResticError::Unreadable("too much output".into()));
                }
                kept.push_str(&line);
                kept.push('\n');
            }
        }
    }

    let status = status.ok_or_else(|| io_error(std::io::Error::other("no exit status")))?;
    Ok(ProcessResult { status, out: kept, error_lines: error_lines.all() })
}

impl ProcessResult {
    /// Returns the kept output, if restic succeeded.
    pub fn into_output(self, repository: &Repository) -> Result<String, ResticError> {
        if self.status.success() { Ok(self.out) } else { Err(self.error(repository)) }
    }

    /// Returns why restic failed.
    pub fn error(&self, repository: &Repository) -> ResticError {
        if let Some(signal) = self.status.signal() {
            return ResticError::Killed(signal);
        }
        if self.status.code() == Some(127) || self.error_lines.iter().any(|w| w.contains("failed to execute"))
        {
            return ResticError::NotInstalled;
        }
        error::from_output(&self.error_lines, repository)
    }
}

fn spawn(
    invocation: &ResticCommand<'_>,
    repository: &Repository,
) -> Result<(Child, ProcessGroup), ResticError> {
    let temporary = invocation.settings.cache.join("tmp");
    std::fs::create_dir_all(&temporary).map_err(|e| ResticError::Io(temporary.clone(), e))?;

    let mut command = wrapped_command(&invocation.settings.program, invocation.settings.priority);
    command
        .args(&invocation.arguments)
        .env("RESTIC_REPOSITORY", repository.url().expose())
        .env("RESTIC_PASSWORD", repository.key.expose())
        .env("RESTIC_CACHE_DIR", &invocation.settings.cache)
        .env("RESTIC_PROGRESS_FPS", "1")
        // /tmp may be a small memory file system.
        .env("TMPDIR", temporary);
    if let Some(dir) = invocation.dir {
        command.current_dir(dir);
    }
    if invocation.input.is_some() {
        command.stdin(Stdio::piped());
    }

    let child = command.spawn().map_err(|e| ResticError::Io(invocation.settings.program.clone(), e))?;
    let group = child.id().and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?));
    Ok((child, ProcessGroup(group)))
}

/// Returns a command that runs a program with an empty environment and the given priority, as the first to be killed
/// when memory is short. The wrappers replace themselves with the program, so there is a single process.
///
/// The kernel kills the program when the thread that starts it ends, and so when this process is killed. Start it from
/// the runtime's own threads, not from one for blocking work.
pub(crate) fn wrapped_command(program: &Path, priority: ResticPriority) -> Command {
    // `nice` adds to this thread's value, which is negative in the daemon. The disk's classes are idle and best effort.
    let (added, disk_class) = match priority {
        ResticPriority::Low => (10, "3"),
        ResticPriority::Normal => (getpriority_process(None).map_or(10, |own| (-own).max(0)), "2"),
    };
    let added = added.to_string();

    let path = std::env::var_os("PATH").unwrap_or_else(|| OsString::from("/usr/local/bin:/usr/bin:/bin"));
    let mut command = Command::new("nice");
    command
        .args(["-n", added.as_str(), "ionice", "-t", "-c", disk_class].map(OsStr::new))
        .args(["choom", "-n", "1000", "--", "setpriv", "--pdeathsig", "KILL"])
        .arg(program)
        .env_clear()
        .env("PATH", path)
        .env("LC_ALL", "C")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .kill_on_drop(true);
    command
}

/// Stops a process group: SIGINT first, so that restic can remove its lock, then SIGKILL.
async fn terminate(child: &mut Child, mut group: ProcessGroup) {
    group.signal(Signal::INT);
    let _ = timeout(SHUTDOWN_TIMEOUT, child.wait()).await;
    group.signal(Signal::KILL);
    if let Err(error) = child.wait().await {
        tracing::warn!(%error, "can't wait for restic");
    }
    group.0 = None;
}

/// Reads a process's I/O and processor time from /proc; zeros if it has ended or belongs to somebody else.
fn read_counters(pid: u32) -> ProcessCounters {
    let read = |name: &str| {
        std::fs::read_to_string(PathBuf::from(format!("/proc/{pid}/{name}"))).unwrap_or_default()
    };
    let number = |text: &str| text.trim().parse::<u64>().unwrap_or(0);
    let io_bytes = |line: &str| line.strip_prefix("rchar:").or(line.strip_prefix("wchar:")).map_or(0, number);
    let bytes = read("io").lines().map(io_bytes).sum();

    // The fields are counted after the name in brackets. The state is field 3, and fields 14 and 15 have the processor
    // time in hundredths of a second.
    let stat = read("stat");
    let fields = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace();
    let cpu_ms = fields.skip(11).take(2).map(number).sum::<u64>() * 10;
    ProcessCounters { bytes, cpu_ms }
}

/// Keeps the first and the last lines.
#[derive(Default)]
struct OutputExcerpt {
    first: Vec<String>,
    last: VecDeque<String>,
}

impl OutputExcerpt {
    fn add(&mut self, line: String) {
        if self.first.len() < ERROR_LINES_MAX {
            return self.first.push(line);
        }
        if self.last.len() == ERROR_LINES_MAX {
            self.last.pop_front();
        }
        self.last.push_back(line);
    }

    fn all(mut self) -> Vec<String> {
        self.first.extend(self.last);
        self.first
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_run_that_a_person_waits_for_has_the_priority_of_any_program() {
        let mut command = wrapped_command(Path::new("sh"), ResticPriority::Normal);
        let done = command.args(["-c", "nice; ionice"]).output().await.unwrap();
        let printed = String::from_utf8(done.stdout).unwrap();
        let own = getpriority_process(None).unwrap();
        assert!(printed.starts_with(&format!("{}\nbest-effort", own.max(0))), "{printed}");
    }
}
