//! What a service's backup has beside its volumes, what it leaves out, and which data is in no backup.

use crate::backup::{BackupSpec, Retention};
use crate::name::{ServiceName, VolumeName};
use crate::spec::app_paths::{below, clean};
use crate::spec::{AppSpec, HomeSpec, MountSource, ServiceSpec};
use crate::state::State;
use std::collections::BTreeSet;

/// The prefix of every [`folder_name`]. It can't be confused with a volume, because no volume's name has an `@`.
const FOLDER_PREFIX: &str = "host@";

/// Returns the name under which a backup has a `host:` folder beside the volumes, such as `host@mnt@photos`.
pub fn folder_name(path: &str) -> String {
    format!("host{}", path.replace('%', "%25").replace('@', "%40").replace('/', "@"))
}

/// The path on the radiator for which a `VOLUME/PATH` stands, if that begins with a [`folder_name`].
pub fn path_on_radiator(in_backup: &str) -> Option<String> {
    let unprefixed = in_backup.strip_prefix(FOLDER_PREFIX)?;
    let (name, rest) = unprefixed.split_once('/').unwrap_or((unprefixed, ""));
    let folder = name.replace('@', "/").replace("%40", "@").replace("%25", "%");
    Some(clean(&format!("/{folder}/{rest}")))
}

/// Where a mount has its files.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Storage {
    /// A path in a volume, as `VOLUME/PATH`.
    Volume(String),
    /// A path of the radiator.
    Host(String),
    /// The name of a volume that the engine mounts from a file server.
    Server(String),
}

struct DataMount<'a> {
    part: Option<&'a str>,
    /// The path in the container.
    path: &'a str,
    storage: Storage,
    read_only: bool,
}

/// Returns the part and the path, if an entry of `exclude:` is `/PATH` or `PART:/PATH`. Returns `None` for a name that
/// may match anywhere.
fn as_excluded_path(entry: &str) -> Option<(Option<&str>, String)> {
    let (part, path) = match entry.split_once(':') {
        Some((part, path)) if !part.contains('/') => (Some(part), path),
        _ => (None, entry),
    };
    path.starts_with('/').then(|| (part, clean(path)))
}

impl AppSpec {
    /// Returns the `host:` folders with data to which a part may write. A folder that lies in another is left out.
    pub fn writable_host_folders(&self) -> BTreeSet<&str> {
        let with_data = self.host_folders();
        let writable = self.parts.values().flat_map(|part| &part.mounts).filter(|mount| !mount.read_only);
        let all = BTreeSet::from_iter(writable.filter_map(|mount| match &mount.source {
            MountSource::Host { path, .. } => with_data.get(path.as_str()).copied(),
            _ => None,
        }));

        let is_inner = |path: &str| all.iter().any(|outer| *outer != path && below(outer, path).is_some());
        all.iter().copied().filter(|path| !is_inner(path)).collect()
    }
}

