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

/// The engine's description of itself.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(in crate::docker) struct EngineFacts {
    /// Either `systemd` or `cgroupfs`.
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

/// The state that is kept about apps. Its keys are names of containers, so restore tests have entries of their own.
#[derive(Default)]
pub(in crate::docker) struct AppMemory {
    /// The engine's description of itself, with the time at which it was fetched.
    pub(super) facts: Mutex<Option<(Instant, Arc<EngineFacts>)>>,
    /// Searches for paths of the radiator that have not ended in time.
    pub(super) hung: Mutex<HashMap<String, HungSearch>>,
    /// The folders that were empty at a part's last start, by the name of its container.
    pub(super) were_empty: Mutex<HashMap<String, Vec<BindMount>>>,
    /// When a part last failed to start with its log driver, by the name of its container.
    pub(super) failed_log_drivers: Mutex<HashMap<String, Instant>>,
    /// For each container whose start got no response, by its id: the time of its start before that one.
    pub(super) unanswered_starts: Mutex<HashMap<String, Option<String>>>,
    locks: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

impl AppMemory {
    /// Takes the lock with this key. An app's lock is held while its containers are replaced, or its volume is made
    /// ready for a start. Starts also take turns by locking the path of a volume, or the id of a network holder.
    pub(in crate::docker) async fn lock(&self, key: String) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock();
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            locks.entry(key).or_default().clone()
        };
        lock.lock_owned().await
    }
}

/// A search for paths that has not returned.
#[derive(Debug)]
pub(super) struct HungSearch {
    task: AbortHandle,
    /// Each path, after the mount that it was in.
    paths: Vec<(Option<MountEntry>, String)>,
}

impl HungSearch {
    pub(super) fn new(task: AbortHandle, paths: Vec<String>) -> Self {
        Self { task, paths: paths.into_iter().map(|path| (mount_of(&path), path)).collect() }
    }

    /// Whether the search still waits, and its paths still have the same mounts. It may wait for ever on a hard NFS
    /// mount that was replaced meanwhile.
    pub(super) fn is_still_hung(&self) -> bool {
        !self.task.is_finished() && self.paths.iter().all(|(mount, path)| mount_of(path) == *mount)
    }
}

fn mount_of(path: &str) -> Option<MountEntry> {
    mount_containing(path.as_ref()).ok().flatten()
}
