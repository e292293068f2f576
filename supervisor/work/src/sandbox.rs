//! One sandbox, from its start to its end: a container that is connected to the job's manager on the server of jobs,
//! and takes one task after another from it.

use crate::WorkParts;
use crate::access::{JobOwner, JobsConnection};
use crate::lane;
use crate::work_disk::WorkDisk;
use anyhow::bail;
use futures::TryStreamExt;
use std::path::PathBuf;
use std::time::Duration;
use thermidor_api::jobs::{JobOffer, JobsRequest};
use thermidor_heat::shared::Lane;
use thermidor_model::RadiatorName;
use thermidor_services::docker::cgroup_of;
use thermidor_services::docker::sandbox::{Sandbox, SandboxOutput, SandboxSpec};
use tokio::io::AsyncWriteExt;

/// The longest line that is kept from a sandbox's log, in bytes.
const LINE_MAX: usize = 300;

/// How long to wait after a container has ended, because the engine learns why only a moment later.
const EXIT_STATUS_DELAY: Duration = Duration::from_millis(500);

/// A job that a lane has taken. Its run and all its sandboxes share this.
pub struct TakenJob {
    pub parts: WorkParts,
    pub lane: Lane,
    pub folder: PathBuf,
    pub owner: JobOwner,
    pub offer: JobOffer,
    pub worker: RadiatorName,
}

/// What a sandbox has written to standard error. The lines `begin N` and `end N` tell which task is running.
#[derive(Debug, Default)]
struct SandboxLog {
    unfinished: Vec<u8>,
    last: String,
    task: Option<u32>,
    has_begun: bool,
}

impl SandboxLog {
    fn read(&mut self, bytes: &[u8]) {
        for chunk in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.unfinished.extend(chunk.iter().take(LINE_MAX - self.unfinished.len()));
            if chunk.ends_with(b"\n") {
                self.last = String::from_utf8_lossy(&std::mem::take(&mut self.unfinished))
                    .replace(char::is_control, "");
                match self.last.split_once(' ') {
                    Some(("begin", task)) => {
                        self.task = task.parse().ok();
                        self.has_begun = true;
                    }
                    Some(("end", _)) => self.task = None,
                    _ => {}
                }
            }
        }
    }
}

#[derive(Debug, Default)]
pub struct SandboxEnd {
    pub has_worked: bool,
    /// The task during which the sandbox has ended, and whether it ended for lack of memory.
    pub crash: Option<(u32, bool)>,
}

/// What has ended the exchange between a sandbox and its manager.
#[derive(PartialEq, Eq)]
enum ExchangeEnd {
    /// The connection to the manager has ended first.
    ConnectionClosed,
    /// The sandbox has ended without sending anything to the manager.
    SilentExit,
    Exit,
}

impl TakenJob {
    /// Runs one sandbox to its end. The caller removes the container if this future is dropped.
    pub async fn run_sandbox(&self, number: u64) -> anyhow::Result<SandboxEnd> {
        let mut log = SandboxLog::default();
        let joined = self.join(number, &mut log).await;
        let was_killed = self.parts.engine.end_sandbox(lane::name(self.lane), number).await?;

        let has_exited = matches!(joined, Ok(ExchangeEnd::SilentExit | ExchangeEnd::Exit));
        let crash = if has_exited { log.task.map(|task| (task, was_killed)) } else { None };
        if joined? == ExchangeEnd::SilentExit {
            return Err(
                anyhow::Error::msg(log.last).context("a sandbox has ended before it asked for a task")
            );
        }
        Ok(SandboxEnd { has_worked: log.has_begun, crash })
    }

    /// Starts the sandbox, and connects it to the job's manager until one of them ends.
    async fn join(&self, number: u64, log: &mut SandboxLog) -> anyhow::Result<ExchangeEnd> {
        let Self { parts, lane, offer, .. } = self;
        let work = JobsRequest::Work { job: offer.job, worker: self.worker.clone() };
        let ((), connection): ((), JobsConnection) = self.owner.open(&parts.node, &work).await?;

        let disk = WorkDisk::mount(self.folder.join(number.to_string()), offer.disk_bytes).await?;
        let spec = SandboxSpec {
            lane: lane::name(*lane),
            number,
            work: disk.path(),
            memory_bytes: offer.memory_bytes,
            is_strangers: self.owner.0.is_some(),
        };
        let Sandbox { pid, mut input, mut output } = parts.engine.start_sandbox(&spec).await?;
        drop(disk);

        // Without a control group the sandbox would run without a quota.
        match pid.map(cgroup_of) {
            Some(Ok(group)) => parts.heat.lock().lanes[*lane as usize].group = Some(group),
            Some(Err(error)) if error.kind() != std::io::ErrorKind::NotFound => bail!(error),
            _ => {}
        }

        let (mut from_manager, mut to_manager) = tokio::io::split(connection);
        let inward = async {
            let copied = tokio::io::copy(&mut from_manager, &mut input).await;
            // A sandbox that has ended takes nothing more, and its output ends too.
            tokio::time::sleep(EXIT_STATUS_DELAY * u32::from(copied.is_err())).await;
        };
        let outward = async {
            let mut has_sent = false;
            while let Some(message) = output.try_next().await? {
                match message {
                    SandboxOutput::Log(bytes) => log.read(&bytes),
                    SandboxOutput::Line(bytes) => {
                        has_sent = true;
                        if to_manager.write_all(&bytes).await.and(to_manager.flush().await).is_err() {
                            return Ok(ExchangeEnd::ConnectionClosed);
                        }
                    }
                }
            }
            std::io::Result::Ok(if has_sent { ExchangeEnd::Exit } else { ExchangeEnd::SilentExit })
        };

        let ended = tokio::select! {
            () = inward => ExchangeEnd::ConnectionClosed,
            ended = outward => ended?,
        };

        let has_crashed = ended != ExchangeEnd::ConnectionClosed && log.task.is_some();
        tokio::time::sleep(EXIT_STATUS_DELAY * u32::from(has_crashed)).await;
        Ok(ended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_running_task_is_known_however_the_log_is_cut() {
        let mut log = SandboxLog::default();
        ["begin 4\nend 4\nbe", "gin 17", "\n", &"x".repeat(9000), "\n"]
            .iter()
            .for_each(|chunk| log.read(chunk.as_bytes()));
        assert_eq!((log.task, log.last.len()), (Some(17), LINE_MAX));
        log.read(b"end 17\n");
        assert_eq!((log.task, log.has_begun), (None, true));
    }
}
