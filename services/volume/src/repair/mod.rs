//! Repairs a damaged ext4 during an attach: from the other replicas, then with e2fsck after a
//! snapshot. What can't be repaired is mounted as it is, because the rest of its files is still of use.
//! While a volume is attached, a repair becomes due when the kernel finds damage or a person asks for a check.

mod comparison;
pub mod damaged_folder;
mod ext4;
pub mod lost_files;
mod rehearsal;

use crate::attachment::{AttachError, Attachment};
use crate::control::Refused;
use crate::device::Device;
use crate::health::{Checked, Damage, FullCheck, Obstacle};
use crate::image::Image;
use crate::primary::Primary;
use crate::role::{Process, Role};
use crate::snapshot::mount::MountedSnapshot;
use crate::snapshot::{Origin, Snapshot};
use crate::watched::{Watched, next_change};
use comparison::Comparison;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_host::error_chain::chain;
use thermidor_host::threads::blocking;
use thermidor_model::SnapshotName;
use thermidor_replication::{EXTENT_BYTES, PrimaryEvent};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct RepairState {
    pub damage: Option<Damage>,
    pub checked: Option<Checked>,
    /// The damage that the previous attach here has left.
    earlier: Option<Damage>,
    /// The primary's count of repairs of its own replica when it was mounted.
    pub repairs_at_mount: u64,
    /// The last epoch that was attached here. The fields below are void once another radiator has served.
    epoch: u64,
    /// Whether the kernel has found the damage in this replica.
    is_found_here: bool,
    /// The full check that a person has asked for.
    requested_check: Option<FullCheck>,
    /// When damage was last repaired without a person.
    repaired_at: Option<Instant>,
}

impl RepairState {
    pub fn begin_epoch(&mut self, epoch: u64) {
        let earlier = self.damage.take().filter(|damage| matches!(damage, Damage::Unrepaired(_)));
        if self.epoch + 1 != epoch {
            *self = Self::default();
        }
        self.epoch = epoch;
        self.earlier = earlier;
        self.checked = None;
    }
}

/// What is needed to list the files that a run of e2fsck has lost.
struct BeforeCheck {
    snapshot: Arc<Snapshot>,
    /// The snapshot of an attempt before, which has left the file system damaged.
    earlier_attempt: Option<SnapshotName>,
    /// `false` if e2fsck has found nothing, since another replica had the good block.
    has_changed: bool,
}

/// The repair and mount during one attach. All of its methods block.
pub(crate) struct Repair<'a> {
    pub state: &'a Watched<RepairState>,
    pub primary: &'a Arc<Primary>,
    pub image: &'a Arc<Image>,
    pub attachment: &'a Attachment,
}

