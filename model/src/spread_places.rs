//! What the home's state says about spread backups, of which each of several friends holds a share. Together those
//! friends count as one place with the name `spread`, which has a backup record like a single friend.

use crate::backup::{BackupRecord, Subject};
use crate::name::{HomeName, SPREAD};
use crate::spread::{FOLDER_SUFFIX, HolderRecord, SpreadRecord};
use crate::state::State;

impl State {
    /// Whether a name means a spread backup. A friend that had this name before spread backups existed keeps it.
    pub fn is_spread(&self, place: &HomeName) -> bool {
        place.as_str() == SPREAD && !self.friends.contains_key(place)
    }

    /// The friends that home.yaml spreads a subject over.
    pub fn declared_spread(&self, subject: &Subject) -> &[HomeName] {
        let Subject::Service(service) = subject else { return &[] };
        let backup = self.declared_service(service).and_then(|spec| spec.backup.as_ref());
        backup.map_or(&[], |backup| &backup.spread)
    }

    /// What is recorded of a subject's spread backup, whatever home.yaml says now.
    pub fn recorded_spread(&self, subject: &Subject) -> Option<&SpreadRecord> {
        self.backups.get(subject)?.get(&HomeName::spread())?.spread.as_deref()
    }

    /// A subject's spread backup, if it has one or is to have one.
    pub fn spread_of(&self, subject: &Subject) -> Option<SpreadRecord> {
        let record = match (self.recorded_spread(subject), self.declared_spread(subject)) {
            (known, []) => known?.clone(),
            (known, friends) => SpreadRecord::for_friends(known, friends),
        };
        Some(SpreadRecord { void_head: self.void_heads.get(self.backup_folder(subject)).copied(), ..record })
    }

    /// Returns the record of a subject at a place. A spread backup's record has the friends that home.yaml names now.
    pub fn backup_record(&self, subject: &Subject, place: &HomeName) -> BackupRecord {
        let known = self.backups.get(subject).and_then(|records| records.get(place));
        let spread = if self.is_spread(place) { self.spread_of(subject).map(Box::new) } else { None };
        BackupRecord { spread, ..known.cloned().unwrap_or_default() }
    }

    /// The name of a subject's folder at a place.
    pub fn backup_folder_at(&self, subject: &Subject, place: &HomeName) -> String {
        let suffix = if self.is_spread(place) { FOLDER_SUFFIX } else { "" };
        format!("{}{suffix}", self.backup_folder(subject))
    }

    /// Returns the other friends that had all of their shares when they last responded. Former friends are left out,
    /// because they may have deleted their shares since.
    pub(crate) fn complete_besides<'a>(
        &'a self,
        record: &'a SpreadRecord,
        friend: &'a HomeName,
    ) -> impl Iterator<Item = &'a HolderRecord> {
        let others = record
            .present_holders()
            .filter(move |(name, _)| *name != friend && self.friends.contains_key(*name));
        others.map(|(_, holder)| holder).filter(|holder| record.is_complete(holder))
    }

    /// Counts the friends from [`Self::complete_besides`] that still respond.
    pub(crate) fn dependable_besides(&self, record: &SpreadRecord, friend: &HomeName) -> usize {
        self.complete_besides(record, friend)
            .filter(|holder| !holder.is_away && holder.unanswered_since.is_none())
            .count()
    }

    /// Returns, for each backup of which a friend has shares, how many other friends respond and have all of their
    /// shares, and how many are needed.
    pub fn spread_without(&self, friend: &HomeName) -> Vec<(&Subject, usize, usize)> {
        let counts = |subject| {
            let record = self.recorded_spread(subject)?;
            let has_shares = record.holders.get(friend)?.head.is_some();
            has_shares.then(|| (subject, self.dependable_besides(record, friend), usize::from(record.needed)))
        };
        self.backups.keys().filter_map(counts).collect()
    }
}
