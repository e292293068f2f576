//! `thermidor update --undo`, and what prepares and ends the ways back.

use super::super::{Applied, refuse};
use crate::backup_images::PartImage;
use crate::command::Outcome;
use crate::name::{ServiceName, UnixMs};
use crate::refusal::UpdateRefusal;
use crate::restore::{RestoreOptions, RestoreStage};
use crate::state::State;
use crate::update::{FIRST_BUILD, Update, UpdateEnd, UpdateStage};
use crate::update_cause::UpdateCause;
use crate::way_back::{UndoRecord, UpdateBackup, WayBack};

impl State {
    pub(super) fn undo_update(&mut self, at: UnixMs, service: &ServiceName) -> Applied {
        if self.is_restoring(service) {
            return refuse(UpdateRefusal::Restoring { service: service.clone() });
        }
        let update = self.updates.get(service);
        let Some((update, way)) = update.and_then(|update| Some((update.to_undo(), update.way_back(at)?)))
        else {
            let backup =
                update.and_then(Update::backup_to_go_back_to).map(|it| it.named.snapshot.to_string());
            return refuse(UpdateRefusal::NothingToUndo { service: service.clone(), backup });
        };

        let mut undone = update.clone();
        undone.undo.is_requested = true;
        let stage = match way {
            WayBack::Image => UpdateStage::Cleaning(UpdateEnd::WentBack),
            WayBack::Snapshot => UpdateStage::Copying,
            // What the update has staged shares files with the present data, and must go before a restore writes there.
            WayBack::Backup(_) if matches!(update.stage, UpdateStage::Cleaning(_)) => {
                return refuse(UpdateRefusal::JustEnding { service: service.clone() });
            }
            WayBack::Backup(backup) => {
                let backup = backup.clone();
                return self.undo_by_backup(at, service, undone, &backup);
            }
        };

        if let Some(applied) = &mut undone.applied {
            applied.rolls_back = true;
        }
        if undone.causes.0.is_empty() {
            undone.causes = UpdateCause::Undone.into();
        }
        // The update to undo may be the one before an update that has changed nothing.
        self.updates.insert(service.clone(), undone.clone());
        self.go_on_with_update(at, service, Update { stage, ..undone })
    }

    /// Ends the update on the version that runs, and begins the restore that takes it back.
    pub(super) fn undo_by_backup(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        mut update: Update,
        backup: &UpdateBackup,
    ) -> Applied {
        update.stage = UpdateStage::Over(update.stage.end().unwrap_or(UpdateEnd::StaysNew));
        update.undo.is_restoring = true;
        update.drop_snapshot();
        let options = RestoreOptions {
            from: Some(backup.named.place.clone()),
            snapshot: Some(backup.named.snapshot.clone()),
            ..RestoreOptions::default()
        };

        // No restore begins while an update is under way.
        let before = self.updates.insert(service.clone(), update);
        let result = self.begin_restore(at, service, &options);
        if result.is_err()
            && let Some(before) = before
        {
            self.updates.insert(service.clone(), before);
        }
        result
    }

    /// Gives a service the images of the files that a whole restore is about to swap in. With the backup from before a
    /// changed tag, the service gets its whole former declaration, whose mounts may differ.
    pub(in crate::apply) fn take_restored_images(&mut self, at: UnixMs, service: &ServiceName) {
        let Some(restore) = self.restores.get_mut(service) else { return };
        let mut images = std::mem::take(&mut restore.images);
        let snapshot = restore.source.as_ref().map(|source| source.snapshot.clone());

        let mut former = None;
        if let Some(update) = self.updates.get_mut(service).filter(|update| !update.keeps_data) {
            let backup = update.backup_to_go_back_to();
            let is_undo = backup.is_some_and(|it| Some(&it.named.snapshot) == snapshot.as_ref());
            if is_undo && let Some(undone) = update.of_present_version() {
                images.extend(old_builds(undone));
            }
            if is_undo && !restore.options.keep_images {
                former = update.applied.as_mut().and_then(|applied| applied.former.take());
            }

            if is_undo || !images.is_empty() {
                update.undo = UndoRecord::default();
                update.drop_snapshot();
                // A nightly update does not try a version again from which the service has gone back.
                if update.has_stayed() {
                    update.stage = UpdateStage::Over(UpdateEnd::WentBack);
                    update.since_ms = at;
                    update.causes = UpdateCause::Undone.into();
                }
            }
        }

        self.exchange_restored_version(service, former, images);
    }

