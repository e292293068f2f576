//! One pass of a copy: makes the staging folder equal to the sources, and sends only what differs. It keeps the names of
//! the folders that it is in, and the files with several names, in memory; everything else goes in batches.

use super::attributes::{FileAttributes, FileTime, RawPath};
use super::protocol::{
    CHUNK_MAX, CopyOrder, CopyResponse, FileChunk, FileStamp, OfferedEntry, OfferedKind, PresentCopy,
    SealedEntry,
};
use super::source::{DataSource, OpenSource, SourceEntry, WalkStep, extents, is_unchanged};
use super::volume_files::{open_file, read_chunk};
use anyhow::{Context as _, bail};
use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::File;
use std::mem::take;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use thermidor_backup::volume_files::HeldEntry;

/// A request is sent once it has about this many bytes.
const BATCH_BYTES: usize = 2 << 20;

/// The weight of an entry beside its path, so that a batch has at most 2048 entries.
const ENTRY_BYTES: usize = 1024;

/// The weight of an entry's attributes. Each batch of them costs a sync, which rewrites most blocks of a large folder.
const SEAL_BYTES: usize = 256;

/// About how many bytes of a folder's names are in one entry. The radiator reads the whole folder for each such entry.
const NAMES_BYTES: usize = if cfg!(test) { 24 } else { 1 << 20 };

/// The most bytes that are written before a sync. The replies of a proxy in front of the app wait for that sync too.
const UNSEALED_MAX: usize = 32 << 20;

/// A file that was changed within this many seconds may change again without a new time: the kernel records a write
/// through a mapping only once until it has written the page back.
pub const RECENT_S: i64 = 60;

/// The connection to the radiator with the volume.
pub trait Destination {
    /// [`CopyResponse::Again`] and a lost connection are a [`CopyInterrupted`].
    fn request(&mut self, order: CopyOrder, bytes: &[u8]) -> anyhow::Result<CopyResponse>;

    /// Reports how many bytes of the present pass are done.
    fn show_progress(&mut self, bytes: u64);

    /// Waits a moment before the next attempt, or gives up.
    fn wait(&mut self, reason: &CopyInterrupted) -> anyhow::Result<()>;
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct CopyInterrupted(pub String);

impl CopyResponse {
    pub fn into_result(self) -> anyhow::Result<Self> {
        match self {
            Self::Again(reason) => Err(CopyInterrupted(reason).into()),
            Self::Refused(reason) => Err(anyhow::Error::msg(reason)),
            Self::Advised { text, hint } => {
                Err(thermidor_api::CommandError::advised(text, ": ", hint).into())
            }
            answer => Ok(answer),
        }
    }
}

/// Returns a file that changed while it was read, if any did. Files that have not changed since `quiet_since` (s) are
/// not read again by a later pass.
pub fn send(
    sources: &[DataSource],
    quiet_since: i64,
    to: &mut dyn Destination,
) -> anyhow::Result<Option<PathBuf>> {
    let mut pass = CopyPass {
        to,
        quiet_since,
        offers: Vec::new(),
        offered: Vec::new(),
        offer_bytes: 0,
        chunks: Vec::new(),
        bytes: Vec::new(),
        chunk_bytes: 0,
        seals: Vec::new(),
        seal_bytes: 0,
        unsealed_bytes: 0,
        first_names: HashMap::new(),
        done_bytes: 0,
        torn: None,
    };

    for source in sources {
        let open = source.open()?;
        open.walk(&mut |step| pass.visit(&open, step))?;
        pass.send_offers(&open)?;
    }
    pass.send_seals()?;
    Ok(pass.torn)
}

struct CopyPass<'a> {
    to: &'a mut dyn Destination,
    quiet_since: i64,
    offers: Vec<OfferedEntry>,
    /// The entries that are written and sealed once those offers are answered.
    offered: Vec<SourceEntry>,
    offer_bytes: usize,
    chunks: Vec<FileChunk>,
    bytes: Vec<u8>,
    chunk_bytes: usize,
    seals: Vec<SealedEntry>,
    seal_bytes: usize,
    unsealed_bytes: usize,
    /// The first name of each file that has several, by device and inode.
    first_names: HashMap<(u64, u64), RawPath>,
    done_bytes: u64,
    torn: Option<PathBuf>,
}

fn weight(path: &Path) -> usize {
    ENTRY_BYTES + path.as_os_str().len()
}

