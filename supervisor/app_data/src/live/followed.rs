//! The folders of this machine whose edits `apply` sends to an app.

use super::container_paths::joined;
use crate::attributes::FileTime;
use crate::source::DataSource;
use std::path::{Path, PathBuf};
use thermidor_model::app_data::is_within;
use thermidor_model::spec::{AppSpec, Arrival, Origin};

/// A mounted folder, or a mounted file, that the app has as its data or can change.
#[derive(Debug, Clone)]
pub struct FollowedFolder {
    /// The folder's name in messages.
    pub name: String,
    pub source: DataSource,
    pub beginning: FolderBeginning,
}

/// What counts as sent while the volume has no record of a folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FolderBeginning {
    /// Nothing counts as sent.
    Empty,
    /// Files older than the volume's data count as sent, so that a lost volume is not filled from an outdated folder.
    Copied,
    /// Files older than this time count as sent.
    CopiedAt(FileTime),
    /// It is a settings file, whose edits a start delivers. It is sent only to replace the app's own version.
    Delivered,
}

impl FollowedFolder {
    /// Returns the folders that have just arrived with a copy of these sources.
    pub fn copied(app: &AppSpec, sources: &[DataSource], now: FileTime) -> Vec<Self> {
        let data =
            app.contents.iter().filter(|(_, it)| it.arrival == Arrival::Empty || it.arrival.is_copied_once());
        let mounted = data.filter(|(_, it)| matches!(it.origin, Origin::Path(_)));

        let copied = mounted.filter_map(|(at, content)| {
            let outer = sources.iter().rfind(|outer| is_within(at, &outer.at))?;
            let origin = joined(&outer.origin, Path::new(at).strip_prefix(&outer.at).ok()?);
            let others = app.contents.keys().filter(|below| *below != at && is_within(below, at));
            let source = DataSource { at: at.clone(), origin, left_out: others.map(PathBuf::from).collect() };
            Some(Self { name: content.source_text(at), source, beginning: FolderBeginning::CopiedAt(now) })
        });
        copied.filter(|it| it.source.origin.exists()).collect()
    }

    /// Returns the name in messages of the entry with this path in the volume.
    pub(super) fn shown(&self, at: &Path) -> PathBuf {
        joined(Path::new(&self.name), at.strip_prefix(&self.source.at).unwrap_or(at))
    }
}
