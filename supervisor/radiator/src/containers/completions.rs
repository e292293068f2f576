//! Tells the home which services have completed as jobs, once their writes are on the replicas.

use super::{Containers, LOOK_EVERY};
use crate::command_support::propose_command;
use crate::volumes::write_back;
use anyhow::Context as _;
use futures::future::join_all;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use thermidor_host::ticks::tick;
use thermidor_model::{Command, ServiceName, State};
use tracing::warn;

/// Runs for as long as the daemon lives.
pub(super) async fn run(containers: Containers) {
    let mut changes = containers.shared.containers_changed.subscribe();
    loop {
        changes.mark_unchanged();
        let state = containers.node.state().borrow();
        let outcomes = join_all(state.services.keys().map(|name| record(&containers, &state, name))).await;
        for (service, outcome) in state.services.keys().zip(outcomes) {
            if let Err(e) = outcome {
                warn!(%service, "can't record yet that it has completed: {e:#}");
            }
        }
        drop(state);

        tokio::select! {
            () = tick(LOOK_EVERY) => {}
            changed = changes.changed() => if changed.is_err() { return },
        }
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
        propose_command(&containers.node, Command::NoteCompletion { service: service.clone(), run }).await?;
    }
    Ok(())
}

/// The write-back process passes over a volume that has no file system of its own.
async fn sync_folder(folder: PathBuf) -> io::Result<()> {
    let sync = move || rustix::fs::syncfs(File::open(folder)?).map_err(io::Error::from);
    tokio::task::spawn_blocking(sync).await?
}
