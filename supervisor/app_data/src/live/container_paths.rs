//! Translates a path in a part's container into its place in the app's volume, in that of a shared folder, or in a
//! volume of a service.

use crate::live_orders::ImageVolumes;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};
use thermidor_backup::volume_files::{BEFORE, EARLIER};
use thermidor_model::spec::sharing::FOLDER_CONTENT;
use thermidor_model::spec::{AppSpec, MountSource, MountSpec, PartName};
use thermidor_model::{ServiceName, VolumeName};

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ContainerPathError {
    #[error("it has no part `{part}`; its parts are {}", .parts.join(", "))]
    UnknownPart { part: String, parts: Vec<PartName> },
    #[error("{} is not in its volume, which has {}", .path.display(), listed(.mounted))]
    Outside { path: PathBuf, mounted: BTreeSet<PathBuf> },
    #[error("{} is not the same place in its parts {}", .path.display(), .parts.join(", "))]
    Ambiguous { path: PathBuf, parts: Vec<PartName> },
}

fn listed(paths: &BTreeSet<PathBuf>) -> String {
    let all: Vec<_> = paths.iter().map(|path| path.to_string_lossy()).collect();
    if all.is_empty() { "no mounts".into() } else { all.join(", ") }
}

/// Makes a path absolute, and resolves its `.` and `..`.
pub fn rooted(path: impl AsRef<Path>) -> PathBuf {
    let mut whole = PathBuf::from("/");
    for step in path.as_ref().components() {
        match step {
            Component::Normal(name) => whole.push(name),
            Component::ParentDir => _ = whole.pop(),
            _ => {}
        }
    }
    whole
}

/// Like `Path::join`, but an empty `below` adds no slash.
pub(super) fn joined(folder: &Path, below: &Path) -> PathBuf {
    if below.as_os_str().is_empty() { folder.to_owned() } else { folder.join(below) }
}

/// What one part sees of one volume.
#[derive(Debug, Default)]
pub struct PartView {
    /// The shared folder that owns the volume, or `None` for the app's own volume.
    pub shared_folder: Option<ServiceName>,
    /// The volume, if it is one of a service.
    pub volume: Option<VolumeName>,
    /// The place in the volume of each mount point in the container, or `None` for a mount outside the volume.
    mounts: BTreeMap<PathBuf, Option<PathBuf>>,
    /// The files of the volume that any part mounts singly.
    files: BTreeSet<PathBuf>,
    /// The mount points of the app's volume and of all shared folders.
    reachable: BTreeSet<PathBuf>,
}

impl PartView {
    /// The view of the named part, or else of the parts that have this [`rooted`] path, if they agree on it. It shows
    /// the volume that has the path. A shared folder has no parts, and its paths begin at its top.
    pub fn containing(
        app: &AppSpec,
        images: &ImageVolumes,
        part: Option<&str>,
        path: &Path,
    ) -> Result<Self, ContainerPathError> {
        if app.is_folder {
            let mounts = BTreeMap::from([(PathBuf::from("/"), Some(PathBuf::from(FOLDER_CONTENT)))]);
            return Ok(Self { mounts, ..Self::default() });
        }

        if let Some(part) = part.filter(|part| !app.parts.contains_key(*part)) {
            let parts = app.parts.keys().cloned().collect();
            return Err(ContainerPathError::UnknownPart { part: part.to_owned(), parts });
        }

        let candidates = app.parts.keys().filter(|name| part.is_none_or(|part| part == *name));
        let mut views: Vec<_> = candidates.map(|name| (name, Self::of(app, images, name, path))).collect();
        let mounted = views.iter().flat_map(|(_, view)| view.reachable.iter().cloned()).collect();
        views.retain(|(_, view)| view.place(path).is_ok());

        let differ =
            |a: &Self, b: &Self| a.shared_folder != b.shared_folder || a.place(path) != b.place(path);
        if views.windows(2).any(|pair| differ(&pair[0].1, &pair[1].1)) {
            let parts = views.into_iter().map(|(name, _)| name.clone()).collect();
            return Err(ContainerPathError::Ambiguous { path: path.to_owned(), parts });
        }

        let fullest =
            views.into_iter().map(|(_, view)| view).max_by_key(|view| view.mounts_below(path).count());
        fullest.ok_or_else(|| ContainerPathError::Outside { path: path.to_owned(), mounted })
    }

