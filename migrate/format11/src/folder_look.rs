//! What tells an app's folder under `host:` from an empty mount point: the mount that it is on, and whether it has files.

use crate::name::NodeId;
use serde::{Deserialize, Serialize};

/// What the home remembers of a folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownFolder {
    /// As in `FolderLook`.
    pub mount: Option<String>,
    pub files: KnownFiles,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum KnownFiles {
    None,
    /// It had files when the app first ran, so it must have some on every radiator.
    FromTheStart,
    /// It began empty, and the app last used it on this radiator. There it may be empty again, as an inbox is; on another
    /// one an empty folder is not the same folder.
    LastOn(NodeId),
}
