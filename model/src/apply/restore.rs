//! The stages of a restore: each one follows only from the one before it.

use super::{Applied, advise, invalid, refuse, stale};
use crate::backup_images::PartImage;
use crate::command::Outcome;
use crate::name::{ServiceName, UnixMs};
use crate::restore::{Restore, RestoreOptions, RestoreOrder, RestoreStage, event_key, impossible_event_key};
use crate::state::{State, Weight};
use crate::update::FormerService;

impl State {
    pub(super) fn restore(&mut self, at: UnixMs, service: &ServiceName, order: &RestoreOrder) -> Applied {
        match order {
            RestoreOrder::Begin { wish } => self.begin_restore(at, service, wish),
            RestoreOrder::Cancel => self.cancel_restore(at, service),
            RestoreOrder::Undo => self.keep_or_undo_restore(service, RestoreStage::Undoing),
            RestoreOrder::Keep => self.keep_or_undo_restore(service, RestoreStage::Cleaning),
            RestoreOrder::Done { number, stage, earlier } => self.restore_stage_done(
                at,
                service,
                *number,
                *stage,
                *earlier,
                "the restored files are merged in",
            ),
            RestoreOrder::Merged { number, summary } => {
                self.restore_stage_done(at, service, *number, RestoreStage::Merging, false, summary)
            }
            RestoreOrder::Trouble { number, why, never_kept, obstacle } => {
                match self.restores.get_mut(service) {
                    Some(restore) if restore.number == *number => {
                        restore.trouble.clone_from(why);
                        restore.never_kept = *never_kept;
                        restore.obstacle.clone_from(obstacle);
                        Ok(Outcome::Done)
                    }
                    _ => stale(format!("that restore of {service} is over")),
                }
            }
            RestoreOrder::Chosen { number, source } => match self.restores.get_mut(service) {
                Some(restore) if restore.number == *number && restore.stage.is_before_the_swap() => {
                    restore.source = Some(source.clone());
                    Ok(Outcome::Done)
                }
                _ => stale(format!("that restore of {service} is over, or at another stage")),
            },
            RestoreOrder::Images { number, images } => match self.restores.get_mut(service) {
                Some(restore) if restore.number == *number && restore.stage.is_before_the_swap() => {
                    restore.images.clone_from(images);
                    Ok(Outcome::Done)
                }
                _ => stale(format!("that restore of {service} is over, or at another stage")),
            },
            RestoreOrder::ReplaceImages { number, images } => {
                if self
                    .unplaced_recoveries()
                    .all(|(name, restore)| (name, restore.number) != (service, *number))
                {
                    return stale(format!("that restore of {service} has gone on meanwhile"));
                }
                self.exchange_images(service, images.clone());
                Ok(Outcome::Done)
            }
            RestoreOrder::Impossible { number, why } => {
                self.end_fetching_restore(service, *number)?;
                let text = format!("the restore of {service} ended and has changed nothing: {why}");
                self.record_event(at, Weight::Mail, &impossible_event_key(service), text);
                Ok(Outcome::Done)
            }
            RestoreOrder::NothingMissing { number, summary } => {
                self.end_fetching_restore(service, *number)?;
                self.record_event(at, Weight::Mail, &event_key(service), format!("{service}: {summary}"));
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
        wish: &RestoreOptions,
    ) -> Applied {
        if !self.spec().is_some_and(|s| s.services.contains_key(service)) {
            return refuse(self.unknown_service(service));
        }
        if self.volumes_of(service).next().is_none() {
            return invalid(format!("{service} has no volume: there is nothing to restore"));
        }
        if self.is_update_in_the_way(service) {
            return advise(format!("an update of {service} is under way"), ": ", "see `thermidor status`");
        }
        let known = self.restores.get(service).cloned();
        let (held, undecided) = match known.as_ref().map(|restore| (restore, restore.stage)) {
            None => (false, None),
            Some((restore, RestoreStage::Filling { held })) => (held, restore.undecided.clone()),
            Some((restore, RestoreStage::Swapped)) => (false, Some(Box::new(restore.clone()))),
            Some(_) => {
                return advise(
                    format!("a restore of {service} is under way"),
                    ": ",
                    "see `thermidor status`",
                );
            }
        };
        // Only an exchange of all files takes those along that are set aside, and none in a `host:` folder.
        if let Some(restore) = undecided.as_ref().filter(|it| wish.path.is_some() || it.wish.path.is_some()) {
            return invalid(format!("decide about the last restore first. {}", restore.choice_text(service)));
        }
        if held && wish.path.is_some() {
            return invalid(format!("{service} has no data yet to merge with: restore all of it first"));
        }
        if let Some(index) = self.backup_check_index(service) {
            if wish.path.is_some() {
                return advise(
                    format!("{service} is held, because a backup may be newer than its replica"),
                    ": ",
                    "decide that first, as `thermidor status` says",
                );
            }
            self.backup_checks[index].question = None;
        }
        // For a service that waits for its data this is the time since when it has had nothing that could be backed up.
        let begun_ms = known.filter(|_| held).map_or(at, |r| r.begun_ms);
        self.restores_begun += 1;
        let replaces = self.fetching_restore_of(service, wish).map(Restore::first_number);
        let restore = Restore::new(self.restores_begun, wish.clone(), held, begun_ms);
        self.restores.insert(service.clone(), Restore { replaces, undecided, ..restore });
        let from = wish.from.as_ref().map_or_else(|| "a backup".into(), ToString::to_string);
        let text = format!("{service} is being restored from {from}");
        self.record_event(at, Weight::Note, &event_key(service), text);
        Ok(Outcome::Done)
    }

    fn cancel_restore(&mut self, at: UnixMs, service: &ServiceName) -> Applied {
        if self.backup_check(service).is_some() {
            return self.waive_backup_check(at, service);
        }
        match self.restores.get(service).map(|r| (r.stage, (r.begun_ms, r.never_kept))) {
            Some((RestoreStage::Filling { held: true }, (lost_ms, never_kept))) => {
                self.restores.remove(service);
                let text = if never_kept {
                    format!("{service} starts with empty volumes: no friend has ever kept a backup of it")
                } else {
                    self.unrestored.insert(service.clone(), lost_ms);
                    format!(
                        "{service} starts with empty volumes, because its restore was cancelled. `thermidor restore {service}` \
                         can still bring back its data from before the home was lost, and asks before it replaces newer \
                         data"
                    )
                };
                self.record_event(at, Weight::Mail, &event_key(service), text);
                Ok(Outcome::Done)
            }
            Some((stage, _)) if stage.is_before_the_swap() => {
                self.drop_unswapped_restore(service);
                let text = format!("the restore of {service} was cancelled; its data is unchanged");
                self.record_event(at, Weight::Note, &event_key(service), text);
                Ok(Outcome::Done)
            }
            Some((RestoreStage::Merging, _)) => {
                self.restores.remove(service);
                let text = format!("the restore of {service} was cancelled; the files that are back stay");
                self.record_event(at, Weight::Note, &event_key(service), text);
                Ok(Outcome::Done)
            }
            Some(_) => invalid(format!(
                "the restore of {service} can no longer be cancelled: once it is done, \
                 `thermidor restore {service} --undo` puts the earlier files back"
            )),
            None => invalid(format!("no restore of {service} is under way")),
        }
    }

    /// A service that waits for its data goes on waiting: only a person may start it without.
    fn end_fetching_restore(&mut self, service: &ServiceName, number: u64) -> Applied {
        let stage = self.restores.get(service).filter(|restore| restore.number == number).map(|r| r.stage);
        if stage != Some(RestoreStage::Filling { held: false }) {
            return stale(format!("that restore of {service} is over, or at another stage"));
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
            Some(_) => {
                advise(format!("a restore of {service} is under way"), ": ", "watch `thermidor status`")
            }
            None => invalid(format!("no files from before a restore of {service} are kept")),
        }
    }

    /// Puts this declaration in force, or else these images, and lets the restore remember what they replace.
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
            (restore.declaration, restore.images) = (declaration, images);
        }
    }

