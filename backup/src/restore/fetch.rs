//! Makes a folder equal to a selection of a backup, whatever an earlier attempt has left in it. Nothing about that
//! attempt is recorded or believed: each chunk of each file is compared with its hash, and fetched if it differs.

use super::backed_up_databases::{NamedDatabase, record_left_alone};
use super::chunks::{Chunk, FetchProgress, MissingChunks};
use super::claim::FolderClaim;
use super::contents::{Contents, ZEROS, ZEROS_LENGTH, hard_link_key, is_hole};
use super::damage::{Damage, DamagedFiles};
use super::metadata;
use super::selection::{Child, Selection, Visitor, walk};
use crate::restic::ResticError;
use crate::restic::reader::{Entry, EntryKind, ReadSession};
use crate::vault::BlobName;
use crate::volume_files::open_folder::OpenFolder;
use crate::volume_files::volume_root::remove;
use parking_lot::Mutex;
use rustix::fs::{CWD, Mode};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::ffi::OsStr;
use std::fs::{DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, SyncSender};

impl Contents {
    /// Restores a selection into `target`, with the paths that it has in the snapshots, and deletes anything else
    /// there. A service may be able to change `target`, but not the folders above.
    pub async fn fetch(
        &self,
        selection: &Selection,
        target: &Path,
        progress: &Arc<FetchProgress>,
    ) -> Result<(), ResticError> {
        self.fetch_intact(selection, target, progress, DamagedFiles::Marked).await?.ensure_none()
    }

    /// Like [`Self::fetch`], but damage is returned and is no failure: everything else is restored.
    pub async fn fetch_intact(
        &self,
        selection: &Selection,
        target: &Path,
        progress: &Arc<FetchProgress>,
        damaged: DamagedFiles,
    ) -> Result<Damage, ResticError> {
        let selection = selection.clone();
        let target = target.to_owned();
        let progress = progress.clone();
        let batch = self.batch;

        let work = move |session: &mut ReadSession| {
            let _claim = FolderClaim::wait_for(&target);
            session.ensure_wanted()?;

            let failed = |e| ResticError::of_file(&target, e);
            let target = open_target(&target).map_err(failed)?;
            let damage = Mutex::new(Damage::default());

            // One batch is downloaded while the files of the next one are created.
            let (left_alone, other_names) = std::thread::scope(|scope| {
                let (full_batches, received) = mpsc::sync_channel::<FetchBatch>(0);
                let target = &target;
                let progress = &*progress;
                let damage = &damage;
                let downloading = session.another();
                let downloader = scope.spawn(move || {
                    received.iter().try_for_each(|batch| batch.finish(&downloading, target, progress, damage))
                });

                let mut fetch = Fetch::new(session.another(), target, progress, damage, batch, full_batches);
                let walked = walk(session, &selection, &mut fetch).and_then(|()| fetch.send_batch());
                drop(fetch.full_batches);

                // The walk ends when a download has failed, so that failure is the one to report.
                downloader.join().unwrap_or_else(|panic| resume_unwind(panic))?;
                walked?;
                Ok::<_, ResticError>((fetch.left_alone, fetch.other_names))
            })?;
            record_left_alone(&target, &left_alone).map_err(failed)?;

            // A file that is damaged under its first name is damaged under all.
            let mut damage = damage.into_inner();
            for (first, other) in other_names {
                if damage.files.contains(&first) {
                    damage.files.insert(other);
                }
            }
            for file in &damage.files {
                damaged.apply(&target, file).map_err(|e| ResticError::of_file(file, e))?;
            }
            Ok(damage)
        };
        self.reader.on_own_thread(work).await
    }
}

/// Opens the folder for restored files, which only this user may enter.
fn open_target(path: &Path) -> io::Result<OpenFolder> {
    let (above, name) = split(path);
    let target = make_folder(&OpenFolder::open(above)?, name)?;
    std::os::unix::fs::fchown(target.as_file(), Some(rustix::process::geteuid().as_raw()), None)?;
    target.as_file().set_permissions(Permissions::from_mode(0o700))?;
    Ok(target)
}

/// Opens a folder, which is created in the place of anything else of that name.
fn make_folder(above: &OpenFolder, name: &OsStr) -> io::Result<OpenFolder> {
    if let Some(folder) = above.folder(name)? {
        return Ok(folder);
    }
    remove(&above.entry(name))?;
    DirBuilder::new().mode(0o700).create(above.entry(name))?;
    above.existing_folder(name)
}

