//! A friend's folder on disk: restic's own layout below `repo/`, temporary files in `tmp/`. A blob is either complete
//! and durable or absent: temporary file, fsync, rename, fsync of the folder. The time of arrival is the file's
//! modification time, set before the fsync, so that it can't be lost without the blob.

use super::blob::{BlobKind, BlobName, FileInfo, Item};
use super::request_path::Folder;
use crate::volume_files::volume_root::metadata_if_there;
use rustix::fs::{CWD, Mode, OFlags, RenameFlags, Timespec, Timestamps, UTIME_OMIT};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use thermidor_host::disk_space::DiskSpace;
use thermidor_host::durable_file::{read_if_there, remove_if_there, sync_dir};

#[derive(Debug)]
pub(super) struct BlobStore {
    root: PathBuf,
}

/// The number of the next temporary file. It is global, since a folder may be opened again while an upload to it ends.
static NEXT_TEMPORARY: AtomicU64 = AtomicU64::new(0);

impl BlobStore {
    /// Opens or creates a friend's folder and deletes the uploads that a crash interrupted.
    pub fn open(root: PathBuf) -> io::Result<Self> {
        let disk = Self { root };
        make_dir(&disk.root)?;
        for name in ["repo", "tmp", "records"] {
            make_dir(&disk.root.join(name))?;
        }

        for leftover in fs::read_dir(disk.root.join("tmp"))? {
            let leftover = leftover?.path();
            tracing::info!(file = %leftover.display(), "deleting an upload that a crash interrupted");
            if leftover.is_dir() { fs::remove_dir_all(leftover)? } else { fs::remove_file(leftover)? }
        }
        Ok(disk)
    }

    pub fn space(&self) -> io::Result<DiskSpace> {
        DiskSpace::of(&self.root)
    }

    fn repository(&self, folder: &Folder) -> PathBuf {
        let repo = self.root.join("repo");
        if *folder == Folder::ROOT { repo } else { repo.join(folder.as_str()) }
    }

    fn dir(&self, folder: &Folder, kind: BlobKind) -> PathBuf {
        self.repository(folder).join(kind.as_str())
    }

    pub fn path(&self, item: &Item) -> PathBuf {
        match &item.blob {
            None => self.repository(&item.folder).join("config"),
            Some((kind @ BlobKind::Data, name)) => {
                let name = name.to_string();
                self.dir(&item.folder, *kind).join(&name[..2]).join(name)
            }
            Some((kind, name)) => self.dir(&item.folder, *kind).join(name.to_string()),
        }
    }

    /// Creates a repository's folders; an existing repository loses nothing. The folders are durable afterwards, even
    /// those that an earlier attempt has left.
    pub fn create(&self, folder: &Folder) -> io::Result<()> {
        let repository = self.repository(folder);
        make_dir(&repository)?;
        for kind in BlobKind::ALL {
            make_dir(&self.dir(folder, kind))?;
        }

        let data = self.dir(folder, BlobKind::Data);
        for prefix in 0..=u8::MAX {
            match fs::create_dir(data.join(format!("{prefix:02x}"))) {
                Err(e) if e.kind() != io::ErrorKind::AlreadyExists => return Err(e),
                _ => {}
            }
        }

        sync_dir(&data)?;
        sync_dir(&repository)
    }

    /// Removes a repository in a folder of its own. It disappears at once, by a rename into `tmp/`.
    pub fn remove_repository(&self, folder: &Folder) -> io::Result<()> {
        let removed = self.root.join("tmp").join(NEXT_TEMPORARY.fetch_add(1, Ordering::Relaxed).to_string());
        fs::rename(self.repository(folder), &removed)?;
        sync_dir(&self.root.join("repo"))?;
        fs::remove_dir_all(removed)
    }

    pub fn folders(&self) -> io::Result<Vec<Folder>> {
        let mut folders = Vec::new();
        if self.dir(&Folder::ROOT, BlobKind::Data).is_dir() {
            folders.push(Folder::ROOT);
        }

        for entry in fs::read_dir(self.root.join("repo"))? {
            let entry = entry?;
            if let Some(folder) = entry.file_name().to_str().and_then(Folder::new)
                && self.dir(&folder, BlobKind::Data).is_dir()
            {
                folders.push(folder);
            }
        }

        folders.sort();
        Ok(folders)
    }

    pub fn has_repository(&self, folder: &Folder) -> bool {
        self.dir(folder, BlobKind::Data).is_dir()
    }

