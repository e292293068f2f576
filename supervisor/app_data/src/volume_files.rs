//! File operations in an app's volume that follow no link, and Thermidor's records there.

use anyhow::Context as _;
use rustix::fs::{Mode, OFlags};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt};
use std::path::{Component, Path};
use thermidor_backup::volume_files::{HeldEntry, OpenFolder};
use thermidor_host::durable_file;
use thermidor_model::spec::APP_RECORDS;

/// Opens a folder, and creates those of its path that are missing. Fails with [`ErrorKind::NotADirectory`] where a link
/// or a file is in the way.
pub fn make_folder(root: &OpenFolder, path: &Path) -> io::Result<OpenFolder> {
    if path.components().any(|part| !matches!(part, Component::Normal(_))) {
        return Err(io::Error::other("its path leads out of the volume"));
    }
    if let Some(folder) = root.folder(path)? {
        return Ok(folder);
    }

    let (above, name) = parent_of(root, path)?;
    match fs::create_dir(above.entry(name)) {
        Err(e) if e.kind() == ErrorKind::AlreadyExists => {
            return above.folder(name)?.ok_or_else(|| ErrorKind::NotADirectory.into());
        }
        made => made?,
    }

    let folder = above.existing_folder(name)?;
    folder.as_file().set_permissions(Permissions::from_mode(0o755))?;
    Ok(folder)
}

/// The folder of an entry, created if it is missing, and the entry's name.
pub fn parent_of<'a>(root: &OpenFolder, path: &'a Path) -> io::Result<(OpenFolder, &'a OsStr)> {
    let (above, name) =
        path.parent().zip(path.file_name()).ok_or_else(|| io::Error::other("it has no name"))?;
    Ok((make_folder(root, above)?, name))
}

/// Whether an entry holds no data: it is missing, an empty file, or a folder with only such entries. The engine makes
/// those for the mounts of containers that have not run yet.
pub fn is_vacant(folder: &OpenFolder, name: &OsStr) -> io::Result<bool> {
    let Some(below) = folder.folder(name)? else {
        return Ok(folder.metadata(name)?.is_none_or(|about| about.is_file() && about.len() == 0));
    };
    for name in below.names()? {
        if !is_vacant(&below, &name)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Opens a regular file, if possible without changing even the time of its last access.
pub fn open_file(held: &HeldEntry) -> io::Result<File> {
    match File::options().read(true).custom_flags(OFlags::NOATIME.bits() as i32).open(held.path()) {
        Err(e) if e.kind() == ErrorKind::PermissionDenied => File::open(held.path()),
        opened => opened,
    }
}

/// Creates a file for writing. Fails if anything has that name, even a dangling link.
pub fn create_new_file(folder: &OpenFolder, name: &OsStr) -> io::Result<File> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    Ok(File::from(rustix::fs::openat(folder.as_file(), name, flags, Mode::from_raw_mode(0o666))?))
}

/// Makes a file end with these bytes. If all are zero they become a hole.
pub fn write_sparsely(file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
    let end = offset.saturating_add(bytes.len() as u64);
    if bytes.iter().any(|byte| *byte != 0) {
        file.write_all_at(bytes, offset)
    } else {
        file.set_len(end.max(file.metadata()?.len()))
    }
}

/// Reads `length` bytes, or fewer at the end of the file.
pub fn read_chunk(file: &File, offset: u64, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length as usize];
    let mut filled = 0;
    while filled < bytes.len() {
        match file.read_at(&mut bytes[filled..], offset + filled as u64)? {
            0 => break,
            read => filled += read,
        }
    }
    bytes.truncate(filled);
    Ok(bytes)
}

/// Makes everything in this volume durable.
pub fn sync_volume(root: &OpenFolder) -> anyhow::Result<()> {
    rustix::fs::syncfs(root.as_file()).map_err(io::Error::from).context("can't write the volume back")
}

pub fn records(root: &OpenFolder) -> anyhow::Result<OpenFolder> {
    make_folder(root, Path::new(APP_RECORDS)).with_context(|| format!("can't create {APP_RECORDS}"))
}

/// The name of the record that says whether a job under `once:` has completed.
pub fn completion_record(job: &str) -> String {
    format!("completed-1-{job}.json")
}

/// Reads a record, or returns the default if there is none.
pub fn read_record<T: DeserializeOwned + Default>(root: &OpenFolder, name: &str) -> anyhow::Result<T> {
    let unreadable = || format!("can't read {APP_RECORDS}/{name}");
    match root.file(Path::new(APP_RECORDS).join(name), false) {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(T::default()),
        file => serde_json::from_reader(io::BufReader::new(file.with_context(unreadable)?))
            .with_context(unreadable),
    }
}

/// Records something after everything that was written before it is durable.
pub fn write_record(root: &OpenFolder, name: &str, record: &impl Serialize) -> anyhow::Result<()> {
    let folder = records(root)?;
    sync_volume(root)?;
    let written = durable_file::write_atomic(&folder.entry(name), &serde_json::to_vec(record)?);
    written.with_context(|| format!("can't write {APP_RECORDS}/{name}"))
}
