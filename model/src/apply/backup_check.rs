//! The beginning and the end of a [`BackupCheck`].

use super::{Applied, refuse};
use crate::backup::Subject;
use crate::backup_check::{BackupCheck, BackupVerdict};
use crate::command::Outcome;
use crate::disaster_recovery::RESTORE_NUMBER_GAP;
use crate::event::{RestoreEvent, RestoreStep};
use crate::name::{NodeId, ServiceName, UnixMs, VolumeName};
use crate::refusal::RestoreRefusal;
use crate::replica::Position;
use crate::restore::{RestoreOptions, RestoreStage};
use crate::state::State;
use crate::volume_history::Branch;
use std::collections::{BTreeMap, BTreeSet};

/// What `rescue` has found on the member that goes on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Survivor {
    pub node: NodeId,
    /// The positions of the volume images that the member has.
    pub positions: BTreeMap<VolumeName, Position>,
    /// Whether the member has heard from the leader lately, so that its state knows of all backups.
    pub heard_leader_lately: bool,
    /// Whether the member was the only voter. If so, nobody could go on without it, unless the home has run twice.
    pub was_only_voter: bool,
}

impl State {
    /// Holds the services of a home that was just rescued, whose state may be months old.
    pub fn check_backups_after_rescue(&mut self, at: UnixMs, survivor: &Survivor) {
        self.restores_begun += RESTORE_NUMBER_GAP;
        self.forget_last_backups();

        let services: BTreeSet<ServiceName> = self.volumes.values().map(|it| it.service.clone()).collect();
        for service in &services {
            let is_in_sync = self.members_with_data(service).contains(&survivor.node);
            let records = self.backups.get(&Subject::Service(service.clone()));
            let recorded = records.into_iter().flatten().filter_map(|(_, record)| record.order).max();
            let check = BackupCheck {
                replicas: self.replicas_at(service, survivor.node, &survivor.positions),
                contained: if is_in_sync { recorded } else { None },
                has_own_writes: survivor.was_only_voter && is_in_sync,
                knows_all_backups: survivor.heard_leader_lately,
                ..BackupCheck::default()
            };
            self.begin_backup_check(at, service, check);
        }
    }

    /// Holds the service of a volume whose replica on `node` is about to be promoted.
    pub(super) fn check_backups_for_promotion(
        &mut self,
        at: UnixMs,
        volume: &VolumeName,
        node: NodeId,
        positions: &BTreeMap<VolumeName, Position>,
    ) {
        let Some(promoted) = self.volumes.get(volume) else { return };
        let service = promoted.service.clone();
        let passed_over = promoted.passed_over.get(&node).zip(positions.get(volume));
        let earlier = self.backup_check(&service);

        let check = BackupCheck {
            replicas: self.replicas_at(&service, node, positions),
            has_own_writes: passed_over.is_some_and(|(passed, position)| *position > passed.at),
            knows_all_backups: earlier.is_some_and(|check| check.knows_all_backups),
            ..BackupCheck::default()
        };
        self.begin_backup_check(at, &service, check);
    }

    /// Returns the positions of a member's replicas of a service's volumes. A replica without one counts as empty.
    fn replicas_at(
        &self,
        service: &ServiceName,
        node: NodeId,
        positions: &BTreeMap<VolumeName, Position>,
    ) -> BTreeMap<VolumeName, Position> {
        self.volumes_of(service)
            .filter(|(_, volume)| !volume.driver.is_folder() && volume.replicas.contains_key(&node))
            .map(|(name, _)| (name.clone(), positions.get(name).copied().unwrap_or_default()))
            .collect()
    }

