//! Remembers which copies are whole and on the disk, so that a resumed export need not read them again.
//!
//! An entry is a hash of the inode numbers, sizes and times of an original and its copy, so it ceases to match when either
//! changes. A file without an entry is compared byte by byte. A lost or torn journal therefore costs only time.

use std::collections::HashSet;
use std::fs::{File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Photos, films and music. They are most of a household's data, and none is part of a database.
const MEDIA_EXTENSIONS: [&str; 26] = [
    "3gp", "arw", "avi", "avif", "cr2", "cr3", "dng", "flac", "gif", "heic", "jpeg", "jpg", "m4a", "m4v",
    "mkv", "mov", "mp3", "mp4", "mts", "nef", "ogg", "opus", "png", "raf", "webm", "webp",
];

/// A snapshot may have a file's new time without its new bytes. After this many seconds the bytes are there too.
const SETTLE_S: i64 = 600;

type Fingerprint = [u8; 16];

/// Decides when a file's unchanged times prove that its bytes are unchanged.
///
/// In general they don't. `fdatasync` leaves the time in memory, so a snapshot or a power cut can show a database's file with
/// new bytes and its old time.
#[derive(Clone, Copy)]
pub(super) struct SourceState {
    /// The volume's epoch, if nothing can write to it.
    pub idle_epoch: Option<u64>,
    /// A moment before the snapshot was taken, in seconds since 1970.
    pub time_s: i64,
}

impl SourceState {
    /// Returns the journal's entry for a file and its copy, or `None` if they must be compared in any case.
    pub fn fingerprint(&self, path: &Path, original: &Metadata, copy: &Metadata) -> Option<Fingerprint> {
        let mut hasher = blake3::Hasher::new();
        let is_settled = original.ctime() < self.time_s - SETTLE_S;
        if !(is_settled && is_media_or_message(path)) {
            hasher.update(&self.idle_epoch?.to_le_bytes());
        }

        for file in [original, copy] {
            hasher.update(&file.ino().to_le_bytes());
            hasher.update(&file.len().to_le_bytes());
            for time in [file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec()] {
                hasher.update(&time.to_le_bytes());
            }
        }
        hasher.finalize().as_bytes().first_chunk().copied()
    }
}

fn is_media_or_message(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default();
    let is_media = MEDIA_EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known));
    let has_maildir_flags = path.file_name().is_some_and(|name| name.to_string_lossy().contains(":2,"));
    is_media || (has_maildir_flags && path.parent().is_some_and(|folder| folder.ends_with("cur")))
}

pub(super) struct CopyJournal {
    file: File,
    /// The entries of earlier runs.
    earlier: HashSet<Fingerprint>,
    /// The entries that wait until their copies are on the disk.
    pending: Vec<Fingerprint>,
}

impl CopyJournal {
    /// Opens or creates the journal, which must be on the same file system as the copies.
    pub fn open(path: &Path) -> io::Result<Self> {
        let mut file = File::options().read(true).append(true).create(true).open(path)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;

        let (entries, torn) = bytes.as_chunks::<{ size_of::<Fingerprint>() }>();
        file.set_len((bytes.len() - torn.len()) as u64)?;
        Ok(Self { file, earlier: entries.iter().copied().collect(), pending: Vec::new() })
    }

    pub fn contains(&self, fingerprint: &Fingerprint) -> bool {
        self.earlier.contains(fingerprint)
    }

    pub fn add(&mut self, fingerprint: Fingerprint) {
        if !self.contains(&fingerprint) {
            self.pending.push(fingerprint);
        }
    }

    /// Flushes the copies, and then writes their entries.
    pub fn commit(&mut self) -> io::Result<()> {
        // Linux reports a failed write only once, so these entries must not be kept for a second flush.
        let entries = std::mem::take(&mut self.pending);
        rustix::fs::syncfs(&self.file)?;
        self.file.write_all(entries.as_flattened())
    }
}
