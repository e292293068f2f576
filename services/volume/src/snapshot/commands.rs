//! The volume process's snapshot commands. They decide when a snapshot may be taken, and run one at a time.

use super::mount::MountedSnapshot;
use super::{Snapshot, SnapshotError, SnapshotView};
use crate::attachment::AttachError;
use crate::control::Refused;
use crate::health::Damage;
use crate::image::Image;
use crate::io_threads::DISK_FULL_MESSAGE;
use crate::primary::Primary;
use crate::role::{Process, Role};
use crate::secondary::{SecondaryView, StreamPosition};
use crate::watched::next_change;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_host::error_chain::chain;
use thermidor_host::threads::blocking;
use thermidor_model::SnapshotName;
use tokio::sync::MutexGuard;

/// How long a secondary waits for the flush that covers a snapshot; the primary flushes at least every two seconds.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(7);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How often snapshots are checked.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

/// Why the image is consistent, and what must still be true after the snapshot was taken.
enum SnapshotPoint {
    /// This is the primary: the image contains every acknowledged write.
    Primary(Arc<Primary>),
    /// This secondary follows a stream.
    Secondary(StreamPosition),
    /// No primary is connected; `frames` were received so far.
    AtRest { frames: u64 },
}

fn interrupted(reason: &str) -> Refused {
    Refused::advised(not_now(reason).to_string(), "try again")
}

fn refused(error: &SnapshotError) -> Refused {
    if let SnapshotError::TooMany = error {
        return Refused::advised(error.to_string(), "remove one first");
    }
    Refused::Failed(chain(error))
}

fn not_now(reason: &str) -> Refused {
    Refused::Failed(format!("can't take a snapshot here now: {reason}"))
}

impl Process {
    fn image(&self) -> Result<Arc<Image>, Refused> {
        let state = self.state.lock();
        match (&state.disk, &state.role) {
            (Some((_, disk)), _) => Ok(disk.image().clone()),
            (None, Role::Idle(reason)) => Err(Refused::NoImage(reason.clone())),
            (None, Role::Full) => Err(Refused::NoImage(DISK_FULL_MESSAGE.into())),
            (None, _) => Err(Refused::NoImage("the image does not exist yet".into())),
        }
    }

    fn snapshot_point(&self) -> Result<SnapshotPoint, Refused> {
        let state = self.state.lock();
        let me = self.options.node;
        let record = state.configured.as_ref().map(|c| &c.record);
        match &state.role {
            Role::Primary { primary, .. } if primary.is_serving() => {
                Ok(SnapshotPoint::Primary(primary.clone()))
            }
            Role::Primary { .. } | Role::Ending(_) => Err(not_now("the device is paused or cut off")),
            Role::Idle(reason) => Err(Refused::NoImage(reason.clone())),
            Role::Full => Err(Refused::NoImage(DISK_FULL_MESSAGE.into())),
            Role::Unconfigured => Err(not_now("the volume process has not received its configuration yet")),
            Role::Secondary(secondary) => match (secondary.view(), record) {
                (SecondaryView { failed: Some(reason), .. }, _) => Err(Refused::NoImage(reason)),
                (_, None) => Err(not_now("the volume process has not received its configuration yet")),
                (_, Some(record)) if !record.in_sync.contains(&me) => {
                    Err(not_now("this replica is not in sync"))
                }
                (SecondaryView { torn: true, .. }, _) => Err(not_now("this replica is still resyncing")),
                (SecondaryView { stream: Some(stream), .. }, _) if stream.whole => {
                    Ok(SnapshotPoint::Secondary(stream))
                }
                (SecondaryView { connected: false, frames, .. }, Some(record))
                    if record.active.is_none_or(|a| a == me) =>
                {
                    Ok(SnapshotPoint::AtRest { frames })
                }
                (SecondaryView { connected: false, .. }, _) => {
                    Err(not_now("this replica is not connected to the active radiator"))
                }
                _ => Err(not_now("this replica is still resyncing")),
            },
        }
    }