impl Repair<'_> {
    /// Mounts the file system, after a repair if it needs one. Returns the damage that is left.
    pub fn run(&self) -> Result<Option<Damage>, AttachError> {
        let (earlier, requested_check) =
            self.with_state(|state| (state.earlier.clone(), state.requested_check));
        let mut damage =
            ext4::recorded_damage(self.image).map(|recorded| earlier.clone().unwrap_or(recorded));
        let mut is_due = requested_check.is_some() || damage == Some(Damage::Due);
        let mut is_tried = false;
        let mut checked_since = None;

        loop {
            if is_due {
                damage = self.repair(&mut checked_since)?.map(Damage::Unrepaired);
                is_tried = true;
            }

            let repairs = self.primary.view().own_repairs;
            self.with_state(|state| state.repairs_at_mount = repairs);
            let refusal = match self.attachment.mount(self.primary) {
                Err(e) if e.is_damage() && self.primary.is_serving_after_pause() => e,
                Err(e) => return Err(e),
                Ok(()) => {
                    // The list is made before the service starts and deletes files itself.
                    if let Some(before) = checked_since
                        && let Err(e) = self.list_lost_files(before)
                    {
                        tracing::warn!(error = %chain(&e), "can't list the files that the repair has lost");
                    }
                    return Ok(damage);
                }
            };

            // The kernel has refused the file system, so a repair is due.
            self.attachment.paths.detach()?;
            self.with_state(|state| state.is_found_here = true);
            is_due = true;
            if is_tried || earlier.is_some() || damage.is_some() {
                let remaining = damage.take().or(earlier.clone());
                let remaining = remaining.unwrap_or(Damage::Unrepaired(Obstacle::NeedsFullCheck));
                self.with_state(|state| state.damage = Some(remaining));
                // The first failure lets the home try another radiator.
                if earlier.is_none() && requested_check.is_none() {
                    return Err(refusal);
                }
                self.wait_for(|| self.state.lock().requested_check)?;
            }
        }
    }

    /// Repairs the file system, and returns the obstacle if that fails. If e2fsck has run, `checked_since` is set to
    /// what came before.
    fn repair(&self, checked_since: &mut Option<BeforeCheck>) -> Result<Option<Obstacle>, AttachError> {
        let (requested_check, is_found_here) = self.with_state(|state| {
            state.damage = Some(Damage::Repairing);
            (state.requested_check, state.is_found_here)
        });
        tracing::warn!(?requested_check, "repairing the file system");

        let outcome = self.try_to_repair(requested_check, is_found_here, checked_since);
        // A device that was cut off says nothing about its file system.
        self.ensure_serving()?;
        tracing::warn!(?outcome, "the repair has ended");

        self.with_state(|state| {
            state.checked = outcome.clone().ok();
            state.repaired_at = state.requested_check.take().is_none().then(Instant::now);
            state.is_found_here &= outcome.is_err();
        });
        Ok(outcome.err())
    }

    fn try_to_repair(
        &self,
        requested_check: Option<FullCheck>,
        is_found_here: bool,
        checked_since: &mut Option<BeforeCheck>,
    ) -> Result<Checked, Obstacle> {
        let accept_loss = requested_check.is_some_and(|it| it.accept_loss);
        let is_full = requested_check.is_some();
        let mut comparison = self.compare_replicas(is_full)?;
        if comparison.differing.len() == 1 && is_found_here && !is_full {
            // An unattended e2fsck stops at severe damage, and the replicas may differ behind it too.
            comparison = self.compare_replicas(true)?;
        }

        // If the replicas differ in one place, and this one is damaged, the others are most likely right.
        let suspect = match comparison.differing[..] {
            [extent] if is_found_here => Some(extent),
            _ => None,
        };
        let are_alike = comparison.differing.is_empty();
        if !are_alike && suspect.is_none() && !accept_loss {
            return Err(Obstacle::ReplicasDiffer);
        }

        // The snapshot is taken before anything is overwritten.
        let image = self.image;
        let dir = &self.attachment.paths.dir;
        let seems_sound = are_alike && !is_found_here && ext4::recorded_damage(image).is_none();
        let earlier_attempt = self.snapshot_of_failed_attempt();
        // The image's own epoch is still the previous one, since nothing has been written yet.
        let origin = Origin { epoch: self.with_state(|state| state.epoch), ..image.origin(dir) };
        let first_changes = match suspect {
            Some(extent) => Ok(Vec::from_iter(Some(extent * EXTENT_BYTES..(extent + 1) * EXTENT_BYTES))),
            // Without a rehearsal the snapshot may lack room later, but it is still better than none.
            None if accept_loss => Ok(comparison.changes.clone().unwrap_or_default()),
            None => comparison.changes.clone(),
        };
        let taken = first_changes.and_then(|changes| {
            image.snapshots().take_before_repair(&origin, &changes).map_err(|e| chain(&e))
        });
        let snapshot = unless_accepted(taken, accept_loss)?;

        let comparison = self.reconcile(comparison, suspect, is_full, accept_loss)?;

        if let Some(snapshot) = &snapshot {
            let prepare = |changes: Vec<_>| {
                image.snapshots().prepare_for(&origin, &changes)?;
                // The snapshot may have been given up during a comparison.
                image.snapshots().get(snapshot.name())
            };
            let prepared = comparison.changes.and_then(|changes| prepare(changes).map_err(|e| chain(&e)));
            unless_accepted(prepared, accept_loss)?;
        }

        let checked = ext4::e2fsck(&self.attachment.paths, is_full).map_err(unfinished)?;
        if checked == Some(Checked::NoDamage) && seems_sound {
            if let Some(snapshot) = snapshot {
                image.snapshots().discard(&snapshot).map_err(unfinished)?;
            }
            return Ok(Checked::NoDamage);
        }

        let has_changed = checked != Some(Checked::NoDamage);
        *checked_since = snapshot.map(|snapshot| BeforeCheck { snapshot, earlier_attempt, has_changed });
        match (checked, requested_check) {
            (Some(_), _) => Ok(Checked::Repaired),
            (None, None) => Err(Obstacle::NeedsFullCheck),
            (None, Some(_)) => Err(Obstacle::BeyondRepair(format!("see {}", dir.join("log").display()))),
        }
    }

    /// Makes the replicas agree, which they must before e2fsck runs. Returns the last comparison.
    fn reconcile(
        &self,
        mut comparison: Comparison,
        suspect: Option<u64>,
        is_full: bool,
        accept_loss: bool,
    ) -> Result<Comparison, Obstacle> {
        if let Some(extent) = suspect {
            self.primary.enqueue(PrimaryEvent::Distrust { extent });
            comparison = self.compare_replicas(is_full)?;
        }

        if !comparison.differing.is_empty() && accept_loss {
            for extent in &comparison.differing {
                self.overwrite_others(*extent)?;
            }
            comparison = self.compare_replicas(is_full)?;
        }

        if !comparison.differing.is_empty() {
            return Err(Obstacle::ReplicasDiffer);
        }
        Ok(comparison)
    }

    /// The last snapshot before a repair, if e2fsck has failed since.
    fn snapshot_of_failed_attempt(&self) -> Option<SnapshotName> {
        if ext4::recorded_damage(self.image) != Some(Damage::Unrepaired(Obstacle::NeedsFullCheck)) {
            return None;
        }
        let all = self.image.snapshots().all().into_iter().map(|snapshot| snapshot.view());
        all.filter(|view| view.before_repair).max_by_key(|view| view.taken_ms).map(|view| view.name)
    }

    /// Compares the mounted volume with the snapshot, and stores the result there.
    fn list_lost_files(&self, before: BeforeCheck) -> io::Result<()> {
        let paths = &self.attachment.paths;
        let mut lost = Vec::new();
        if before.has_changed {
            let mut mounted = MountedSnapshot::make(before.snapshot.clone()).map_err(io::Error::other)?;
            let compared = lost_files::compare(&mounted.point(), &paths.mount(), || {
                self.primary.is_serving_after_pause()
            });
            mounted.unmount().or_else(|_| mounted.force_remove()).map_err(io::Error::other)?;
            lost = compared?;
        }
        if let Some(reason) = before.snapshot.lost() {
            return Err(io::Error::other(format!("the snapshot was given up: {reason}")));
        }

        // An attempt that failed half way may have deleted files too.
        if let Some(earlier) = &before.earlier_attempt {
            lost.extend(lost_files::read(paths, earlier)?.unwrap_or_default());
        }
        lost.sort();
        lost.dedup();
        lost_files::write(paths, before.snapshot.name(), &lost)
    }

    fn overwrite_others(&self, extent: u64) -> Result<(), Obstacle> {
        let bytes = self.image.extent(extent).map_err(unfinished)?;
        let (done, outcome) = std::sync::mpsc::channel();
        self.primary.write(&bytes, extent * EXTENT_BYTES, Box::new(move |written| _ = done.send(written)));
        outcome.recv().map_err(unfinished)?.map_err(unfinished)
    }

    fn wait_for<T>(&self, mut poll: impl FnMut() -> Option<T>) -> Result<T, AttachError> {
        loop {
            self.ensure_serving()?;
            match poll() {
                Some(found) => return Ok(found),
                None => std::thread::sleep(POLL_INTERVAL),
            }
        }
    }

    fn ensure_serving(&self) -> Result<(), AttachError> {
        if !self.primary.is_serving_after_pause() {
            return Err(AttachError::Fenced("its repair was interrupted".into()));
        }
        Ok(())
    }

    fn with_state<T>(&self, change: impl FnOnce(&mut RepairState) -> T) -> T {
        change(&mut self.state.lock())
    }
}

