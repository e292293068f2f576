//! Uses the last copy of a volume again after it has failed: at once if a check finds all of it, otherwise only if a
//! person accepts what is lost. A failed copy that is not the last one is replaced by the home instead.

use super::control::Refused;
use super::image::direct_read::finish_writes;
use super::image::{Image, ImageError};
use super::image_check::{CheckOptions, CheckStage, ImageCheck};
use super::io_threads::DISK_FULL_MESSAGE;
use super::role::{Process, Role, RoleState};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use thermidor_host::error_chain::chain;
use thermidor_host::threads::blocking;
use thermidor_model::{NodeId, ReplicaId, VolumeName};

/// The state of the replica while its image is opened again.
const OPENING: &str = "its image was checked and is being opened again";
/// The refusal to check a replica that is not in sync.
const BEHIND: &str = "the replica here lacks acknowledged writes, so the home replaces it automatically";

/// Opens a failed image as it is on the disk. The page cache may have writes that the disk refused; none of them was
/// ever confirmed.
fn open_failed(path: &Path, volume: &VolumeName, id: ReplicaId) -> Result<Image, ImageError> {
    finish_writes(path);
    Image::open_despite_failure(path, volume, id)
}

/// The last check of this replica's image.
#[derive(Debug)]
pub(super) struct LastCheck {
    id: ReplicaId,
    options: CheckOptions,
    check: ImageCheck,
}

impl RoleState {
    /// Whether this replica stays unusable until a person does something. A replica with a full disk does not.
    pub(super) fn has_failed(&self) -> bool {
        let has_failed = match &self.role {
            Role::Idle(_) => true,
            Role::Secondary(secondary) => secondary.view().failed.is_some(),
            Role::Unconfigured | Role::Full | Role::Ending(_) | Role::Primary { .. } => false,
        };
        has_failed && !self.disk.as_ref().is_some_and(|(_, disk)| disk.is_full())
    }

    /// The identity of this replica, if a check may make it usable again. It must be in sync: any other one lacks
    /// acknowledged writes.
    fn replica_to_check(&self, node: NodeId, failed_too: &BTreeSet<NodeId>) -> Result<ReplicaId, Refused> {
        let Some(record) = self.configured.as_ref().map(|configured| &configured.record) else {
            return Err(Refused::NotActive("it has not received its configuration yet".into()));
        };

        let refused = |message: &str| Err(Refused::Failed(message.into()));
        let Some(&id) = record.replicas.get(&node) else { return refused(BEHIND) };
        if !record.in_sync.contains(&node) {
            return refused(BEHIND);
        }
        if record.in_sync.iter().any(|other| *other != node && !failed_too.contains(other)) {
            return refused("another radiator has all data, so the home replaces this replica automatically");
        }
        if self.disk.as_ref().is_some_and(|(_, disk)| disk.is_full()) {
            return refused(DISK_FULL_MESSAGE);
        }
        if !self.has_failed() {
            return refused("the replica here works, or will work again automatically");
        }
        Ok(id)
    }
}

impl Process {
    /// The progress of the last check, or its result.
    pub(super) fn image_check(&self) -> Result<ImageCheck, Refused> {
        let check = self.last_check.lock().as_ref().map(|last| last.check.clone());
        check.ok_or_else(|| {
            Refused::advised("the volume process has restarted since the check began", "run the check again")
        })
    }

    /// Begins to check this replica's image, which has failed. If a check is running, that one continues.
    pub(super) fn begin_image_check(self: &Arc<Self>, options: CheckOptions) -> Result<ImageCheck, Refused> {
        let id = self.state.lock().replica_to_check(self.options.node, &options.failed_too)?;

        let mut last_check = self.last_check.lock();
        if let Some(running) = last_check.as_mut().filter(|last| last.check.is_running()) {
            running.options.accept_loss |= options.accept_loss;
            return Ok(running.check.clone());
        }

        // What a person accepts was reported before, so it is not read again.
        let is_accepted =
            |last: &LastCheck| last.id == id && last.check.stage == CheckStage::Lossy && options.accept_loss;
        let reported = last_check.take().filter(is_accepted).map(|last| last.check).unwrap_or_default();
        let check = ImageCheck { stage: CheckStage::Reading, ..reported };
        *last_check = Some(LastCheck { id, options, check: check.clone() });
        drop(last_check);

        tokio::spawn(self.clone().check_failed_image(id, check.clone()));
        Ok(check)
    }

    /// Checks an image that an earlier process has marked as failed, if it is the last copy. That is done only once,
    /// and accepts no loss.
    pub(super) fn check_automatically(self: &Arc<Self>) {
        let was_checked = self.last_check.lock().is_some();
        if !was_checked && let Err(reason) = self.begin_image_check(CheckOptions::default()) {
            tracing::debug!("the failed image is not checked: {reason}");
        }
    }

    async fn check_failed_image(self: Arc<Self>, id: ReplicaId, mut check: ImageCheck) {
        let read = self.read_failed_image(id, &mut check).await;
        check.stage = match read {
            Err(reason) => CheckStage::Failed(reason),
            Ok(()) if self.has_unaccepted_losses(&check) => return,
            Ok(()) => match self.reopen_image(id, check.is_older).await {
                Ok(()) => CheckStage::Used,
                Err(reason) => CheckStage::Failed(reason),
            },
        };
        tracing::warn!(stage = ?check.stage, lost = ?check.losses(), "checked the image that had failed");
        self.publish_image_check(&check);
    }

