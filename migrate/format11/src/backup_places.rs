//! Where backups can go. A *place* of `backup_places:` is a disk, a server or a bucket. It has records and a schedule like
//! a friend, and commands name both alike.

use crate::Feature;
use crate::name::{HomeName, SPREAD};
use crate::spec::{BackupPlaceSpec, HomeSpec};
use crate::state::State;

impl HomeSpec {
    /// Why the home can't have these places.
    pub fn places_refusal(&self, state: &State) -> Option<String> {
        if !self.backup_places.is_empty() && !state.has(Feature::BackupPlaces) {
            return Some("`backup_places` needs this version on every member: upgrade those that `thermidor status` names".into());
        }
        let name = self
            .backup_places
            .keys()
            .find(|name| name.as_str() == SPREAD || state.friends.contains_key(*name))?;
        Some(format!(
            "`backup_places.{name}`: that name belongs to a friend or to spread backups, so choose another one"
        ))
    }
}

impl State {
    pub fn backup_places(&self) -> impl Iterator<Item = (&HomeName, &BackupPlaceSpec)> {
        self.spec().into_iter().flat_map(|spec| &spec.backup_places)
    }

    pub fn backup_place(&self, name: &HomeName) -> Option<&BackupPlaceSpec> {
        self.spec()?.backup_places.get(name)
    }

    pub fn is_place(&self, name: &HomeName) -> bool {
        self.backup_place(name).is_some()
    }
}
