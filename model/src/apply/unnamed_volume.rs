//! Adds the folders that a radiator has found in a service's image to that service's unnamed volume.

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::event::ServiceEvent;
use crate::name::{ServiceName, UnixMs, VolumeName};
use crate::refusal::ServiceRefusal;
use crate::replica::SIZE_MAX_BYTES;
use crate::spec::{HomeSpec, usual_unnamed_volume};
use crate::state::State;
use std::collections::BTreeSet;

impl State {
    /// Whether folders can be added to a service's unnamed volume now. An update or a restore needs the volumes with
    /// which it has begun, so it puts the creation of that volume off.
    pub fn may_add_unnamed_folders(&self, service: &ServiceName) -> bool {
        let Some(spec) = self.declared_service(service) else { return false };
        let is_busy = self.is_update_undecided(service) || self.is_restoring(service);
        spec.takes_unnamed_volume() && (spec.unnamed_volume().is_some() || !is_busy)
    }

    pub(super) fn add_unnamed_folders(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        folders: &BTreeSet<String>,
        size_min_bytes: u64,
    ) -> Applied {
        let changed = || refuse(ServiceRefusal::Changed { service: service.clone() });
        let Some(spec) = self.spec().filter(|_| self.may_add_unnamed_folders(service)) else {
            return changed();
        };
        let Some(volume) = self.name_unnamed_volume(spec, service) else { return changed() };

        let mut new = folders.clone();
        new.retain(|folder| spec.services[service].lacks_volume_at(folder));
        let former = spec;
        let mut spec = former.clone();
        spec.mount_unnamed(self, service, &volume, new.clone());
        spec.back_up_followers(former);
        if let Some(settings) = spec.volumes.get_mut(&volume).filter(|it| !it.driver.is_folder()) {
            settings.size_bytes = settings.size_bytes.max(size_min_bytes.min(SIZE_MAX_BYTES));
        }

        // The snapshots of an update lack a volume that is new, so only a backup leads back.
        let is_first = self.declared_service(service).is_some_and(|was| was.unnamed_volume().is_none());
        if is_first
            && !new.is_empty()
            && let Some(update) = self.updates.get_mut(service)
        {
            update.drop_ended_snapshots();
        }

        // The text of home.yaml stays the same, and so does its revision.
        self.declare_volumes(&spec);
        if let Some(declared) = &mut self.declared {
            declared.spec = spec;
        }
        if !new.is_empty() {
            self.record(at, ServiceEvent::FoldersKept { service: service.clone(), volume, folders: new });
        }
        Ok(Outcome::Done)
    }

    /// Returns the name that a service's unnamed volume has, or gets. A service that returns to home.yaml gets its
    /// former one.
    fn name_unnamed_volume(&self, spec: &HomeSpec, service: &ServiceName) -> Option<VolumeName> {
        if let Some(volume) = spec.services[service].unnamed_volume() {
            return Some(volume.clone());
        }

        let is_free = |name: &VolumeName| {
            self.service_of_volume(name).is_none()
                && self.volumes.get(name).is_none_or(|volume| volume.service == *service)
        };
        let numbers = std::iter::once(String::new()).chain((2..100).map(|number| format!("-{number}")));
        let names = numbers.map(|number| usual_unnamed_volume(service) + &number);
        names.filter_map(|name| VolumeName::new(name).ok()).find(is_free)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, Proposal};
    use crate::spec::{BackupSpec, ServiceSpec, VolumeSpec};
    use crate::testing::{
        box_volume, declare, done, home_spec, joined, mail, mount, plain_service, volume_spec,
    };
    use crate::update::{UpdateOptions, UpdateOrder, VersionChange, WHOLE_SERVICE};

    fn db() -> ServiceName {
        "db".parse().unwrap()
    }

    /// A declaration with mail, and with `db`, which has no volume.
    fn declaration() -> HomeSpec {
        let mut spec = home_spec(3);
        spec.backup.inherited = Some(BackupSpec::default());
        spec.services.insert(db(), plain_service());
        spec
    }

    /// The same, with the volume `rows` at a folder of `db`.
    fn with_rows_at(folder: &str) -> HomeSpec {
        let mut spec = declaration();
        spec.volumes.insert("rows".parse().unwrap(), volume_spec(1 << 30, 3));
        spec.services.get_mut(&db()).unwrap().volumes.push(mount("rows".parse().unwrap(), folder));
        spec
    }

    fn apply(state: &mut State, spec: HomeSpec) {
        let command = declare(state, spec);
        done(state, command);
    }

    fn add(service: ServiceName, folder: &str, size_min_bytes: u64) -> Command {
        Command::AddUnnamedFolders { service, folders: [folder.to_owned()].into(), size_min_bytes }
    }

    fn home() -> State {
        let mut state = joined(3);
        apply(&mut state, declaration());
        done(&mut state, add(db(), "/var/db", 0));
        state
    }

    fn mounts(state: &State, service: &str) -> Vec<String> {
        let mounts = state.spec().unwrap().services[service].volumes.iter();
        mounts
            .map(|it| format!("{}/{}:{}", it.volume, it.subpath.as_deref().unwrap_or(""), it.path))
            .collect()
    }

