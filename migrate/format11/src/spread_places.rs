//! What the home's state says about spread backups, which take the place of a friend.

use crate::backup::Subject;
use crate::name::{HomeName, SPREAD};
use crate::spread::{HolderRecord, SpreadRecord};
use crate::state::State;

impl State {
    /// Whether a name means a spread backup. A friend that was called so before there were any keeps its name.
    pub fn is_spread(&self, place: &HomeName) -> bool {
        place.as_str() == SPREAD && !self.friends.contains_key(place)
    }

    /// What is recorded of a subject's spread backup, whatever home.yaml says now.
    pub fn recorded_spread(&self, subject: &Subject) -> Option<&SpreadRecord> {
        self.backups.get(subject)?.get(&HomeName::spread())?.spread.as_deref()
    }

    /// The other friends that had all of their shares when they last answered. A former one may have deleted them since.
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

    /// How many of those still answer.
    pub(crate) fn dependable_besides(&self, record: &SpreadRecord, friend: &HomeName) -> usize {
        self.complete_besides(record, friend)
            .filter(|holder| !holder.is_away && holder.unanswered_since.is_none())
            .count()
    }
}
