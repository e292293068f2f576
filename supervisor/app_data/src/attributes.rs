//! Paths and attributes of files, as they are sent and stored.

use rustix::buffer::spare_capacity;
use rustix::fs::{Timespec, Timestamps};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use thermidor_backup::restore::FileMetadata;
use thermidor_backup::volume_files::HeldEntry;
use thermidor_model::base64_bytes::SharedBytes;

/// The most bytes that Linux returns for the names of extended attributes, or for one value.
const EXTENDED_MAX: usize = 64 << 10;

/// Seconds and nanoseconds since 1970.
pub type FileTime = (i64, i64);

/// A path that need not be UTF-8.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RawPath(SharedBytes);

impl RawPath {
    pub fn of(path: impl AsRef<OsStr>) -> Self {
        Self(path.as_ref().as_bytes().to_vec().into())
    }

    pub fn as_path(&self) -> &Path {
        Path::new(OsStr::from_bytes(&self.0))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileAttributes {
    pub owner: (u32, u32),
    pub mode: u32,
    pub modified: FileTime,
    /// The names and values of the extended attributes, sorted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extended: Vec<(SharedBytes, SharedBytes)>,
}

impl FileAttributes {
    pub fn of(held: &HeldEntry) -> io::Result<Self> {
        Ok(Self { extended: read_extended(&held.path())?, ..Self::plain(&held.metadata) })
    }

    /// Returns the attributes in `about`, which lack the extended ones.
    pub fn plain(about: &std::fs::Metadata) -> Self {
        Self {
            owner: (about.uid(), about.gid()),
            mode: about.mode() & 0o7777,
            modified: (about.mtime(), about.mtime_nsec()),
            extended: Vec::new(),
        }
    }

    pub fn give_to(&self, held: &HeldEntry, accessed: FileTime) -> io::Result<()> {
        let time = |(seconds, ns): FileTime| Timespec { tv_sec: seconds, tv_nsec: ns as _ };
        let metadata = FileMetadata {
            owner: self.owner,
            permissions: self.mode,
            extended: self.extended.iter().map(|(name, value)| (&name[..], &value[..])).collect(),
            times: Timestamps { last_access: time(accessed), last_modification: time(self.modified) },
        };
        metadata.give_to(held)
    }
}

/// Reads the extended attributes, except SELinux's label, which belongs to the machine.
fn read_extended(path: &Path) -> io::Result<Vec<(SharedBytes, SharedBytes)>> {
    let mut listed: Vec<u8> = Vec::with_capacity(EXTENDED_MAX);
    match rustix::fs::listxattr(path, spare_capacity(&mut listed)) {
        Err(Errno::NOTSUP) => return Ok(Vec::new()),
        done => done?,
    };

    let mut names: Vec<&[u8]> = listed.split(|byte| *byte == 0).collect();
    names.retain(|name| !name.is_empty() && !name.starts_with(b"security.selinux"));
    names.sort();

    let mut all = Vec::new();
    for name in names {
        let mut value: Vec<u8> = Vec::with_capacity(EXTENDED_MAX);
        match rustix::fs::getxattr(path, name, spare_capacity(&mut value)) {
            // The attribute was removed after it was listed.
            Err(Errno::NODATA) => continue,
            done => done?,
        };
        all.push((name.to_vec().into(), value.into()));
    }
    Ok(all)
}
