//! Uses the last copy of a volume again after it has failed: at once if a check finds all of it, otherwise only if a
//! person accepts what is lost. The home replaces any other copy.

use super::control::Refused;
use super::image::direct_read::finish_writes;
use super::image::{Image, ImageError};
use super::image_check::{CheckOptions, CheckStage, ImageCheck};
use super::io_threads::FULL;
use super::role::{Process, Role, RoleState};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use thermidor_host::error_chain::chain;
use thermidor_host::threads::blocking;
use thermidor_model::{NodeId, ReplicaId, VolumeName};

/// The state of the replica while its image is opened again.
const OPENING: &str = "its image was checked and is being opened again";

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
    found: ImageCheck,
}

impl RoleState {
    /// Whether this replica stays unusable until a person does something. One whose disk is full does not.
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
        let refused = |words: &str| Err(Refused::Failed(words.into()));
        let Some(id) = record.replicas.get(&node).copied().filter(|_| record.in_sync.contains(&node)) else {
            return refused(
                "the replica here lacks acknowledged writes, so the home replaces it automatically",
            );
        };
        if record.in_sync.iter().any(|other| *other != node && !failed_too.contains(other)) {
            return refused("another radiator has all data, so the home replaces this replica automatically");
        }
        if self.disk.as_ref().is_some_and(|(_, disk)| disk.is_full()) {
            return refused(FULL);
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
        let found = self.last_check.lock().as_ref().map(|last| last.found.clone());
        found.ok_or_else(|| {
            Refused::advised("the volume process has restarted since the check began", "run the check again")
        })
    }

    /// Begins to check this replica's image, which has failed. If a check is running, that one continues.
    pub(super) fn begin_image_check(self: &Arc<Self>, options: CheckOptions) -> Result<ImageCheck, Refused> {
        let id = self.state.lock().replica_to_check(self.options.node, &options.failed_too)?;
        let mut known = self.last_check.lock();
        if let Some(running) = known.as_mut().filter(|last| last.found.is_running()) {
            running.options.accept_loss |= options.accept_loss;
            return Ok(running.found.clone());
        }
        // What a person accepts was reported before, so it is not read again.
        let is_accepted =
            |last: &LastCheck| last.id == id && last.found.stage == CheckStage::Lossy && options.accept_loss;
        let reported = known.take().filter(is_accepted).map(|last| last.found).unwrap_or_default();
        let found = ImageCheck { stage: CheckStage::Reading, ..reported };
        *known = Some(LastCheck { id, options, found: found.clone() });
        drop(known);
        tokio::spawn(self.clone().check_failed_image(id, found.clone()));
        Ok(found)
    }

    /// Checks an image that an earlier process has marked as failed, if it is the last copy. That is done only once, and
    /// accepts no loss.
    pub(super) fn check_unasked(self: &Arc<Self>) {
        let was_checked = self.last_check.lock().is_some();
        if !was_checked && let Err(why) = self.begin_image_check(CheckOptions::default()) {
            tracing::debug!("the failed image is not checked: {why}");
        }
    }

    async fn check_failed_image(self: Arc<Self>, id: ReplicaId, mut found: ImageCheck) {
        let read = self.read_failed_image(id, &mut found).await;
        found.stage = match read {
            Err(why) => CheckStage::Failed(why),
            Ok(()) if self.has_unaccepted_losses(&found) => return,
            Ok(()) => match self.reopen_image(id, found.is_older).await {
                Ok(()) => CheckStage::Used,
                Err(why) => CheckStage::Failed(why),
            },
        };
        tracing::warn!(stage = ?found.stage, lost = ?found.losses(), "checked the image that had failed");
        self.show_image_check(&found);
    }

    fn show_image_check(&self, found: &ImageCheck) {
        if let Some(last) = self.last_check.lock().as_mut() {
            last.found = found.clone();
        }
    }

    /// Reads the whole image, unless that was done before.
    async fn read_failed_image(&self, id: ReplicaId, found: &mut ImageCheck) -> Result<(), String> {
        if found.of > 0 {
            return Ok(());
        }
        let path = self.places.image();
        let name = self.options.name.clone();
        let image = blocking(move || open_failed(&path, &name, id)).await.map_err(|e| chain(&e))?;
        let image = Arc::new(image);
        if image.header().image.torn {
            return Err("its last resync was interrupted, so it mixes data of different times".into());
        }
        *found = ImageCheck::of_image(&image, self.written_count());
        while found.done < found.of {
            self.show_image_check(found);
            let image = image.clone();
            let mut next = found.clone();
            let read = blocking(move || next.read_on(&image).map(|()| next)).await;
            *found = read.map_err(|e| format!("the disk does not answer any longer: {e}"))?;
        }
        Ok(())
    }

    /// The count of the last header that this process has surely written to the disk.
    fn written_count(&self) -> u64 {
        self.state.lock().disk.as_ref().map_or(0, |(_, disk)| disk.image().durable_count())
    }

    /// Whether something is lost that nobody has accepted yet. The check then ends with that result.
    fn has_unaccepted_losses(&self, found: &ImageCheck) -> bool {
        let mut last = self.last_check.lock();
        match last.as_mut() {
            Some(last) if found.has_losses() && !last.options.accept_loss => {
                last.found = ImageCheck { stage: CheckStage::Lossy, ..found.clone() };
                true
            }
            _ => false,
        }
    }

    /// Opens the image again, as a new process would. `is_older`: a person knows that the disk was put back.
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
        let path = self.places.image();
        let name = self.options.name.clone();
        let written_count = self.written_count();
        let unmarked = blocking(move || {
            let image = open_failed(&path, &name, id).map_err(|e| chain(&e))?;
            if !is_older && image.header().count < written_count {
                return Err("the disk was put back to an older state since it was read".to_string());
            }
            image.save_without_failure().map_err(|e| format!("the disk refuses to write: {e}"))
        });
        if let Err(why) = unmarked.await {
            return Err(self.set_failed(why));
        }
        self.close_with_reason(OPENING.into()).await;
        // The disk may have been mounted again since this process started.
        let places = self.places.clone();
        if let Err(e) = blocking(move || places.clean()).await {
            return Err(self.set_failed(chain(&e)));
        }
        self.open(id, false).await.map_err(|e| e.to_string())
    }

    fn set_failed(&self, why: String) -> String {
        self.state.lock().role = Role::Idle(why.clone());
        why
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
        let asked = |record: &Volume, role: Role, failed_too: &[NodeId]| {
            let record = record.clone();
            let members = Default::default();
            let configured = Some(Configuration { record, members, create: false });
            let state = RoleState { configured, role, ..RoleState::default() };
            state.replica_to_check(1, &failed_too.iter().copied().collect()).map_err(|e| e.to_string())
        };
        let failed = || Role::Idle("the disk failed".into());
        assert!(asked(&record, failed(), &[]).unwrap_err().contains("another radiator has all data"));
        assert!(asked(&record, failed(), &[2]).is_err(), "radiator 3 has the data");
        assert_eq!(asked(&record, failed(), &[2, 3]), Ok(ReplicaId(1)));
        record.in_sync = [1].into();
        assert_eq!(asked(&record, failed(), &[]), Ok(ReplicaId(1)));
        assert!(asked(&record, Role::Unconfigured, &[]).unwrap_err().contains("works"));
        record.in_sync = [2].into();
        assert!(asked(&record, failed(), &[2]).unwrap_err().contains("lacks acknowledged writes"));
    }
}
