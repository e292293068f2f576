//! The stages of an update. The versions change only while the service is held, together with the stage that says which
//! data they get. Only mail, which keeps its data, goes back while it runs.

mod applied;
mod undo;

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::event::UpdateEvent;
use crate::name::{ServiceName, UnixMs};
use crate::refusal::UpdateRefusal;
use crate::spec::{HomeSpec, ServiceSpec};
use crate::state::{ImageVersion, State};
use crate::update::{
    FIRST_BUILD, GOING_BACK_GRACE_MS, StageResult, UPDATE_LIMIT_MAX_S, Update, UpdateEnd, UpdateOptions,
    UpdateOrder, UpdateSnapshot, UpdateStage, WHOLE_SERVICE,
};
use crate::update_cause::{UpdateCause, UpdateCauses};

impl State {
    pub(super) fn update(&mut self, at: UnixMs, service: &ServiceName, order: &UpdateOrder) -> Applied {
        match order {
            UpdateOrder::Begin { options } => self.begin_update(at, service, options),
            UpdateOrder::Cancel => self.cancel_update(at, service),
            UpdateOrder::Report { number, epoch, stage, result } => {
                self.finish_update_stage(at, service, *number, *epoch, *stage, result)
            }
            UpdateOrder::Watch { wait_s, timeout_s } => self.watch_update(service, *wait_s, *timeout_s),
            UpdateOrder::Waive => self.waive_update(service),
            UpdateOrder::Adopt { versions } => self.adopt_versions(service, versions),
            UpdateOrder::Undo => self.undo_update(at, service),
            UpdateOrder::BackedUp { number, backup } => {
                self.end_wait_for_backup(service, Some((*number, backup)))
            }
            UpdateOrder::SkipBackup => self.end_wait_for_backup(service, None),
            UpdateOrder::Open { number, epoch } => self.open_to_clients(service, *number, *epoch),
            UpdateOrder::Expire => self.expire_undo(at, service),
        }
    }

    fn cancel_update(&mut self, at: UnixMs, service: &ServiceName) -> Applied {
        let Some(update) = self.updates.get(service).filter(|u| u.stage.end().is_none()) else {
            return refuse(UpdateRefusal::NoneUnderWay { service: service.clone() });
        };
        if update.stage == UpdateStage::Swapping {
            return refuse(UpdateRefusal::CancelledTooLate { service: service.clone() });
        }

        let next = give_up(update.clone(), UpdateCause::Cancelled);
        self.go_on_with_update(at, service, next)
    }

    /// Takes the result of a stage. It counts only from the present active, and for the present update and stage.
    fn finish_update_stage(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        number: u64,
        epoch: u64,
        stage: UpdateStage,
        result: &StageResult,
    ) -> Applied {
        let is_from_active = self.services.get(service).is_some_and(|s| s.epoch == epoch);
        let update = match self.open_update(service) {
            Some(update) if is_from_active && update.number == number && update.stage == stage => update,
            _ => return refuse(UpdateRefusal::GoneOn { service: service.clone() }),
        };

        // The backup is older than the snapshot, so only a person can choose it.
        let is_snapshot_lost = matches!(result, StageResult::SnapshotLost(_));
        if is_snapshot_lost
            && update.undo.is_requested
            && let Some(backup) = update.undo.backup.clone()
        {
            return self.undo_by_backup(at, service, update.clone(), &backup);
        }

        let next = advance(update.clone(), at, epoch, result);
        self.go_on_with_update(at, service, next)
    }

    /// Puts an update's next stage in force.
    fn go_on_with_update(&mut self, at: UnixMs, service: &ServiceName, mut next: Update) -> Applied {
        if next.has_stayed() {
            next.undo.earlier = None;
        }
        let before = self.updates.insert(service.clone(), Update { since_ms: at, ..next.clone() });
        if before.as_ref().is_some_and(|before| has_new_versions(before) != has_new_versions(&next)) {
            self.set_versions(service, &next);
            self.completed_services.remove(service);
        }
        self.follow_applied_update(service);

        if let UpdateStage::Cleaning(end) = next.stage {
            if end == UpdateEnd::WentBack {
                self.forget_crashes(service);
            }
            self.record(at, UpdateEvent::Ended { service: service.clone(), outcome: next.outcome(end) });
        }
        Ok(Outcome::Done)
    }

    fn begin_update(&mut self, at: UnixMs, service: &ServiceName, options: &UpdateOptions) -> Applied {
        if let Some(refusal) = self.update_refusal(service) {
            return Err(refusal);
        }
        if options.changes.is_empty() || options.wait_s.max(options.timeout_s) > UPDATE_LIMIT_MAX_S {
            return refuse(UpdateRefusal::BadRequest);
        }
        let is_outdated = options
            .changes
            .iter()
            .any(|(part, change)| self.agreed_version(service, part, &change.image) != change.old.as_deref());
        if is_outdated {
            return refuse(UpdateRefusal::OtherVersion { service: service.clone() });
        }

        // An upgrade renames a recipe's image, and the version of the former name would keep the new one out.
        if let Some(change) = options.changes.get(WHOLE_SERVICE).filter(|c| c.is_rebuild())
            && self.pinned_image(service, WHOLE_SERVICE).is_some_and(|agreed| agreed.image != change.image)
        {
            self.set_agreed_version(service, WHOLE_SERVICE, None);
        }

        self.restores_begun += 1;
        let update = Update {
            number: self.restores_begun,
            options: options.clone(),
            stage: UpdateStage::Fetching,
            since_ms: at,
            snapshot: None,
            keeps_data: self.keeps_data_in_update(service),
            causes: UpdateCauses::default(),
            applied: None,
            undo: self.first_undo_record(service),
        };
        self.updates.insert(service.clone(), update);
        let changes = options.changes.values().cloned().collect();
        self.record(at, UpdateEvent::Begun { service: service.clone(), changes });
        Ok(Outcome::Done)
    }

