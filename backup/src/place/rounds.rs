//! The files of a tie-breaker's rounds. They are the locks of a repository of their own, which no task looks at.

use super::error::PlaceError;
use super::files::RepositoryFile;
use super::folder::FolderStore;
use super::folder_access::FolderAction;
use super::store::Store;
use crate::vault::request_path::ROUNDS;
use crate::vault::{BlobKind, BlobName};
use bytes::Bytes;
use std::collections::BTreeSet;

impl Store {
    pub(crate) async fn put_round_file(&self, content: &[u8]) -> Result<(), PlaceError> {
        match self.put(ROUNDS, BlobKind::Locks, content.to_vec()).await {
            // Only a rest-server needs the repository first. Some versions respond with 500 without it.
            Err(PlaceError::NotFound | PlaceError::Failed(_)) if matches!(self, Self::Rest(_)) => {
                self.prepare(ROUNDS).await?;
                self.put(ROUNDS, BlobKind::Locks, content.to_vec()).await.map(drop)
            }
            stored => stored.map(drop),
        }
    }

    pub(crate) async fn round_files(&self) -> Result<BTreeSet<BlobName>, PlaceError> {
        Ok(self.list(ROUNDS, BlobKind::Locks).await?.into_iter().map(|(name, _)| name).collect())
    }

    pub(crate) async fn remove_round_file(&self, name: BlobName) -> Result<(), PlaceError> {
        self.remove(&RepositoryFile::blob(ROUNDS, BlobKind::Locks, name)).await
    }
}

impl FolderStore {
    /// Creates a file unless it exists, and returns its content, which is empty until its creator has written it.
    pub(crate) async fn create_round_file_once(
        &self,
        name: BlobName,
        content: &[u8],
    ) -> Result<Vec<u8>, PlaceError> {
        let action = FolderAction::CreateOnce(RepositoryFile::blob(ROUNDS, BlobKind::Locks, name));
        Ok(self.send(action, Bytes::copy_from_slice(content)).await?.content.to_vec())
    }

    /// Returns the number of the device that has the folder.
    pub(crate) async fn device(&self) -> Result<u64, PlaceError> {
        Ok(self.perform(FolderAction::Device).await?.size)
    }
}
