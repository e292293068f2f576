//! The engine mounts by path, and follows links. So the containers that could replace a mount's source with a link to
//! the radiator's files are paused from the last check of that source until the engine has mounted it.

use super::folders::{file_sources, make_mountable};
use super::label::FoundPart;
use super::plan::AppPlan;
use crate::docker::inspect::Inspected;
use crate::docker::lifecycle::{planned_mounts, require_lease};
use crate::docker::{BindMount, Engine, EngineError, LABEL_HOME, LABEL_MOUNTS, cgroup_of};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use thermidor_fence::PausedCgroup;
use thermidor_host::cgroup::{children, is_app};
use thermidor_host::threads::blocking;
use tokio::sync::OwnedMutexGuard;

/// Whether the source of `inner` can be replaced through `outer`.
fn encloses(outer: &BindMount, inner: &BindMount) -> bool {
    !outer.read_only && inner.source().parent().is_some_and(|above| above.starts_with(outer.source()))
}

/// The volumes in which another container may enclose one of these mounts, or be enclosed by one.
/// `own` is the volume of an app, beside which it mounts only shared folders. A service shares nothing.
fn contested_volumes(own: Option<&Path>, binds: &[BindMount], of_app: &[BindMount]) -> BTreeSet<PathBuf> {
    let is_shared = |bind: &BindMount| own.is_some_and(|own| bind.host != own);
    let is_nested =
        |bind: &BindMount| of_app.iter().any(|other| encloses(other, bind) || encloses(bind, other));
    binds.iter().filter(|bind| is_shared(bind) || is_nested(bind)).map(|bind| bind.host.clone()).collect()
}

/// The containers that write anywhere in a mount that encloses one of `binds`. All of them count, because a folder
/// can be moved while it is mounted.
fn writers_around(binds: &[BindMount], containers: &BTreeMap<String, Vec<BindMount>>) -> Vec<String> {
    let outer = containers.values().flatten().filter(|outer| binds.iter().any(|bind| encloses(outer, bind)));
    let outer: Vec<PathBuf> = outer.map(BindMount::source).collect();
    let writes =
        |bind: &BindMount| !bind.read_only && outer.iter().any(|source| bind.source().starts_with(source));
    containers.iter().filter(|(_, theirs)| theirs.iter().any(writes)).map(|(id, _)| id.clone()).collect()
}

/// The control group of one container, without the rest of its app.
fn own_group(pid: u32, id: &str) -> io::Result<PathBuf> {
    let whole = cgroup_of(pid)?.folder().to_owned();
    if !is_app(&whole) {
        return Ok(whole);
    }
    let own = children(&whole)?.into_iter().find(|group| group.to_string_lossy().contains(id));
    own.ok_or_else(|| io::Error::other("its control group is gone"))
}

fn has_ended(pid: u32) -> bool {
    !Path::new("/proc").join(pid.to_string()).exists()
}

impl Engine {
    /// Starts a container of the app that has these `parts`. The lease is checked last. No other start pauses the
    /// container until the result is dropped, and the app's lock must not be awaited until then.
    pub(super) async fn start_on_checked_mounts(
        &self,
        plan: &AppPlan,
        parts: &[FoundPart],
        container: &Inspected,
        shown: &str,
        has_lease: impl FnOnce() -> bool,
    ) -> Result<Vec<OwnedMutexGuard<()>>, EngineError> {
        let binds = planned_mounts(container)?;
        let mut of_app = Vec::new();
        for part in parts {
            of_app.extend(planned_mounts(&part.inspected)?);
        }

        let mut volume_locks = Vec::new();
        let mut pauses = Vec::new();
        // A container that started at the same time would not be paused.
        let own = plan.volume.as_ref().map(|volume| volume.folder.as_path());
        for volume in contested_volumes(own, &binds, &of_app) {
            let key = volume.display().to_string();
            volume_locks.push(self.apps.lock(key).await);
        }
        if !volume_locks.is_empty() {
            let _folders = self.lock_shared_folders(plan).await;
            pauses = self.pause_writers_around(plan, &binds).await?;
            let files = file_sources(plan);
            blocking(move || make_mountable(&binds, &files)).await?;
        }

        require_lease(&plan.service, has_lease())?;
        let started = self.start_inspected(container, shown).await;

        // Without a response, the engine may have yet to mount.
        let mut is_safe = pauses.is_empty() || !started.as_ref().is_err_and(EngineError::is_temporary);
        for (pid, pause) in pauses {
            is_safe &= matches!(pause.end().await, Ok(true)) || has_ended(pid);
        }
        if !is_safe {
            self.kill_named(&container.id, shown).await?;
            started?;
            return Err(EngineError::NotPaused { reason: io::Error::other("the pause ended too early") });
        }
        started?;
        Ok(volume_locks)
    }