    fn publish_image_check(&self, check: &ImageCheck) {
        if let Some(last) = self.last_check.lock().as_mut() {
            last.check = check.clone();
        }
    }

    /// Reads the whole image, unless that was done before.
    async fn read_failed_image(&self, id: ReplicaId, check: &mut ImageCheck) -> Result<(), String> {
        if check.total > 0 {
            return Ok(());
        }

        let path = self.paths.image();
        let name = self.options.name.clone();
        let image = blocking(move || open_failed(&path, &name, id)).await.map_err(|e| chain(&e))?;
        let image = Arc::new(image);
        if image.header().image.torn {
            return Err("its last resync was interrupted, so it mixes data of different times".into());
        }

        *check = ImageCheck::of_image(&image, self.written_count());
        while check.done < check.total {
            self.publish_image_check(check);
            let image = image.clone();
            let mut next = check.clone();
            let read = blocking(move || next.read_more(&image).map(|()| next)).await;
            *check = read.map_err(|e| format!("the disk does not answer any longer: {e}"))?;
        }
        Ok(())
    }

    /// The count of the last header that this process has surely written to the disk.
    fn written_count(&self) -> u64 {
        self.state.lock().disk.as_ref().map_or(0, |(_, disk)| disk.image().durable_count())
    }

    /// Whether something is lost that nobody has accepted yet. The check then ends with that result.
    fn has_unaccepted_losses(&self, check: &ImageCheck) -> bool {
        let mut last = self.last_check.lock();
        match last.as_mut() {
            Some(last) if check.has_losses() && !last.options.accept_loss => {
                last.check = ImageCheck { stage: CheckStage::Lossy, ..check.clone() };
                true
            }
            _ => false,
        }
    }

    /// Opens the image again, as a new process would. If `is_older`, a person knows that the disk was put back to an
    /// older state.
    async fn reopen_image(self: &Arc<Self>, id: ReplicaId, is_older: bool) -> Result<(), String> {
        let _step = self.steps.lock().await;
        let failed_too =
            self.last_check.lock().as_ref().map(|last| last.options.failed_too.clone()).unwrap_or_default();
        // The home may have decided otherwise meanwhile.
        let wanted = self.state.lock().replica_to_check(self.options.node, &failed_too);
        if wanted.map_err(|e| e.to_string())? != id {
            return Err("the home has replaced this replica meanwhile".into());
        }

        self.end_role(Some(OPENING)).await;
        self.state.lock().role = Role::Idle(OPENING.into());

        let path = self.paths.image();
        let name = self.options.name.clone();
        let written_count = self.written_count();
        let unmarked = blocking(move || {
            let image = open_failed(&path, &name, id).map_err(|e| chain(&e))?;
            if !is_older && image.header().count < written_count {
                return Err("the disk was put back to an older state since it was read".to_string());
            }
            image.save_without_failure().map_err(|e| format!("the disk refuses to write: {e}"))
        });
        if let Err(reason) = unmarked.await {
            return Err(self.set_failed(reason));
        }

        self.close_with_reason(OPENING.into()).await;
        // The disk may have been mounted again since this process started.
        let paths = self.paths.clone();
        if let Err(e) = blocking(move || paths.clean()).await {
            return Err(self.set_failed(chain(&e)));
        }
        self.open(id, false).await.map_err(|e| e.to_string())
    }

    fn set_failed(&self, reason: String) -> String {
        self.state.lock().role = Role::Idle(reason.clone());
        reason
    }
}

#[cfg(test)]
mod tests {
    use super::super::control::Configuration;
    use super::*;
    use thermidor_model::state::Volume;
    use thermidor_model::testing::{box_volume, serving_home};

    #[test]
    fn only_the_last_failed_in_sync_replica_can_be_used_again() {
        let mut record = serving_home(3, 1).volumes[&box_volume()].clone();
        let replica_to_check = |record: &Volume, role: Role, failed_too: &[NodeId]| {
            let record = record.clone();
            let members = Default::default();
            let configured = Some(Configuration { record, members, create: false });
            let state = RoleState { configured, role, ..RoleState::default() };
            state.replica_to_check(1, &failed_too.iter().copied().collect()).map_err(|e| e.to_string())
        };

        let failed = || Role::Idle("the disk failed".into());
        assert!(
            replica_to_check(&record, failed(), &[]).unwrap_err().contains("another radiator has all data")
        );
        assert!(replica_to_check(&record, failed(), &[2]).is_err(), "radiator 3 has the data");
        assert_eq!(replica_to_check(&record, failed(), &[2, 3]), Ok(ReplicaId(1)));
        record.in_sync = [1].into();
        assert_eq!(replica_to_check(&record, failed(), &[]), Ok(ReplicaId(1)));
        assert!(replica_to_check(&record, Role::Unconfigured, &[]).unwrap_err().contains("works"));
        record.in_sync = [2].into();
        assert!(replica_to_check(&record, failed(), &[2]).unwrap_err().contains("lacks acknowledged writes"));
    }
}
