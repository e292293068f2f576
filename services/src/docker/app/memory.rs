//! What the client of the engine keeps in memory about apps.

use crate::docker::BindMount;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;
use thermidor_host::cgroup::app_group;
use thermidor_host::mountinfo::{MountEntry, mount_containing};
use tokio::sync::OwnedMutexGuard;
use tokio::task::AbortHandle;

/// What the engine says of itself.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(in crate::docker) struct EngineFacts {
    /// `systemd` or `cgroupfs`
    pub cgroup_driver: String,
    pub default_runtime: String,
    pub runtimes: Option<HashMap<String, IgnoredAny>>,
    pub docker_root_dir: PathBuf,
    /// Pairs of a name and a value.
    pub driver_status: Option<Vec<Vec<String>>>,
    #[serde(skip)]
    pub is_podman: bool,
}

impl EngineFacts {
    /// The parent group of an app's containers. A slice lies where the engine puts other containers: weights count only
    /// among siblings, and at a shutdown the volumes wait for `machine.slice`.
    pub(in crate::docker) fn group_of_app(&self, id: &str, configured: Option<&str>) -> String {
        let is_systemd = self.cgroup_driver == "systemd";
        let usual = if self.is_podman { "machine.slice" } else { "system.slice" };
        app_group(id, configured.or(is_systemd.then_some(usual)), is_systemd)
    }
}

/// Everything here is by the name of the app's container, so restore tests have their own.
#[derive(Default)]
pub(in crate::docker) struct AppMemory {
    /// With the time of the question.
    pub(super) facts: Mutex<Option<(Instant, Arc<EngineFacts>)>>,
    /// Searches for paths of the radiator that have not ended in time.
    pub(super) hung: Mutex<HashMap<String, HungSearch>>,
    /// By the name of a part's container: the folders that were empty at its last start.
    pub(super) were_empty: Mutex<HashMap<String, Vec<BindMount>>>,
    /// By the name of a part's container: when it last failed to start with its log driver.
    pub(super) failed_log_drivers: Mutex<HashMap<String, Instant>>,
    /// By the id of a part's container whose start got no answer: when it had last started before that.
    pub(super) unanswered_starts: Mutex<HashMap<String, Option<String>>>,
    locks: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

impl AppMemory {
    /// Held while an app's containers are replaced, or its volume is made ready for a start. Starts take turns in a volume
    /// by its path, and at a network holder by its id.
    pub(in crate::docker) async fn lock(&self, app: String) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock();
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            locks.entry(app).or_default().clone()
        };
        lock.lock_owned().await
    }
}

/// A look at paths that has not returned, with the mount that each of them had.
#[derive(Debug)]
pub(super) struct HungSearch(AbortHandle, Vec<(Option<MountEntry>, String)>);

impl HungSearch {
    pub(super) fn new(search: AbortHandle, paths: Vec<String>) -> Self {
        Self(search, paths.into_iter().map(|path| (mount_of(&path), path)).collect())
    }

    /// It may wait for ever on a hard NFS mount that was replaced meanwhile.
    pub(super) fn goes_on(&self) -> bool {
        !self.0.is_finished() && self.1.iter().all(|(mount, path)| mount_of(path) == *mount)
    }
}

fn mount_of(path: &str) -> Option<MountEntry> {
    mount_containing(path.as_ref()).ok().flatten()
}
