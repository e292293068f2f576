//! The head of a repository: a signed list of its content after a backup, kept by the home and by the vault. Comparing
//! the two shows whether the vault serves an older state or has lost a snapshot, which restic alone would not notice.

use super::blob::{BlobKind, BlobName};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The files of a repository. Only complete snapshots are included.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// When the home listed the files, in milliseconds since the Unix epoch.
    pub taken: u64,
    /// Names by kind, without locks.
    pub blobs: BTreeMap<BlobKind, BTreeSet<BlobName>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<SpreadHead>,
}

/// The further content of a spread backup's head: everything that a single friend could otherwise lie about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpreadHead {
    /// The head's number. It is the same at all friends, whereas each vault numbers its statements separately.
    pub number: u64,
    /// The lengths of the packs, in the order of their names. A share's size does not tell it exactly.
    pub pack_lengths: Vec<u64>,
    /// restic's config, which has no hash for a name.
    pub config: Vec<u8>,
    /// restic's key, which only the first head has. So a repository exists entirely or not at all.
    pub first_key: Option<Vec<u8>>,
}

/// How a vault's content differs from what its home knows.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub enum Finding {
    /// The vault has no head although one was sent.
    #[display("the vault has lost its list of the backups")]
    HeadMissing,
    /// The vault's head is older than the last one that was sent: the repository was rolled back.
    #[display("the vault shows an older list of backups than the last one that was sent: it was rolled back")]
    HeadOlder {
        /// Number of the statement that the vault shows.
        shown: u64,
        /// Number of the last statement that was sent.
        known: u64,
    },
    /// Two heads have the same number: somebody else signs with this home's key.
    #[display("the vault shows another list of backups than the one that was sent")]
    HeadOther(u64),
    /// Files that were there are missing.
    #[display("files missing in {}: {}", kind.as_str(), names.len())]
    Missing { kind: BlobKind, names: BTreeSet<BlobName> },
    /// A pack was read or challenged, and its content differs from what was sent.
    #[display("pack {} is not what was sent", _0.short())]
    Changed(BlobName),
    /// A pack was to be read or challenged, and the vault returned something else.
    #[display("the vault does not return pack {} ({_1})", _0.short())]
    Withheld(BlobName, String),
}

impl Head {
    pub fn of(taken: u64, listed: impl IntoIterator<Item = (BlobKind, BlobName)>) -> Self {
        let mut head = Self { taken, ..Self::default() };
        for (kind, name) in listed.into_iter().filter(|(kind, _)| *kind != BlobKind::Locks) {
            head.blobs.entry(kind).or_default().insert(name);
        }
        head
    }

    pub fn names(&self, kind: BlobKind) -> &BTreeSet<BlobName> {
        static NONE: BTreeSet<BlobName> = BTreeSet::new();
        self.blobs.get(&kind).unwrap_or(&NONE)
    }

    pub fn snapshots(&self) -> &BTreeSet<BlobName> {
        self.names(BlobKind::Snapshots)
    }

    /// Returns the files of this head that a newer listing lacks.
    pub fn compare(&self, listed: &Head) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (&kind, known) in &self.blobs {
            let names: BTreeSet<_> = known.difference(listed.names(kind)).copied().collect();
            if !names.is_empty() {
                findings.push(Finding::Missing { kind, names });
            }
        }
        findings
    }

    /// The head without the files that the home itself has announced for deletion.
    pub fn without(mut self, deleted: &[(BlobKind, BlobName)]) -> Self {
        for (kind, name) in deleted {
            if let Some(names) = self.blobs.get_mut(kind) {
                names.remove(name);
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(n: u8) -> BlobName {
        BlobName::of(&[n])
    }

    #[test]
    fn missing_blobs_are_named() {
        let all = [(BlobKind::Snapshots, name(1)), (BlobKind::Snapshots, name(2)), (BlobKind::Data, name(3))];
        let head = Head::of(0, all);
        assert_eq!(head.compare(&Head::of(9, all)), []);

        let more =
            Head::of(9, all.into_iter().chain([(BlobKind::Data, name(4)), (BlobKind::Locks, name(5))]));
        assert_eq!(head.compare(&more), []);

        let less = Head::of(9, [all[0], all[2]]);
        let names = [name(2)].into();
        assert_eq!(head.compare(&less), [Finding::Missing { kind: BlobKind::Snapshots, names }]);
        assert_eq!(head.without(&[(BlobKind::Snapshots, name(2))]).compare(&less), []);
    }
}
