//! The files of a repository with their sizes, and what a home derives from them for a deletion list: the part that
//! the vault accepts now, and the fingerprint that binds the list to this content. Nothing here does I/O.

use super::blob::{BlobKind, BlobName};
use super::head::Head;
use super::pending_deletions::LIST_MAX;
use std::collections::BTreeMap;

/// The live view of a repository, including its locks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    /// The size of each file, in bytes.
    pub sizes: BTreeMap<(BlobKind, BlobName), u64>,
}

impl Listing {
    pub fn names(&self, kind: BlobKind) -> impl Iterator<Item = BlobName> + '_ {
        self.sizes_of(kind).map(|(name, _)| name)
    }

    pub fn sizes_of(&self, kind: BlobKind) -> impl Iterator<Item = (BlobName, u64)> + '_ {
        self.sizes
            .iter()
            .filter(move |((blob_kind, _), _)| *blob_kind == kind)
            .map(|((_, name), size)| (*name, *size))
    }

    /// The bytes of all files but the locks.
    pub fn stored_bytes(&self) -> u64 {
        let stored = self.sizes.iter().filter(|((kind, _), _)| *kind != BlobKind::Locks);
        stored.fold(0, |sum, (_, size)| sum.saturating_add(*size))
    }

    /// Whether restic may be using the repository.
    pub fn is_locked(&self) -> bool {
        self.names(BlobKind::Locks).next().is_some()
    }

    pub fn head(&self, taken: u64) -> Head {
        Head::of(taken, self.sizes.keys().copied())
    }

    /// A hash of all names. Homes and vaults of different versions compare it, so it must never change.
    pub fn fingerprint(&self) -> String {
        let mut lines: Vec<String> =
            self.sizes.keys().map(|(kind, name)| format!("{}/{name}\n", kind.as_str())).collect();
        lines.sort();
        blake3::hash(lines.concat().as_bytes()).to_hex().to_string()
    }

    /// Returns the part of `blobs` that one list of at most `bytes` can name. The repository stays consistent without
    /// that part: no index goes before the last snapshot in `blobs`, and no pack before the last index.
    pub fn first_part(&self, blobs: &[(BlobKind, BlobName)], mut bytes: u64) -> Vec<(BlobKind, BlobName)> {
        let mut part = Vec::new();
        for kind in [BlobKind::Keys, BlobKind::Snapshots, BlobKind::Index, BlobKind::Data] {
            let mut is_complete = true;
            for blob in blobs.iter().filter(|(blob_kind, _)| *blob_kind == kind) {
                let Some(size) = self.sizes.get(blob) else { continue };
                match bytes.checked_sub(*size) {
                    Some(rest) if part.len() < LIST_MAX => {
                        bytes = rest;
                        part.push(*blob);
                    }
                    _ => is_complete = false,
                }
            }

            if !is_complete {
                break;
            }
        }
        part
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use BlobKind::{Data, Index, Locks, Snapshots};

    fn listing(files: &[(BlobKind, u64)]) -> (Listing, Vec<(BlobKind, BlobName)>) {
        let named = files.iter().enumerate().map(|(n, (kind, _))| (*kind, BlobName::of(&n.to_le_bytes())));
        let blobs: Vec<_> = named.collect();
        let sizes = blobs.iter().copied().zip(files.iter().map(|(_, size)| *size)).collect();
        (Listing { sizes }, blobs)
    }

    #[test]
    fn a_cut_list_never_takes_what_a_remaining_file_refers_to() {
        let (all, blobs) = listing(&[(Data, 100), (Data, 1), (Index, 10), (Index, 2), (Snapshots, 3)]);
        let part =
            |bytes| all.first_part(&blobs, bytes).iter().map(|blob| all.sizes[blob]).collect::<Vec<_>>();
        assert_eq!(part(2), [0_u64; 0], "the small index and pack would fit");
        assert_eq!(part(6), [3, 2]);
        assert_eq!(part(20), [3, 10, 2, 1]);
        assert_eq!(part(116), [3, 10, 2, 100, 1]);
    }

    #[test]
    fn a_list_names_no_more_blobs_than_a_vault_accepts() {
        let (all, blobs) = listing(&vec![(Data, 1); LIST_MAX + 1]);
        assert_eq!(all.first_part(&blobs, u64::MAX).len(), LIST_MAX);
    }

    #[test]
    fn the_fingerprint_is_the_hash_of_the_sorted_paths() {
        let (all, blobs) = listing(&[(Snapshots, 1), (Index, 1), (Locks, 1)]);
        let text = format!("index/{}\nlocks/{}\nsnapshots/{}\n", blobs[1].1, blobs[2].1, blobs[0].1);
        assert_eq!(all.fingerprint(), blake3::hash(text.as_bytes()).to_hex().as_str());
        assert!(all.is_locked());
    }
}