    #[test]
    fn the_folders_of_an_image_get_a_volume_with_replicas_and_a_backup_which_the_next_apply_keeps() {
        let mut state = home();
        done(&mut state, add(db(), "/logs", 40 << 30));
        let declared = state.spec().unwrap().clone();
        assert_eq!(mounts(&state, "db"), ["db-unnamed/logs:/logs", "db-unnamed/var/db:/var/db"]);
        assert!(declared.services[&db()].backup.is_some());
        let volume = &state.volumes["db-unnamed"];
        assert_eq!((&volume.service, volume.replicas_wanted, volume.size_bytes), (&db(), 3, 40 << 30));

        for spec in [declaration(), declared.clone()] {
            apply(&mut state, spec);
            assert_eq!(state.spec(), Some(&declared));
        }
    }

    #[test]
    fn without_a_backup_of_the_whole_home_only_a_new_service_gets_one_with_its_volume() {
        let mut old = home_spec(3);
        let backup = BackupSpec { to: vec!["alpes".parse().unwrap()], ..BackupSpec::default() };
        old.services.get_mut(&mail()).unwrap().backup = Some(backup.clone());
        old.services.insert("cache".parse().unwrap(), plain_service());
        let mut state = joined(3);
        apply(&mut state, old.clone());

        let mut new = old.clone();
        new.services.insert(db(), plain_service());
        new.back_up_new_services(Some(&old));
        apply(&mut state, new);
        let places = |state: &State, name: &str| {
            state.spec().unwrap().services[name].backup.as_ref().map(|backup| backup.to.clone())
        };
        assert_eq!(places(&state, "db"), None);

        for service in ["db", "cache"] {
            done(&mut state, add(service.parse().unwrap(), "/var/db", 0));
        }
        assert_eq!([places(&state, "db"), places(&state, "cache")], [Some(backup.to), None]);
    }

    #[test]
    fn a_volume_at_such_a_folder_leaves_the_former_contents_mounted_until_they_are_disposable() {
        let mut state = home();
        let mut spec = with_rows_at("/var/db");
        for _ in 0..2 {
            apply(&mut state, spec.clone());
            assert_eq!(mounts(&state, "db"), ["rows/:/var/db", "db-unnamed/var/db:/.thermidor-old/var/db"]);
        }

        spec.services.get_mut(&db()).unwrap().disposable.push("/.thermidor-old".into());
        apply(&mut state, spec);
        assert_eq!(mounts(&state, "db"), ["rows/:/var/db"]);
        assert!(state.volumes.contains_key("db-unnamed"), "only a person deletes it");
    }

    #[test]
    fn a_service_that_returns_or_is_renamed_has_its_unnamed_volume_again() {
        let mut state = home();
        apply(&mut state, home_spec(3));
        let mut spec = with_rows_at("/rows");
        apply(&mut state, spec.clone());
        done(&mut state, add(db(), "/var/db", 0));

        let service = spec.services.remove(&db()).unwrap();
        spec.services.insert("sql".parse().unwrap(), service);
        apply(&mut state, spec);
        assert_eq!(mounts(&state, "sql"), ["rows/:/rows", "db-unnamed/var/db:/var/db"]);
        assert_eq!(state.volumes["db-unnamed"].service.as_str(), "sql");
    }

    #[test]
    fn the_volume_of_another_service_is_not_taken_and_declared_settings_count() {
        let mut state = joined(3);
        let mut spec = declaration();
        let taken: VolumeName = "db-unnamed".parse().unwrap();
        spec.volumes.insert(taken.clone(), volume_spec(1 << 30, 3));
        spec.volumes.insert("db-unnamed-2".parse().unwrap(), volume_spec(1 << 30, 2));
        let other = ServiceSpec { volumes: vec![mount(taken, "/data")], ..plain_service() };
        spec.services.insert("other".parse().unwrap(), other);
        apply(&mut state, spec);

        done(&mut state, add(db(), "/var/db", 0));
        assert_eq!(mounts(&state, "db"), ["db-unnamed-2/var/db:/var/db"]);
        assert_eq!(state.volumes["db-unnamed-2"].replicas_wanted, 2);
        assert!(state.volumes["db-unnamed-2"].size_bytes < VolumeSpec::DEFAULT_SIZE_BYTES);
    }

    #[test]
    fn an_update_puts_a_new_volume_off() {
        let mut state = crate::testing::serving_home(3, 1);
        let mut spec = state.spec().unwrap().clone();
        let service = ServiceSpec { volumes: vec![mount(box_volume(), "/data")], ..plain_service() };
        let image = service.image.clone().unwrap();
        spec.services.insert(mail(), service);
        apply(&mut state, spec);
        assert!(state.may_add_unnamed_folders(&mail()));

        let change = VersionChange { image, old: None, new: "sha256:b".into() };
        let changes = [(WHOLE_SERVICE.to_owned(), change)].into();
        let order = UpdateOrder::Begin { options: UpdateOptions { changes, wait_s: 1, timeout_s: 1 } };
        done(&mut state, Command::Update { service: mail(), order });
        let outcome = state.apply(&Proposal { at_ms: 1_000_000, command: add(mail(), "/var/db", 0) });
        assert!(matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }
}
