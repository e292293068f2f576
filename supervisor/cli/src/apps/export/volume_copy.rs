//! Makes a folder equal to a volume, whatever an interrupted run has left in it. Owners, modes, times, extended attributes,
//! links and holes are kept. Of a damaged volume everything readable is copied.
//!
//! What an earlier run has copied may be the only good copy by now, so it is only ever extended or moved aside.

use super::journal::{CopyJournal, SourceState};
use super::progress::ExportProgress;
use super::rejected_attributes::RejectedAttributes;
use super::salvage::{self, Saved, Unreadable};
use anyhow::{Context as _, ensure};
use rustix::fs::{Advice, CWD, FileType, Mode, SeekFrom, XattrFlags};
use rustix::io::Errno;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use thermidor_app_data::attributes::FileAttributes;
use thermidor_backup::volume_files::{OpenFolder, remove};
use thermidor_host::durable_file;
use thermidor_volume::repair::damaged_folder::FolderListing;

const CHUNK_BYTES: u64 = 1 << 20;

/// The journal is committed after so many bytes. A kill or a power cut costs the comparison of that much.
const COMMIT_BYTES: u64 = 1 << 30;

/// How many files have their beginnings read before their turn.
const READ_AHEAD_FILES: usize = 32;
const READ_AHEAD_BYTES: Option<NonZeroU64> = NonZeroU64::new(128 << 10);

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// The copy of one volume. Its future may be dropped at any point.
pub(super) struct VolumeCopy<'a> {
    pub source: &'a Path,
    pub state: SourceState,
    /// Fails if the source is gone. A snapshot that was given up looks empty or damaged, which must not cost the copy.
    pub ensure_source: &'a dyn Fn() -> anyhow::Result<()>,
    pub target: &'a Path,
    /// The folder for earlier copies whose originals are gone, different or unreadable now. Each run needs its own.
    pub rescued: &'a Path,
    pub rejected: &'a mut RejectedAttributes,
    pub journal: &'a mut CopyJournal,
    pub progress: &'a mut ExportProgress,
}

impl VolumeCopy<'_> {
    /// Returns what could not be read. Fails if something readable can't be copied, as on a full disk.
    pub async fn run(self) -> anyhow::Result<Vec<Unreadable>> {
        durable_file::make_dir(self.target)?;
        let mut walk = CopyWalk {
            source_root: OpenFolder::open(self.source)?,
            target_root: OpenFolder::open(self.target)?,
            committed_bytes: self.progress.done,
            copy: self,
            folders: Vec::new(),
            first_names: HashMap::new(),
            linked_copies: HashSet::new(),
            lacking_attributes: HashSet::new(),
            unreadable: Vec::new(),
        };

        walk.visit(Path::new("")).await?;
        while let Some(folder) = walk.folders.last_mut() {
            if let Some(name) = folder.names.pop_first() {
                let was_there = folder.earlier_names.contains(&name);
                let path = folder.path.join(name);
                folder.read_ahead(&walk.source_root, 1)?;
                // Otherwise one entry would be taken for an earlier copy of another, and moved aside.
                ensure!(
                    was_there || walk.earlier_copy(&path)?.is_none(),
                    "can't copy {}: the target folder takes it for another name, as disks do that ignore case; \
                     export to a Linux file system, such as ext4",
                    path.display()
                );
                walk.visit(&path).await.with_context(|| format!("can't copy {}", path.display()))?;
            } else if let Some(EnteredFolder { path, original, .. }) = walk.folders.pop() {
                // Each new entry has changed the folder's time.
                let copied = walk.copy_attributes(&path, &original);
                copied.with_context(|| format!("can't copy {} with its owner and mode", path.display()))?;
            }
        }

        walk.unreadable.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(walk.unreadable)
    }
}

