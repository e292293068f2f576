//! Sends entries to a volume in batches. The app sees a file only when it is whole and durable.

use super::requests::UnexpectedResponse;
use super::volume_end::uploads;
use crate::attributes::{FileAttributes, RawPath};
use crate::entry_version::EntryVersion;
use crate::live_orders::{
    BYTES_MAX, DatabasePlacement, ENTRIES_MAX, LiveOrder, LiveResponse, PlacedBody, Placement, PlacingTerms,
    StagedChunk,
};
use crate::protocol::{CHUNK_MAX, CopyOrder};
use crate::sender::Destination;
use crate::source::{OpenSource, SourceEntry, is_unchanged};
use crate::volume_files::{open_file, read_chunk};
use anyhow::{Context as _, bail};
use std::hash::{BuildHasher, RandomState};
use std::mem::take;
use std::path::{Path, PathBuf};

/// A batch grows by one entry for this many that were sent before. Names are spread over a folder's blocks by their
/// hashes, so each sync rewrites most of a large folder, and growing batches keep that cost linear. Starting large
/// would overfill small volumes.
const SENT_PER_BATCH_ENTRY: usize = 8;

/// The weight of an entry beside its paths, so that a batch has at most 4096 entries and fits into a request.
const ENTRY_BYTES: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UploadOutcome {
    Placed,
    /// The app has something else there than was expected.
    InTheWay,
    /// Its source changed while it was read.
    Changing,
    /// A socket, pipe or device.
    Special,
}

type OutcomeListener<'a> = dyn FnMut(&SourceEntry, UploadOutcome) -> anyhow::Result<()> + 'a;

pub struct Upload<'a> {
    connection: &'a mut dyn Destination,
    source: &'a OpenSource<'a>,
    listener: &'a mut OutcomeListener<'a>,
    id: u64,
    step: u64,
    /// How many files were begun. A file is staged under its number.
    files: u64,
    sent_bytes: u64,
    chunks: Vec<StagedChunk>,
    bytes: Vec<u8>,
    /// The entries that the next flush places. Their bytes are all staged, or in `bytes`.
    complete: Vec<(SourceEntry, Placement)>,
    complete_weight: usize,
    sent_entries: usize,
}

/// Estimates how many bytes a placement takes in a request.
fn weight(placement: &Placement) -> usize {
    let length = |path: &RawPath| path.as_path().as_os_str().len();
    let mut weight = ENTRY_BYTES + length(&placement.path);
    if let PlacedBody::Link(target) = &placement.body {
        weight += length(target);
    }
    if let Some(EntryVersion::Link(target)) = &placement.terms.expected {
        weight += length(target);
    }
    weight
}

impl<'a> Upload<'a> {
    /// Sends the entries that `fill` adds. The listener is notified once for each entry.
    pub fn run(
        connection: &'a mut dyn Destination,
        source: &'a OpenSource<'a>,
        listener: &'a mut OutcomeListener<'a>,
        fill: impl FnOnce(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let id = RandomState::new().hash_one(std::process::id());
        let mut upload = Self {
            connection,
            source,
            listener,
            id,
            step: 0,
            files: 0,
            sent_bytes: 0,
            chunks: Vec::new(),
            bytes: Vec::new(),
            complete: Vec::new(),
            complete_weight: 0,
            sent_entries: 0,
        };

        let sent = fill(&mut upload).and_then(|()| upload.flush());
        if upload.step > 0 {
            let _discarded_later_as_abandoned =
                upload.connection.request(CopyOrder::Live(LiveOrder::Discard { upload: id }), &[]);
        }
        sent
    }

    pub fn add(&mut self, entry: &SourceEntry, to: &Path, terms: PlacingTerms) -> anyhow::Result<()> {
        let body = match entry.about.file_type() {
            kind if kind.is_dir() => Some(PlacedBody::Folder),
            kind if kind.is_file() => self.stage(entry)?,
            kind if kind.is_symlink() => {
                self.source.link_target(entry)?.map(RawPath::of).map(PlacedBody::Link)
            }
            _ => return (self.listener)(entry, UploadOutcome::Special),
        };
        let Some(body) = body else { return (self.listener)(entry, UploadOutcome::Changing) };

        let attributes = FileAttributes::plain(&entry.about);
        let placement = Placement { path: RawPath::of(to), body, attributes, terms };
        self.complete_weight += weight(&placement);
        self.complete.push((entry.clone(), placement));

        let is_full = self.complete.len() >= ENTRIES_MAX.max(self.sent_entries / SENT_PER_BATCH_ENTRY)
            || self.complete_weight as u64 >= BYTES_MAX;
        if is_full { self.flush() } else { Ok(()) }
    }

    /// Adds a file's bytes to the batch. Returns `None` if the file has changed meanwhile.
    fn stage(&mut self, entry: &SourceEntry) -> anyhow::Result<Option<PlacedBody>> {
        let source = self.source;
        let unreadable = || source.unreadable(entry);
        let Some(held) = source.hold(entry)? else { return Ok(None) };
        let file = open_file(&held).with_context(unreadable)?;
        let size = entry.about.len();

        self.files += 1;
        for offset in (0..size.max(1)).step_by(CHUNK_MAX as usize) {
            let bytes = read_chunk(&file, offset, CHUNK_MAX.min(size - offset)).with_context(unreadable)?;
            if !is_unchanged(&file, entry).with_context(unreadable)? {
                return Ok(None);
            }
            if (self.bytes.len() + bytes.len()) as u64 > BYTES_MAX {
                self.flush()?;
            }
            self.chunks.push(StagedChunk { number: self.files, offset, length: bytes.len() as u64 });
            self.bytes.extend_from_slice(&bytes);
        }
        Ok(Some(PlacedBody::Staged(self.files)))
    }

    /// Returns the upload's own folder in the volume, which no part sees.
    pub fn folder(&self) -> PathBuf {
        uploads().join(self.id.to_string())
    }

    /// Returns whether the database was placed.
    pub fn place_database(&mut self, placement: DatabasePlacement) -> anyhow::Result<bool> {
        match (LiveOrder::PlaceDatabase { upload: self.id, step: self.step, placement })
            .send(self.connection, &[])?
        {
            LiveResponse::Placed(placed) => Ok(placed == [true]),
            _ => bail!(UnexpectedResponse),
        }
    }

    pub fn flush(&mut self) -> anyhow::Result<()> {
        if self.chunks.is_empty() && self.complete.is_empty() {
            return Ok(());
        }

        self.step += 1;
        let upload = self.id;
        let step = self.step;
        LiveOrder::Stage { upload, step, chunks: take(&mut self.chunks) }
            .send(self.connection, &self.bytes)?;
        self.sent_bytes += self.bytes.len() as u64;
        self.connection.show_progress(self.sent_bytes);
        self.bytes.clear();

        if self.complete.is_empty() {
            return Ok(());
        }

        self.sent_entries += self.complete.len();
        self.complete_weight = 0;
        let (sources, entries): (Vec<_>, Vec<_>) = take(&mut self.complete).into_iter().unzip();
        let placed = match (LiveOrder::Place { upload, step, entries }).send(self.connection, &[])? {
            LiveResponse::Placed(placed) if placed.len() == sources.len() => placed,
            _ => bail!(UnexpectedResponse),
        };
        sources.iter().zip(placed).try_for_each(|(entry, is_placed)| {
            (self.listener)(entry, if is_placed { UploadOutcome::Placed } else { UploadOutcome::InTheWay })
        })
    }
}