    /// Pauses the containers that could replace a source of `binds`. Returns the pid and the pause of each.
    async fn pause_writers_around(
        &self,
        plan: &AppPlan,
        binds: &[BindMount],
    ) -> Result<Vec<(u32, PausedCgroup)>, EngineError> {
        let listed = if self.is_trial {
            self.with_labels(self.labels_of(&plan.service)).await?
        } else {
            self.labelled(LABEL_HOME).await?
        };
        let containers: BTreeMap<String, Vec<BindMount>> = listed
            .iter()
            .filter_map(|container| {
                Some((container.id.clone(), serde_json::from_str(container.label(LABEL_MOUNTS)?).ok()?))
            })
            .collect();

        let mut pauses = Vec::new();
        for id in writers_around(binds, &containers) {
            let running = self.inspect_named(&id).await?.filter(|found| found.state.running);
            let Some(pid) = running.and_then(|found| u32::try_from(found.state.pid).ok()) else { continue };
            let paused = async {
                let guard_dir = self.config.guard_dir.as_deref();
                let group = own_group(pid, &id)?;
                let pause = PausedCgroup::begin(guard_dir, &group, 2 * self.config.limits.action).await?;
                io::Result::Ok((pid, pause))
            };
            match paused.await {
                Ok(pause) => pauses.push(pause),
                Err(_) if has_ended(pid) => {}
                Err(reason) => return Err(EngineError::NotPaused { reason }),
            }
        }
        Ok(pauses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mounts(volume: &str, at: &str, read_only: bool) -> Vec<BindMount> {
        let host = volume.into();
        let subpath = Some(at.to_owned());
        vec![BindMount { host, subpath, path: "/data".into(), read_only, mountpoint: None, seed: false }]
    }

    #[test]
    fn only_containers_that_could_replace_a_source_are_paused() {
        let mut containers = BTreeMap::from([
            ("above".to_owned(), mounts("/media", "folder", false)),
            ("beside".to_owned(), mounts("/media", "folder/films", false)),
            ("elsewhere".to_owned(), mounts("/wiki", "folder", false)),
            ("reader".to_owned(), mounts("/media", "folder", true)),
        ]);

        let series = mounts("/media", "folder/tv/series", true);
        assert_eq!(writers_around(&series, &containers), ["above", "beside"]);
        assert!(writers_around(&mounts("/media", "folder", false), &containers).is_empty());

        containers.remove("above");
        assert!(writers_around(&series, &containers).is_empty());
    }

    #[test]
    fn parts_start_together_unless_their_mounts_are_nested_or_shared() {
        let of_app = mounts("/wiki", "folder/data", false);
        for (volume, at, count) in [
            ("/wiki", "folder/data", 0),
            ("/wiki", "folder/database", 0),
            ("/wiki", "folder", 1),
            ("/wiki", "folder/data/logs", 1),
            ("/media", "folder", 1),
        ] {
            let found = contested_volumes(Some(Path::new("/wiki")), &mounts(volume, at, false), &of_app);
            assert_eq!(found.len(), count, "{volume}/{at}");
        }
    }
}