/// Returns `None` if the snapshot does not protect the repair, and a person has accepted that.
fn unless_accepted<T>(protection: Result<T, String>, accept_loss: bool) -> Result<Option<T>, Obstacle> {
    match protection {
        Err(reason) if !accept_loss => Err(Obstacle::NoSnapshot(reason)),
        other => {
            Ok(other.inspect_err(|reason| tracing::warn!(reason, "the repair may not be undoable")).ok())
        }
    }
}

fn unfinished(error: impl std::error::Error + 'static) -> Obstacle {
    Obstacle::Unfinished(chain(&error))
}

/// How often the superblock of a mounted volume is read.
const WATCH_INTERVAL: Duration = Duration::from_secs(5);
/// Damage that returns sooner goes to a person, or the service might restart for ever.
const REPAIR_INTERVAL_MIN: Duration = Duration::from_secs(24 * 3600);

impl Process {
    pub(crate) fn request_full_check(&self, check: FullCheck) -> Result<(), Refused> {
        let state = self.state.lock();
        let mut repair = self.repair.lock();
        match (&state.role, &repair.damage) {
            (Role::Primary { .. }, Some(Damage::Repairing)) => {
                Err(Refused::Failed("a repair is already under way".into()))
            }
            (Role::Primary { attached, .. }, damage) if attached.is_some() || damage.is_some() => {
                repair.damage = Some(Damage::Due);
                repair.requested_check = Some(check);
                Ok(())
            }
            _ => Err(Refused::advised("its service is starting or stopping", "try again in a moment")),
        }
    }

    /// The epoch and the image, while the volume is mounted here without known damage.
    fn watched_image(&self) -> Option<(u64, Arc<Image>)> {
        let state = self.state.lock();
        let Role::Primary { epoch, attached: Some(_), .. } = &state.role else { return None };
        let (_, disk) = state.disk.as_ref()?;
        if self.repair.lock().damage.is_some() {
            return None;
        }
        Some((*epoch, disk.image().clone()))
    }

    pub(crate) async fn watch_for_damage(self: Arc<Self>) {
        let mut changes = self.changes.subscribe();
        loop {
            let Some((epoch, image)) = self.watched_image() else {
                next_change(&mut changes).await;
                continue;
            };

            if let Some(damage) = blocking(move || ext4::recorded_damage(&image)).await {
                tracing::error!(?damage, "the kernel has found damage in the file system");
                let mut repair = self.repair.lock();
                if repair.epoch == epoch {
                    let is_recurring =
                        repair.repaired_at.is_some_and(|at| at.elapsed() < REPAIR_INTERVAL_MIN);
                    repair.damage.get_or_insert(if is_recurring {
                        Damage::Unrepaired(Obstacle::Recurring)
                    } else {
                        damage
                    });
                    repair.is_found_here = true;
                }
            }
            tokio::time::sleep(WATCH_INTERVAL).await;
        }
    }
}
