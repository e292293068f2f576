//! What a home.yaml promises about backups and can't keep: space that is lent but not there, and a name that restic
//! needs. These are warnings, since earlier versions have accepted such files.

use super::units::size_text;
use super::{HomeSpec, RecipeSpec, ServiceSpec, VaultSpec};
use crate::backup::{BackupMode, BackupSpec, RESERVED_FOLDER_NAMES, Subject};
use crate::name::{HomeName, SPREAD, ServiceName, VolumeName};
use crate::state::State;
use std::collections::BTreeSet;

impl HomeSpec {
    /// Returns what a service does while its volumes are captured. Snapshots of several volumes are of one moment only
    /// if it writes nothing in between. A copy of a whole folder may take long, so a pause for that has to be declared.
    pub fn backup_mode(&self, name: &ServiceName) -> BackupMode {
        let Some(service) = self.services.get(name) else { return BackupMode::Running };
        let is_brief = volumes_of(service).len() > 1 && self.first_folder(service).is_none();
        let default = if is_brief { BackupMode::Paused } else { BackupMode::Running };
        service.backup.as_ref().and_then(|backup| backup.mode).unwrap_or(default)
    }

    fn first_folder<'a>(&self, service: &'a ServiceSpec) -> Option<&'a VolumeName> {
        let is_folder =
            |name: &&VolumeName| self.volumes.get(*name).is_some_and(|volume| volume.driver.is_folder());
        volumes_of(service).into_iter().find(is_folder)
    }

    /// Warnings about the backups of services.
    pub fn backup_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (name, service) in &self.services {
            if service.backup.is_some() && RESERVED_FOLDER_NAMES.contains(&name.as_str()) {
                warnings.push(format!(
                    "`services.{name}.backup`: a service called {name} can't be backed up, since restic uses that name \
                     in a vault: rename the service"
                ));
            }
        }
        warnings
    }

    /// Returns the home's backup settings, and those of each service.
    fn all_backups(&self) -> impl Iterator<Item = &BackupSpec> {
        self.backup
            .inherited
            .iter()
            .chain(self.services.values().filter_map(|service| service.backup.as_ref()))
    }

    /// Refuses the names in `to:` and `spread:` that are neither places nor friends. A name that is missing in the
    /// present declaration too is only a problem in `status`.
    pub fn unknown_place_refusals(&self, state: &State) -> Vec<String> {
        let missing_in = |spec: &Self| -> BTreeSet<HomeName> {
            let names = spec.all_backups().flat_map(BackupSpec::names);
            let missing = names
                .filter(|name| !spec.backup_places.contains_key(*name) && !state.friends.contains_key(*name));
            missing.cloned().collect()
        };
        let already_missing = state.spec().map(missing_in).unwrap_or_default();

        let refusal = |name: &HomeName| {
            format!(
                "`backup:` names {name}, but there is no such place or friend: correct or remove that name. \
                 `thermidor add backup` sets up a place or a friend, and writes its name there"
            )
        };
        missing_in(self).difference(&already_missing).map(refusal).collect()
    }

    /// Why the home can't make the spread backups that this file asks for.
    pub fn backup_refusals(&self, state: &State) -> Vec<String> {
        let backups =
            || self.services.iter().filter_map(|(name, service)| Some((name, service.backup.as_ref()?)));
        let spreading = || backups().filter(|(_, backup)| !backup.spread.is_empty());

        let at_places = spreading().filter_map(|(name, backup)| {
            let place = backup.spread.iter().find(|holder| self.backup_places.contains_key(*holder))?;
            Some(format!(
                "`services.{name}.backup.spread`: only friends keep shares, so name {place} in `to:`"
            ))
        });
        let unfit = spreading().filter_map(|(name, backup)| spread_refusal(state, name, &backup.spread));
        unfit.chain(at_places).collect()
    }

    /// Warnings about vaults whose volume can't hold what they lend. The size of a folder is not known here.
    pub fn lending_warnings(&self, state: &State) -> Vec<String> {
        let mut warnings = Vec::new();
        for (name, service) in &self.services {
            let (Some(RecipeSpec::Vault(vault)), Some(mount)) = (&service.recipe, service.volumes.first())
            else {
                continue;
            };
            let Some(volume) = self.volumes.get(&mount.volume).filter(|volume| !volume.driver.is_folder())
            else {
                continue;
            };

            let lent = lent_bytes(vault, state);
            // Backups that wait for deletion may take as much space again.
            let needed = lent.saturating_mul(2);
            if volume.size_bytes < needed {
                warnings.push(format!(
                    "{name} lends {} in all, and keeps what friends delete for two more weeks, so it needs {}; its volume \
                     has {}. Raise `volumes.{}.size` or lower `lend`, or one friend may take the room of another",
                    size_text(lent),
                    size_text(needed),
                    size_text(volume.size_bytes),
                    mount.volume
                ));
            }
        }
        warnings
    }
}

/// Why a service's backup can't be spread over these friends.
fn spread_refusal(state: &State, service: &ServiceName, friends: &[HomeName]) -> Option<String> {
    let key = format!("services.{service}.backup.spread");
    if !state.is_spread(&HomeName::spread()) {
        return Some(format!(
            "`{key}`: a friend is called {SPREAD}, which is the name of spread backups in commands. Remove that friend, \
             and pair again with `--as NAME`"
        ));
    }

    // A new spread backup needs the minimum number of friends.
    let Some(recorded) = state.recorded_spread(&Subject::Service(service.clone())) else {
        let count = friends.len();
        let least = crate::spread::FRIENDS.start();
        return (count < *least).then(|| {
            format!("`{key}` needs {least} friends to begin with, not {count}. With fewer, full copies are safer: write `to:` instead")
        });
    };

    // An existing backup needs more friends than it takes to read it.
    let needed = usize::from(recorded.needed);
    (friends.len() <= needed).then(|| {
        format!(
            "`{key}` names {} friends, but this backup was cut so that {needed} give it back, and a new one counts only at \
             {}. Name more friends; or remove `spread:`, run `thermidor backup forget {service} --at {SPREAD}`, and begin anew",
            friends.len(),
            needed + 1
        )
    })
}

fn volumes_of(service: &ServiceSpec) -> BTreeSet<&VolumeName> {
    service.volumes.iter().map(|mount| &mount.volume).collect()
}

/// Returns the space that the friends and the homes with terms of their own get together. Without any, it is the space
/// that the first friend will get.
fn lent_bytes(vault: &VaultSpec, state: &State) -> u64 {
    let confirmed = state.friends.iter().filter(|(_, friend)| friend.is_confirmed()).map(|(name, _)| name);
    let homes: BTreeSet<_> = confirmed.chain(vault.friends.keys()).collect();
    homes.into_iter().map(|home| vault.terms(home).0).reduce(u64::saturating_add).unwrap_or(vault.lend_bytes)
}
