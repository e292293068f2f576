//! Tells the home which services have completed as jobs, once their writes are on the replicas.

use super::{Containers, POLL_INTERVAL};
use crate::command_support::propose_command;
use crate::volumes::write_back;
use anyhow::Context as _;
use futures::future::join_all;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use thermidor_model::{Command, ServiceName, State};
use thermidor_worker::{Stopped, Worker};
use tokio::sync::watch;
use tracing::warn;

/// Records the jobs that have completed here.
pub(super) struct CompletionRecorder {
    containers: Containers,
    changes: watch::Receiver<u64>,
}

impl CompletionRecorder {
    pub(super) fn new(containers: Containers) -> Self {
        Self { changes: containers.shared.watch_containers(), containers }
    }
}

impl Worker for CompletionRecorder {
    fn name(&self) -> &'static str {
        "job-completions"
    }

    fn interval(&self) -> Option<Duration> {
        Some(POLL_INTERVAL)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        self.changes.mark_unchanged();
        let state = self.containers.node.state().borrow();
        let outcomes =
            join_all(state.services.keys().map(|name| record(&self.containers, &state, name))).await;
        for (service, outcome) in state.services.keys().zip(outcomes) {
            if let Err(e) = outcome {
                warn!(%service, "can't record yet that it has completed: {e:#}");
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        Ok(self.changes.changed().await?)
    }
}

async fn record(containers: &Containers, state: &State, service: &ServiceName) -> anyhow::Result<()> {
    let Some(run) = state.open_job_run(service) else { return Ok(()) };
    let epoch = run.epoch;
    let has_completed = || {
        containers.has_lease(service, epoch) && containers.shared.lock().has_completed(state, service, epoch)
    };
    if !has_completed() {
        return Ok(());
    }

    for (name, volume) in state.volumes_of(service) {
        let written = if volume.driver.is_folder() {
            sync_folder(containers.paths.volume(name.as_str()).join("mnt")).await
        } else {
            write_back::here(&containers.paths, name).await
        };
        written.with_context(|| format!("writing {name} back"))?;
    }

    // A write-back also succeeds if its volume has been detached by force. And the last list may have compared the
    // container with an earlier declaration.
    containers.refresh().await;
    if has_completed() {
        propose_command(&containers.node, Command::RecordCompletion { service: service.clone(), run })
            .await?;
    }
    Ok(())
}

/// The write-back process passes over a volume that has no file system of its own.
async fn sync_folder(folder: PathBuf) -> io::Result<()> {
    let sync = move || rustix::fs::syncfs(File::open(folder)?).map_err(io::Error::from);
    tokio::task::spawn_blocking(sync).await?
}