    fn begin_backup_check(&mut self, at: UnixMs, service: &ServiceName, mut check: BackupCheck) {
        let stage = self.restores.get(service).map(|restore| restore.stage);
        // A service that waits for its data after a recovery gets the newest backup anyway.
        if check.replicas.is_empty() || stage == Some(RestoreStage::Filling { held: true }) {
            return;
        }

        // A replica that was held before has been attached since, which has raised its position but added no data.
        if let Some(index) = self.backup_check_index(service) {
            let earlier = self.backup_checks.remove(index);
            check.has_own_writes |= earlier.has_own_writes;
            // After one rescue a member hears from the leader all the time, but only because it is the leader.
            check.knows_all_backups &= earlier.knows_all_backups;
            for (volume, position) in earlier.replicas {
                check.replicas.entry(volume).and_modify(|now| *now = position.min(*now)).or_insert(position);
            }
        }

        self.restores_begun += 1;
        self.backup_checks.push(BackupCheck { number: self.restores_begun, ..check });
        if !self.may_have_backups(service) {
            self.end_backup_check(at, service, false);
        } else if stage.is_some_and(RestoreStage::is_before_the_swap) {
            self.drop_unswapped_restore(service);
            self.record_restore_step(at, service, RestoreStep::Overtaken);
        }
    }

    /// Whether a place may have backups of a service, whose `backup:` may have been added after this state was written.
    pub fn may_have_backups(&self, service: &ServiceName) -> bool {
        let has_place = self.friends_and_places().any(|place| self.takes_backups(place));
        let has_data = self.spec().is_some_and(|spec| spec.services_with_data().any(|it| it == service));
        has_place && (has_data || self.is_backed_up(service))
    }

    /// Lets the service go on, on a new branch of each volume. Does nothing if the service is not held.
    pub(super) fn end_backup_check(&mut self, at: UnixMs, service: &ServiceName, is_restored: bool) {
        let Some(index) = self.backup_check_index(service) else { return };
        for (volume, from) in self.backup_checks.remove(index).replicas {
            self.begin_branch(&volume, Branch { id: at, from, is_restored });
        }
    }

    pub(super) fn apply_backup_verdict(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        number: u64,
        verdict: &BackupVerdict,
    ) -> Applied {
        let index = self.backup_check_index(service).filter(|at| self.backup_checks[*at].number == number);
        let Some(index) = index else {
            return refuse(RestoreRefusal::Outdated(service.clone()));
        };
        if self.fetching_restore(service).is_some() {
            return refuse(RestoreRefusal::Outdated(service.clone()));
        }

        let event = match verdict {
            BackupVerdict::Serve => {
                self.end_backup_check(at, service, false);
                RestoreEvent::ReplicaIsNewest { service: service.clone() }
            }
            BackupVerdict::Restore(backup) => {
                let options =
                    RestoreOptions { from: Some(backup.friend.clone()), ..RestoreOptions::default() };
                self.begin_restore(at, service, &options)?;
                RestoreEvent::BackupIsNewer { service: service.clone(), backup: backup.clone() }
            }
            BackupVerdict::Ask(question) => {
                self.backup_checks[index].question = Some(question.clone());
                RestoreEvent::Held { service: service.clone(), question: question.clone() }
            }
        };

        self.record(at, event);
        Ok(Outcome::Done)
    }

    /// Lets the service go on from its replica, whatever the backups have, because a person has chosen so.
    pub(super) fn waive_backup_check(&mut self, at: UnixMs, service: &ServiceName) -> Applied {
        if self.fetching_restore(service).is_some() {
            self.drop_unswapped_restore(service);
        }
        self.end_backup_check(at, service, false);

        self.record_restore_step(at, service, RestoreStep::ReplicaChosen);
        Ok(Outcome::Done)
    }

    /// Ends the history of a volume. A later volume of this name begins with epoch 0, so it gets a branch of its own,
    /// which outdates the earlier backups.
    pub(super) fn end_history(&mut self, at: UnixMs, volume: &VolumeName) {
        self.begin_branch(volume, Branch { id: at, from: Position::default(), is_restored: true });
        self.backup_checks.retain_mut(|check| {
            check.replicas.remove(volume);
            !check.replicas.is_empty()
        });
    }
}
