//! Downloads the missing chunks of files, pack by pack, and writes them to their places.

use super::contents::ZEROS;
use super::damage::Damage;
use crate::restic::ResticError;
use crate::restic::reader::{Location, ReadSession};
use crate::volume_files::open_folder::OpenFolder;
use parking_lot::Mutex;
use rustix::fs::{Advice, fadvise};
use std::collections::BTreeMap;
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The most unwanted bytes between two blobs that still cost less than another request.
const GAP_MAX: u64 = 16 << 10;
/// The smallest hole in a file, in bytes.
const PAGE: usize = 4096;
/// Chunks of at least this many bytes go to the disk while others download, so that the final flush finds little to do.
const WRITE_BACK_MIN: usize = 512 << 10;

/// How far a restore is. Holes do not count.
#[derive(Debug, Default)]
pub struct FetchProgress {
    /// Bytes that an earlier attempt has left, and that were found to be right.
    pub(super) kept: AtomicU64,
    /// Bytes that were downloaded and written.
    fetched: AtomicU64,
}

impl FetchProgress {
    /// Bytes of files that are in place.
    pub fn done(&self) -> u64 {
        self.kept.load(Ordering::Relaxed) + self.fetched()
    }

    /// How many of the bytes that are in place this attempt has downloaded.
    pub fn fetched(&self) -> u64 {
        self.fetched.load(Ordering::Relaxed)
    }
}

/// A place in a file where a blob belongs.
pub(super) struct Chunk {
    pub file: Arc<Path>,
    pub offset: u64,
    /// Whether the file has only zeros there, which need not be written again.
    pub is_blank: bool,
}

/// The chunks that are missing, by blob.
#[derive(Default)]
pub(super) struct MissingChunks {
    by_blob: BTreeMap<Location, BlobUses>,
    count: usize,
}

/// The chunks that one blob fills.
struct BlobUses {
    /// How many chunks were added before the first of these.
    first_use: usize,
    chunks: Vec<Chunk>,
}

/// What the threads of a download share.
struct Downloads<'a> {
    missing: &'a MissingChunks,
    target: &'a OpenFolder,
    progress: &'a FetchProgress,
    /// The runs that no thread has taken yet. Threads take them from the end.
    runs: Mutex<Vec<Vec<Location>>>,
    damage: &'a Mutex<Damage>,
    failure: Mutex<Option<ResticError>>,
}

impl MissingChunks {
    pub fn add(&mut self, blob: Location, chunk: Chunk) {
        let uses = self.by_blob.entry(blob).or_insert(BlobUses { first_use: self.count, chunks: Vec::new() });
        uses.chunks.push(chunk);
        self.count += 1;
    }

    pub fn count(&self) -> usize {
        self.count
    }

    /// Downloads and writes all chunks. A damaged chunk is added to `damage`, and does not stop the others.
    pub fn download(
        self,
        session: &ReadSession,
        target: &OpenFolder,
        progress: &FetchProgress,
        damage: &Mutex<Damage>,
    ) -> Result<(), ResticError> {
        let runs = Mutex::new(self.runs());
        let shared = Downloads { missing: &self, target, progress, runs, damage, failure: Mutex::default() };

        std::thread::scope(|scope| {
            for _ in 0..session.downloads_at_once() {
                let shared = &shared;
                let session = session.another();
                scope.spawn(move || shared.work(session));
            }
        });

        match shared.failure.into_inner() {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Groups of blobs that one request fetches; those that are needed first come last.
    fn runs(&self) -> Vec<Vec<Location>> {
        let follows = |before: &Location, next: &Location| {
            let gap = u64::from(next.offset).checked_sub(before.end());
            before.pack == next.pack && gap.is_some_and(|gap| gap <= GAP_MAX)
        };
        let blobs: Vec<Location> = self.by_blob.keys().copied().collect();
        let mut runs: Vec<Vec<Location>> = blobs.chunk_by(follows).map(<[_]>::to_vec).collect();
        runs.sort_by_cached_key(|run| {
            std::cmp::Reverse(run.iter().map(|blob| self.by_blob[blob].first_use).min())
        });
        runs
    }
}

impl Downloads<'_> {
    fn work(&self, mut session: ReadSession) {
        let next_run = || self.runs.lock().pop();
        while let Some(run) = next_run() {
            if let Err(error) = self.fetch(&mut session, &run) {
                self.failure.lock().get_or_insert(error);
                self.runs.lock().clear();
                return;
            }
        }
    }

    fn fetch(&self, session: &mut ReadSession, mut run: &[Location]) -> Result<(), ResticError> {
        loop {
            let mut written = 0;
            let fetched = session.blobs(run, |position, content| {
                written = position + 1;
                self.write(&run[position], &content)
            });
            let (Err(ResticError::Damaged(_)), Some(blob)) = (&fetched, run.get(written)) else {
                return fetched;
            };

            // Another pack may have the same blob.
            match session.blob(blob.id) {
                Err(ResticError::Damaged(reason)) => {
                    let mut damage = self.damage.lock();
                    for chunk in &self.missing.by_blob[blob].chunks {
                        damage.add_file(&chunk.file, &reason);
                    }
                }
                content => self.write(blob, &content?)?,
            }
            run = &run[written + 1..];
        }
    }

    fn write(&self, blob: &Location, content: &[u8]) -> Result<(), ResticError> {
        if self.failure.lock().is_some() {
            return Err(ResticError::Cancelled);
        }
        for chunk in &self.missing.by_blob[blob].chunks {
            write_chunk(self.target, chunk, content).map_err(|e| ResticError::of_file(&chunk.file, e))?;
            self.progress.fetched.fetch_add(blob.size(), Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Writes a chunk. Whole pages of zeros at either end are left out, so that a hole that the chunk reaches into stays a
/// hole.
fn write_chunk(target: &OpenFolder, chunk: &Chunk, content: &[u8]) -> io::Result<()> {
    let is_hole = |page: &&[u8]| chunk.is_blank && **page == ZEROS[..PAGE];
    let start = content.chunks(PAGE).take_while(is_hole).count() * PAGE;
    let end = content.len() - content[start..].rchunks(PAGE).take_while(is_hole).count() * PAGE;

    let file = target.file(&chunk.file, true)?;
    let offset = chunk.offset + start as u64;
    file.write_all_at(&content[start..end], offset)?;

    // For dirty pages this advice starts the write-back, without waiting for it.
    if end - start >= WRITE_BACK_MIN
        && let Err(error) = fadvise(&file, offset, NonZeroU64::new((end - start) as u64), Advice::DontNeed)
    {
        tracing::debug!(%error, "can't start writing a restored piece to the disk");
    }
    Ok(())
}