impl CopyPass<'_> {
    fn visit(&mut self, open: &OpenSource<'_>, step: WalkStep<'_>) -> anyhow::Result<()> {
        let entry = match step {
            WalkStep::Enter(entry, names) => return self.offer_folder(open, entry, names),
            WalkStep::Leave(entry) => {
                self.offered.push(entry.clone());
                return Ok(());
            }
            WalkStep::Other(entry) => entry,
        };

        let about = &entry.about;
        let inode = (about.dev(), about.ino());
        let kind = if let Some(first) = self.first_names.get(&inode)
            && about.nlink() > 1
        {
            OfferedKind::HardLink(first.clone())
        } else if about.is_file() {
            if about.nlink() > 1 {
                self.first_names.insert(inode, RawPath::of(&entry.at));
            }
            OfferedKind::File(FileStamp::of_source(about))
        } else if about.is_symlink() {
            open.link_target(entry)?
                .map_or(OfferedKind::Nothing, |target| OfferedKind::Link(RawPath::of(target)))
        } else if about.file_type().is_fifo() {
            OfferedKind::Pipe
        } else {
            OfferedKind::Nothing
        };

        match &kind {
            OfferedKind::HardLink(first) => self.offer_bytes += first.as_path().as_os_str().len(),
            OfferedKind::Nothing => {}
            _ => self.offered.push(entry.clone()),
        }
        self.offer(open, entry, kind)
    }

    fn offer_folder(
        &mut self,
        open: &OpenSource<'_>,
        entry: &SourceEntry,
        names: &[OsString],
    ) -> anyhow::Result<()> {
        let mut after = None;
        let mut rest = names;
        loop {
            let mut count = 0;
            let mut bytes = 0;
            while count < rest.len() && bytes < NAMES_BYTES {
                bytes += rest[count].len() + 8;
                count += 1;
            }

            let (now, later) = rest.split_at(count);
            self.offer_bytes += bytes;
            let names = now.iter().map(RawPath::of).collect();
            let is_last = later.is_empty();
            self.offer(open, entry, OfferedKind::Folder { after, names, is_last })?;
            if is_last {
                return Ok(());
            }
            after = now.last().map(RawPath::of);
            rest = later;
        }
    }

    fn offer(&mut self, open: &OpenSource<'_>, entry: &SourceEntry, kind: OfferedKind) -> anyhow::Result<()> {
        self.offers.push(OfferedEntry { path: RawPath::of(&entry.at), kind });
        self.offer_bytes += weight(&entry.at);
        if self.offer_bytes >= BATCH_BYTES { self.send_offers(open) } else { Ok(()) }
    }

    fn send_offers(&mut self, open: &OpenSource<'_>) -> anyhow::Result<()> {
        self.offer_bytes = 0;
        let CopyResponse::Files(copies) = self.to.request(CopyOrder::Offer(take(&mut self.offers)), &[])?
        else {
            bail!("the radiator has not said which files it lacks");
        };

        let mut copies = copies.into_iter();
        for entry in take(&mut self.offered) {
            let copy = if entry.about.is_file() {
                Some(copies.next().context("the radiator has left out a file")?)
            } else {
                None
            };
            if copy == Some(PresentCopy::Same) {
                self.advance(open.data_bytes(&entry)?);
            } else if !self.fill(open, &entry, copy)? {
                self.torn.get_or_insert_with(|| open.shown(&entry));
            }
        }
        Ok(())
    }

    /// Sends an entry's bytes and attributes. Returns whether it has stayed as it was offered.
    fn fill(
        &mut self,
        open: &OpenSource<'_>,
        entry: &SourceEntry,
        copy: Option<PresentCopy>,
    ) -> anyhow::Result<bool> {
        let Some(held) = open.hold(entry)? else { return Ok(false) };
        let unreadable = || open.unreadable(entry);

        let mut accessed = (entry.about.mtime(), 0);
        if let Some(copy) = copy {
            let file = open_file(&held).with_context(unreadable)?;
            self.send_file(open, entry, &file, copy == PresentCopy::Other)?;
            if !is_unchanged(&file, entry).with_context(unreadable)? {
                return Ok(false);
            }
            let mark = FileStamp::of_source(&entry.about).mark;
            accessed = if mark.0 < self.quiet_since { mark } else { (mark.0 - 1, 0) };
        }
        self.seal(open, entry, &held, accessed)?;
        Ok(true)
    }

    fn send_file(
        &mut self,
        open: &OpenSource<'_>,
        entry: &SourceEntry,
        file: &File,
        compares: bool,
    ) -> anyhow::Result<()> {
        let unreadable = || open.unreadable(entry);
        let size = entry.about.len();
        let mut end = 0;
        let mut read: Vec<(u64, Vec<u8>)> = Vec::new();

        for (from, to) in
            extents(file, &entry.about).with_context(unreadable)?.into_iter().chain([(size, size)])
        {
            if compares && from > end {
                self.write(&entry.at, end, from - end, None)?;
            }
            for offset in (from..to).step_by(CHUNK_MAX as usize) {
                read.push((
                    offset,
                    read_chunk(file, offset, CHUNK_MAX.min(to - offset)).with_context(unreadable)?,
                ));
                if read.len() * CHUNK_MAX as usize >= BATCH_BYTES {
                    self.write_differing(&entry.at, take(&mut read), compares)?;
                }
            }
            end = to;
        }
        self.write_differing(&entry.at, read, compares)
    }

    fn write_differing(
        &mut self,
        path: &Path,
        read: Vec<(u64, Vec<u8>)>,
        compares: bool,
    ) -> anyhow::Result<()> {
        let mut present = Vec::new();
        if compares && !read.is_empty() {
            let chunks = read.iter().map(|(offset, bytes)| (*offset, bytes.len() as u64)).collect();
            let CopyResponse::Hashes(hashes) =
                self.to.request(CopyOrder::Hash { path: RawPath::of(path), chunks }, &[])?
            else {
                bail!("the radiator has not said what it has of {}", path.display());
            };
            present = hashes;
        }

        for (number, (offset, bytes)) in read.into_iter().enumerate() {
            if present.get(number).is_none_or(|hash| blake3::hash(&bytes).to_hex().as_str() != hash.as_str())
            {
                self.write(path, offset, bytes.len() as u64, Some(&bytes))?;
            }
            self.advance(bytes.len() as u64);
        }
        Ok(())
    }

    /// Adds a chunk to the batch. Without `bytes` the chunk is a hole.
    fn write(&mut self, path: &Path, offset: u64, length: u64, bytes: Option<&[u8]>) -> anyhow::Result<()> {
        self.chunks.push(FileChunk { path: RawPath::of(path), offset, length, is_hole: bytes.is_none() });
        let bytes = bytes.unwrap_or_default();
        self.bytes.extend_from_slice(bytes);
        self.chunk_bytes += weight(path) + bytes.len();
        self.unsealed_bytes += bytes.len();

        if self.unsealed_bytes >= UNSEALED_MAX {
            self.send_seals()
        } else if self.chunk_bytes >= BATCH_BYTES {
            self.send_chunks()
        } else {
            Ok(())
        }
    }

    fn send_chunks(&mut self) -> anyhow::Result<()> {
        if !self.chunks.is_empty() {
            self.to.request(CopyOrder::Write(take(&mut self.chunks)), &self.bytes)?;
        }
        self.bytes.clear();
        self.chunk_bytes = 0;
        Ok(())
    }

    fn seal(
        &mut self,
        open: &OpenSource<'_>,
        entry: &SourceEntry,
        held: &HeldEntry,
        accessed: FileTime,
    ) -> anyhow::Result<()> {
        let attributes = FileAttributes::of(held).with_context(|| open.unreadable(entry))?;
        let extended: usize = attributes.extended.iter().map(|(name, value)| name.len() + value.len()).sum();
        self.seal_bytes += SEAL_BYTES + entry.at.as_os_str().len() + extended;
        self.seals.push(SealedEntry { path: RawPath::of(&entry.at), attributes, accessed });
        if self.seal_bytes >= BATCH_BYTES { self.send_seals() } else { Ok(()) }
    }

    fn send_seals(&mut self) -> anyhow::Result<()> {
        self.send_chunks()?;
        self.seal_bytes = 0;
        self.unsealed_bytes = 0;
        self.to.request(CopyOrder::Seal(take(&mut self.seals)), &[]).map(drop)
    }

    fn advance(&mut self, bytes: u64) {
        self.done_bytes += bytes;
        self.to.show_progress(self.done_bytes);
    }
}
