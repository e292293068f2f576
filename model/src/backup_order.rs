//! Orders the backups of a subject (a service, or the home itself) across all friends, without relying on a clock.

use crate::backup::Subject;
use crate::kept_backups::Cutoff;
use crate::state::State;
use serde::{Deserialize, Serialize};

/// The position of a backup among those of its subject. Backups of one capture have the same order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BackupOrder {
    /// The home's generation. It is needed because a recovered home may not know the last numbers.
    pub generation: u64,
    pub number: u64,
    /// The number of the restore that was fetching files meanwhile, and must not take this backup; 0 if there was
    /// none.
    pub restore: u64,
}

impl BackupOrder {
    /// Returns this order if it comes after `last`, and otherwise the order that follows `last`.
    pub fn after(self, last: Option<Self>) -> Self {
        match last.filter(|last| (last.generation, last.number) >= (self.generation, self.number)) {
            Some(last) => Self { generation: last.generation, number: last.number.saturating_add(1), ..self },
            None => self,
        }
    }
}

impl State {
    /// Returns the order of a backup that begins now. Its number is above all that the home has recorded.
    pub fn next_backup_order(&self, subject: &Subject) -> BackupOrder {
        let records = self.backups.get(subject).into_iter().flat_map(|records| records.values());
        // Records are deleted with their places, and a new backup must never pass for one from before a cutoff.
        let cutoffs = self.kept_backups_of(subject).into_iter().filter_map(|kept| match kept.before {
            Cutoff::Order(order) => Some(order),
            Cutoff::Time(_) => None,
        });
        let last = records.filter_map(|record| record.order).chain(cutoffs).max();

        let restore = match subject {
            Subject::Service(service) => self.fetching_restore(service).map_or(0, |r| r.first_number()),
            Subject::HomeItself => 0,
        };
        BackupOrder { generation: self.generation, number: 1, restore }.after(last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::BackupRecord;
    use crate::name::HomeName;
    use crate::testing::{mail, serving_home};

    #[test]
    fn a_backup_follows_those_at_all_friends_and_those_of_earlier_generations() {
        let mut state = serving_home(3, 2);
        let subject = Subject::Service(mail());
        let generation = state.generation;
        let order = |number| BackupOrder { generation, number, restore: 0 };
        assert_eq!(state.next_backup_order(&subject), order(1));

        let records = [("alpes", 9), ("plaine", 4)].map(|(friend, number)| {
            (
                HomeName::new(friend).unwrap(),
                BackupRecord { order: Some(order(number)), ..BackupRecord::default() },
            )
        });
        state.backups.insert(subject.clone(), records.into());
        assert_eq!(state.next_backup_order(&subject), order(10));

        state.generation += 1;
        assert!(state.next_backup_order(&subject) > order(u64::MAX));
    }
}
