//! Volumes that a Compose file only names, and that somebody has created in the engine as a share of a NAS.

use crate::app_data::is_within;
use crate::spec::{AppSpec, Arrival, MountSource, Origin};
use std::collections::BTreeMap;

/// The types in `driver_opts:` that mount a share of a NAS. Their `device:` may also be a folder in the share.
pub const NAS_TYPES: &[&str] = &["nfs", "nfs4", "cifs", "smb3"];

impl AppSpec {
    /// Mounts the volumes that are shares of a NAS as if the file had their `driver_opts:`, unless the app already
    /// keeps data for them. Returns the names of the newly adopted volumes.
    ///
    /// `shares` has the options by the volume's name. `former` supplies them on a machine that lacks the volume.
    pub fn adopt_nas_volumes(
        &mut self,
        shares: &BTreeMap<String, BTreeMap<String, String>>,
        former: Option<&Self>,
        settled: &BTreeMap<String, Arrival>,
    ) -> Vec<String> {
        let mut adopted = Vec::new();
        for (place, content) in self.contents.clone() {
            let Origin::DockerVolume(volume) = content.origin else { continue };
            let has_subpath = self.contents.keys().any(|other| *other != place && is_within(other, &place));
            if has_subpath || settled.contains_key(&place) {
                continue;
            }

            // No key of a Compose file has a space, so this name can't clash with one.
            let name = format!("{volume} (external)");
            let known = former.and_then(|former| former.remote_options(&name));
            let Some(options) = shares.get(&volume).or(known) else { continue };

            let parts = self.parts.values_mut().chain(self.on_demand.values_mut());
            for mount in parts.flat_map(|part| &mut part.mounts) {
                if matches!(&mount.source, MountSource::Volume { at, .. } if *at == place) {
                    mount.source = MountSource::Remote { name: name.clone(), options: options.clone() };
                }
            }
            self.contents.remove(&place);
            if known.is_none() {
                adopted.push(volume);
            }
        }
        adopted
    }

    fn remote_options(&self, wanted: &str) -> Option<&BTreeMap<String, String>> {
        self.parts.values().flat_map(|part| &part.mounts).find_map(|mount| match &mount.source {
            MountSource::Remote { name, options } if name == wanted => Some(options),
            _ => None,
        })
    }
}
