//! Volumes that the engine creates for folders that an image declares (`VOLUME`) and home.yaml does not mount. They
//! stay on one radiator, and each container of a service hands them to the next.

use bollard::models::{Mount, MountType};
use std::path::Path;

/// Where such a volume is mounted, read-only, once home.yaml has a volume for its folder: `/db` is then
/// `/.thermidor-old/db`.
pub const SET_ASIDE: &str = "/.thermidor-old";

/// A volume that the engine has created for a `VOLUME` of a container's image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnVolume {
    /// The engine's name for it.
    pub name: String,
    /// Where it is mounted in the container.
    pub path: String,
}

impl OwnVolume {
    /// The folder for which the image declares it.
    pub fn folder(&self) -> &str {
        self.path.strip_prefix(SET_ASIDE).unwrap_or(&self.path)
    }

    /// Whether a volume of home.yaml has taken its place.
    pub fn is_set_aside(&self) -> bool {
        self.path.starts_with(SET_ASIDE)
    }

    /// Returns the mount of this volume for a container that has volumes of home.yaml at the `declared` folders.
    pub(super) fn mount_beside<'a>(&self, mut declared: impl Iterator<Item = &'a str>) -> Mount {
        let folder = self.folder();
        let is_covered = declared.any(|path| Path::new(path) == Path::new(folder));
        Mount {
            typ: Some(MountType::VOLUME),
            source: Some(self.name.clone()),
            target: Some(if is_covered { format!("{SET_ASIDE}{folder}") } else { folder.to_owned() }),
            read_only: is_covered.then_some(true),
            ..Default::default()
        }
    }
}
