//! Tells an app's folder under `host:` from an empty mount point, by the mount that it is on and whether it has files.

use crate::name::NodeId;
use serde::{Deserialize, Serialize};
use std::path::Path;

/// Whether these are file systems of their own depends on how a machine was installed, so they identify no disk.
const SYSTEM_MOUNTS: [&str; 9] = ["/", "/home", "/opt", "/root", "/run", "/tmp", "/usr", "/var", "/var/lib"];

/// What a radiator finds at a path, or the least that it must find there.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderObservation {
    /// The mount point at or above the path; `None` if the path is on the system's own file systems.
    pub mount: Option<String>,
    /// Whether the folder has anything but empty folders.
    pub has_files: bool,
}

impl FolderObservation {
    /// `mount_point` is the deepest mount point at or above the path.
    pub fn new(mount_point: &str, has_files: bool) -> Self {
        let is_on_system = SYSTEM_MOUNTS.contains(&mount_point);
        let mount = if is_on_system { None } else { Some(mount_point.to_owned()) };
        Self { mount, has_files }
    }

    pub fn is_bare(&self) -> bool {
        self.mount.is_none() && !self.has_files
    }

    /// Ranks the folders of several radiators: the one with the highest value is most likely the real one. A mount
    /// counts for more than files, which may have been written into a mount point by mistake.
    pub fn evidence(&self) -> (usize, bool) {
        let mount_depth = self.mount.as_ref().map_or(0, |point| Path::new(point).components().count());
        (mount_depth, self.has_files)
    }

    fn is_on(&self, point: &str) -> bool {
        self.mount.as_ref().is_some_and(|own| Path::new(own).starts_with(point))
    }

    /// Returns what the folder at `path` lacks of `required`, as text that follows "this radiator has no".
    pub fn lack(&self, required: &Self, path: &str) -> Option<String> {
        match &required.mount {
            Some(point) if !self.is_on(point) => Some(format!("file system mounted at {point}")),
            _ if required.has_files && !self.has_files => Some(format!("files in {path}")),
            _ => None,
        }
    }
}

/// What the home remembers of a folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownFolder {
    /// The mount point, as in [`FolderObservation`].
    pub mount: Option<String>,
    pub files: KnownFiles,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum KnownFiles {
    None,
    /// The folder had files when the app first ran, so it must have some on every radiator.
    FromTheStart,
    /// The folder began empty, and the app last used it on this radiator. There it may be empty again, as an inbox is;
    /// on another radiator an empty folder is not the same folder.
    LastOn(NodeId),
}

impl KnownFolder {
    /// A folder with which an app begins.
    pub fn first(observation: &FolderObservation) -> Self {
        let files = if observation.has_files { KnownFiles::FromTheStart } else { KnownFiles::None };
        Self { mount: observation.mount.clone(), files }
    }

    /// A folder that a person has declared to be the right one. Even if it is bare, the app starts on that radiator.
    pub fn accepted(observation: &FolderObservation, node: NodeId) -> Self {
        let files = if observation.has_files { KnownFiles::FromTheStart } else { KnownFiles::LastOn(node) };
        Self { mount: observation.mount.clone(), files }
    }

    /// Returns the least that this radiator must find at the path.
    pub fn required_on(&self, node: NodeId) -> FolderObservation {
        let has_files = match self.files {
            KnownFiles::None => false,
            KnownFiles::FromTheStart => true,
            KnownFiles::LastOn(last) => last != node,
        };
        FolderObservation { mount: self.mount.clone(), has_files }
    }

    /// Returns what is known once the running app was seen with this folder. A mount is learnt, but never forgotten.
    /// A shared folder's later files are not learnt: it is the same folder everywhere, and may be emptied just before
    /// a failover.
    pub fn after_use(&self, observation: &FolderObservation, node: NodeId, is_shared: bool) -> Self {
        if self.mount.as_ref().is_some_and(|point| !observation.is_on(point)) {
            return self.clone();
        }

        let files = match self.files {
            KnownFiles::FromTheStart => KnownFiles::FromTheStart,
            _ if observation.has_files && !is_shared => KnownFiles::LastOn(node),
            _ => KnownFiles::None,
        };
        Self { mount: observation.mount.clone(), files }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATH: &str = "/mnt/usb/photos";

    fn lack(known: &KnownFolder, node: NodeId, mount_point: &str, has_files: bool) -> Option<String> {
        FolderObservation::new(mount_point, has_files).lack(&known.required_on(node), PATH)
    }

    #[test]
    fn a_disk_with_files_needs_both_on_every_radiator() {
        let known = KnownFolder::first(&FolderObservation::new("/mnt/usb", true));
        let unmounted = Some("file system mounted at /mnt/usb");
        for (mount_point, has_files, lacks) in [
            ("/mnt/usb", true, None),
            (PATH, true, None),
            ("/mnt/usb", false, Some("files in /mnt/usb/photos")),
            ("/", false, unmounted),
            ("/", true, unmounted),
            ("/mnt", true, unmounted),
            ("/mnt/usb2", true, unmounted),
        ] {
            assert_eq!(lack(&known, 1, mount_point, has_files).as_deref(), lacks, "{mount_point}");
        }
    }

    #[test]
    fn a_partition_of_the_system_is_no_disk() {
        let known = KnownFolder::first(&FolderObservation::new("/home", true));
        assert_eq!(lack(&known, 2, "/", true), None);
        assert!(lack(&known, 2, "/home", false).is_some());
    }

    #[test]
    fn the_running_app_does_not_make_the_home_forget_a_mount_or_the_first_files() {
        let known = KnownFolder::first(&FolderObservation::new("/mnt/usb", true));
        for observation in [FolderObservation::new("/", true), FolderObservation::new("/mnt/usb", false)] {
            assert_eq!(known.after_use(&observation, 1, false), known);
        }
    }

    #[test]
    fn a_folder_that_began_bare_is_recognised_by_what_came_later() {
        let bare = FolderObservation::default();
        let filled = KnownFolder::first(&bare).after_use(&FolderObservation::new("/", true), 1, false);
        assert_eq!(lack(&filled, 1, "/", false), None, "an inbox was emptied just before a restart");
        assert!(lack(&filled, 2, "/", false).is_some());
        assert_eq!(lack(&filled.after_use(&bare, 1, false), 2, "/", false), None);

        let mounted = KnownFolder::first(&bare).after_use(&FolderObservation::new("/mnt/usb", true), 1, true);
        assert!(lack(&mounted, 1, "/", true).is_some());
        assert_eq!(lack(&mounted, 2, "/mnt/usb", false), None, "it is shared");
    }

    #[test]
    fn a_bare_folder_is_accepted_only_where_the_person_saw_it() {
        let known = KnownFolder::accepted(&FolderObservation::default(), 1);
        assert!(lack(&known, 1, "/", false).is_none() && lack(&known, 2, "/", false).is_some());
    }
}