struct EnteredFolder {
    path: PathBuf,
    original: Metadata,
    /// The entries that are still to be copied.
    names: BTreeSet<OsString>,
    /// The entries that the target already had when the folder was entered.
    earlier_names: BTreeSet<OsString>,
    /// The entries that the target lacked, and that the kernel was not yet asked to read ahead.
    unread_names: BTreeSet<OsString>,
}

impl EnteredFolder {
    /// Has the kernel begin to read `count` more files. A snapshot serves each read only after several processes
    /// have run, so a copy of small files would mostly wait.
    fn read_ahead(&mut self, source_root: &OpenFolder, count: usize) -> io::Result<()> {
        for name in std::iter::from_fn(|| self.unread_names.pop_first()).take(count) {
            // Not every entry is a file, and the copy reports the errors of those that are.
            if let Ok(file) = source_root.file(self.path.join(name), false) {
                rustix::fs::fadvise(file, 0, READ_AHEAD_BYTES, Advice::WillNeed)?;
            }
        }
        Ok(())
    }
}

/// Damage of the original is only reported, whereas a failure of the copy ends the export.
enum FileFailure {
    Original(io::Error),
    Copy(io::Error),
}

/// The state of a depth-first copy. All paths in it start at the root of the volume.
struct CopyWalk<'a> {
    copy: VolumeCopy<'a>,
    source_root: OpenFolder,
    target_root: OpenFolder,
    /// The folders from the root down to the current one.
    folders: Vec<EnteredFolder>,
    /// Where each original with several names was copied.
    first_names: HashMap<(u64, u64), PathBuf>,
    /// The inodes of earlier copies with several names that this run has already given to an original.
    linked_copies: HashSet<(u64, u64)>,
    /// The inodes of originals whose copies lack an attribute. They stay out of the journal, so the next run warns again.
    lacking_attributes: HashSet<(u64, u64)>,
    committed_bytes: u64,
    unreadable: Vec<Unreadable>,
}

