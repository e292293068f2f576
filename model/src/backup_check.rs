//! After a rescue or a promotion a service goes on from a replica that may be older than its backups. It is held, and
//! is not backed up, until the places have been queried. This file decides what their responses mean.

use crate::backup::Subject;
use crate::backup_order::BackupOrder;
use crate::name::{HomeName, ServiceName, VolumeName};
use crate::problem::{Delays, Problem, ProblemCode};
use crate::replica::Position;
use crate::restore::RestoreSource;
use crate::state::State;
use crate::volume_history::VolumePosition;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The replicas of a service that have yet to be compared with its backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupCheck {
    /// The number by which a verdict names this check. Checks and restores share one counter.
    pub number: u64,
    /// Where each replica was before it was attached again.
    pub replicas: BTreeMap<VolumeName, Position>,
    /// The last backup that the home had recorded while the replicas were in sync.
    pub contained: Option<BackupOrder>,
    /// Whether the replicas have writes that a home which went on without them can't have got.
    pub has_own_writes: bool,
    /// Whether the rescued member had heard from the leader moments before, and so knows all backups.
    pub knows_all_backups: bool,
    pub question: Option<Question>,
}

/// Why a person has to decide.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// These places may have a newer backup, and can't be queried. `available` is a backup at another place that may
    /// be newer than the replica.
    Unasked {
        places: Vec<HomeName>,
        available: Option<RestoreSource>,
    },
    BothHaveWrites(RestoreSource),
    /// An earlier version made the backup, and this home has no record of it that would show it to be older.
    NoPosition(RestoreSource),
    /// The only backup that may be newer lacks files.
    Incomplete(RestoreSource),
    /// The backup is newer, but restoring it would delete the files that an earlier restore has set aside.
    FilesSetAside(RestoreSource),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupVerdict {
    /// No backup is newer.
    Serve,
    Restore(RestoreSource),
    Ask(Question),
}

/// The response of a place or friend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlaceResponse {
    Silent,
    /// The place's last complete backup and, if that is another one, its very last backup.
    Has(Vec<ShownBackup>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShownBackup {
    pub source: RestoreSource,
    pub order: Option<BackupOrder>,
    pub positions: Vec<VolumePosition>,
    pub is_complete: bool,
}

/// How a backup compares with the replicas of its service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Comparison {
    NothingNew,
    Newer,
    BothHaveWrites,
    Unknown,
}

impl State {
    /// Returns the check that holds a service. It is found by the volumes, so that it holds a renamed service too.
    pub fn backup_check(&self, service: &ServiceName) -> Option<&BackupCheck> {
        self.backup_checks.get(self.backup_check_index(service)?)
    }

    pub(crate) fn backup_check_index(&self, service: &ServiceName) -> Option<usize> {
        let is_about =
            |check: &BackupCheck| self.volumes_of(service).any(|(name, _)| check.replicas.contains_key(name));
        self.backup_checks.iter().position(is_about)
    }

    /// Whether a service is or was backed up to a place or friend.
    pub fn is_backed_up_to(&self, service: &ServiceName, place: &HomeName) -> bool {
        let declared = self.declared_service(service).and_then(|spec| spec.backup.as_ref());
        let records = self.backups.get(&Subject::Service(service.clone()));
        declared.is_some_and(|backup| backup.places().any(|it| it == *place))
            || records.is_some_and(|records| records.contains_key(place))
    }

    /// Whether a place that can't be queried may have writes that the replicas lack, and that a backup with the order
    /// `available` lacks too.
    pub fn may_have_newer_backup(
        &self,
        service: &ServiceName,
        check: &BackupCheck,
        place: &HomeName,
        available: Option<BackupOrder>,
    ) -> bool {
        if !self.is_backed_up_to(service, place) {
            return false;
        }

        // A record from before a rescue may be months behind.
        let record = self.backup_record(&Subject::Service(service.clone()), place);
        let recorded_in = record.order.map_or(1, |order| order.generation);
        if recorded_in < self.generation && !check.knows_all_backups {
            return true;
        }

        let is_outdone = available.is_some() && record.order <= available;
        record.made.is_some()
            && !is_outdone
            && self.compare(service, check, record.order, &record.positions) != Comparison::NothingNew
    }