    /// Takes a snapshot of this replica.
    pub(crate) async fn take_snapshot(&self, name: SnapshotName) -> Result<SnapshotView, Refused> {
        let _lock = self.snapshots.lock().await;
        let image = self.image()?;
        let snapshot_point = self.snapshot_point()?;

        let dir = self.paths.dir.clone();
        let source = image.clone();
        let begun = blocking(move || source.snapshots().begin(&name, &source.origin(&dir))).await;
        let begun = begun.map_err(|e| refused(&e))?;

        // The snapshot is valid only if its point still holds now that it was taken.
        let consistent = match snapshot_point {
            SnapshotPoint::Primary(primary) if primary.is_serving() => Ok(()),
            SnapshotPoint::Primary(_) => Err(not_now("the device was paused or cut off meanwhile")),
            SnapshotPoint::Secondary(stream) => self.wait_until_flushed(&stream).await,
            SnapshotPoint::AtRest { frames } => self.ensure_idle(frames).await,
        };

        let snapshot = begun.clone();
        let outcome = blocking(move || {
            let committed =
                consistent.and_then(|()| image.snapshots().commit(&begun).map_err(|e| refused(&e)));
            if committed.is_err()
                && let Err(e) = image.snapshots().discard(&begun)
            {
                tracing::error!(error = %chain(&e), "can't delete an unfinished snapshot");
            }
            committed
        });
        outcome.await?;

        self.changes.send_replace(());
        let view = snapshot.view();
        tracing::info!(snapshot = %view.name, way = %view.method, held_us = view.held_us, "took a snapshot");
        Ok(view)
    }

    /// A view that includes everything that was stored before this call.
    async fn secondary_view(&self) -> Result<SecondaryView, Refused> {
        let changed = || interrupted("this radiator became active meanwhile");
        let latest_view = match &self.state.lock().role {
            Role::Secondary(secondary) => secondary.latest_view(),
            _ => return Err(changed()),
        };
        let view = tokio::time::timeout(FLUSH_TIMEOUT, blocking(latest_view)).await;
        view.map_err(|_| not_now("the disk does not answer"))?.ok_or_else(changed)
    }

    /// Checks that no frames have arrived since: the first frames of a primary may be those of a resync.
    async fn ensure_idle(&self, frames: u64) -> Result<(), Refused> {
        if self.secondary_view().await?.frames != frames {
            return Err(interrupted("another radiator became active meanwhile"));
        }
        Ok(())
    }

