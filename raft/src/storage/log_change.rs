//! What a stored log contains, and the changes to it. Entries, vote and marks are encoded already (`codec`).

use std::collections::BTreeMap;
use std::io;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Change {
    Entry { index: u64, bytes: Vec<u8> },
    Vote(Vec<u8>),
    Committed(Vec<u8>),
    Truncate { from: u64 },
    Purge { up_to: u64, mark: Vec<u8> },
}

impl Change {
    /// Appends the kind, an index, the length of the bytes, and the bytes.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let (kind, index, bytes): (u8, u64, &[u8]) = match self {
            Self::Entry { index, bytes } => (1, *index, bytes.as_slice()),
            Self::Vote(bytes) => (2, 0, bytes.as_slice()),
            Self::Committed(bytes) => (3, 0, bytes.as_slice()),
            Self::Truncate { from } => (4, *from, [].as_slice()),
            Self::Purge { up_to, mark } => (5, *up_to, mark.as_slice()),
        };

        out.push(kind);
        out.extend_from_slice(&index.to_le_bytes());
        out.extend_from_slice(&(bytes.len() as u64).to_le_bytes());
        out.extend_from_slice(bytes);
    }

    /// Decodes the first change, and returns it with the bytes that follow it.
    fn decode(encoded: &[u8]) -> Option<(Self, &[u8])> {
        let (kind, rest) = encoded.split_first()?;
        let (index, rest) = rest.split_first_chunk::<8>()?;
        let (length, rest) = rest.split_first_chunk::<8>()?;
        let (bytes, rest) = rest.split_at_checked(usize::try_from(u64::from_le_bytes(*length)).ok()?)?;

        let index = u64::from_le_bytes(*index);
        let bytes = bytes.to_vec();
        let change = match *kind {
            1 => Self::Entry { index, bytes },
            2 => Self::Vote(bytes),
            3 => Self::Committed(bytes),
            4 => Self::Truncate { from: index },
            5 => Self::Purge { up_to: index, mark: bytes },
            _ => return None,
        };
        Some((change, rest))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Contents {
    pub(super) entries: BTreeMap<u64, Vec<u8>>,
    pub(super) vote: Option<Vec<u8>>,
    pub(super) committed: Option<Vec<u8>>,
    pub(super) purged: Option<Vec<u8>>,
}

impl Contents {
    pub(super) fn apply(&mut self, change: Change) {
        match change {
            Change::Entry { index, bytes } => drop(self.entries.insert(index, bytes)),
            Change::Vote(bytes) => self.vote = Some(bytes),
            Change::Committed(bytes) => self.committed = Some(bytes),
            Change::Truncate { from } => drop(self.entries.split_off(&from)),
            Change::Purge { up_to, mark } => {
                self.entries.retain(|index, _| *index > up_to);
                self.purged = Some(mark);
            }
        }
    }

    pub(super) fn apply_encoded(&mut self, mut encoded: &[u8]) -> io::Result<()> {
        let unknown = || io::Error::new(io::ErrorKind::InvalidData, "a record has a change of unknown form");
        while !encoded.is_empty() {
            let (change, rest) = Change::decode(encoded).ok_or_else(unknown)?;
            self.apply(change);
            encoded = rest;
        }
        Ok(())
    }

    /// The changes that turn an empty log into this one. The purge comes first, where it has nothing to remove.
    pub(super) fn into_changes(self) -> Vec<Change> {
        let purge = self.purged.map(|mark| Change::Purge { up_to: 0, mark });
        let marks = [purge, self.vote.map(Change::Vote), self.committed.map(Change::Committed)];
        let entries = self.entries.into_iter().map(|(index, bytes)| Change::Entry { index, bytes });
        marks.into_iter().flatten().chain(entries).collect()
    }
}

#[cfg(test)]
pub(super) mod testing {
    use super::*;

    pub(crate) fn entry(index: u64, length: usize) -> Change {
        Change::Entry { index, bytes: vec![b'a' + (index % 26) as u8; length] }
    }

    /// Batches with every kind of change. Some are longer than a block, and each changes the contents.
    pub(crate) fn history() -> Vec<Vec<Change>> {
        vec![
            vec![Change::Vote(b"1".to_vec())],
            vec![entry(0, 10), entry(1, 5000), entry(2, 300)],
            vec![entry(3, 300), Change::Committed(b"1".to_vec())],
            vec![Change::Vote(b"2".to_vec()), Change::Truncate { from: 2 }],
            vec![entry(2, 9000)],
            vec![Change::Purge { up_to: 0, mark: b"0".to_vec() }, Change::Committed(b"2".to_vec())],
        ]
    }

    pub(crate) fn after(batches: &[Vec<Change>]) -> Contents {
        let mut contents = Contents::default();
        for change in batches.concat() {
            contents.apply(change);
        }
        contents
    }
}
