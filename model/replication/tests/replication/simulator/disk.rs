//! A disk with a page cache: after a power failure any subset of what was not synced survives.

use crate::Chance;
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::NodeId;
use thermidor_model::scrub::{ChecksumState, ExtentScan, ScrubRecord};
use thermidor_replication::{CHUNK_BYTES, ChunkHashes, Chunks, EXTENT_BYTES, Image, ImageHeader, Op, OpKind};

/// What the simulator writes at once; four make an extent.
pub const BLOCK: u64 = EXTENT_BYTES / 4;

pub fn blocks(op: &Op) -> std::ops::Range<usize> {
    (op.offset / BLOCK) as usize..((op.offset + op.len) / BLOCK) as usize
}

pub type Hashes = Vec<(u64, ChunkHashes)>;

#[derive(Debug, Clone, Hash)]
pub enum Job {
    Store {
        id: u64,
        op: Op,
        tags: Vec<u64>,
    },
    /// A sync writes its header only if no newer one was written meanwhile.
    Sync {
        id: u64,
        header: Option<ImageHeader>,
        seen: Vec<usize>,
    },
    Mark {
        mark: Vec<u64>,
        /// [`Disk::begin`] moves each of these to `mark` and `note`, or to `declined`.
        ahead: Vec<u64>,
        declined: Vec<u64>,
        unmark: Vec<u64>,
        note: Vec<u64>,
        forget: Vec<u64>,
    },
    Save {
        header: ImageHeader,
        note: Vec<u64>,
    },
    Hash {
        session: u64,
        extents: Vec<u64>,
    },
    Compare {
        replica: NodeId,
        session: u64,
        hashes: Hashes,
    },
    Scrub {
        id: u64,
        extent: u64,
    },
    Read {
        extent: u64,
    },
}

/// An image. Each block contains the tag of the write that made it; 0 is empty.
#[derive(Debug, Clone, Hash)]
pub struct Disk {
    pub header: ImageHeader,
    pub marked: BTreeSet<u64>,
    pub noted: BTreeSet<u64>,
    stable: Vec<u64>,
    cached: Vec<Vec<u64>>,
    jobs: BTreeMap<u64, Job>,
    checksums: BTreeMap<u64, [u8; 32]>,
    /// Unlike the real ones, these entries are durable at once.
    pub copies: BTreeMap<u64, bool>,
    /// The last recorded progress of the search for bit rot.
    pub record: ScrubRecord,
    pub bad: bool,
}

impl Disk {
    pub fn new(header: ImageHeader) -> Self {
        let count = (header.size_bytes / BLOCK) as usize;
        Self {
            header,
            marked: BTreeSet::new(),
            noted: BTreeSet::new(),
            stable: vec![0; count],
            cached: vec![vec![]; count],
            jobs: BTreeMap::new(),
            checksums: BTreeMap::new(),
            copies: BTreeMap::new(),
            record: ScrubRecord::default(),
            bad: false,
        }
    }

    /// Returns the image as a process finds it that opens it at `opened_ms`.
    pub fn image(&self, opened_ms: u64) -> Image {
        let header = self.header.clone();
        let marked = self.marked.clone();
        let noted = self.noted.clone();
        Image { header, marked, noted, opened_ms: Some(opened_ms) }
    }

    /// Number of blocks of the device; anything beyond them in the file is invisible.
    fn count(&self) -> usize {
        (self.header.size_bytes / BLOCK) as usize
    }

    pub fn read(&self, block: usize) -> u64 {
        if block >= self.count() {
            return 0;
        }
        self.cached[block].last().copied().unwrap_or(self.stable[block])
    }

