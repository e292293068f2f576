//! Before version 0.17 restic does not store how much a snapshot contains, and counting it later means downloading its
//! folders. So the record keeps what each backup has reported. This module does no I/O.

use crate::restic::SnapshotId;
use crate::vault::Head;
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::backup::BackupSize;

/// The most sizes in a record, which limits the home's state. The usual retention keeps about 105 hourly backups.
const SIZES_MAX: usize = 256;

/// Drops the sizes of snapshots that the head no longer has, and adds the size of a new snapshot.
pub(super) fn record(
    sizes: &mut BTreeMap<String, BackupSize>,
    head: &Head,
    new: &SnapshotId,
    size: BackupSize,
) {
    let present = BTreeSet::from_iter(head.snapshots().iter().map(|name| name.short()));
    sizes.retain(|id, _| present.contains(id));
    if sizes.len() < SIZES_MAX {
        sizes.insert(new.short().to_owned(), size);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vault::{BlobKind, BlobName};

    #[test]
    fn sizes_go_with_their_snapshots_and_their_number_is_limited() {
        let name = |number: usize| BlobName::of(&number.to_le_bytes());
        let mut sizes = BTreeMap::new();
        let mut record_after = |kept: std::ops::Range<usize>| {
            let new = SnapshotId::new(&name(kept.end).to_string()).unwrap();
            let head = Head::of(0, kept.map(|number| (BlobKind::Snapshots, name(number))));
            record(&mut sizes, &head, &new, BackupSize { files: 1, bytes: 1 });
            sizes.len()
        };
        assert_eq!((0..300).map(|count| record_after(0..count)).max(), Some(SIZES_MAX));
        assert_eq!(record_after(250..300), SIZES_MAX - 250 + 1);
    }
}
