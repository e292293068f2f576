//! The *unnamed volume* of a service has the folders that its image declares as `VOLUME`, and for which home.yaml mounts
//! nothing. Only a radiator that has the image knows them, so the home adds the volume to the declaration itself. From
//! then on it is a volume like any other, and each new declaration inherits it.

use super::{HomeSpec, MountSpec, OnDegraded, ServiceSpec, VolumeDriver, VolumeSpec};
use crate::app_data::is_within;
use crate::name::{ServiceName, VolumeName};
use crate::state::State;
use std::collections::BTreeSet;
use std::path::Path;

/// Once home.yaml mounts a volume at such a folder, the former contents are mounted read-only below this path: `/db`
/// becomes `/.thermidor-old/db`. The new volume is filled from there.
pub const FORMER_CONTENTS: &str = "/.thermidor-old";

/// So much of a service's name fits into the name of its unnamed volume, with room for a number.
const NAME_PREFIX_MAX: usize = 28;

const NAME_SUFFIX: &str = "-unnamed";

/// The name of a service's unnamed volume, unless another volume has it or the service was renamed.
pub fn usual_unnamed_volume(service: &ServiceName) -> String {
    format!("{:.NAME_PREFIX_MAX$}{NAME_SUFFIX}", service.as_str())
}

impl VolumeName {
    pub(crate) fn looks_unnamed(&self) -> bool {
        self.as_str().contains(NAME_SUFFIX)
    }
}

impl ServiceSpec {
    /// Whether the folders of its image may get an unnamed volume. An app has them in its one volume, and a recipe
    /// keeps all its data in the volume that it requires.
    pub fn takes_unnamed_volume(&self) -> bool {
        self.app.is_none() && self.recipe.is_none()
    }

    pub fn unnamed_volume(&self) -> Option<&VolumeName> {
        self.volumes.iter().find(|mount| mount.is_unnamed).map(|mount| &mount.volume)
    }

    /// The folders of the image that its unnamed volume has.
    fn unnamed_folders(&self) -> BTreeSet<String> {
        let unnamed = self.volumes.iter().filter(|mount| mount.is_unnamed);
        unnamed.filter_map(|mount| Some(format!("/{}", mount.subpath.as_ref()?))).collect()
    }

    /// The mount of a volume at exactly this folder.
    pub fn mount_at(&self, folder: &str) -> Option<&MountSpec> {
        self.volumes.iter().find(|mount| Path::new(&mount.path) == Path::new(folder))
    }

    pub fn is_disposable(&self, path: &str) -> bool {
        self.disposable.iter().any(|folder| is_within(path, folder))
    }

    /// Whether a `VOLUME` at this folder would keep data on one radiator.
    pub fn lacks_volume_at(&self, folder: &str) -> bool {
        self.takes_unnamed_volume()
            && self.mount_at(folder).is_none()
            && !self.is_disposable(folder)
            && !is_within(folder, FORMER_CONTENTS)
    }
}

impl HomeSpec {
    /// Gives the services the unnamed volumes that they have in the declaration that is in force.
    pub fn inherit_unnamed_volumes(&mut self, state: &State) {
        let renamed = state.renamed(self);
        for (name, was) in state.spec().into_iter().flat_map(|former| &former.services) {
            if let Some(volume) = was.unnamed_volume() {
                self.mount_unnamed(state, renamed.get(name).unwrap_or(name), volume, was.unnamed_folders());
            }
        }
    }

    /// Mounts these folders of a service from its unnamed volume, besides those that it has already.
    pub(crate) fn mount_unnamed(
        &mut self,
        state: &State,
        name: &ServiceName,
        volume: &VolumeName,
        mut folders: BTreeSet<String>,
    ) {
        let mut all_mounts = self.services.values().flat_map(|service| &service.volumes);
        let is_mounted_by_name = all_mounts.any(|mount| mount.volume == *volume && !mount.is_unnamed);
        let Some(service) = self.services.get_mut(name) else { return };
        if is_mounted_by_name || !service.takes_unnamed_volume() {
            return;
        }

        folders.extend(service.unnamed_folders());
        service.volumes.retain(|mount| !mount.is_unnamed);
        for folder in folders {
            let is_replaced = service.mount_at(&folder).is_some();
            let path = if is_replaced { format!("{FORMER_CONTENTS}{folder}") } else { folder.clone() };
            if !service.is_disposable(&path) {
                service.volumes.push(MountSpec {
                    volume: volume.clone(),
                    path,
                    read_only: is_replaced,
                    subpath: Some(folder.trim_start_matches('/').to_owned()),
                    is_unnamed: true,
                });
            }
        }
        if service.unnamed_volume().is_none() {
            return;
        }

        if service.backup.is_none() && !self.backup.declined.contains(name) {
            service.backup.clone_from(&self.backup.inherited);
        }
        // home.yaml may declare the volume, to give it other settings.
        let radiators = self.radiators.len();
        self.volumes.entry(volume.clone()).or_insert_with(|| default_settings(state, volume, radiators));
    }
}

/// The settings of a volume that home.yaml does not declare. One that exists keeps its size and its driver.
fn default_settings(state: &State, volume: &VolumeName, radiators: usize) -> VolumeSpec {
    let existing = state.volumes.get(volume);
    let driver = existing.map_or(VolumeDriver::Replicated, |volume| volume.driver.clone());
    let replicas = VolumeSpec::default_replicas(&driver, radiators);
    VolumeSpec {
        size_bytes: existing.map_or(VolumeSpec::DEFAULT_SIZE_BYTES, |volume| volume.size_bytes),
        replicas,
        durability: VolumeSpec::default_durability(&driver, replicas),
        is_replicas_given: false,
        is_durability_given: false,
        on_degraded: OnDegraded::Continue,
        driver,
    }
}