    /// Records the backup before an update. With `None`, the update goes on without one.
    pub(super) fn end_wait_for_backup(
        &mut self,
        service: &ServiceName,
        backup: Option<(u64, &UpdateBackup)>,
    ) -> Applied {
        let waiting = self.updates.get_mut(service).filter(|update| update.stage == UpdateStage::Fetching);
        match (waiting, backup) {
            (Some(update), Some((number, backup))) if update.number == number => {
                update.undo.backup = Some(backup.clone());
                update.undo.awaits_backup = false;
            }
            (_, Some(_)) => return refuse(UpdateRefusal::GoneOn { service: service.clone() }),
            (Some(update), None) => update.undo.awaits_backup = false,
            // The update needed no backup, or the backup was quicker than this order.
            (None, None) => {}
        }
        Ok(Outcome::Done)
    }

    pub(super) fn open_to_clients(&mut self, service: &ServiceName, number: u64, epoch: u64) -> Applied {
        let is_from_active = self.services.get(service).is_some_and(|placed| placed.epoch == epoch);
        match self.updates.get_mut(service) {
            Some(update)
                if is_from_active && update.number == number && update.stage == UpdateStage::Trying =>
            {
                update.undo.opened_in.get_or_insert(epoch);
                Ok(Outcome::Done)
            }
            _ => refuse(UpdateRefusal::GoneOn { service: service.clone() }),
        }
    }

    pub(super) fn expire_undo(&mut self, at: UnixMs, service: &ServiceName) -> Applied {
        let is_due = |update: &&mut Update| {
            !update.undo.is_restoring && update.undo_ends_ms().is_some_and(|end| end < at)
        };
        let Some(update) = self.updates.get_mut(service).filter(is_due) else {
            return refuse(UpdateRefusal::GoneOn { service: service.clone() });
        };
        update.undo = UndoRecord::default();
        update.drop_snapshot();
        Ok(Outcome::Done)
    }

    /// Ends the ways back that a later command has overtaken. Going back to the snapshot would take away what that
    /// command has brought.
    pub(in crate::apply) fn review_ways_back(&mut self) {
        let is_overtaken = |name: &ServiceName| {
            self.declared_service(name).is_none()
                || self.restores.contains_key(name)
                || self.awaits_data(name)
        };
        let overtaken: Vec<_> = self.updates.keys().filter(|name| is_overtaken(name)).cloned().collect();

        for (name, update) in &mut self.updates {
            if overtaken.contains(name) {
                update.drop_ended_snapshots();
            }
            update.undo.is_restoring &=
                self.restores.get(name).is_some_and(|it| it.stage != RestoreStage::Swapped);
        }
    }
}

impl Update {
    /// Drops the snapshots of ended updates. An update that is under way still needs its snapshot, and keeps it.
    pub(crate) fn drop_ended_snapshots(&mut self) {
        if self.awaits_undo() {
            self.drop_snapshot();
        }
        if let Some(earlier) = &mut self.undo.earlier {
            earlier.drop_snapshot();
        }
    }
}

/// Returns the builds from before an update. No backup records the images that the home builds, but the radiators keep
/// the old ones for `--undo`.
fn old_builds(update: &Update) -> impl Iterator<Item = PartImage> {
    let built = update.options.changes.iter().filter(|(_, change)| change.is_rebuild());
    built.map(|(part, change)| PartImage {
        part: part.clone(),
        image: change.image.clone(),
        version: Some(change.old.clone().unwrap_or_else(|| FIRST_BUILD.to_owned())),
    })
}

#[cfg(test)]
mod tests;
