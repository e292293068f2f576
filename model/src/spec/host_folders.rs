//! Which of an app's paths on its radiator hold data: those that `host:` names, as opposed to those of the system.

use super::app_paths::below;
use super::system_paths::{PathKind, kind_of};
use crate::spec::{AppSpec, MountSource};
use std::collections::BTreeSet;

impl AppSpec {
    /// The folders with data that its parts mount from the radiator.
    pub fn host_folders(&self) -> BTreeSet<&str> {
        self.host_folder_mounts().map(|(path, _)| path).collect()
    }

    /// One of them to which it may write, and which no other radiator sees.
    pub fn written_host_folder(&self) -> Option<&str> {
        let mut mounts = self.host_folder_mounts();
        mounts.find(|(path, read_only)| !read_only && !self.is_shared(path)).map(|(path, _)| path)
    }

    /// Whether home.yaml says that every radiator has the same files at this path.
    pub fn is_shared(&self, path: &str) -> bool {
        self.shared_paths.iter().any(|outer| below(outer, path).is_some())
    }

    /// Each with whether it is read-only.
    fn host_folder_mounts(&self) -> impl Iterator<Item = (&str, bool)> {
        self.parts.values().flat_map(|part| &part.mounts).filter_map(|mount| {
            let MountSource::Host { path, .. } = &mount.source else { return None };
            let kind = kind_of(path);
            let has_data = kind == PathKind::Data || (kind == PathKind::DataIfWritten && !mount.read_only);
            has_data.then_some((path.as_str(), mount.read_only))
        })
    }
}