impl ServiceSpec {
    fn data_mounts(&self) -> Vec<DataMount<'_>> {
        match self.app.as_deref() {
            Some(app) if !app.is_folder => self.data_mounts_of_parts(app),
            _ => self.data_mounts_of_volumes(),
        }
    }

    /// Returns the mounts of a plain service or of a shared folder.
    fn data_mounts_of_volumes(&self) -> Vec<DataMount<'_>> {
        // The paths of a shared folder begin at the folder itself.
        let is_folder = self.app.is_some();
        let mounts = self.volumes.iter().map(|mount| {
            let (path, inner) = if is_folder {
                ("/", crate::spec::sharing::FOLDER_CONTENT)
            } else {
                (mount.path.as_str(), mount.subpath.as_deref().unwrap_or_default())
            };
            let storage = Storage::Volume(clean(&format!("{}/{inner}", mount.volume)));
            DataMount { part: None, path, storage, read_only: mount.read_only }
        });
        mounts.collect()
    }

    fn data_mounts_of_parts<'a>(&self, app: &'a AppSpec) -> Vec<DataMount<'a>> {
        let volume = self.volumes.first().map_or("", |mount| mount.volume.as_str());
        let mut all = Vec::new();
        for (name, part) in &app.parts {
            for mount in &part.mounts {
                let storage = match &mount.source {
                    MountSource::Volume { at, .. } => Storage::Volume(format!("{volume}/{at}")),
                    MountSource::Host { path, .. } => Storage::Host(path.clone()),
                    MountSource::Remote { name, .. } => Storage::Server(name.clone()),
                    _ => continue,
                };
                all.push(DataMount {
                    part: Some(name.as_str()),
                    path: &mount.path,
                    storage,
                    read_only: mount.read_only,
                });
            }
        }
        all
    }

    /// Resolves a path of `exclude:`. Returns each storage that it concerns, with the excluded path in that storage,
    /// which is empty if the whole storage is excluded.
    fn excluded_by(&self, entry: &str) -> Vec<(Storage, String)> {
        let Some((part, path)) = as_excluded_path(entry) else { return Vec::new() };

        let mut excluded = Vec::new();
        for mount in self.data_mounts().into_iter().filter(|mount| part.is_none() || mount.part == part) {
            let on_radiator = match &mount.storage {
                Storage::Host(folder) if part.is_none() => Some(folder.clone()),
                _ => None,
            };
            for root in [clean(mount.path)].into_iter().chain(on_radiator) {
                if let Some(rest) = below(&root, &path) {
                    excluded.push((mount.storage.clone(), rest.to_owned()));
                } else if below(&path, &root).is_some() {
                    excluded.push((mount.storage.clone(), String::new()));
                }
            }
        }
        excluded
    }

    /// Whether an entry of `exclude:` can match any of the service's files.
    pub fn can_exclude(&self, entry: &str) -> bool {
        as_excluded_path(entry).is_none() || !self.excluded_by(entry).is_empty()
    }

    /// The shared folder in which a path of `exclude:` lies, and that path as the folder's own entry gives it.
    pub fn excluded_in_shared_folder(&self, entry: &str) -> Option<(&ServiceName, String)> {
        let (part, path) = as_excluded_path(entry)?;
        let parts =
            self.app.as_deref()?.parts.iter().filter(|(name, _)| part.is_none_or(|it| it == name.as_str()));
        parts.flat_map(|(_, part)| &part.mounts).find_map(|mount| {
            let MountSource::Shared { folder, at } = &mount.source else { return None };
            let inner = below(crate::spec::sharing::FOLDER_CONTENT, at)?;
            let rest = below(&clean(&mount.path), &path)?;
            Some((folder, clean(&format!("/{inner}/{rest}"))))
        })
    }

    fn wholly_excluded(&self, backup: &BackupSpec) -> Vec<Storage> {
        let all = backup.exclude.iter().flat_map(|entry| self.excluded_by(entry));
        all.filter(|(_, rest)| rest.is_empty()).map(|(storage, _)| storage).collect()
    }

    /// Whether these settings would leave nothing to back up. An app may have volumes that only its images declare.
    pub fn excludes_everything(&self, backup: &BackupSpec) -> bool {
        let mounts = self.data_mounts();
        let excluded = self.wholly_excluded(backup);
        self.app.is_none() && !mounts.is_empty() && mounts.iter().all(|it| excluded.contains(&it.storage))
    }

    /// The `host:` folders that belong into a backup with these settings.
    pub fn folders_to_back_up(&self, backup: &BackupSpec) -> BTreeSet<String> {
        let excluded = self.wholly_excluded(backup);
        let writable = self.app.iter().flat_map(|app| app.writable_host_folders()).map(str::to_owned);
        writable.filter(|path| !excluded.contains(&Storage::Host(path.clone()))).collect()
    }

    /// Returns the `host:` folders that the service's backups have.
    pub fn backed_up_folders(&self) -> impl Iterator<Item = &String> {
        self.backup.iter().flat_map(|backup| &backup.folders)
    }

    /// Returns the `VOLUME/PATH` under which the service's backups have a path of the radiator.
    pub fn host_path_in_backup(&self, path: &str) -> Option<String> {
        self.backed_up_folders().find_map(|folder| match below(folder, path)? {
            "" => Some(format!("{}/.", folder_name(folder))),
            rest => Some(format!("{}/{rest}", folder_name(folder))),
        })
    }

    /// The path of the radiator that a part sees at this path, if the innermost mount there is a `host:` folder.
    pub fn host_path_behind(&self, part: Option<&str>, path: &str) -> Option<String> {
        let mounts = self.data_mounts();
        let of_part = mounts.iter().filter(|mount| part.is_none() || mount.part == part);
        let enclosing: Vec<_> =
            of_part.filter_map(|mount| Some((below(&clean(mount.path), path)?, &mount.storage))).collect();

        let (rest, storage) = *enclosing.iter().min_by_key(|(rest, _)| rest.len())?;
        let is_ambiguous =
            enclosing.iter().any(|(other_rest, other)| *other_rest == rest && *other != storage);
        match storage {
            Storage::Host(folder) if !is_ambiguous => Some(clean(&format!("{folder}/{rest}"))),
            _ => None,
        }
    }

    /// Returns `exclude:` as patterns for `VOLUME/PATH`. A mounted folder stays, empty, so that the service finds it.
    pub fn backup_exclusions(&self) -> Vec<String> {
        let mut patterns = BTreeSet::new();
        for entry in self.backup.iter().flat_map(|backup| &backup.exclude) {
            if as_excluded_path(entry).is_none() {
                patterns.insert(format!("*/**/{}", clean(entry)));
            }
            for (storage, rest) in self.excluded_by(entry) {
                let root = match storage {
                    Storage::Volume(path) => Some(path),
                    Storage::Host(path) => self.host_path_in_backup(&path),
                    Storage::Server(_) => None,
                };
                let rest = if rest.is_empty() { "*" } else { rest.as_str() };
                if let Some(root) = root {
                    patterns.insert(clean(&format!("{root}/{rest}")));
                }
            }
        }
        patterns.into_iter().collect()
    }

    /// Returns the `host:` folders that the service's backups lack, because they were declared before such folders
    /// were backed up.
    pub fn unprotected_folders(&self) -> Vec<String> {
        let Some(backup) = &self.backup else { return Vec::new() };
        self.folders_to_back_up(backup).difference(&backup.folders).cloned().collect()
    }

    /// Returns the paths at which the service writes to a volume of a file server. No backup can have these.
    pub fn unprotected_server_mounts(&self) -> Vec<String> {
        let Some(backup) = &self.backup else { return Vec::new() };
        let excluded = self.wholly_excluded(backup);
        let mounts = self.data_mounts().into_iter().filter(|mount| {
            matches!(mount.storage, Storage::Server(_))
                && !mount.read_only
                && !excluded.contains(&mount.storage)
        });
        BTreeSet::from_iter(mounts.map(|mount| mount.path.to_owned())).into_iter().collect()
    }

    /// Returns all that the service's backups lack although nobody has excluded it.
    pub fn missing_from_backup(&self) -> Vec<String> {
        [self.unprotected_folders(), self.unprotected_server_mounts()].concat()
    }
}

