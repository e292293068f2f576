//! The stages of a restore. Each stage follows only from the one before it.

use super::{Applied, refuse};
use crate::backup_images::PartImage;
use crate::command::Outcome;
use crate::event::{RestoreEvent, RestoreStep};
use crate::name::{ServiceName, UnixMs};
use crate::refusal::RestoreRefusal;
use crate::restore::{Restore, RestoreOptions, RestoreOrder, RestoreStage};
use crate::restore_result::MergeSummary;
use crate::state::State;
use crate::update::FormerService;

impl State {
    pub(super) fn restore(&mut self, at: UnixMs, service: &ServiceName, order: &RestoreOrder) -> Applied {
        match order {
            RestoreOrder::Begin { options } => self.begin_restore(at, service, options),
            RestoreOrder::Cancel => self.cancel_restore(at, service),
            RestoreOrder::Undo => self.keep_or_undo_restore(service, RestoreStage::Undoing),
            RestoreOrder::Keep => self.keep_or_undo_restore(service, RestoreStage::Cleaning),
            RestoreOrder::Done { number, stage, earlier } => {
                self.restore_stage_done(at, service, *number, *stage, *earlier, &MergeSummary::default())
            }
            RestoreOrder::Merged { number, summary } => {
                self.restore_stage_done(at, service, *number, RestoreStage::Merging, false, summary)
            }
            RestoreOrder::Stalled { number, error, never_kept, obstacle } => {
                match self.restores.get_mut(service) {
                    Some(restore) if restore.number == *number => {
                        restore.error.clone_from(error);
                        restore.never_kept = *never_kept;
                        restore.obstacle.clone_from(obstacle);
                        Ok(Outcome::Done)
                    }
                    _ => refuse(RestoreRefusal::Outdated(service.clone())),
                }
            }
            RestoreOrder::Chosen { number, source } => match self.restores.get_mut(service) {
                Some(restore) if restore.number == *number && restore.stage.is_before_the_swap() => {
                    restore.source = Some(source.clone());
                    Ok(Outcome::Done)
                }
                _ => refuse(RestoreRefusal::Outdated(service.clone())),
            },
            RestoreOrder::Images { number, images } => match self.restores.get_mut(service) {
                Some(restore) if restore.number == *number && restore.stage.is_before_the_swap() => {
                    restore.images.clone_from(images);
                    Ok(Outcome::Done)
                }
                _ => refuse(RestoreRefusal::Outdated(service.clone())),
            },
            RestoreOrder::ReplaceImages { number, images } => {
                let is_unplaced = self
                    .unplaced_recoveries()
                    .any(|(name, restore)| name == service && restore.number == *number);
                if !is_unplaced {
                    return refuse(RestoreRefusal::Outdated(service.clone()));
                }
                self.exchange_images(service, images.clone());
                Ok(Outcome::Done)
            }
            RestoreOrder::Impossible { number, reason: error } => {
                self.end_fetching_restore(service, *number)?;
                self.record_restore_step(at, service, RestoreStep::Impossible(error.clone()));
                Ok(Outcome::Done)
            }
            RestoreOrder::NothingMissing { number, summary } => {
                self.end_fetching_restore(service, *number)?;
                self.record_restore_step(at, service, RestoreStep::NothingMissing(summary.clone()));
                Ok(Outcome::Done)
            }
            RestoreOrder::Checked { number, verdict } => {
                self.apply_backup_verdict(at, service, *number, verdict)
            }
        }
    }

