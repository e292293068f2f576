//! Downloads the missing pieces of files, pack by pack, and writes them to their places.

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

/// Unwanted bytes between two blobs that cost less than another request.
const GAP_MAX: u64 = 16 << 10;
/// The smallest hole in a file, in bytes.
const PAGE: usize = 4096;
/// Pieces of this many bytes go to the disk while others download, so that the final flush finds little to do.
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

    /// How many of them this attempt has downloaded.
    pub fn fetched(&self) -> u64 {
        self.fetched.load(Ordering::Relaxed)
    }
}

/// A place in a file where a blob belongs.
pub(super) struct Piece {
    pub file: Arc<Path>,
    pub offset: u64,
    /// Whether the file has only zeros there, which need not be written again.
    pub is_blank: bool,
}

/// The pieces that are missing, by blob. Each blob has the number of its first use.
#[derive(Default)]
pub(super) struct MissingPieces {
    by_blob: BTreeMap<Location, (usize, Vec<Piece>)>,
    count: usize,
}

/// What the threads of a download share.
struct Downloads<'a> {
    missing: &'a MissingPieces,
    target: &'a OpenFolder,
    progress: &'a FetchProgress,
    /// The next one is the last.
    runs: Mutex<Vec<Vec<Location>>>,
    damage: &'a Mutex<Damage>,
    failure: Mutex<Option<ResticError>>,
}

impl MissingPieces {
    pub fn add(&mut self, blob: Location, piece: Piece) {
        self.by_blob.entry(blob).or_insert((self.count, Vec::new())).1.push(piece);
        self.count += 1;
    }

    pub fn count(&self) -> usize {
        self.count
    }

    /// Downloads and writes all of them. A damaged one is added to `damage`, and does not stop the others.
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
        shared.failure.into_inner().map_or(Ok(()), Err)
    }

    /// Groups of blobs that one request fetches; those that are needed first come last.
    fn runs(&self) -> Vec<Vec<Location>> {
        let follows = |before: &Location, next: &Location| {
            let gap = u64::from(next.offset).checked_sub(before.end());
            before.pack == next.pack && gap.is_some_and(|gap| gap <= GAP_MAX)
        };
        let blobs: Vec<Location> = self.by_blob.keys().copied().collect();
        let mut runs: Vec<Vec<Location>> = blobs.chunk_by(follows).map(<[_]>::to_vec).collect();
        runs.sort_by_cached_key(|run| std::cmp::Reverse(run.iter().map(|blob| self.by_blob[blob].0).min()));
        runs
    }
}

impl Downloads<'_> {
    fn work(&self, mut session: ReadSession) {
        let next_run = || self.runs.lock().pop();
        while let Some(run) = next_run() {
            if let Err(error) = self.fetch(&mut session, &run) {
                self.failure.lock().get_or_insert(error);
                return self.runs.lock().clear();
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
                Err(ResticError::Damaged(why)) => {
                    let mut damage = self.damage.lock();
                    self.missing.by_blob[blob].1.iter().for_each(|piece| damage.add_file(&piece.file, &why));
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
        for piece in &self.missing.by_blob[blob].1 {
            write_piece(self.target, piece, content).map_err(|e| ResticError::of_file(&piece.file, e))?;
            self.progress.fetched.fetch_add(blob.size(), Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Whole pages of zeros at either end are not written, so that a hole that the piece reaches into stays one.
fn write_piece(target: &OpenFolder, piece: &Piece, content: &[u8]) -> io::Result<()> {
    let is_hole = |page: &&[u8]| piece.is_blank && **page == ZEROS[..PAGE];
    let start = content.chunks(PAGE).take_while(is_hole).count() * PAGE;
    let end = content.len() - content[start..].rchunks(PAGE).take_while(is_hole).count() * PAGE;
    let file = target.file(&piece.file, true)?;
    let offset = piece.offset + start as u64;
    file.write_all_at(&content[start..end], offset)?;
    // For dirty pages this advice starts the write-back, without waiting for it.
    if end - start >= WRITE_BACK_MIN
        && let Err(error) = fadvise(&file, offset, NonZeroU64::new((end - start) as u64), Advice::DontNeed)
    {
        tracing::debug!(%error, "can't start writing a restored piece to the disk");
    }
    Ok(())
}
