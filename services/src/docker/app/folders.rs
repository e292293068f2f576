//! The folders and files of an app's volume that its parts mount. No link in the volume is followed, because a part may
//! have put one there that leads out of it.

use super::plan::{AppPlan, PartPlan};
use crate::docker::subpath::{clear_unmounted, create_below};
use crate::docker::{BindMount, EngineError, epoch_file};
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, openat, statat, unlinkat};
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

/// Returns mounts for the volumes that a part's image declares, except where the part mounts something itself. The
/// engine would keep such volumes on one radiator, even below a folder that is mounted. `lent` has the mounts of each
/// part in `volumes_from:`. They win over the volumes of the part's own image, and among them the last one wins.
pub(super) fn image_volumes(
    plan: &AppPlan,
    name: &str,
    part: &PartPlan,
    declared: &serde_json::Value,
    lent: &[Vec<BindMount>],
) -> Vec<BindMount> {
    // The folders of a service's image are among its planned mounts, in the volume that the home gives it.
    let Some(volume) = &plan.volume else { return Vec::new() };

    let mounted = part.spec.mounts.iter().map(|mount| &mount.path).chain(part.container.tmpfs.keys());
    let mut mounted: BTreeSet<PathBuf> = mounted.map(|path| plain(path)).collect();

    let mut binds = Vec::new();
    for ((_, read_only), lender_binds) in part.spec.volumes_from.iter().zip(lent).rev() {
        for bind in lender_binds.iter().filter(|bind| mounted.insert(plain(&bind.path))) {
            binds.push(BindMount { read_only: bind.read_only || *read_only, ..bind.clone() });
        }
    }

    let declared: BTreeSet<PathBuf> =
        declared.as_object().into_iter().flatten().map(|(path, _)| plain(path)).collect();
    let bind = |path: &PathBuf| BindMount {
        host: volume.folder.clone(),
        subpath: Some(format!("unnamed/{name}/{}", path.display())),
        path: format!("/{}", path.display()),
        read_only: false,
        mountpoint: volume.mountpoint.clone(),
        seed: true,
    };
    binds.extend(declared.difference(&mounted).map(bind));
    binds
}

/// Normalises a path in a container: the result has no root, `.` or `..`.
pub(in crate::docker) fn plain(path: &str) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in Path::new(path).components() {
        match part {
            Component::Normal(name) => plain.push(name),
            Component::ParentDir => {
                plain.pop();
            }
            _ => {}
        }
    }
    plain
}

/// A name in a folder of a volume.
pub(in crate::docker) struct VolumeEntry<'a> {
    pub folder: OwnedFd,
    pub name: &'a OsStr,
}

impl<'a> VolumeEntry<'a> {
    /// Opens the folder of the entry `below` the root, and creates the folders above the entry.
    pub(in crate::docker) fn at(root: &Path, below: &'a Path) -> io::Result<Self> {
        let (above, name) = below.parent().zip(below.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Self { folder: create_below(root, above)?, name })
    }

    /// The type of the entry, or `None` if nothing has that name. A link is an error.
    pub(in crate::docker) fn kind(&self) -> io::Result<Option<FileType>> {
        match statat(&self.folder, self.name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(found) => match FileType::from_raw_mode(found.st_mode) {
                FileType::Symlink => Err(io::Error::other("it is a link, which may lead out of the volume")),
                kind => Ok(Some(kind)),
            },
            Err(Errno::NOENT) => Ok(None),
            Err(e) => Err(e.into()),
        }
    }
}

pub(in crate::docker) fn subpath(bind: &BindMount) -> &Path {
    Path::new(bind.subpath.as_deref().unwrap_or_default())
}

/// Whether the source of a mount is an empty folder. Returns `false` for a file, and if it can't be read. Blocks.
pub(super) fn is_empty_folder(bind: &BindMount) -> bool {
    let Ok(folder) = create_below(&bind.host, subpath(bind)) else { return false };
    Dir::read_from(&folder).is_ok_and(|mut entries| {
        entries.all(|entry| entry.is_ok_and(|entry| matches!(entry.file_name().to_bytes(), b"." | b"..")))
    })
}

fn cant_mount(bind: &BindMount, source: io::Error) -> EngineError {
    EngineError::Files { what: format!("can't mount {}", bind.source().display()), source }
}

/// Returns the type of what is at a path of the volume, and creates a folder if there is nothing.
fn kind_or_folder(root: &Path, below: &Path) -> io::Result<FileType> {
    match VolumeEntry::at(root, below)?.kind()? {
        Some(kind) => Ok(kind),
        None => create_below(root, below).map(|_| FileType::Directory),
    }
}

/// The [`identity`] of each placeholder, by the root of its volume and its path in that volume.
type Placeholders = BTreeMap<(PathBuf, PathBuf), Option<(u64, u64)>>;

