//! Backups that run on this radiator, and those that were requested.

use super::early_retry::EndedCauses;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;
use thermidor_api::backups::{BackupTask, DeletedBackups, EndedRequest};
use thermidor_backup::restic::{Progress, Restic, ResticError, ResticSettings};
use thermidor_backup::schedule::{JobKey, Task, TaskSlot};
use thermidor_host::paths::Paths;
use thermidor_model::{ServiceName, SnapshotName};
use tokio::sync::{Notify, OnceCell, watch};

/// Backups in progress on this radiator, and those that were requested.
#[derive(Clone, Default)]
pub struct BackupQueue {
    inner: Arc<Mutex<QueueState>>,
    pub(super) wake: Arc<Notify>,
    /// All backups here share one restic, because it can clean up its cache only if nothing else uses it.
    restic: Arc<OnceCell<Restic>>,
}

#[derive(Default)]
pub struct QueueState {
    pub running: BTreeMap<JobKey, RunningTask>,
    /// The requests that wait, the oldest first.
    pub requests: Vec<(JobKey, Task)>,
    pub ended: BTreeMap<JobKey, TaskEnd>,
    pub ended_requests: BTreeMap<(JobKey, BackupTask), EndedRequest>,
    pub deletions: BTreeMap<JobKey, DeletedBackups>,
    /// When each pair's last task stopped running, even if it is not finished.
    pub last_stopped: BTreeMap<JobKey, Instant>,
    /// The names of the snapshots that running backups read.
    pub snapshots: BTreeSet<SnapshotName>,
    /// How many jobs use snapshots of each service, by the name of its folder.
    pub snapshot_users: BTreeMap<String, usize>,
    /// A lock for each service, which is held while its volumes are captured.
    pub capturing: BTreeMap<ServiceName, Arc<tokio::sync::Mutex<()>>>,
    /// Whether everything that test restores have left behind is removed.
    pub is_swept: bool,
    pub ended_causes: EndedCauses,
}

impl QueueState {
    /// Adds a request, unless the same one is waiting.
    pub(crate) fn request(&mut self, pair: JobKey, task: Task) {
        let request = (pair, task);
        if !self.requests.contains(&request) {
            self.requests.push(request);
        }
    }

    /// Returns the oldest request for a pair. The others wait for it.
    pub(super) fn next_request(&self, pair: &JobKey) -> Option<Task> {
        self.requests.iter().find(|(other, _)| other == pair).map(|(_, task)| *task)
    }

    /// Records how a task has ended. `requested` is that task, if a command has asked for it.
    pub(super) fn record_end(&mut self, pair: JobKey, requested: Option<Task>, begun_ms: u64, end: TaskEnd) {
        self.ended.insert(pair.clone(), end.clone());

        let kinds = [BackupTask::Make, BackupTask::Prove, BackupTask::Drill];
        if let Some(task) = kinds.into_iter().find(|kind| requested == Some((*kind).into())) {
            let subject = pair.0.to_string();
            let friend = pair.1.to_string();
            let (_, failure) = end;
            self.ended_requests
                .insert((pair, task), EndedRequest { subject, friend, task, begun_ms, failure });
        }
    }
}

pub(crate) struct RunningTask {
    pub task: Task,
    pub place: TaskSlot,
    pub begun: Instant,
    /// The folder in the friend's vault that the task uses.
    pub folder: String,
    pub progress: watch::Receiver<Progress>,
}

/// When the last task of a pair ended here, in Unix milliseconds, and its error if it failed.
pub(crate) type TaskEnd = (u64, Option<String>);

/// Reserves one of the few snapshots that backups may have of a service's volumes at a time, until it is dropped.
pub(super) struct SnapshotSlot {
    queue: BackupQueue,
    folder: String,
}

impl Drop for SnapshotSlot {
    fn drop(&mut self) {
        let mut inner = self.queue.lock();
        inner.snapshot_users.entry(self.folder.clone()).and_modify(|count| *count -= 1);
        inner.snapshot_users.retain(|_, count| *count > 0);
        self.queue.wake.notify_one();
    }
}

impl BackupQueue {
    pub(super) fn take_snapshot_slot(&self, folder: &str) -> SnapshotSlot {
        *self.lock().snapshot_users.entry(folder.to_owned()).or_default() += 1;
        SnapshotSlot { queue: self.clone(), folder: folder.to_owned() }
    }

    pub async fn restic(&self, paths: &Paths) -> Result<&Restic, ResticError> {
        let cache = paths.data.join(thermidor_host::paths::BACKUP_FOLDER).join("cache");
        self.restic.get_or_try_init(|| Restic::find(ResticSettings::new(cache))).await
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.inner.lock()
    }
}
