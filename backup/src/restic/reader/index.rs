//! A repository's index: in which pack each blob is, and where in it.

use super::master_key::OVERHEAD;
use crate::vault::BlobName;
use ruzstd::decoding::{FrameDecoder, StreamingDecoder};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::cell::RefCell;
use std::collections::HashMap;
use std::io::Read;

/// First byte of an index file or a snapshot that is compressed.
const COMPRESSED: u8 = 2;

/// Where a blob is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Location {
    /// Number of the pack in this index.
    pub pack: u32,
    pub offset: u32,
    /// The blob's length in the pack, in bytes.
    pub length: u32,
    /// The blob's length after decompression, in bytes; 0 if it is not compressed.
    pub uncompressed: u32,
    /// The SHA-256 of the blob's content.
    pub id: BlobName,
}

impl Location {
    /// The length of the blob's content, in bytes.
    pub fn size(&self) -> u64 {
        u64::from(if self.uncompressed > 0 {
            self.uncompressed
        } else {
            self.length.saturating_sub(OVERHEAD)
        })
    }

    /// The offset after the blob's last byte.
    pub fn end(&self) -> u64 {
        u64::from(self.offset) + u64::from(self.length)
    }
}

#[derive(Default)]
pub(super) struct Index {
    packs: Vec<BlobName>,
    /// Sorted by id once all files were added.
    blobs: Vec<Location>,
    /// For each pack with tree blobs, which describe folders: the offset after the last of these blobs.
    tree_ends: HashMap<BlobName, u64>,
}

#[derive(Deserialize)]
struct IndexFile {
    packs: Option<Vec<IndexedPack>>,
}

#[derive(Deserialize)]
struct IndexedPack {
    id: BlobName,
    blobs: Vec<IndexedBlob>,
}

#[derive(Deserialize)]
struct IndexedBlob {
    id: BlobName,
    #[serde(rename = "type")]
    kind: String,
    offset: u32,
    length: u32,
    #[serde(default)]
    uncompressed_length: u32,
}

impl Index {
    /// Adds a decrypted index file. Returns `None` if it is invalid.
    pub fn add(&mut self, plain: &[u8]) -> Option<()> {
        let file: IndexFile = parse_json(plain)?;
        for IndexedPack { id: name, blobs } in file.packs.unwrap_or_default() {
            let pack = u32::try_from(self.packs.len()).ok()?;
            self.packs.push(name);

            for IndexedBlob { id, kind, offset, length, uncompressed_length } in blobs {
                let location = Location { pack, offset, length, uncompressed: uncompressed_length, id };
                if kind == "tree" {
                    let end = self.tree_ends.entry(name).or_default();
                    *end = location.end().max(*end);
                }
                self.blobs.push(location);
            }
        }
        Some(())
    }

    /// Makes the added files searchable.
    pub fn sort(&mut self) {
        self.blobs.sort_unstable_by_key(|blob| (blob.id, blob.pack));
        self.blobs.shrink_to_fit();
    }

    /// All copies of a blob.
    pub fn copies(&self, id: BlobName) -> &[Location] {
        let rest = &self.blobs[self.blobs.partition_point(|blob| blob.id < id)..];
        &rest[..rest.iter().take_while(|blob| blob.id == id).count()]
    }

    /// The blobs of a pack, in the order of their offsets.
    pub fn blobs_of(&self, pack: BlobName) -> Vec<Location> {
        let mut blobs: Vec<_> =
            self.blobs.iter().copied().filter(|blob| self.pack_of(blob) == pack).collect();
        blobs.sort_unstable_by_key(|blob| blob.offset);
        // Several index files may list the same pack.
        blobs.dedup_by_key(|blob| blob.offset);
        blobs
    }

    /// For each pack: the offset after its last blob.
    pub fn pack_ends(&self) -> HashMap<BlobName, u64> {
        let mut ends = HashMap::new();
        for blob in &self.blobs {
            let end = ends.entry(self.pack_of(blob)).or_default();
            *end = blob.end().max(*end);
        }
        ends
    }

    pub fn pack_of(&self, location: &Location) -> BlobName {
        self.packs[location.pack as usize]
    }

    /// How many bytes at the start of a pack contain its tree blobs; `None` if it has none.
    pub fn tree_end(&self, pack: BlobName) -> Option<u64> {
        self.tree_ends.get(&pack).copied()
    }
}

/// Parses a decrypted file of the repository other than a pack.
pub(super) fn parse_json<T: DeserializeOwned>(plain: &[u8]) -> Option<T> {
    match plain.split_first()? {
        (&COMPRESSED, packed) => serde_json::from_slice(&decompress(packed, 0)?).ok(),
        _ => serde_json::from_slice(plain).ok(),
    }
}

/// Decompresses a Zstandard frame that was authenticated.
pub(super) fn decompress(packed: &[u8], expected_bytes: usize) -> Option<Vec<u8>> {
    thread_local! {
        /// A new decoder would allocate its tables and its window for each blob. Readers' threads end with their work.
        static DECODER: RefCell<FrameDecoder> = RefCell::default();
    }
    DECODER.with_borrow_mut(|decoder| {
        let mut plain = Vec::with_capacity(expected_bytes);
        StreamingDecoder::new_with_decoder(packed, decoder).ok()?.read_to_end(&mut plain).ok()?;
        Some(plain)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    #[test]
    fn a_broken_frame_leaves_nothing_in_the_next_one() {
        let line = b"dear Marie\n";
        let long = line.repeat(100_000);
        let short = line.repeat(10);
        let pack = |plain: &[u8]| compress_to_vec(plain, CompressionLevel::Fastest);
        let packed = pack(&long);

        assert_eq!(decompress(&packed[..packed.len() - 8], 0), None);
        assert_eq!(decompress(&pack(&short), 0), Some(short));
        assert_eq!(decompress(&packed, 0), Some(long));
    }
}