    /// Waits until everything that was stored at the time of `began` is flushed: only then does the home surely keep
    /// it.
    async fn wait_until_flushed(&self, began: &StreamPosition) -> Result<(), Refused> {
        let since = Instant::now();
        let mut stored = None;
        loop {
            let view = self.secondary_view().await?;
            let Some(stream) = view.stream.filter(|s| s.is_same_stream(began) && s.whole && !view.torn)
            else {
                return Err(interrupted("the connection to the active radiator broke off meanwhile"));
            };
            if stream.durable >= *stored.get_or_insert(stream.received) {
                return Ok(());
            }
            if since.elapsed() > FLUSH_TIMEOUT {
                return Err(not_now("the active radiator does not flush its writes"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The status of all snapshots of this replica.
    pub(crate) fn snapshot_views(&self) -> Vec<SnapshotView> {
        let all = match &self.state.lock().disk {
            Some((_, disk)) => disk.image().snapshots().all(),
            None => vec![],
        };
        let mounted = self.mounted.lock();
        let view = |snapshot: &Arc<Snapshot>| SnapshotView {
            mounted: mounted.get(snapshot.name()).cloned(),
            ..snapshot.view()
        };
        all.iter().map(view).collect()
    }

    /// Mounts a snapshot and returns its mountpoint.
    pub(crate) async fn mount_snapshot(&self, name: &SnapshotName) -> Result<PathBuf, Refused> {
        let mut mounts = self.snapshots.lock().await;
        let snapshot = self.image()?.snapshots().get(name).map_err(|e| refused(&e))?;
        self.ensure_no_repair_reads(&snapshot)?;
        if let Some(mounted) = mounts.get(name) {
            return Ok(mounted.point());
        }

        let was_formatted = self.image()?.header().formatted;
        let made = match blocking(move || MountedSnapshot::make(snapshot)).await {
            Err(AttachError::Unformatted) if !was_formatted => Err(AttachError::NeverUsed),
            made => made,
        };
        let made = made.map_err(|e| Refused::Failed(chain(&e)))?;

        let point = made.point();
        self.mounted.lock().insert(name.clone(), point.clone());
        mounts.insert(name.clone(), made);
        Ok(point)
    }

    /// A repair mounts its snapshot itself, to list what it has lost.
    fn ensure_no_repair_reads(&self, snapshot: &Snapshot) -> Result<(), Refused> {
        if snapshot.about.before_repair && self.repair.lock().damage == Some(Damage::Repairing) {
            return Err(Refused::advised("a repair is under way", "wait until it has ended"));
        }
        Ok(())
    }

    /// Unmounts a snapshot; succeeds if it is not mounted.
    pub(crate) async fn unmount_snapshot(&self, name: &SnapshotName) -> Result<(), Refused> {
        let mut mounts = self.snapshots.lock().await;
        let Some(mut mounted) = mounts.remove(name) else {
            return self.image()?.snapshots().find(name).map(drop).map_err(|e| refused(&e));
        };

        let (mounted, result) = blocking(move || {
            let result = mounted.unmount();
            (mounted, result)
        })
        .await;
        match result {
            Ok(()) => {
                self.mounted.lock().remove(name);
                Ok(())
            }
            Err(e) => {
                mounts.insert(name.clone(), mounted);
                Err(Refused::Failed(format!("the snapshot {name} is in use: {}", chain(&e))))
            }
        }
    }

    /// Deletes a snapshot, unless it is mounted.
    pub(crate) async fn remove_snapshot(&self, name: &SnapshotName) -> Result<(), Refused> {
        let mounts = self.snapshots.lock().await;
        let image = self.image()?;
        let snapshot = image.snapshots().find(name).map_err(|e| refused(&e))?;
        self.ensure_no_repair_reads(&snapshot)?;
        if mounts.contains_key(name) {
            return Err(Refused::Failed(format!("the snapshot {name} is mounted: unmount it first")));
        }
        blocking(move || image.snapshots().discard(&snapshot)).await.map_err(|e| refused(&e))
    }

    /// Gives up snapshots that are too old or need too much space, and unmounts them. This is a task of its own,
    /// because a command about a snapshot may take seconds.
    pub(crate) async fn maintain_snapshots(self: Arc<Self>) {
        let mut changes = self.changes.subscribe();
        loop {
            while self.snapshot_views().is_empty() && self.mounted.lock().is_empty() {
                next_change(&mut changes).await;
            }

            tokio::time::sleep(MAINTENANCE_INTERVAL).await;
            let Ok(image) = self.image() else { continue };
            blocking(move || image.snapshots().drop_if_old_or_large()).await;
            drop(self.unmount_snapshots(|mounted| mounted.snapshot().lost().is_some()).await);
        }
    }

    /// Unmounts snapshots even if they are in use. No other snapshot command runs while the returned guard is kept.
    pub(crate) async fn unmount_snapshots(
        &self,
        which: impl Fn(&MountedSnapshot) -> bool,
    ) -> MutexGuard<'_, BTreeMap<SnapshotName, MountedSnapshot>> {
        let mut mounts = self.snapshots.lock().await;
        let names: Vec<_> = mounts.iter().filter(|(_, m)| which(m)).map(|(n, _)| n.clone()).collect();
        for name in names {
            let Some(mut mounted) = mounts.remove(&name) else { continue };
            if let Err(e) = blocking(move || mounted.force_remove()).await {
                tracing::warn!(snapshot = %name, error = %chain(&e), "can't remove the mount of a snapshot completely");
            }
            self.mounted.lock().remove(&name);
        }
        mounts
    }
}