    fn restore_stage_done(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        number: u64,
        stage: RestoreStage,
        earlier: bool,
        merged: &str,
    ) -> Applied {
        let is_all_back = self.restores_everything(service);
        let Some(restore) = self.restores.get_mut(service).filter(|r| r.number == number && r.stage == stage)
        else {
            return stale(format!("that restore of {service} is at another stage by now"));
        };
        if stage == RestoreStage::Undoing {
            restore.stage = RestoreStage::Swapped;
            restore.trouble.clear();
            // Under the restore's key it would not be mailed within the hour, and the last mail would name the wrong files.
            let key = format!("{}/undo/{number}.{}", event_key(service), restore.turn);
            let text = restore.choice_text(service);
            self.record_event(at, Weight::Mail, &key, text);
            return Ok(Outcome::Done);
        }
        if stage == RestoreStage::Swapping && restore.wish.path.is_none() {
            self.completed_services.remove(service);
        }
        let merges = restore.wish.merges();
        let is_whole = restore.wish.path.is_none();
        let remarks = restore.source.iter().flat_map(|source| &source.remarks);
        let remarks = remarks.fold(String::new(), |all, remark| all + ". " + remark);
        let source = restore.source.as_ref().map(|source| format!(" (from {source})")).unwrap_or_default();
        restore.trouble.clear();
        restore.obstacle = None;
        // Those of the restore before may be in a volume that this one has left alone.
        let has_followed = restore.undecided.take_if(|_| stage == RestoreStage::Swapping).is_some();
        restore.is_since |= stage.is_before_the_swap() && earlier;
        let (next, words) = match stage {
            RestoreStage::Filling { .. } if merges => (Some(RestoreStage::Merging), None),
            RestoreStage::Filling { .. } => (Some(RestoreStage::Swapping), None),
            RestoreStage::Merging => (Some(RestoreStage::Cleaning), Some(merged)),
            RestoreStage::Swapping if earlier || has_followed => (
                Some(RestoreStage::Swapped),
                Some(
                    "it is restored; its earlier files, with everything newer than that backup, are kept: \
                     `restore --undo` puts them back, `--keep` deletes them",
                ),
            ),
            RestoreStage::Swapping => (Some(RestoreStage::Cleaning), Some("it is restored")),
            // An undo has ended above.
            RestoreStage::Swapped | RestoreStage::Undoing => {
                return stale("nothing to do until a person decides");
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
        if let Some(words) = words {
            self.record_event(
                at,
                Weight::Mail,
                &event_key(service),
                format!("{service}{source}: {words}{remarks}"),
            );
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests;