/// The folder of a path, and the name in it.
fn split(path: &Path) -> (&Path, &OsStr) {
    (path.parent().unwrap_or(path), path.file_name().unwrap_or_default())
}

/// Entries that exist, and still lack their content or their metadata.
#[derive(Default)]
struct FetchBatch {
    missing: MissingChunks,
    /// Entries that get their metadata once the missing chunks are written; a folder comes after its content.
    unfinished: Vec<(PathBuf, Entry)>,
}

impl FetchBatch {
    fn finish(
        self,
        session: &ReadSession,
        target: &OpenFolder,
        progress: &FetchProgress,
        damage: &Mutex<Damage>,
    ) -> Result<(), ResticError> {
        self.missing.download(session, target, progress, damage)?;
        metadata::apply_all(session, target, &self.unfinished)
    }
}

struct Fetch<'a> {
    session: ReadSession,
    target: &'a OpenFolder,
    progress: &'a FetchProgress,
    damage: &'a Mutex<Damage>,
    batch: FetchBatch,
    /// The number of chunks and entries at which a batch is full.
    batch_max: usize,
    full_batches: SyncSender<FetchBatch>,
    /// The first path of each file that has several.
    linked: HashMap<BlobName, PathBuf>,
    /// The further paths of files that have several, each as a pair of the first path and the further one.
    other_names: Vec<(PathBuf, PathBuf)>,
    /// Inodes with several names that an earlier attempt has left and this one uses.
    reused: HashSet<u64>,
    left_alone: BTreeSet<NamedDatabase>,
}

impl Visitor for Fetch<'_> {
    fn content(&mut self, path: &Path, entries: &[Child]) -> Result<(), ResticError> {
        let wanted: HashSet<&OsStr> = entries.iter().map(|child| child.entry.name.as_os_str()).collect();
        let remove_others = |folder: OpenFolder| {
            let mut others = folder.names()?.into_iter().filter(|name| !wanted.contains(name.as_os_str()));
            others.try_for_each(|name| remove(&folder.entry(name)))
        };
        self.target.existing_folder(path).and_then(remove_others).map_err(|e| ResticError::of_file(path, e))
    }

    fn enter(&mut self, path: &Path) -> Result<(), ResticError> {
        let (above, name) = split(path);
        let made = self.target.existing_folder(above).and_then(|above| make_folder(&above, name));
        made.map(drop).map_err(|e| ResticError::of_file(path, e))
    }

    fn damaged_folder(&mut self, path: &Path, reason: String) {
        self.damage.lock().add_folder(path, &reason);
    }

    fn left_alone(&mut self, database: NamedDatabase) {
        self.left_alone.insert(database);
    }

    fn leave(&mut self, path: &Path, folder: Entry) -> Result<(), ResticError> {
        self.batch.unfinished.push((path.to_owned(), folder));
        self.send_batch_if_full()
    }

    fn visit(&mut self, path: &Path, mut entry: Entry) -> Result<(), ResticError> {
        let failed = |e| ResticError::of_file(path, e);
        if let Some(key) = hard_link_key(&entry) {
            match self.linked.get(&key) {
                Some(first) => {
                    self.other_names.push((first.clone(), path.to_owned()));
                    return self.link(first, path).map_err(failed);
                }
                None => self.linked.insert(key, path.to_owned()),
            };
        }

        match entry.kind {
            EntryKind::File => {
                self.prepare_file(path, &std::mem::take(&mut entry.content), entry.links > 1)?
            }
            _ => self.make_special(path, &entry).map_err(failed)?,
        }
        self.batch.unfinished.push((path.to_owned(), entry));
        self.send_batch_if_full()
    }
}

impl<'a> Fetch<'a> {
    fn new(
        session: ReadSession,
        target: &'a OpenFolder,
        progress: &'a FetchProgress,
        damage: &'a Mutex<Damage>,
        batch_max: usize,
        full_batches: SyncSender<FetchBatch>,
    ) -> Self {
        Self {
            session,
            target,
            progress,
            damage,
            batch: FetchBatch::default(),
            batch_max,
            full_batches,
            linked: HashMap::new(),
            other_names: Vec::new(),
            reused: HashSet::new(),
            left_alone: BTreeSet::new(),
        }
    }

