//! The files at a place. All of them have restic's layout, our own too, because rest-server stores nothing else.

use super::error::PlaceError;
use crate::vault::{BlobKind, BlobName};
use bytes::Bytes;
use futures::stream::BoxStream;
use serde::{Deserialize, Serialize};

/// The folder below a place's address that has all repositories.
pub const TOP: &str = "thermidor";

/// The content of a file while it travels.
pub(super) type ChunkStream = BoxStream<'static, Result<Bytes, PlaceError>>;

/// The names of files, with their sizes.
pub(super) type NamesAndSizes = Vec<(BlobName, u64)>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RepositoryFile {
    pub repository: String,
    /// The file's kind and name, or `None` for the repository's config.
    pub blob: Option<(BlobKind, BlobName)>,
}

impl RepositoryFile {
    pub fn blob(repository: &str, kind: BlobKind, name: BlobName) -> Self {
        Self { repository: repository.into(), blob: Some((kind, name)) }
    }

    pub fn config(repository: &str) -> Self {
        Self { repository: repository.into(), blob: None }
    }

    pub fn name(&self) -> String {
        self.blob.map_or("config".into(), |(_, name)| name.to_string())
    }

    pub fn folder(&self) -> String {
        match self.blob {
            None => self.repository.clone(),
            Some((BlobKind::Data, _)) => format!("{}/data/{}", self.repository, &self.name()[..2]),
            Some((kind, _)) => format!("{}/{}", self.repository, kind.as_str()),
        }
    }

    pub fn path(&self) -> String {
        format!("{}/{}", self.folder(), self.name())
    }
}

/// Whether a folder in `data` is one of restic's. A NAS or a desktop adds folders of its own anywhere, which may not
/// even be readable.
pub(super) fn is_pack_folder(name: &str) -> bool {
    name.len() == 2 && is_hexadecimal(name)
}

/// Whether a file in the folder of unfinished uploads is ours. Our uploads are named by random numbers.
pub(super) fn is_upload(name: &str) -> bool {
    is_hexadecimal(name)
}

fn is_hexadecimal(name: &str) -> bool {
    name.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

/// The folder in which a repository's uploads are until they are complete.
pub(super) fn unfinished_folder(repository: &str) -> String {
    format!("{repository}/tmp")
}
