//! The hashes by which a resync compares an extent chunk by chunk. They are inner nodes of the extent's BLAKE3 tree, so
//! the hash of the whole extent follows from them without a second pass over the data.

use super::EXTENT_BYTES;
use blake3::hazmat::{HasherExt, Mode, merge_subtrees_non_root, merge_subtrees_root};
use std::sync::LazyLock;
use thermidor_replication::{CHUNK_BYTES, ChunkHashes};

/// Hashes each chunk of an extent.
pub fn of(extent: &[u8]) -> ChunkHashes {
    let hash = |(number, chunk): (u64, &[u8])| {
        blake3::Hasher::new().set_input_offset(number * CHUNK_BYTES).update(chunk).finalize_non_root()
    };
    (0..).zip(extent.chunks(CHUNK_BYTES as usize)).map(hash).collect()
}

/// The hashes of an extent of zeros.
pub fn of_hole() -> &'static [[u8; 32]] {
    static OF_ZEROS: LazyLock<ChunkHashes> = LazyLock::new(|| of(&vec![0; EXTENT_BYTES as usize]));
    &OF_ZEROS
}

/// Returns the BLAKE3 hash of the whole extent, or `None` if it has only one chunk, whose node does not reveal it.
pub fn extent_hash(chunks: &[[u8; 32]]) -> Option<[u8; 32]> {
    let (left, right) = children(chunks)?;
    Some(merge_subtrees_root(&left, &right, Mode::Hash).into())
}

/// The two nodes below the one that covers these chunks.
fn children(chunks: &[[u8; 32]]) -> Option<([u8; 32], [u8; 32])> {
    if chunks.len() < 2 {
        return None;
    }

    let node = |chunks: &[[u8; 32]]| match children(chunks) {
        Some((left, right)) => merge_subtrees_non_root(&left, &right, Mode::Hash),
        None => chunks[0],
    };
    let (left, right) = chunks.split_at(chunks.len().next_power_of_two() / 2);
    Some((node(left), node(right)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_of_an_extent_follows_from_those_of_its_chunks() {
        let bytes: Vec<u8> = (0..EXTENT_BYTES).map(|n| (n % 251) as u8).collect();
        for length in [CHUNK_BYTES + 1, 3 * CHUNK_BYTES, 11 * CHUNK_BYTES + 4096, EXTENT_BYTES] {
            let extent = &bytes[..length as usize];
            assert_eq!(extent_hash(&of(extent)), Some(*blake3::hash(extent).as_bytes()), "{length} bytes");
        }
        assert_eq!(extent_hash(&of(&bytes[..4096])), None);
    }
}