    /// All values that a crash could leave in a block.
    pub fn could_be(&self, block: usize) -> impl Iterator<Item = u64> + '_ {
        let inside = block < self.count();
        let cached = if inside { &self.cached[block][..] } else { &[] };
        cached.iter().copied().chain([if inside { self.stable[block] } else { 0 }])
    }

    pub fn extent(&self, extent: u64) -> Vec<u64> {
        let first = (extent * EXTENT_BYTES / BLOCK) as usize;
        (first..(first + 4).min(self.count())).map(|b| self.read(b)).collect()
    }

    /// A hash from which the content can be read back.
    pub fn hash(&self, extent: u64) -> [u8; 32] {
        let mut hash = [0; 32];
        for (at, tag) in self.extent(extent).into_iter().enumerate() {
            hash[at * 8..at * 8 + 8].copy_from_slice(&tag.to_le_bytes());
        }
        hash
    }

    /// The blocks of a copy, which may reach beyond the end of a device that is growing.
    pub fn read_copy(&self, offset: u64, len: u64) -> Vec<u64> {
        blocks(&Op { kind: OpKind::Write, offset, len }).map(|block| self.read(block)).collect()
    }

    pub fn chunk_hashes(&self, extent: u64) -> ChunkHashes {
        let chunks_of = |tag: u64| {
            let mut hash = [0; 32];
            hash[..8].copy_from_slice(&tag.to_le_bytes());
            [hash; (BLOCK / CHUNK_BYTES) as usize]
        };
        self.extent(extent).into_iter().flat_map(chunks_of).collect()
    }

    /// The extents that differ from another disk's, with their differing chunks.
    pub fn compare(&self, theirs: &Hashes) -> BTreeMap<u64, Chunks> {
        let compared = theirs
            .iter()
            .map(|(extent, hashes)| (*extent, Chunks::differing(&self.chunk_hashes(*extent), hashes)));
        compared.filter(|(_, chunks)| *chunks != Chunks::NONE).collect()
    }

    pub fn begin(&mut self, token: u64, mut job: Job) {
        if let Job::Sync { seen, .. } = &mut job {
            *seen = self.cached.iter().map(Vec::len).collect();
        }

        if let Job::Mark { mark, ahead, declined, note, .. } = &mut job {
            for extent in ahead.drain(..) {
                let has_data = self.extent(extent).iter().any(|tag| *tag != 0);
                if has_data || self.checksums.get(&extent).is_some_and(|hash| *hash != self.hash(extent)) {
                    declined.push(extent);
                } else {
                    mark.push(extent);
                    note.push(extent);
                }
            }
        }

        self.jobs.insert(token, job);
    }

    pub fn jobs(&self) -> impl Iterator<Item = u64> + '_ {
        self.jobs.keys().copied()
    }

    /// Whether the image had to yield as a primary because the others knew later writes, and was not resynced since.
    pub fn is_outdated(&self) -> bool {
        self.header.torn && self.header.line == 0
    }

    pub fn is_store(&self, token: u64) -> bool {
        matches!(self.jobs.get(&token), Some(Job::Store { .. }))
    }

    pub fn finish(&mut self, token: u64) -> Option<Job> {
        let job = self.jobs.remove(&token)?;
        match &job {
            Job::Store { op, tags, .. } => {
                for (at, block) in blocks(op).enumerate() {
                    self.cached[block].push(if op.kind == OpKind::Write { tags[at] } else { 0 });
                }
            }
            Job::Sync { header, seen, .. } => {
                for (block, seen) in seen.iter().enumerate().filter(|(_, seen)| **seen > 0) {
                    // The device was longer when this was written.
                    if self.cached.get(block).is_none_or(|cached| cached.len() < *seen) {
                        continue;
                    }
                    self.stable[block] = self.cached[block][seen - 1];
                    self.cached[block].drain(..seen);
                }
                if let Some(header) = header {
                    self.save_position(header);
                }
            }
            Job::Mark { mark, unmark, note, forget, .. } => {
                self.checksums.retain(|extent, _| !mark.contains(extent));
                self.marked.extend(mark);
                self.marked.retain(|extent| !unmark.contains(extent));
                self.noted.extend(note);
                self.noted.retain(|extent| !forget.contains(extent));
            }
            Job::Save { header, note } => {
                for (_, older) in self.jobs.range_mut(..token) {
                    if let Job::Sync { header, .. } = older {
                        *header = None;
                    }
                }
                self.noted.extend(note);
                self.save(header);
            }
            Job::Hash { .. } | Job::Compare { .. } | Job::Scrub { .. } | Job::Read { .. } => {}
        }
        Some(job)
    }

    /// Deletes the map, as after an upgrade from a program that kept none.
    pub fn lose_map(&mut self) {
        self.header.line = 0;
        self.noted.clear();
    }

    /// Whether one of the two maps allows the images to differ in an extent.
    pub fn either_notes(&self, other: &Disk, extent: u64) -> bool {
        [self, other].iter().any(|disk| disk.noted.contains(&extent) || disk.marked.contains(&extent))
    }

    /// Saves a header's position, but not its size.
    fn save_position(&mut self, header: &ImageHeader) {
        self.save(&ImageHeader { size_bytes: self.header.size_bytes, ..header.clone() });
    }

    fn save(&mut self, header: &ImageHeader) {
        if header.torn {
            self.checksums.clear();
        }
        self.resize(header.size_bytes);
        self.header = header.clone();
    }

    /// Sets the device's size durably. The new part is zero, even if the device was longer once.
    pub fn resize(&mut self, size_bytes: u64) {
        if size_bytes > self.header.size_bytes {
            let had = self.count();
            let count = (size_bytes / BLOCK) as usize;
            self.stable.truncate(had);
            self.cached.truncate(had);
            self.stable.resize(count, 0);
            self.cached.resize(count, vec![]);
            self.checksums.retain(|extent, _| extent * EXTENT_BYTES < had as u64 * BLOCK);
        }
        self.header.size_bytes = size_bytes;
    }

    /// Checksums an extent at once, which keeps the order with marks and headers.
    pub fn store_checksum(&mut self, extent: u64, hash: [u8; 32]) {
        self.checksums.insert(extent, hash);
    }

    /// The result of scrubbing the disk.
    pub fn scrub_extent(&self, extent: u64) -> ExtentScan {
        let hash = self.hash(extent);
        let checksum = match self.checksums.get(&extent) {
            None => ChecksumState::Absent,
            Some(sealed) if *sealed == hash => ChecksumState::Whole,
            Some(_) => ChecksumState::Broken,
        };
        ExtentScan { hash: Some(hash), checksum, is_copy: self.copies.get(&extent) == Some(&true) }
    }

    /// How many of the extents after this one need no scrub.
    pub fn holes_after(&self, extent: u64) -> u64 {
        let needs_no_scrub = |extent: &u64| {
            let found = self.scrub_extent(*extent);
            self.extent(*extent) == [0; 4] && found.checksum != ChecksumState::Broken
        };
        (extent + 1..).take_while(needs_no_scrub).count() as u64
    }

    /// Changes a block that is only on the disk, not in the page cache; returns its old value.
    pub fn rot(&mut self, block: usize, tag: u64) -> Option<u64> {
        let on_platter = block < self.count() && self.cached[block].is_empty();
        if !on_platter {
            return None;
        }
        Some(std::mem::replace(&mut self.stable[block], tag))
    }

    /// Simulates the end of the process. With `power`, the page cache is lost too.
    pub fn crash(&mut self, power: bool, dice: &mut impl Chance) {
        // Each job that is under way may have taken effect in part.
        for job in std::mem::take(&mut self.jobs).into_values() {
            match job {
                Job::Store { op, tags, .. } => {
                    for (at, block) in blocks(&op).enumerate() {
                        if dice.permille(500) {
                            self.cached[block].push(if op.kind == OpKind::Write { tags[at] } else { 0 });
                        }
                    }
                }
                Job::Sync { header: Some(header), .. } if dice.permille(500) => {
                    self.save_position(&header);
                }
                Job::Save { header, note } => {
                    let entries = note.len();
                    let survivors: Vec<u64> = note.into_iter().filter(|_| dice.permille(500)).collect();
                    // Map entries are durable before the header.
                    if survivors.len() == entries && dice.permille(500) {
                        self.save(&header);
                    }
                    self.noted.extend(survivors);
                }
                Job::Mark { mark, unmark, note, forget, .. } => {
                    self.checksums.retain(|extent, _| !mark.contains(extent));
                    self.marked.extend(mark.into_iter().filter(|_| dice.permille(500)));
                    self.marked.retain(|extent| !unmark.contains(extent) || dice.permille(500));
                    self.noted.extend(note.into_iter().filter(|_| dice.permille(500)));
                    self.noted.retain(|extent| !forget.contains(extent) || dice.permille(500));
                }
                _ => {}
            }
        }

        if power {
            self.checksums.retain(|_, _| dice.permille(700));
            for (stable, cached) in self.stable.iter_mut().zip(&mut self.cached) {
                cached.push(*stable);
                *stable = dice.pick(cached).unwrap_or_default();
                cached.clear();
            }
        }
    }
}