/// Data that a new declaration sends to a place for the first time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NewSource {
    Volume(VolumeName),
    HostFolder(String),
}

impl HomeSpec {
    /// The services with data that have no backup, and don't say `backup: none`.
    pub fn services_without_backup(&self) -> impl Iterator<Item = &ServiceName> {
        self.services_with_data()
            .filter(|name| self.services[*name].backup.is_none() && !self.backup.declined.contains(*name))
    }

    /// A home that declares backups only for single services protects its new ones too. They follow the service that
    /// goes to the most places. What the home has already without a backup stays so, since that could be a large
    /// upload.
    pub fn back_up_new_services(&mut self, old: Option<&Self>) {
        let Some(old) = old else { return };
        if self.backup.inherited.is_some() {
            return;
        }

        if self.backup_to_follow(old).is_none() {
            return;
        }

        // A service without volumes has data as soon as its image turns out to declare a `VOLUME`.
        let may_get_data = self.services.iter().filter(|(name, service)| {
            let is_undecided = service.backup.is_none() && !self.backup.declined.contains(*name);
            is_undecided && service.volumes.is_empty() && service.takes_unnamed_volume()
        });
        let candidates = self.services_without_backup().chain(may_get_data.map(|(name, _)| name));
        let follows =
            |name: &&ServiceName| !old.services.contains_key(*name) || old.backup.followers.contains(*name);
        self.backup.followers = candidates.filter(follows).cloned().collect();
        self.back_up_followers(old);
    }