    /// Decides what becomes of a held service, given the responses of all places and friends.
    pub fn backup_verdict(
        &self,
        service: &ServiceName,
        check: &BackupCheck,
        responses: &BTreeMap<HomeName, PlaceResponse>,
    ) -> BackupVerdict {
        let shown = responses.values().flat_map(|response| match response {
            PlaceResponse::Has(backups) => backups.as_slice(),
            PlaceResponse::Silent => &[],
        });
        let rank = |backup: &&ShownBackup| (backup.order, backup.is_complete, backup.source.made_ms);
        let comparison_of =
            |backup: &ShownBackup| self.compare(service, check, backup.order, &backup.positions);
        let has_news = |backup: &&ShownBackup| comparison_of(backup) != Comparison::NothingNew;
        let complete = shown.clone().filter(|backup| backup.is_complete).max_by_key(rank).filter(has_news);
        let last = shown.max_by_key(rank).filter(has_news);

        // A place that shows less than the home has stored there may be a NAS that was rolled back.
        let subject = Subject::Service(service.clone());
        let unreliable = responses.iter().filter(|(place, response)| match response {
            PlaceResponse::Silent => true,
            PlaceResponse::Has(backups) => {
                let shown = backups.iter().filter_map(|backup| backup.order).max();
                shown < self.backup_record(&subject, place).order
            }
        });
        let available = complete.and_then(|backup| backup.order);
        let places: Vec<HomeName> = unreliable
            .map(|(place, _)| place.clone())
            .filter(|place| self.may_have_newer_backup(service, check, place, available))
            .collect();
        if !places.is_empty() {
            let available = complete.map(|backup| backup.source.clone());
            return BackupVerdict::Ask(Question::Unasked { places, available });
        }

        let Some(backup) = complete.or(last) else { return BackupVerdict::Serve };
        let source = backup.source.clone();
        if !backup.is_complete {
            return BackupVerdict::Ask(Question::Incomplete(source));
        }
        match comparison_of(backup) {
            Comparison::NothingNew => BackupVerdict::Serve,
            Comparison::Newer if self.restores.contains_key(service) => {
                BackupVerdict::Ask(Question::FilesSetAside(source))
            }
            Comparison::Newer => BackupVerdict::Restore(source),
            Comparison::BothHaveWrites => BackupVerdict::Ask(Question::BothHaveWrites(source)),
            Comparison::Unknown => BackupVerdict::Ask(Question::NoPosition(source)),
        }
    }

    fn compare(
        &self,
        service: &ServiceName,
        check: &BackupCheck,
        order: Option<BackupOrder>,
        positions: &[VolumePosition],
    ) -> Comparison {
        if check.contained.is_some() && order <= check.contained {
            return Comparison::NothingNew;
        }

        let age_of = |backup: &VolumePosition| {
            let replica = check.replicas.get(&backup.volume)?;
            Some(self.volume_position(&backup.volume, *replica).age_of(backup))
        };
        let ages: Vec<Option<Ordering>> = positions.iter().filter_map(age_of).collect();
        if ages.is_empty() {
            return Comparison::Unknown;
        }
        if ages.contains(&None) {
            return Comparison::BothHaveWrites;
        }
        if !ages.contains(&Some(Ordering::Greater)) {
            return Comparison::NothingNew;
        }

        // A restore replaces all volumes. A plain folder has no position, and may have been written to the last.
        let has_folder = self.volumes_of(service).any(|(_, volume)| volume.driver.is_folder());
        if check.has_own_writes || has_folder || ages.contains(&Some(Ordering::Less)) {
            return Comparison::BothHaveWrites;
        }
        Comparison::Newer
    }

    /// Returns a problem for each question that holds a service, with the commands that answer it.
    pub fn backup_check_problems(&self) -> impl Iterator<Item = Problem> {
        self.services.keys().filter_map(|service| {
            let question = self.backup_check(service)?.question.as_ref()?;
            Some(question.problem(service))
        })
    }
}

impl Question {
    /// The backup that a person may take instead of the replica.
    pub fn backup(&self) -> Option<&RestoreSource> {
        match self {
            Self::Unasked { available, .. } => available.as_ref(),
            Self::BothHaveWrites(backup)
            | Self::NoPosition(backup)
            | Self::Incomplete(backup)
            | Self::FilesSetAside(backup) => Some(backup),
        }
    }

    pub fn problem(&self, service: &ServiceName) -> Problem {
        let reason = match self {
            Self::Unasked { places, .. } => {
                let places = Vec::from_iter(places.iter().map(HomeName::as_str)).join(" and ");
                format!("{places} may have a newer backup than its replica, and can't be asked")
            }
            Self::BothHaveWrites(backup) => format!("its replica and {backup} both have writes of their own"),
            Self::NoPosition(backup) => {
                format!("{backup} may be newer than its replica, but does not record its position")
            }
            Self::Incomplete(backup) => format!("{backup} may be newer than its replica, but lacks files"),
            Self::FilesSetAside(backup) => {
                format!("{backup} is newer than its replica, which still has files from an earlier restore")
            }
        };

        let mut choices = Vec::new();
        if let Self::Unasked { .. } = self {
            choices.push(format!(
                "connect what is missing, and the home goes on by itself (`thermidor backup ls {service}` says what is wrong)"
            ));
        }
        if let Some(backup) = self.backup() {
            choices.push(match self {
            Self::FilesSetAside(_) => {
                format!("`thermidor restore {service} --keep` deletes those files, and the backup is then restored")
            }
            _ => format!(
                "`thermidor restore {service} --snapshot {}` restores {backup}, and sets the replica's files aside",
                backup.snapshot
            ),
});
        }
        choices
            .push(format!("`thermidor restore {service} --cancel` starts {service} on the replica as it is"));

        let problem = Problem::new(ProblemCode::BackupMayBeNewer, format!("{service} is held: {reason}"));
        problem
            .about(service)
            .advise(". ", choices.join("; or "))
            .without_command()
            .notified_after(Delays::SHORT)
    }
}

#[cfg(test)]
mod tests;