    /// Forgets where a service has crashed. After going back, no radiator is to blame for the other version's crashes.
    pub(super) fn forget_crashes(&mut self, service: &ServiceName) {
        if let Some(placed) = self.services.get_mut(service) {
            placed.avoid.clear();
        }
    }

    /// Gives the service the versions of the update's stage. A container that has another image by now keeps its
    /// version.
    fn set_versions(&mut self, service: &ServiceName, update: &Update) {
        for (part, change) in &update.options.changes {
            let first_build = change.is_rebuild().then(|| FIRST_BUILD.to_owned());
            let version = if has_new_versions(update) {
                Some(change.new.clone())
            } else {
                change.old.clone().or(first_build)
            };

            if self.pinned_image(service, part).is_none_or(|agreed| agreed.image == change.image) {
                let wanted = version.map(|version| ImageVersion { image: change.image.clone(), version });
                self.set_agreed_version(service, part, wanted);
            }
        }
    }

    /// Returns a refusal for each update that `spec` would interrupt. An update needs its service as it is until it is
    /// decided: going back would delete files that have arrived since the snapshot, and it can't undo another tag.
    pub fn interrupted_updates(&self, spec: &HomeSpec) -> Vec<UpdateRefusal> {
        let differ = |was: &ServiceSpec, now: &ServiceSpec| {
            (&was.app, &was.image, &was.build) != (&now.app, &now.image, &now.build)
                || !applied::has_same_volumes(was, now)
        };

        let interrupted = self.updates.keys().filter(|name| self.is_update_in_the_way(name)).filter(|name| {
            match (self.spec().and_then(|s| s.services.get(*name)), spec.services.get(*name)) {
                (Some(was), Some(now)) => self.is_update_undecided(name) && differ(was, now),
                (Some(_), None) => self.is_between_versions(name),
                (None, _) => false,
            }
        });

        let refusal = |name: &ServiceName| {
            let service = name.clone();
            match self.updates[name].stage {
                UpdateStage::Swapping => UpdateRefusal::DeclaredWhileGoingBack { service },
                _ => UpdateRefusal::DeclaredWhileUnderWay { service },
            }
        };
        interrupted.map(refusal).collect()
    }

    /// Forgets the versions and updates of services that are gone and have no data.
    pub(super) fn forget_unused_versions(&mut self) {
        let services = &self.services;
        let volumes = &self.volumes;
        let exists = |name: &ServiceName| {
            services.contains_key(name) || volumes.values().any(|volume| volume.service == *name)
        };
        self.part_versions.retain(|name, _| exists(name));
        self.updates.retain(|name, update| {
            exists(name) && (services.contains_key(name) || update.stage != UpdateStage::Fetching)
        });
    }
}

fn has_new_versions(update: &Update) -> bool {
    matches!(update.stage, UpdateStage::Trying | UpdateStage::Copying) || update.has_stayed()
}

/// Returns the update as it is after its present stage has had this result.
fn advance(mut update: Update, at: UnixMs, epoch: u64, result: &StageResult) -> Update {
    let window_ms = (update.options.timeout_s + update.options.wait_s) * 1000 + GOING_BACK_GRACE_MS;
    update.stage = match (update.stage, result) {
        (UpdateStage::Cleaning(end) | UpdateStage::Over(end), _) => UpdateStage::Over(end),
        // An update that keeps its data loses nothing by going back, however late.
        (UpdateStage::Trying, StageResult::Failed(reason) | StageResult::Unjudged(reason))
            if update.keeps_data =>
        {
            update.causes.clone_from(reason);
            UpdateStage::Cleaning(UpdateEnd::WentBack)
        }
        (UpdateStage::Trying, StageResult::Failed(reason)) => {
            update.causes.clone_from(reason);
            if update.snapshot.is_none() {
                return give_up(update, UpdateCause::NoSnapshot);
            }
            if !update.rolls_back() {
                return Update { stage: UpdateStage::Cleaning(UpdateEnd::StaysNew), ..update };
            }
            // No daemon has watched the new version, and people may have used it for long.
            if at.abs_diff(update.since_ms) > window_ms {
                return give_up(update, UpdateCause::RanTooLong);
            }
            UpdateStage::Copying
        }
        (_, StageResult::SnapshotLost(reason)) => {
            return give_up(Update { snapshot: None, ..update }, reason.clone());
        }
        (_, StageResult::Failed(reason) | StageResult::Unjudged(reason)) => {
            return give_up(update, reason.clone());
        }
        (UpdateStage::Fetching, _) => UpdateStage::Stopping,
        (UpdateStage::Stopping, StageResult::Snapshots(holders)) => {
            update.snapshot = Some(UpdateSnapshot { epoch, holders: holders.clone() });
            UpdateStage::Trying
        }
        (UpdateStage::Stopping, StageResult::Done) => UpdateStage::Trying,
        (UpdateStage::Trying, _) => UpdateStage::Cleaning(UpdateEnd::Good),
        (UpdateStage::Copying, _) => UpdateStage::Swapping,
        (UpdateStage::Swapping, _) => UpdateStage::Cleaning(UpdateEnd::WentBack),
    };
    update
}

/// Ends an update with the version that belongs to the present data.
fn give_up(update: Update, causes: impl Into<UpdateCauses>) -> Update {
    let end = if update.stage.is_before_the_switch() { UpdateEnd::Unchanged } else { UpdateEnd::StaysNew };
    let causes = update.causes.clone().and(causes);
    Update { stage: UpdateStage::Cleaning(end), causes, ..update }
}

#[cfg(test)]
mod tests;