    /// Gives settings to the followers that have data and no backup yet.
    pub(crate) fn back_up_followers(&mut self, old: &Self) {
        let Some(model) = self.backup_to_follow(old) else { return };
        // These keys are about one service's own data.
        let settings = BackupSpec { exclude: Vec::new(), mode: None, keep: Retention::default(), ..model };

        let lacking: BTreeSet<ServiceName> = self.services_without_backup().cloned().collect();
        for (name, service) in &mut self.services {
            if lacking.contains(name) && self.backup.followers.contains(name) {
                let folders = service.folders_to_back_up(&settings);
                service.backup = Some(BackupSpec { folders, ..settings.clone() });
            }
        }
    }

    /// Returns the settings that go to the most places, and prefers among them those that are followed already. If no
    /// service has a backup of its own any more, the followers keep their settings, with the places that remain.
    fn backup_to_follow(&self, old: &Self) -> Option<BackupSpec> {
        let backup_of = |name: &ServiceName| old.services.get(name)?.backup.as_ref();
        let followed = old.backup.followers.iter().find_map(backup_of);
        let present = self.services.iter().filter(|(name, _)| backup_of(name).is_some());
        let widest = present.filter_map(|(_, it)| it.backup.as_ref()).max_by_key(|it| {
            (it.names().count(), followed.is_some_and(|followed| followed.names().eq(it.names())))
        });
        if let Some(widest) = widest {
            return Some(widest.clone());
        }

        let mut kept = followed?.clone();
        kept.to.retain(|name| self.backup_places.contains_key(name) || !old.backup_places.contains_key(name));
        (kept.names().count() > 0).then_some(kept)
    }

    /// A home whose backups are older than those of `host:` folders starts no upload by applying its file again. Such
    /// folders stay out until it declares backups for the whole home.
    pub fn keep_folders_unprotected(&mut self, old: Option<&Self>) {
        let Some(old) = old else { return };
        if self.backup.inherited.is_some() {
            return;
        }

        for (name, service) in &mut self.services {
            let left_out = old.services.get(name).map(ServiceSpec::unprotected_folders).unwrap_or_default();
            if let Some(backup) = &mut service.backup {
                backup.folders.retain(|folder| !left_out.contains(folder));
            }
        }
    }

    /// Returns the data that this declaration sends to a place that does not get it under the present declaration.
    pub fn new_backup_sources(&self, state: &State) -> Vec<(&ServiceName, NewSource)> {
        let renamed = state.renamed_with_backups(self);
        let mut sources = Vec::new();
        for (name, service) in &self.services {
            let Some(backup) = &service.backup else { continue };
            let former_name = renamed.iter().find(|(_, heir)| *heir == name).map_or(name, |(was, _)| was);
            let had_these_places = |was: &&ServiceSpec| {
                was.backup
                    .as_ref()
                    .is_some_and(|old| backup.places().all(|at| old.places().any(|it| it == at)))
            };

            let former = state.declared_service(former_name).filter(had_these_places);

            let volumes = BTreeSet::from_iter(service.volumes.iter().map(|mount| &mount.volume));
            for volume in volumes {
                if !former.is_some_and(|was| was.volumes.iter().any(|mount| mount.volume == *volume)) {
                    sources.push((name, NewSource::Volume(volume.clone())));
                }
            }
            for folder in &backup.folders {
                if !former.is_some_and(|was| was.backed_up_folders().any(|it| it == folder)) {
                    sources.push((name, NewSource::HostFolder(folder.clone())));
                }
            }
        }
        sources
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_in_a_shared_folder_is_given_as_the_folder_has_it() {
        use crate::spec::{PartMount, PartSpec};
        let folder = ServiceName::new("share").unwrap();
        let at = format!("{}/sub", crate::spec::sharing::FOLDER_CONTENT);
        let source = MountSource::Shared { folder: folder.clone(), at };
        let mounts = vec![PartMount { source, path: "/share".into(), read_only: false }];
        let mut app = AppSpec::default();
        app.parts.insert("main".into(), PartSpec { mounts, ..PartSpec::default() });
        let service =
            ServiceSpec { app: Some(app.into()), ..crate::testing::mail_on(crate::testing::box_volume()) };

        assert_eq!(service.excluded_in_shared_folder("/share/f"), Some((&folder, "/sub/f".to_owned())));
        assert_eq!(service.excluded_in_shared_folder("/shared/f"), None);
    }
}
