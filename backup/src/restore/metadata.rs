//! Gives a restored entry its owner, permissions, extended attributes and times.

use crate::restic::ResticError;
use crate::restic::reader::{Entry, EntryKind, ReadSession};
use crate::volume_files::open_folder::{HeldEntry, OpenFolder, replaced_error};
use rustix::fs::{AtFlags, CWD, FileType, Timespec, Timestamps, UTIME_OMIT, XattrFlags};
use rustix::io::Errno;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};

/// The size of the buffer for the names of a file's extended attributes: the most that Linux returns.
const NAMES_MAX: usize = 64 << 10;
/// How many threads give files their metadata, which takes seven system calls for each file.
const THREADS: usize = 4;

pub(super) fn file_type(kind: EntryKind) -> FileType {
    match kind {
        EntryKind::File => FileType::RegularFile,
        EntryKind::Dir => FileType::Directory,
        EntryKind::Symlink => FileType::Symlink,
        EntryKind::Dev => FileType::BlockDevice,
        EntryKind::Chardev => FileType::CharacterDevice,
        EntryKind::Fifo => FileType::Fifo,
        EntryKind::Other => FileType::Unknown,
    }
}

/// Applies what a snapshot has recorded to the entries at these paths below `root`. A folder must come after its
/// content.
pub(super) fn apply_all(
    session: &ReadSession,
    root: &OpenFolder,
    entries: &[(PathBuf, Entry)],
) -> Result<(), ResticError> {
    let apply_each = |session: &ReadSession, entries: &[&(PathBuf, Entry)]| {
        entries.iter().try_for_each(|(path, entry)| {
            session.ensure_wanted()?;
            apply(root, path, entry).map_err(|e| ResticError::of_file(path, e))
        })
    };
    let (folders, files): (Vec<_>, Vec<_>) =
        entries.iter().partition(|(_, entry)| entry.kind == EntryKind::Dir);

    std::thread::scope(|scope| {
        let files_per_thread = files.len().div_ceil(THREADS).max(1);
        let mut threads = Vec::new();
        for chunk in files.chunks(files_per_thread) {
            let session = session.another();
            threads.push(scope.spawn(move || apply_each(&session, chunk)));
        }
        threads.into_iter().try_for_each(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })?;

    // Folders come last and in order, because their permissions may shut this process out of them.
    apply_each(session, &folders)
}

fn apply(root: &OpenFolder, path: &Path, entry: &Entry) -> io::Result<()> {
    let held = root.hold(path)?;
    if FileType::from_raw_mode(held.metadata.mode()) != file_type(entry.kind) {
        return Err(replaced_error());
    }

    let extended = entry
        .extended_attributes
        .iter()
        .map(|attribute| (attribute.name.as_bytes(), attribute.value.as_slice()));
    let metadata = FileMetadata {
        owner: (entry.uid, entry.gid),
        permissions: entry.permissions(),
        extended: extended.collect(),
        times: Timestamps {
            last_access: parse_time(&entry.atime),
            last_modification: parse_time(&entry.mtime),
        },
    };
    metadata.give_to(&held)
}

/// The owner, permissions, extended attributes and times to give a file.
pub struct FileMetadata<'a> {
    /// The ids of the user and the group.
    pub owner: (u32, u32),
    pub permissions: u32,
    /// Names and values of extended attributes.
    pub extended: Vec<(&'a [u8], &'a [u8])>,
    pub times: Timestamps,
}

impl FileMetadata<'_> {
    pub fn give_to(&self, held: &HeldEntry) -> io::Result<()> {
        let path = held.path();
        // The owner comes first: changing it removes the set-user-ID bit and capabilities.
        match std::os::unix::fs::chown(&path, Some(self.owner.0), Some(self.owner.1)) {
            Err(e)
                if e.kind() == io::ErrorKind::PermissionDenied && !rustix::process::geteuid().is_root() => {}
            changed => changed?,
        }

        set_attributes(&path, &self.extended)?;
        if !held.metadata.is_symlink() {
            std::fs::set_permissions(&path, Permissions::from_mode(self.permissions))?;
        }
        Ok(rustix::fs::utimensat(CWD, &path, &self.times, AtFlags::empty())?)
    }
}

/// Sets a file's extended attributes. A file system without them is no error: it gets the files all the same.
fn set_attributes(path: &Path, extended: &[(&[u8], &[u8])]) -> io::Result<()> {
    let mut names = Vec::with_capacity(NAMES_MAX);
    match rustix::fs::listxattr(path, rustix::buffer::spare_capacity(&mut names)) {
        Err(Errno::NOTSUP) => return Ok(()),
        listed => listed?,
    };

    // Remove what was inherited from a folder, or left by an attempt with another snapshot. Labels of security modules
    // stay.
    for name in names.split(|byte| *byte == 0) {
        if name.starts_with(b"user.") || name.starts_with(b"system.posix_acl_") {
            rustix::fs::removexattr(path, name)?;
        }
    }

    for &(name, value) in extended {
        match rustix::fs::setxattr(path, name, value, XattrFlags::empty()) {
            Ok(()) | Err(Errno::NOTSUP) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Parses a time of a snapshot. An invalid time gives the value that leaves a file's time unchanged.
fn parse_time(text: &str) -> Timespec {
    const NS: i128 = 1_000_000_000;
    match text.parse::<jiff::Timestamp>().map(|time| time.as_nanosecond()) {
        Ok(ns) => Timespec { tv_sec: ns.div_euclid(NS) as _, tv_nsec: ns.rem_euclid(NS) as _ },
        Err(_) => Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
    }
}
