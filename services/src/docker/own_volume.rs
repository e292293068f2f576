//! Volumes that the engine creates for folders that an image declares (`VOLUME`) and home.yaml does not mount. They
//! stay on one radiator, and each container of a service hands them to the next.

use super::ContainerSpec;
use bollard::models::{Mount, MountType};
use std::path::Path;

/// One such volume of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnVolume {
    /// The engine's name for it.
    pub name: String,
    /// Where it is mounted in the container.
    pub path: String,
}

impl OwnVolume {
    /// How the container of this plan mounts it; `None`: the plan has a volume for its folder.
    pub(super) fn mount_in(&self, plan: &ContainerSpec) -> Option<Mount> {
        let is_covered = plan.mounts.iter().any(|bind| Path::new(&bind.path) == Path::new(&self.path));
        (!is_covered).then(|| Mount {
            typ: Some(MountType::VOLUME),
            source: Some(self.name.clone()),
            target: Some(self.path.clone()),
            ..Default::default()
        })
    }
}
