//! The files of a repository and their names.

use super::request_path::Folder;
use std::fmt;

/// The kinds of files in a repository, beside its config.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BlobKind {
    Data,
    Keys,
    /// Locks are the only files that can be deleted with the credentials alone.
    Locks,
    Snapshots,
    Index,
}

impl BlobKind {
    pub const ALL: [BlobKind; 5] =
        [BlobKind::Data, BlobKind::Keys, BlobKind::Locks, BlobKind::Snapshots, BlobKind::Index];

    pub fn of(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == name)
    }

    /// The kind's name in the protocol, which is also the name of its folder.
    pub fn as_str(self) -> &'static str {
        match self {
            BlobKind::Data => "data",
            BlobKind::Keys => "keys",
            BlobKind::Locks => "locks",
            BlobKind::Snapshots => "snapshots",
            BlobKind::Index => "index",
        }
    }
}

/// A blob's name: the SHA-256 of its content, 64 lower hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct BlobName([u8; 32]);

impl BlobName {
    pub fn parse(text: &str) -> Option<Self> {
        // Upper case is refused, so that a blob has only one name.
        if text.bytes().any(|digit| digit.is_ascii_uppercase()) {
            return None;
        }
        hex::FromHex::from_hex(text).ok().map(Self)
    }

    pub fn of(content: &[u8]) -> Self {
        Self::from_digest(ring::digest::digest(&ring::digest::SHA256, content))
    }

    pub(crate) fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// The first eight digits, as restic shows them.
    pub fn short(self) -> String {
        self.to_string()[..8].to_owned()
    }

    pub(crate) fn from_digest(digest: ring::digest::Digest) -> Self {
        let mut name = [0; 32];
        name.copy_from_slice(digest.as_ref());
        Self(name)
    }
}

impl fmt::Display for BlobName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for BlobName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<BlobName> for String {
    fn from(name: BlobName) -> String {
        name.to_string()
    }
}

impl TryFrom<String> for BlobName {
    type Error = &'static str;
    fn try_from(text: String) -> Result<Self, &'static str> {
        Self::parse(&text).ok_or("a blob's name is 64 lower hexadecimal digits")
    }
}

/// A blob or the config of a repository.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Item {
    pub folder: Folder,
    /// `None` stands for the config.
    pub blob: Option<(BlobKind, BlobName)>,
}

impl Item {
    /// Returns `None` for the config.
    pub fn kind(&self) -> Option<BlobKind> {
        self.blob.map(|(kind, _)| kind)
    }

    pub fn is_lock(&self) -> bool {
        matches!(self.blob, Some((BlobKind::Locks, _)))
    }
}

/// What the file system knows of a stored file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileInfo {
    pub size: u64,
    /// When the file arrived, in milliseconds since the Unix epoch.
    pub arrived: u64,
}