/// The device and the inode of a path.
fn identity(root: &Path, path: &Path) -> Option<(u64, u64)> {
    root.join(path).symlink_metadata().ok().map(|found| (found.dev(), found.ino()))
}

/// Creates the folders that are missing, and returns the paths at which no empty folder may stay. The engine creates
/// no container whose mounts lead nowhere, but it accepts a folder in place of a file. Blocks.
pub(super) fn place_holders(
    binds: &[BindMount],
    files: &BTreeSet<PathBuf>,
) -> Result<Placeholders, EngineError> {
    let mut placeholders = Placeholders::new();
    for bind in binds {
        let mut path = PathBuf::new();
        for name in subpath(bind) {
            path.push(name);
            let kind = VolumeEntry::at(&bind.host, &path).and_then(|entry| entry.kind());
            if kind.map_err(|e| cant_mount(bind, e))?.is_none() {
                create_below(&bind.host, &path).map_err(|e| cant_mount(bind, e))?;
                placeholders.insert((bind.host.clone(), path.clone()), identity(&bind.host, &path));
            }
        }

        // An interrupted creation may have left a placeholder where a file belongs.
        if files.contains(&bind.source()) {
            placeholders.insert((bind.host.clone(), path.clone()), identity(&bind.host, &path));
        }
    }
    Ok(placeholders)
}

/// Removes the placeholders that are still empty. The volume may be mounted, and then such a folder would be in a
/// file's way, or keep the folder above it from being filled. Blocks.
pub(super) fn remove_holders(placeholders: &Placeholders) -> Result<(), EngineError> {
    for ((root, path), placed) in placeholders.iter().rev() {
        // A volume that was mounted meanwhile may have an empty folder of its own there.
        if identity(root, path) != *placed {
            continue;
        }

        let removed = VolumeEntry::at(root, path).and_then(|entry| {
            match unlinkat(&entry.folder, entry.name, AtFlags::REMOVEDIR) {
                // `PERM` occurs because the mountpoint of a volume that is not mounted is immutable.
                Err(Errno::NOENT | Errno::NOTDIR | Errno::NOTEMPTY | Errno::PERM) => Ok(()),
                removed => removed.map_err(io::Error::from),
            }
        });
        removed.map_err(|e| epoch_file::file_error("remove", &root.join(path), e))?;
    }

    let roots: BTreeSet<&Path> = placeholders.keys().map(|(root, _)| root.as_path()).collect();
    roots.into_iter().for_each(clear_unmounted);
    Ok(())
}

/// The sources that are single files. A shared folder may have a folder at the same path of its own volume.
pub(super) fn file_sources(plan: &AppPlan) -> BTreeSet<PathBuf> {
    plan.volume.iter().flat_map(|volume| plan.files.iter().map(|at| volume.folder.join(at))).collect()
}

/// Prepares the mounts for a start: creates the folders that are missing, and fails if a file is missing. Blocks.
pub(super) fn make_mountable(binds: &[BindMount], files: &BTreeSet<PathBuf>) -> Result<(), EngineError> {
    for bind in binds {
        let kind = if files.contains(&bind.source()) {
            VolumeEntry::at(&bind.host, subpath(bind)).and_then(|entry| entry.kind()).and_then(|kind| {
                kind.ok_or_else(|| {
                    io::Error::other("the file is not in the volume: run `thermidor apply` again")
                })
            })
        } else if bind.subpath.is_none() {
            // This is the root of a volume, or a folder or file of the daemon.
            bind.host.metadata().map(|found| FileType::from_raw_mode(found.mode()))
        } else {
            kind_or_folder(&bind.host, subpath(bind))
        };
        let kind = kind.map_err(|e| cant_mount(bind, e))?;

        // The engine may still find a way, through a link that it resolves in the container. Else it reports why.
        if let Err(e) = make_mountpoint(bind, kind, binds) {
            tracing::debug!(path = %bind.path, "can't create the mountpoint: {e}");
        }
    }
    Ok(())
}

/// Creates the mountpoint of `bind` if it lies in a read-only mount, where the engine can't create it.
fn make_mountpoint(bind: &BindMount, kind: FileType, all: &[BindMount]) -> io::Result<()> {
    let path = Path::new(&bind.path);
    let above = all.iter().filter_map(|other| Some((other, path.strip_prefix(&other.path).ok()?)));
    let nearest =
        above.filter(|(other, _)| other.path != bind.path).max_by_key(|(other, _)| other.path.len());
    let Some((outer, below)) = nearest.filter(|(outer, _)| outer.read_only) else { return Ok(()) };

    let point = subpath(outer).join(below);
    if kind == FileType::Directory {
        return kind_or_folder(&outer.host, &point).map(drop);
    }

    let entry = VolumeEntry::at(&outer.host, &point)?;
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    match openat(&entry.folder, entry.name, flags, Mode::from_raw_mode(0o644)) {
        Ok(_) | Err(Errno::EXIST) => Ok(()),
        Err(e) => Err(e.into()),
    }
}
