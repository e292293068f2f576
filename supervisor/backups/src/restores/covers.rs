//! Hides a restore's folders from the service's container by *covering* them there: an empty file system is mounted on
//! each. While the container starts they are covered on the machine too, since it has no mounts of its own before
//! that.

use super::Restores;
use super::stages::{Place, finish_exchanges, places, renew_rewound_mail};
use anyhow::{Context as _, ensure};
use std::path::Path;
use std::time::Duration;
use thermidor_backup::restore::{self};
use thermidor_backup::volume_files::{BEFORE, STAGING};
use thermidor_fence::PausedCgroup;
use thermidor_host::paths::Paths;
use thermidor_model::{ServiceName, State, VolumeName};
use thermidor_radiator::observed::SharedObserved;
use thermidor_services::docker::cgroup_of;
use thermidor_volume::folder_cover;
use tokio::sync::OwnedMutexGuard;

const FOLDERS: [&str; 2] = [STAGING, BEFORE];
/// Longest pause of a service while its staging folder is created.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often work is repeated at once because starts were in its way.
const REPEATS_MAX: u32 = 3;

/// While this guard is held, the service does not start. Its value grows with each start that covers a folder.
pub(super) type NoStart = OwnedMutexGuard<u64>;

/// Starts a service's container, on files that are not half moved and with the folders of its restore covered.
pub async fn start_covered(
    paths: &Paths,
    shared: &SharedObserved,
    state: &State,
    service: &ServiceName,
    start: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let all = places(paths, state, service);
    let mut starts = lock_uncovered(shared, service, &all).await?;
    finish_exchanges(paths, state, service).await?;
    renew_rewound_mail(paths, state, service).await?;

    let before = *starts;
    for place in &all {
        for name in FOLDERS {
            match place.run(move |root| folder_cover::cover(&root.join(name))).await {
                Ok(is_there) => *starts += u64::from(is_there),
                // The service matters more, and the next attempt of a restore discards what it could see.
                Err(e) => tracing::warn!(%service, "can't hide {name} from its container: {e:#}"),
            }
        }
    }

    let started = start.await;
    if *starts != before
        && let Err(e) = move_covers(shared, service, &all).await
    {
        tracing::warn!(%service, "the folders of its restore stay covered on this machine: {e:#}");
    }
    started
}

/// Removes the covers that an interrupted start has left on a volume: they would keep it from being unmounted.
pub async fn uncover_volume(paths: &Paths, volume: &VolumeName) -> anyhow::Result<()> {
    let uncover = |root: &Path| FOLDERS.iter().try_for_each(|name| folder_cover::uncover(&root.join(name)));
    Place::of(paths, volume).run(uncover).await
}

/// Waits for the end of a start. Until the result is dropped, this machine sees the restore's folders.
async fn lock_uncovered(
    shared: &SharedObserved,
    service: &ServiceName,
    all: &[Place],
) -> anyhow::Result<NoStart> {
    let no_start = shared.lock_start(service).await;
    // A daemon may have been killed during a start.
    move_covers(shared, service, all).await?;
    Ok(no_start)
}

/// Replaces the covers on this machine with covers in the container.
async fn move_covers(shared: &SharedObserved, service: &ServiceName, all: &[Place]) -> anyhow::Result<()> {
    for place in all {
        for name in FOLDERS {
            if !place.run(move |root| folder_cover::is_covered(&root.join(name))).await? {
                continue;
            }

            let pid = first_process(shared, service)?;
            let replace = move |root: &Path| {
                if let Some(pid) = pid {
                    folder_cover::cover_in(pid, &root.join(name))?;
                }
                folder_cover::uncover(&root.join(name))
            };
            place.run(replace).await?;
        }
    }
    Ok(())
}

/// Returns the first process of the service's container. Returns `None` if it does not run, and for an app, whose
/// parts mount only folders below the volume's root.
fn first_process(shared: &SharedObserved, service: &ServiceName) -> anyhow::Result<Option<u32>> {
    let found = shared.lock();
    if found.container(service).is_some_and(|seen| seen.status.is_app()) {
        return Ok(None);
    }

    let pid = found
        .container(service)
        .filter(|seen| seen.status.running)
        .and_then(|seen| seen.status.main().pid.or(seen.status.pid));
    match found.engine_error() {
        Some(reason) if pid.is_none() => anyhow::bail!("can't tell whether its container runs: {reason}"),
        _ => Ok(pid),
    }
}

impl Restores {
    /// Keeps the service from starting, and so from covering the restore's folders on this machine.
    pub(super) async fn no_start(&self, state: &State, service: &ServiceName) -> anyhow::Result<NoStart> {
        lock_uncovered(&self.shared, service, &places(&self.paths, state, service)).await
    }

    /// Does work that fails on a covered folder, and takes too long for a start to wait. It is repeated if a start was
    /// in its way.
    pub(super) async fn despite_starts<T, Work: Future<Output = anyhow::Result<T>>>(
        &self,
        state: &State,
        service: &ServiceName,
        work: impl Fn() -> Work,
    ) -> anyhow::Result<T> {
        let mut repeats = 0;
        loop {
            let starts = *self.no_start(state, service).await?;
            let done = work().await;
            if done.is_ok() || repeats == REPEATS_MAX || *self.no_start(state, service).await? == starts {
                return done;
            }
            repeats += 1;
        }
    }

    /// Makes sure that a volume has a staging folder that the running container has never seen.
    pub(super) async fn hidden_staging(
        &self,
        state: &State,
        service: &ServiceName,
        place: &Place,
    ) -> anyhow::Result<()> {
        let _no_start = self.no_start(state, service).await?;
        let is_held = state.blocked_by_restore(service).is_some();
        let pid = if is_held { None } else { first_process(&self.shared, service)? };
        let Some(pid) = pid else { return place.run(restore::staging).await.map(drop) };

        let is_hidden = move |root: &Path| {
            let staging = root.join(STAGING);
            let is_there = staging.symlink_metadata().is_ok_and(|metadata| metadata.is_dir());
            Ok(is_there && !folder_cover::is_visible_in(pid, &staging)?)
        };
        if place.run(is_hidden).await? {
            return place.run(restore::staging).await.map(drop);
        }

        // The container may hold open files of a folder that it could see, so that folder is discarded. For the same
        // reason the container must not run until the new one is covered.
        place.run(restore::discard_restored).await?;
        let pausing = async {
            PausedCgroup::begin(Some(&self.paths.run), cgroup_of(pid)?.folder(), PAUSE_TIMEOUT).await
        };
        let pause = pausing.await.context("pausing its container to hide the restored files from it")?;
        let made = place.run(move |root| folder_cover::cover_in(pid, &restore::new_staging(root)?)).await;
        let has_lasted = pause.end().await.context("letting its container go on")?;

        made?;
        if !has_lasted {
            place.run(restore::discard_restored).await?;
        }
        ensure!(has_lasted, "its container did not stay paused while the restored files were hidden from it");
        Ok(())
    }
}