    /// Opens a file for reading; never follows a symbolic link.
    pub fn open_item(&self, item: &Item) -> io::Result<(File, FileInfo)> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC | OFlags::NONBLOCK;
        let file = File::from(rustix::fs::openat(CWD, self.path(item), flags, Mode::empty())?);
        let metadata = file.metadata()?;
        if !metadata.is_file() {
            return Err(io::Error::other("this is not a regular file"));
        }
        Ok((file, file_info_of(&metadata)))
    }

    pub fn file_info(&self, item: &Item) -> io::Result<Option<FileInfo>> {
        Ok(metadata_if_there(&self.path(item))?.as_ref().map(file_info_of))
    }

    /// Calls `visit` for every blob of a kind and skips other files. Stops at the first error of `visit`.
    pub fn list(
        &self,
        folder: &Folder,
        kind: BlobKind,
        visit: &mut dyn FnMut(BlobName, FileInfo) -> io::Result<()>,
    ) -> io::Result<()> {
        let top = self.dir(folder, kind);
        if kind != BlobKind::Data {
            return list_dir(&top, visit);
        }

        for entry in fs::read_dir(&top)? {
            let entry = entry?;
            let name = entry.file_name();
            let is_prefix = name.to_str().is_some_and(|n| n.len() == 2 && u8::from_str_radix(n, 16).is_ok());
            if is_prefix && entry.file_type()?.is_dir() {
                list_dir(&entry.path(), visit)?;
            }
        }
        Ok(())
    }

    /// Creates a temporary file, which is deleted when it is dropped without being kept.
    pub fn temporary(&self) -> io::Result<TemporaryFile> {
        let number = NEXT_TEMPORARY.fetch_add(1, Ordering::Relaxed);
        let path = self.root.join("tmp").join(number.to_string());
        let file = File::options().write(true).create_new(true).open(&path)?;
        Ok(TemporaryFile { path, file, kept: false })
    }

    /// Moves a temporary file to its final name, durably, with its time of arrival. Returns `false` if a file is there
    /// already. That file is made durable too, since a crash may have come before its fsync.
    pub fn persist(&self, mut temporary: TemporaryFile, item: &Item, arrived: u64) -> io::Result<bool> {
        stamp(&temporary.file, arrived)?;
        temporary.file.sync_all()?;
        let to = self.path(item);
        let dir = to.parent().unwrap_or(&self.root);
        if matches!(item.blob, Some((BlobKind::Data, _))) {
            make_dir(dir)?;
        }

        match rustix::fs::renameat_with(CWD, &temporary.path, CWD, &to, RenameFlags::NOREPLACE) {
            Ok(()) => temporary.kept = true,
            Err(rustix::io::Errno::EXIST) => {
                self.sync_item(item)?;
                return Ok(false);
            }
            Err(e) => return Err(e.into()),
        }
        sync_dir(dir)?;
        Ok(true)
    }

    /// Makes an existing file durable.
    pub fn sync_item(&self, item: &Item) -> io::Result<()> {
        let (file, _) = self.open_item(item)?;
        file.sync_all()?;
        sync_dir(self.path(item).parent().unwrap_or(&self.root))
    }

    /// Removes a file durably. Returns whether it existed.
    pub fn remove(&self, item: &Item) -> io::Result<bool> {
        let path = self.path(item);
        let removed = remove_if_there(&path)?;
        if removed {
            sync_dir(path.parent().unwrap_or(&self.root))?;
        }
        Ok(removed)
    }

    /// Replaces a record of the vault atomically. Its unfinished version is in `tmp/`, since `records/` is listed.
    pub fn write_record(&self, name: &str, content: &[u8]) -> io::Result<()> {
        use std::io::Write;

        let mut temporary = self.temporary()?;
        temporary.file.write_all(content)?;
        temporary.file.sync_all()?;

        let records = self.root.join("records");
        fs::rename(&temporary.path, records.join(name))?;
        temporary.kept = true;
        sync_dir(&records)
    }

    pub fn read_record(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        read_if_there(&self.root.join("records").join(name))
    }

    pub fn remove_record(&self, name: &str) -> io::Result<()> {
        let records = self.root.join("records");
        if remove_if_there(&records.join(name))? { sync_dir(&records) } else { Ok(()) }
    }

    pub fn records(&self, prefix: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(self.root.join("records"))? {
            if let Ok(name) = entry?.file_name().into_string()
                && name.starts_with(prefix)
            {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }
}

/// A file in `tmp/`.
#[derive(Debug)]
pub(super) struct TemporaryFile {
    path: PathBuf,
    pub file: File,
    kept: bool,
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if !self.kept
            && let Err(error) = fs::remove_file(&self.path)
        {
            tracing::warn!(file = %self.path.display(), %error, "can't delete an unfinished upload");
        }
    }
}

fn list_dir(dir: &Path, visit: &mut dyn FnMut(BlobName, FileInfo) -> io::Result<()>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let Some(name) = entry.file_name().to_str().and_then(BlobName::parse) else { continue };
        match entry.metadata() {
            Ok(metadata) if metadata.is_file() => visit(name, file_info_of(&metadata))?,
            Ok(_) => {}
            // The file was removed meanwhile.
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

fn file_info_of(metadata: &fs::Metadata) -> FileInfo {
    use std::os::unix::fs::MetadataExt;
    let ms = metadata.mtime().saturating_mul(1000).saturating_add(metadata.mtime_nsec() / 1_000_000);
    FileInfo { size: metadata.len(), arrived: u64::try_from(ms).unwrap_or(0) }
}

/// Stores a file's time of arrival as its modification time.
fn stamp(file: &File, arrived: u64) -> io::Result<()> {
    let time = |tv_sec, tv_nsec| Timespec { tv_sec, tv_nsec };
    let at = time((arrived / 1000) as i64, ((arrived % 1000) * 1_000_000) as _);
    let times = Timestamps { last_access: time(0, UTIME_OMIT as _), last_modification: at };
    Ok(rustix::fs::futimens(file, &times)?)
}

/// Creates a folder if it does not exist, durably.
pub(super) fn make_dir(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Ok(()) => {}
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
        Err(e) => return Err(e),
    }
    match path.parent() {
        Some(parent) => sync_dir(parent),
        None => Ok(()),
    }
}
