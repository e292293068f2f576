//! Searches beyond the newest backup. Places are not copies of one history: each has the backups of the times at which
//! it was available.

use super::{ALL_VOLUMES, SnapshotOffer};
use crate::restores::friend_backups::tree_of;
use thermidor_model::name::HomeName;
use thermidor_model::restore_result::Absence;

impl SnapshotOffer {
    /// Adds the backups of the other places to those of this one.
    pub(super) fn join(&mut self, others: Vec<Self>) {
        self.searched = self.places_with(&others);
        self.is_joined = true;
        self.backups.join(others.into_iter().map(|other| other.backups).collect());
    }

    /// Returns the newest complete backup of all places that has something at a `VOLUME/PATH`, or this one if none
    /// has.
    pub(super) async fn newest_with(mut self, others: Vec<Self>, path: &str) -> anyhow::Result<Self> {
        let path = format!("{ALL_VOLUMES}/{path}");
        // Damage that hides the path is reported by the restore, and is no reason to take an older file.
        let has_path = self.backups.contents().await?.has(&[tree_of(&self.snapshot)?], &path).await;
        if !matches!(has_path, Ok(false)) {
            return Ok(self);
        }

        self.searched = self.places_with(&others);
        let mut all = vec![self];
        all.extend(others);

        let mut candidates = Vec::new();
        for (index, offer) in all.iter().enumerate() {
            let complete = offer.backups.snapshots.iter().filter(|it| offer.backups.is_complete(it));
            candidates.extend(complete.map(|snapshot| (index, snapshot.clone())));
        }
        let now = all[0].backups.now;
        candidates.sort_by_key(|(_, snapshot)| std::cmp::Reverse(snapshot.rank(now)));

        for (index, snapshot) in candidates {
            let backups = &all[index].backups;
            let has = backups.contents().await?.has(&[tree_of(&snapshot)?], &path).await;
            if has.map_err(|error| backups.blame(error))? {
                let absent = all[0].absent.clone();
                let found = all.swap_remove(index);
                return Ok(Self { snapshot, absent, partial: None, is_before_deletion: true, ..found });
            }
        }
        Ok(all.swap_remove(0))
    }

    fn places_with(&self, others: &[Self]) -> Vec<HomeName> {
        let mut places: Vec<_> = [self].into_iter().chain(others).map(|offer| offer.vault.clone()).collect();
        places.sort();
        places
    }

    /// The places that could not be asked.
    pub fn absences(&self) -> Vec<Absence> {
        let was_search = !self.searched.is_empty();
        self.absent.iter().map(|place| Absence { place: place.clone(), was_search }).collect()
    }
}
