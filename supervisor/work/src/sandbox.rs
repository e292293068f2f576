//! One sandbox, from its start to its end: it is joined to the job's manager, and takes one task after another.

use crate::WorkParts;
use crate::access::{JobOwner, JobsLine};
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

/// Of a line of its log, bytes.
const LINE_MAX: usize = 300;

/// The engine learns a moment later why a container has ended.
const VERDICT_AFTER: Duration = Duration::from_millis(500);

/// A job that a lane has taken. Its run and all its sandboxes share this.
pub struct TakenJob {
    pub parts: WorkParts,
    pub lane: Lane,
    pub folder: PathBuf,
    pub owner: JobOwner,
    pub offer: JobOffer,
    pub worker: RadiatorName,
}

/// What a sandbox has said on standard error.
#[derive(Debug, Default)]
struct SandboxLog {
    unfinished: Vec<u8>,
    last: String,
    task: Option<u32>,
    has_begun: bool,
}

impl SandboxLog {
    fn read(&mut self, bytes: &[u8]) {
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.unfinished.extend(piece.iter().take(LINE_MAX - self.unfinished.len()));
            if piece.ends_with(b"\n") {
                self.last = String::from_utf8_lossy(&std::mem::take(&mut self.unfinished))
                    .replace(char::is_control, "");
                match self.last.split_once(' ') {
                    Some(("begin", task)) => (self.task, self.has_begun) = (task.parse().ok(), true),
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
    /// The task under which it has ended, and whether for lack of memory.
    pub crash: Option<(u32, bool)>,
}

impl TakenJob {
    /// The caller removes the container if this is dropped.
    pub async fn run_sandbox(&self, number: u64) -> anyhow::Result<SandboxEnd> {
        let mut log = SandboxLog::default();
        let joined = self.join(number, &mut log).await;
        let was_killed = self.parts.engine.end_sandbox(lane::name(self.lane), number).await?;
        let crash = log.task.filter(|_| matches!(joined, Ok(Some(_)))).map(|task| (task, was_killed));
        if joined? == Some(false) {
            return Err(
                anyhow::Error::msg(log.last).context("a sandbox has ended before it asked for a task")
            );
        }
        Ok(SandboxEnd { has_worked: log.has_begun, crash })
    }

    /// Whether the sandbox had spoken when it ended; `None` if its line has ended first.
    async fn join(&self, number: u64, log: &mut SandboxLog) -> anyhow::Result<Option<bool>> {
        let Self { parts, lane, offer, .. } = self;
        let work = JobsRequest::Work { job: offer.job, worker: self.worker.clone() };
        let ((), line): ((), JobsLine) = self.owner.open(&parts.node, &work).await?;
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
        // Without a control group it would run without a quota.
        match pid.map(cgroup_of) {
            Some(Ok(group)) => parts.heat.lock().lanes[*lane as usize].group = Some(group),
            Some(Err(why)) if why.kind() != std::io::ErrorKind::NotFound => bail!(why),
            _ => {}
        }
        let (mut from_manager, mut to_manager) = tokio::io::split(line);
        let inward = async {
            let copied = tokio::io::copy(&mut from_manager, &mut input).await;
            // A sandbox that has ended takes nothing more, and its output ends too.
            tokio::time::sleep(VERDICT_AFTER * u32::from(copied.is_err())).await;
        };
        let outward = async {
            let mut has_spoken = false;
            while let Some(said) = output.try_next().await? {
                match said {
                    SandboxOutput::Log(bytes) => log.read(&bytes),
                    SandboxOutput::Line(bytes) => {
                        has_spoken = true;
                        if to_manager.write_all(&bytes).await.and(to_manager.flush().await).is_err() {
                            return Ok(None);
                        }
                    }
                }
            }
            std::io::Result::Ok(Some(has_spoken))
        };
        let ended = tokio::select! {
            () = inward => None,
            ended = outward => ended?,
        };
        tokio::time::sleep(VERDICT_AFTER * u32::from(ended.is_some() && log.task.is_some())).await;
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
            .for_each(|piece| log.read(piece.as_bytes()));
        assert_eq!((log.task, log.last.len()), (Some(17), LINE_MAX));
        log.read(b"end 17\n");
        assert_eq!((log.task, log.has_begun), (None, true));
    }
}
