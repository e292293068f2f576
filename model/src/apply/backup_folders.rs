//! The folders in which friends keep a service's backups. A service that gets another name in home.yaml goes on in the
//! folder that it had, so its backups follow it.

use crate::backup::{HOME_ITSELF, RESERVED_FOLDER_NAMES, Subject};
use crate::name::ServiceName;
use crate::spec::HomeSpec;
use crate::state::{State, declared_service_of};
use std::collections::BTreeMap;

impl State {
    /// Returns the name of a subject's folder in every friend's vault, which is also its tag in restic.
    pub fn backup_folder<'a>(&'a self, subject: &'a Subject) -> &'a str {
        match subject {
            Subject::HomeItself => HOME_ITSELF,
            Subject::Service(name) => self.backup_folders.get(name).unwrap_or(name).as_str(),
        }
    }

    /// Whether home.yaml asks for backups of a service, or there were some.
    pub fn is_backed_up(&self, service: &ServiceName) -> bool {
        let declared = self.spec().and_then(|spec| spec.services.get(service));
        let known = self.backups.get(&Subject::Service(service.clone()));
        declared.is_some_and(|spec| spec.backup.is_some()) || known.is_some_and(|all| !all.is_empty())
    }

    /// Maps the old name to the new name for each renamed service whose backups follow it.
    pub fn renamed_with_backups(&self, spec: &HomeSpec) -> BTreeMap<ServiceName, ServiceName> {
        let renamed = self.renamed(spec);
        let follows = |old: &ServiceName, new: &ServiceName| {
            // A service that takes the place of several can't go on in the folder of each.
            let is_only_predecessor = renamed.values().filter(|other| *other == new).count() == 1;
            let may_have_backups = self.is_backed_up(old) || self.unrestored.contains_key(old);
            let are_folders = [old, new].iter().all(|name| !RESERVED_FOLDER_NAMES.contains(&name.as_str()));
            is_only_predecessor && may_have_backups && are_folders
        };
        let following = renamed.iter().filter(|(old, new)| follows(old, new));
        let mut following: BTreeMap<_, _> = following.map(|(old, new)| (old.clone(), new.clone())).collect();

        for (holder, owner) in self.returned_folders(spec) {
            if !following.values().any(|new| *new == owner) {
                following.insert(holder, owner);
            }
        }
        following
    }

    /// Finds the services that stay, but give all their volumes back to a service that returns under the name of their
    /// folder. Maps each of them to the service that returns.
    fn returned_folders(&self, spec: &HomeSpec) -> BTreeMap<ServiceName, ServiceName> {
        let returns = |name: &ServiceName| {
            spec.services.contains_key(name) && !self.spec().is_some_and(|s| s.services.contains_key(name))
        };
        let gives_all = |holder: &ServiceName, owner: &ServiceName| {
            let mut held =
                self.volumes.keys().filter(|v| self.service_of_volume(v) == Some(holder)).peekable();
            held.peek().is_some() && held.all(|volume| declared_service_of(spec, volume) == Some(owner))
        };

        let returned = self.backup_folders.iter().filter(|(holder, owner)| {
            spec.services.contains_key(*holder) && returns(owner) && gives_all(holder, owner)
        });
        returned.map(|(holder, owner)| (holder.clone(), owner.clone())).collect()
    }

    /// Lets backups follow renamed services. The two names exchange what belongs to them, so that no two services ever
    /// have the same folder, and what friends keep of an earlier service with the new name is not lost.
    pub(super) fn rename_backups(&mut self, spec: &HomeSpec) {
        for (old, new) in self.renamed_with_backups(spec) {
            let folder = |name: &ServiceName| self.backup_folders.get(name).unwrap_or(name).clone();
            let old_folder = folder(&old);
            let new_folder = folder(&new);
            self.backup_folders.insert(old.clone(), new_folder);
            self.backup_folders.insert(new.clone(), old_folder);
            self.backup_folders.retain(|name, folder| name != folder);

            exchange(&mut self.backups, Subject::Service(old.clone()), Subject::Service(new.clone()));
            exchange(&mut self.kept_backups, old.clone(), new.clone());
            exchange(&mut self.unrestored, old, new);
        }
    }
}

/// Exchanges the values of two keys, either of which may be absent.
fn exchange<K: Ord, V>(map: &mut BTreeMap<K, V>, one: K, other: K) {
    let of_one = map.remove(&one);
    let of_other = map.remove(&other);
    if let Some(value) = of_other {
        map.insert(one, value);
    }
    if let Some(value) = of_one {
        map.insert(other, value);
    }
}