impl CopyWalk<'_> {
    async fn visit(&mut self, path: &Path) -> anyhow::Result<()> {
        let original = match self.source_root.hold(path) {
            Ok(held) => held.metadata,
            Err(error) => return self.leave_out(path, error),
        };

        let first_name = self.first_names.get(&inode(&original)).cloned();
        let blocks = if first_name.is_some() { 0 } else { original.blocks() };
        let done = self.copy.progress.done + blocks * BLOCK_BYTES;
        if original.is_dir() {
            self.enter_folder(path, original)?;
        } else if let Some(first_name) = first_name {
            self.link(&first_name, path)?;
            self.add_to_journal(path, &original)?;
        } else if self.copy_entry(path, &original).await? {
            self.add_to_journal(path, &original)?;
            if original.nlink() > 1 {
                self.first_names.insert(inode(&original), path.into());
            }
        }

        self.copy.progress.done = done;
        if done - self.committed_bytes >= COMMIT_BYTES {
            self.copy.journal.commit()?;
            self.committed_bytes = done;
        }
        self.show_progress().await;
        Ok(())
    }

    /// Draws the progress and yields, which is where Ctrl-C ends the copy.
    async fn show_progress(&mut self) {
        self.copy.progress.show();
        tokio::task::yield_now().await;
    }

    fn enter_folder(&mut self, path: &Path, original: Metadata) -> anyhow::Result<()> {
        // Damage may have made a folder its own ancestor.
        if self.folders.iter().any(|folder| inode(&folder.original) == inode(&original)) {
            return self.leave_out(path, Errno::LOOP.into());
        }

        let target = self.copy.target.join(path);
        if !self.earlier_copy(path)?.is_some_and(|earlier| earlier.is_dir()) {
            self.rescue(path)?;
            durable_file::make_dir(&target)?;
        }

        let FolderListing { names, error } = FolderListing::read(&self.copy.source.join(path));
        let in_target = self.target_root.existing_folder(path)?.names()?;
        let (earlier_names, surplus): (BTreeSet<_>, BTreeSet<_>) =
            in_target.into_iter().partition(|name| names.contains(name));
        if error.is_some() || !surplus.is_empty() {
            (self.copy.ensure_source)()?;
        }
        for name in surplus {
            self.rescue(&path.join(name))?;
        }

        if let Some(error) = error {
            self.unreadable.push(Unreadable { path: path.into(), error, saved: Saved::SomeEntries });
        }
        let unread_names = &names - &earlier_names;
        let mut folder = EnteredFolder { path: path.into(), original, names, earlier_names, unread_names };
        folder.read_ahead(&self.source_root, READ_AHEAD_FILES)?;
        self.folders.push(folder);
        Ok(())
    }

    fn link(&self, first_name: &Path, path: &Path) -> io::Result<()> {
        let first = self.target_root.hold(first_name)?.metadata;
        if self.earlier_copy(path)?.is_some_and(|earlier| inode(&earlier) == inode(&first)) {
            return Ok(());
        }
        self.rescue(path)?;
        fs::hard_link(self.copy.target.join(first_name), self.copy.target.join(path))
    }

    /// Copies anything but a folder. Returns whether it was readable.
    async fn copy_entry(&mut self, path: &Path, original: &Metadata) -> anyhow::Result<bool> {
        let target = self.copy.target.join(path);
        if original.is_file() {
            return self.copy_file(path, original).await;
        }

        let is_same_kind = self.earlier_copy(path)?.is_some_and(|earlier| {
            earlier.file_type() == original.file_type() && earlier.rdev() == original.rdev()
        });

        if original.is_symlink() {
            let destination = match fs::read_link(self.copy.source.join(path)) {
                Ok(destination) => destination,
                Err(error) => {
                    self.leave_out(path, error)?;
                    return Ok(false);
                }
            };
            self.make_room(path, is_same_kind && fs::read_link(&target)? == destination)?;
            std::os::unix::fs::symlink(destination, &target)?;
        } else {
            self.make_room(path, is_same_kind)?;
            let kind = FileType::from_raw_mode(original.mode());
            rustix::fs::mknodat(CWD, &target, kind, Mode::empty(), original.rdev())?;
        }
        self.copy_attributes(path, original)
    }

    /// An earlier link or special file is only removed if an equal one replaces it.
    fn make_room(&self, path: &Path, is_equal: bool) -> io::Result<()> {
        if is_equal { remove(&self.copy.target.join(path)) } else { self.rescue(path) }
    }

    async fn copy_file(&mut self, path: &Path, original: &Metadata) -> anyhow::Result<bool> {
        let target = self.copy.target.join(path);
        if let Some(earlier) = self.earlier_copy(path)? {
            // Two names that were one file may be two by now.
            let is_taken = earlier.nlink() > 1 && !self.linked_copies.insert(inode(&earlier));
            let fingerprint = self.copy.state.fingerprint(path, original, &earlier);
            if is_taken || !earlier.is_file() {
                self.rescue(path)?;
            } else if fingerprint.is_some_and(|it| self.copy.journal.contains(&it)) {
                return Ok(true);
            }
        }

        let file = match self.source_root.file(path, false) {
            Ok(file) => file,
            Err(error) => {
                self.leave_out(path, error)?;
                return Ok(false);
            }
        };
        let offset = match self.keep_if_prefix(path, &file, original.len()).await {
            Ok(offset) => offset,
            Err(FileFailure::Copy(error)) => return Err(error.into()),
            Err(FileFailure::Original(error)) => {
                self.save_readable_chunks(path, &file, original.len(), error)?;
                return Ok(false);
            }
        };

        let is_new = self.earlier_copy(path)?.is_none();
        let copy = File::options().write(true).create_new(is_new).mode(0o600).open(&target)?;
        match self.copy_content(&file, original.len(), &copy, offset).await {
            Ok(()) => self.copy_attributes(path, original),
            Err(FileFailure::Copy(error)) => Err(error.into()),
            Err(FileFailure::Original(error)) => {
                if is_new {
                    remove(&target)?;
                }
                self.save_readable_chunks(path, &file, original.len(), error)?;
                Ok(false)
            }
        }
    }

    /// Moves an earlier copy aside unless the original begins with it. Returns how many bytes are in place.
    async fn keep_if_prefix(&mut self, path: &Path, file: &File, length: u64) -> Result<u64, FileFailure> {
        let Some(earlier) = self.earlier_copy(path).map_err(FileFailure::Copy)? else {
            return Ok(0);
        };
        let done = self.copy.progress.done;
        let copy = File::open(self.copy.target.join(path)).map_err(FileFailure::Copy)?;
        if earlier.len() <= length && self.equal_bytes(file, earlier.len(), &copy).await? == earlier.len() {
            return Ok(earlier.len());
        }

        self.copy.progress.done = done;
        self.rescue(path).map_err(FileFailure::Copy)?;
        Ok(0)
    }

    /// Writes the rest of a copy that ends at `offset`.
    async fn copy_content(
        &mut self,
        file: &File,
        length: u64,
        copy: &File,
        mut offset: u64,
    ) -> Result<(), FileFailure> {
        // Only some file systems can share blocks, and only with their own files.
        if offset == 0 && rustix::fs::ioctl_ficlone(copy, file).is_ok() {
            return Ok(());
        }

        let mut buffer = vec![0; length.min(CHUNK_BYTES) as usize];
        while let Some(start) = next_data(file, offset).map_err(FileFailure::Original)? {
            let hole = rustix::fs::seek(file, SeekFrom::Hole(start));
            let end = hole.map_err(|e| FileFailure::Original(e.into()))?.min(length);
            if start >= end {
                break;
            }
            offset = start;
            while offset < end {
                let chunk = &mut buffer[..(end - offset).min(CHUNK_BYTES) as usize];
                file.read_exact_at(chunk, offset).map_err(FileFailure::Original)?;
                // Some file systems, such as NFS 3, report their holes as data.
                if chunk.iter().any(|byte| *byte != 0) {
                    copy.write_all_at(chunk, offset).map_err(FileFailure::Copy)?;
                }

                let bytes = chunk.len() as u64;
                offset += bytes;
                self.copy.progress.copied += bytes;
                self.copy.progress.done += bytes;
                self.show_progress().await;
            }
        }
        copy.set_len(length).map_err(FileFailure::Copy)
    }

    /// Returns for how many bytes an earlier copy equals its original, in whole chunks.
    async fn equal_bytes(&mut self, file: &File, length: u64, copy: &File) -> Result<u64, FileFailure> {
        if length == 0 {
            return Ok(0);
        }
        // After a failed write the cache may have bytes that the disk lacks.
        rustix::fs::fadvise(copy, 0, None, Advice::DontNeed).map_err(|e| FileFailure::Copy(e.into()))?;

        let mut wanted = vec![0; length.min(CHUNK_BYTES) as usize];
        let mut present = wanted.clone();
        let mut offset = 0;
        loop {
            // A hole that both have needs no reading.
            let in_original = next_data(file, offset).map_err(FileFailure::Original)?;
            let in_copy = next_data(copy, offset).map_err(FileFailure::Copy)?;
            offset = in_original.unwrap_or(length).min(in_copy.unwrap_or(length));
            if offset >= length {
                return Ok(length);
            }

            let bytes = (length - offset).min(CHUNK_BYTES);
            let size = bytes as usize;
            file.read_exact_at(&mut wanted[..size], offset).map_err(FileFailure::Original)?;
            copy.read_exact_at(&mut present[..size], offset).map_err(FileFailure::Copy)?;
            if wanted[..size] != present[..size] {
                return Ok(offset);
            }

            offset += bytes;
            self.copy.progress.compared += bytes;
            self.copy.progress.done += bytes;
            self.show_progress().await;
        }
    }

    /// Copies an entry's owner, mode, times and extended attributes. Returns whether all of them were readable.
    fn copy_attributes(&mut self, path: &Path, original: &Metadata) -> anyhow::Result<bool> {
        let read = self.source_root.hold(path).and_then(|held| FileAttributes::of(&held));
        let is_readable = read.is_ok();
        let mut attributes = match read {
            Ok(attributes) => attributes,
            Err(error) => {
                (self.copy.ensure_source)()?;
                self.unreadable.push(Unreadable { path: path.into(), error, saved: Saved::Content });
                FileAttributes::plain(original)
            }
        };

        // `give_to` would drop an unsupported attribute silently, and fail on any other that is rejected.
        let extended = std::mem::take(&mut attributes.extended);
        let copy = self.target_root.hold(path)?;
        attributes.give_to(&copy, (original.atime(), original.atime_nsec()))?;
        for (name, value) in &extended {
            match rustix::fs::setxattr(copy.path(), &name[..], &value[..], XattrFlags::empty()) {
                Ok(()) => {}
                Err(Errno::IO) => return Err(Errno::IO.into()),
                Err(error) => {
                    self.copy.rejected.add(&name[..], path, error);
                    self.lacking_attributes.insert(inode(original));
                }
            }
        }
        Ok(is_readable)
    }

    fn add_to_journal(&mut self, path: &Path, original: &Metadata) -> io::Result<()> {
        if self.lacking_attributes.contains(&inode(original)) {
            return Ok(());
        }
        let copy = self.target_root.hold(path)?.metadata;
        if let Some(fingerprint) = self.copy.state.fingerprint(path, original, &copy) {
            self.copy.journal.add(fingerprint);
        }
        Ok(())
    }

    fn earlier_copy(&self, path: &Path) -> io::Result<Option<Metadata>> {
        match self.target_root.hold(path) {
            Ok(held) => Ok(Some(held.metadata)),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e),
        }
    }

    fn leave_out(&mut self, path: &Path, error: io::Error) -> anyhow::Result<()> {
        (self.copy.ensure_source)()?;
        ensure!(!self.folders.is_empty(), "can't read its root: {error}");
        self.rescue(path)?;
        self.unreadable.push(Unreadable { path: path.into(), error, saved: Saved::Nothing });
        Ok(())
    }

    fn save_readable_chunks(
        &mut self,
        path: &Path,
        file: &File,
        length: u64,
        error: io::Error,
    ) -> anyhow::Result<()> {
        (self.copy.ensure_source)()?;
        self.rescue(path)?;

        let marked = path.with_added_extension("damaged");
        let is_name_taken = self.copy.source.join(&marked).symlink_metadata().is_ok();
        let saved = if is_name_taken {
            Saved::Nothing
        } else {
            let is_damaged = salvage::save_readable_chunks(file, length, &self.copy.target.join(marked))?;
            // An error that does not come again is no damage, so the next run can copy the file.
            ensure!(is_damaged, error);
            Saved::SomeChunks
        };
        self.unreadable.push(Unreadable { path: path.into(), error, saved });
        Ok(())
    }

    /// Moves an earlier run's copy aside, if there is one. It is from another time, so it can't stay among the data.
    fn rescue(&self, path: &Path) -> io::Result<()> {
        if self.earlier_copy(path)?.is_none() {
            return Ok(());
        }
        move_aside(self.copy.target, self.copy.rescued, path)
    }
}

/// Moves an entry to the same path below another root.
pub(super) fn move_aside(root: &Path, aside: &Path, path: &Path) -> io::Result<()> {
    let place = aside.join(path);
    durable_file::make_dir(place.parent().unwrap_or(aside))?;
    fs::rename(root.join(path), place)
}

fn inode(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

/// Returns the first offset at or after `offset` that is not in a hole.
fn next_data(file: &File, offset: u64) -> io::Result<Option<u64>> {
    match rustix::fs::seek(file, SeekFrom::Data(offset)) {
        Ok(found) => Ok(Some(found)),
        Err(Errno::NXIO) => Ok(None),
        Err(e) => Err(e.into()),
    }
}

#[cfg(test)]
mod tests;