    /// Gives a file its length, and adds the chunks that it lacks to the batch.
    fn prepare_file(
        &mut self,
        path: &Path,
        content: &[BlobName],
        is_linked: bool,
    ) -> Result<(), ResticError> {
        let failed = |e| ResticError::of_file(path, e);
        let blobs = match content.iter().map(|id| self.session.locate(*id)).collect::<Result<Vec<_>, _>>() {
            // Without the length of one chunk the offsets of the others are unknown, so the file stays empty.
            Err(ResticError::Damaged(reason)) => {
                self.damage.lock().add_file(path, &reason);
                Vec::new()
            }
            blobs => blobs?,
        };

        let length = blobs.iter().map(|blob| blob.size()).sum();
        let (file, is_new) = self.open_file(path, is_linked).map_err(failed)?;
        file.set_len(length).map_err(failed)?;

        let shared_path = Arc::<Path>::from(path);
        let mut offset = 0;
        let mut present_bytes = Vec::new();
        for blob in blobs {
            self.session.ensure_wanted()?;

            if !is_new {
                present_bytes.resize(blob.size() as usize, 0);
                file.read_exact_at(&mut present_bytes, offset).map_err(failed)?;
            }
            let is_blank = present_bytes.chunks(ZEROS_LENGTH).all(|part| *part == ZEROS[..part.len()]);

            if is_hole(blob.id) {
                if !is_blank {
                    file.write_all_at(&ZEROS, offset).map_err(failed)?;
                }
            } else if !is_blank && BlobName::of(&present_bytes) == blob.id {
                self.progress.kept.fetch_add(blob.size(), Ordering::Relaxed);
            } else {
                self.batch.missing.add(blob, Chunk { file: shared_path.clone(), offset, is_blank });
                self.send_batch_if_full()?;
            }
            offset += blob.size();
        }
        Ok(())
    }

    /// Opens the file of an earlier attempt, or a new one; returns whether it is new.
    fn open_file(&mut self, path: &Path, is_linked: bool) -> io::Result<(File, bool)> {
        if let Some(file) = self.target.new_file(path)? {
            return Ok((file, true));
        }

        let (above, name) = split(path);
        let above = self.target.existing_folder(above)?;
        // The earlier attempt may have been about another snapshot, in which other files were linked.
        let is_own = |about: &std::fs::Metadata| {
            about.is_file() && (about.nlink() == 1 || (is_linked && self.reused.insert(about.ino())))
        };
        let is_new = above.metadata(name)?.filter(is_own).is_none();

        let file = if is_new {
            remove(&above.entry(name))?;
            File::options().write(true).create_new(true).mode(0o600).open(above.entry(name))?
        } else {
            above.file(name, true)?
        };
        Ok((file, is_new))
    }

    /// Gives a file another name.
    fn link(&self, first: &Path, path: &Path) -> io::Result<()> {
        let (from, first) = split(first);
        let (to, name) = split(path);
        let from = self.target.existing_folder(from)?;
        let to = self.target.existing_folder(to)?;
        remove(&to.entry(name))?;
        std::fs::hard_link(from.entry(first), to.entry(name))
    }

    /// Creates a symbolic link, a pipe or a device.
    fn make_special(&self, path: &Path, entry: &Entry) -> io::Result<()> {
        let (above, name) = split(path);
        let above = self.target.existing_folder(above)?;
        let place = above.entry(name);
        remove(&place)?;
        match entry.kind {
            EntryKind::Symlink => std::os::unix::fs::symlink(entry.target(), place),
            kind => Ok(rustix::fs::mknodat(CWD, place, metadata::file_type(kind), Mode::RUSR, entry.device)?),
        }
    }

    fn send_batch_if_full(&mut self) -> Result<(), ResticError> {
        if self.batch.missing.count() + self.batch.unfinished.len() >= self.batch_max {
            self.send_batch()?;
        }
        Ok(())
    }

    /// Hands the batch to the downloader. Waits until the batch before it is finished.
    fn send_batch(&mut self) -> Result<(), ResticError> {
        self.full_batches.send(std::mem::take(&mut self.batch)).map_err(|_| ResticError::Cancelled)
    }
}