    pub(super) fn begin_restore(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        options: &RestoreOptions,
    ) -> Applied {
        if !self.spec().is_some_and(|s| s.services.contains_key(service)) {
            return refuse(self.unknown_service(service));
        }
        if self.volumes_of(service).next().is_none() {
            return refuse(RestoreRefusal::NoVolume(service.clone()));
        }
        if self.is_update_in_the_way(service) {
            return refuse(RestoreRefusal::UpdateUnderWay(service.clone()));
        }

        let known = self.restores.get(service).cloned();
        let (held, undecided) = match known.as_ref().map(|restore| (restore, restore.stage)) {
            None => (false, None),
            Some((restore, RestoreStage::Filling { held })) => (held, restore.undecided.clone()),
            Some((restore, RestoreStage::Swapped)) => (false, Some(Box::new(restore.clone()))),
            Some(_) => return refuse(RestoreRefusal::UnderWay(service.clone())),
        };

        // Only an exchange of all files takes the files along that are set aside, and none in a `host:` folder.
        if let Some(restore) = &undecided
            && (options.path.is_some() || restore.options.path.is_some())
        {
            return refuse(RestoreRefusal::Undecided {
                service: service.clone(),
                is_undone: restore.is_undone(),
            });
        }
        if held && options.path.is_some() {
            return refuse(RestoreRefusal::NothingToMergeWith(service.clone()));
        }

        if let Some(index) = self.backup_check_index(service) {
            if options.path.is_some() {
                return refuse(RestoreRefusal::Held(service.clone()));
            }
            self.backup_checks[index].question = None;
        }

        // A service that waits for its data keeps the time since which it has had nothing that could be backed up.
        let begun_ms = match known {
            Some(known) if held => known.begun_ms,
            _ => at,
        };
        self.restores_begun += 1;
        let replaces = self.fetching_restore_of(service, options).map(Restore::first_number);
        let restore = Restore::new(self.restores_begun, options.clone(), held, begun_ms);
        self.restores.insert(service.clone(), Restore { replaces, undecided, ..restore });
        self.record_restore_step(at, service, RestoreStep::Begun { from: options.from.clone() });
        Ok(Outcome::Done)
    }

    fn cancel_restore(&mut self, at: UnixMs, service: &ServiceName) -> Applied {
        if self.backup_check(service).is_some() {
            return self.waive_backup_check(at, service);
        }

        let Some(restore) = self.restores.get(service) else {
            return refuse(RestoreRefusal::NotUnderWay(service.clone()));
        };
        match restore.stage {
            RestoreStage::Filling { held: true } => {
                let lost_ms = restore.begun_ms;
                let never_kept = restore.never_kept;
                self.restores.remove(service);
                if !never_kept {
                    self.unrestored.insert(service.clone(), lost_ms);
                }
                self.record_restore_step(at, service, RestoreStep::StartsEmpty { had_backups: !never_kept });
                Ok(Outcome::Done)
            }
            stage if stage.is_before_the_swap() => {
                self.drop_unswapped_restore(service);
                self.record_restore_step(at, service, RestoreStep::Cancelled);
                Ok(Outcome::Done)
            }
            RestoreStage::Merging => {
                self.restores.remove(service);
                self.record_restore_step(at, service, RestoreStep::MergeCancelled);
                Ok(Outcome::Done)
            }
            _ => refuse(RestoreRefusal::TooLateToCancel(service.clone())),
        }
    }

    /// Ends a restore that is still fetching. A service that waits for its data goes on waiting, because only a person
    /// may start it without.
    fn end_fetching_restore(&mut self, service: &ServiceName, number: u64) -> Applied {
        let stage = self.restores.get(service).filter(|restore| restore.number == number).map(|r| r.stage);
        if stage != Some(RestoreStage::Filling { held: false }) {
            return refuse(RestoreRefusal::Outdated(service.clone()));
        }
        self.drop_unswapped_restore(service);
        Ok(Outcome::Done)
    }

    /// Keeps or undoes a restore whose files were swapped in.
    fn keep_or_undo_restore(&mut self, service: &ServiceName, next: RestoreStage) -> Applied {
        match self.restores.get_mut(service) {
            Some(restore) if restore.stage == RestoreStage::Swapped => {
                restore.stage = next;
                if next == RestoreStage::Undoing {
                    restore.turn += 1;
                    let images = std::mem::take(&mut restore.images);
                    let declaration = restore.declaration.take();
                    self.exchange_restored_version(service, declaration, images);
                }
                Ok(Outcome::Done)
            }
            Some(_) => refuse(RestoreRefusal::UnderWay(service.clone())),
            None => refuse(RestoreRefusal::NothingSetAside(service.clone())),
        }
    }