    /// The view of a service with these mounts. It shows the volume that has this [`rooted`] path.
    pub fn of_service(mounts: &[MountSpec], path: &Path) -> Result<Self, ContainerPathError> {
        let all: BTreeMap<PathBuf, &MountSpec> =
            mounts.iter().map(|mount| (rooted(&mount.path), mount)).collect();
        let reachable: BTreeSet<PathBuf> = all.keys().cloned().collect();
        let Some(innermost) = path.ancestors().find_map(|point| all.get(point)) else {
            return Err(ContainerPathError::Outside { path: path.to_owned(), mounted: reachable });
        };

        let volume = innermost.volume.clone();
        let place = |mount: &MountSpec| {
            (mount.volume == volume).then(|| PathBuf::from(mount.subpath.as_deref().unwrap_or_default()))
        };
        let mounts = all.into_iter().map(|(point, mount)| (point, place(mount))).collect();
        Ok(Self { volume: Some(volume), mounts, reachable, ..Self::default() })
    }

    fn of(app: &AppSpec, images: &ImageVolumes, name: &PartName, wanted: &Path) -> Self {
        let part = &app.parts[name];
        let of_image = images.get(name).into_iter().flatten().map(|(path, at)| (path, None, Some(at)));
        let declared = part.mounts.iter().map(|mount| match &mount.source {
            MountSource::Volume { at, .. } => (&mount.path, None, Some(at)),
            MountSource::Shared { folder, at } => (&mount.path, Some(folder), Some(at)),
            _ => (&mount.path, None, None),
        });
        let all = of_image.chain(declared).chain(part.options.tmpfs.keys().map(|path| (path, None, None)));
        let all: BTreeMap<PathBuf, (Option<&ServiceName>, Option<&String>)> =
            all.map(|(path, folder, at)| (rooted(path), (folder, at))).collect();

        let shared = wanted.ancestors().find_map(|point| all.get(point)).and_then(|(folder, _)| *folder);
        Self {
            shared_folder: shared.cloned(),
            volume: None,
            reachable: all
                .iter()
                .filter(|(_, (_, at))| at.is_some())
                .map(|(point, _)| point.clone())
                .collect(),
            mounts: all
                .into_iter()
                .map(|(point, (folder, at))| (point, at.filter(|_| folder == shared).map(PathBuf::from)))
                .collect(),
            files: app
                .contents
                .iter()
                .filter(|(_, it)| shared.is_none() && it.arrival.is_file())
                .map(|(at, _)| at.into())
                .collect(),
        }
    }

    /// The same view of files that are set aside in the volume. Set 1 is the newest.
    pub fn set_aside(mut self, set: u8) -> Self {
        let folder = PathBuf::from_iter([BEFORE].into_iter().chain((1..set).map(|_| EARLIER)));
        for at in self.mounts.values_mut().flatten() {
            *at = joined(&folder, at);
        }
        self
    }

    fn mounted(&self) -> impl Iterator<Item = PathBuf> {
        self.mounts.iter().filter(|(_, at)| at.is_some()).map(|(path, _)| path.clone())
    }

    /// Returns the place of a path in the volume, according to the innermost mount that contains it.
    pub fn place(&self, path: &Path) -> Result<PathBuf, ContainerPathError> {
        match self.mounts.iter().rev().find_map(|(point, at)| Some((at, path.strip_prefix(point).ok()?))) {
            Some((Some(at), below)) => Ok(joined(at, below)),
            _ => {
                Err(ContainerPathError::Outside { path: path.to_owned(), mounted: self.mounted().collect() })
            }
        }
    }

    /// The mount points inside a folder, each before those inside it.
    pub fn mounts_below(&self, folder: &Path) -> impl Iterator<Item = &PathBuf> {
        self.mounts.keys().filter(move |point| *point != folder && point.starts_with(folder))
    }

    pub(super) fn is_mount_point(&self, path: &Path) -> bool {
        self.mounts.contains_key(path)
    }

    pub(super) fn is_mounted_file(&self, place: &Path) -> bool {
        self.files.contains(place)
    }
}

/// Whether a path names a place in the volume as such, like `/folder/data`. `contents` are those that it has or had.
pub fn is_volume_path<'a>(path: &Path, mut contents: impl Iterator<Item = &'a String>) -> bool {
    contents.any(|at| path.starts_with(rooted(at)) || rooted(at).starts_with(path))
}
