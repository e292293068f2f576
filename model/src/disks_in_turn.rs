//! Disks that take turns, so that one of them is always outside of the house. They count as one place: whatever is
//! backed up to one goes to all, and a disk that is away is no failure.

use crate::backup::Subject;
use crate::name::{HomeName, UnixMs};
use crate::place_fault::PlaceFault;
use crate::spec::HomeSpec;
use crate::state::State;
use std::collections::BTreeSet;

/// A disk that has had no backup for this many days is a problem.
pub const AWAY_DAYS_MAX: u64 = 30;

impl HomeSpec {
    /// Returns this disk and those that take turns with it. The set is empty for any other place or friend.
    pub fn disks_in_turn(&self, name: &HomeName) -> BTreeSet<&HomeName> {
        let pairs = self.backup_places.iter();
        let pairs = pairs.filter_map(|(disk, place)| Some([disk, place.takes_turns_with.as_ref()?]));

        // A third disk may name either of the first two.
        let mut group = BTreeSet::new();
        loop {
            let known = group.len();
            for pair in pairs.clone() {
                if pair.iter().any(|disk| *disk == name || group.contains(disk)) {
                    group.extend(pair);
                }
            }
            if group.len() == known {
                return group;
            }
        }
    }
}

impl State {
    /// See [`HomeSpec::disks_in_turn`].
    pub fn disks_in_turn(&self, name: &HomeName) -> BTreeSet<&HomeName> {
        self.spec().map(|spec| spec.disks_in_turn(name)).unwrap_or_default()
    }

    pub fn takes_turns(&self, name: &HomeName) -> bool {
        !self.disks_in_turn(name).is_empty()
    }

    /// Whether this disk takes turns, and the last attempt to back up the subject has not found it. A disk that has
    /// never had a backup is not away, but still has to be set up.
    pub fn is_away_in_turn(&self, subject: &Subject, disk: &HomeName) -> bool {
        let fault = self.backup_record(subject, disk).failure.and_then(|failure| failure.place_fault);
        matches!(fault, Some(PlaceFault::NotMounted | PlaceFault::RadiatorSilent))
            && self.takes_turns(disk)
            && self.has_backups_at(disk)
    }

    /// When a place last got a backup of anything.
    pub fn last_backup_at(&self, place: &HomeName) -> Option<UnixMs> {
        self.backups.values().filter_map(|records| records.get(place)?.made).max()
    }
}