    /// Puts `declaration` in force, or else `images`, and lets the restore remember what they replace.
    pub(super) fn exchange_restored_version(
        &mut self,
        service: &ServiceName,
        declaration: Option<Box<FormerService>>,
        images: Vec<PartImage>,
    ) {
        let present = self.images_of_data(service);
        let declaration = declaration.and_then(|former| self.exchange_declaration(service, *former));
        let images = if declaration.is_some() { present } else { self.exchange_images(service, images) };
        if !images.is_empty() {
            self.forget_crashes(service);
        }
        if let Some(restore) = self.restores.get_mut(service) {
            restore.declaration = declaration;
            restore.images = images;
        }
    }

    fn restore_stage_done(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        number: u64,
        stage: RestoreStage,
        earlier: bool,
        merged: &MergeSummary,
    ) -> Applied {
        let is_all_back = self.restores_everything(service);
        let Some(restore) = self.restores.get_mut(service).filter(|r| r.number == number && r.stage == stage)
        else {
            return refuse(RestoreRefusal::Outdated(service.clone()));
        };

        if stage == RestoreStage::Undoing {
            restore.stage = RestoreStage::Swapped;
            restore.error.clear();
            let turn = restore.turn;
            self.record(at, RestoreEvent::Undone { service: service.clone(), number, turn });
            return Ok(Outcome::Done);
        }

        if stage == RestoreStage::Swapping && restore.options.path.is_none() {
            self.completed_services.remove(service);
        }
        let merges = restore.options.merges();
        let is_whole = restore.options.path.is_none();
        let source = restore.source.clone();
        restore.error.clear();
        restore.obstacle = None;
        // The files that the restore before has set aside may be in a volume that this restore has left alone.
        let follows_undecided = stage == RestoreStage::Swapping && restore.undecided.take().is_some();
        restore.is_after_empty_start |= stage.is_before_the_swap() && earlier;

        let (next, step) = match stage {
            RestoreStage::Filling { .. } if merges => (Some(RestoreStage::Merging), None),
            RestoreStage::Filling { .. } => (Some(RestoreStage::Swapping), None),
            RestoreStage::Merging => {
                (Some(RestoreStage::Cleaning), Some(RestoreStep::Merged { source, summary: merged.clone() }))
            }
            RestoreStage::Swapping if earlier || follows_undecided => {
                (Some(RestoreStage::Swapped), Some(RestoreStep::Swapped { source, keeps_earlier: true }))
            }
            RestoreStage::Swapping => {
                (Some(RestoreStage::Cleaning), Some(RestoreStep::Swapped { source, keeps_earlier: false }))
            }
            // An undo has ended above.
            RestoreStage::Swapped | RestoreStage::Undoing => {
                return refuse(RestoreRefusal::Outdated(service.clone()));
            }
            RestoreStage::Cleaning => (None, None),
        };

        match next {
            Some(next) => restore.stage = next,
            None => {
                self.restores.remove(service);
                if is_all_back {
                    self.unrestored.remove(service);
                }
            }
        }

        // The swap holds the service from here on.
        if next == Some(RestoreStage::Swapping) {
            self.end_backup_check(at, service, true);
            if is_whole {
                self.take_restored_images(at, service);
            }
        }
        if let Some(step) = step {
            self.record_restore_step(at, service, step);
        }
        Ok(Outcome::Done)
    }

    pub(super) fn record_restore_step(&mut self, at: UnixMs, service: &ServiceName, step: RestoreStep) {
        self.record(at, RestoreEvent::Step { service: service.clone(), step });
    }
}

#[cfg(test)]
mod tests;
