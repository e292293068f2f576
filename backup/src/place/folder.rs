//! A place that is a folder, on this radiator or on another one.

use super::error::PlaceError;
use super::files::{ChunkStream, RepositoryFile, TOP};
use super::folder_access::{CHUNK_BYTES, FolderAction, FolderRequest, FolderResponse};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thermidor_model::NodeId;

/// Brings a request to the radiator that has the folder.
pub type FolderCarrier =
    Arc<dyn Fn(FolderRequest) -> BoxFuture<'static, Result<FolderResponse, PlaceError>> + Send + Sync>;

#[derive(Clone)]
pub struct FolderStore {
    carrier: FolderCarrier,
    /// The radiator that has the folder, or `None` for this machine.
    pub radiator: Option<NodeId>,
    /// The file of the place's claim. Once it is known, nothing is done on a disk that lacks it.
    pub(super) claim: Option<RepositoryFile>,
}

impl FolderStore {
    pub fn through(radiator: Option<NodeId>, carrier: FolderCarrier) -> Self {
        Self { carrier, radiator, claim: None }
    }

    pub(crate) fn here(address: &str) -> Self {
        Self::of_repositories(Path::new(address).join(TOP))
    }

    pub(super) fn of_repositories(top: PathBuf) -> Self {
        Self::through(None, Arc::new(move |request| request.carry_out_in(top.clone()).boxed()))
    }

    pub(super) async fn perform(&self, action: FolderAction) -> Result<FolderResponse, PlaceError> {
        self.send(action, Bytes::new()).await
    }

    pub(super) async fn send(
        &self,
        action: FolderAction,
        content: Bytes,
    ) -> Result<FolderResponse, PlaceError> {
        (self.carrier)(FolderRequest { claim: self.claim.clone(), action, content }).await
    }

    pub(super) fn read(&self, file: &RepositoryFile, range: Range<u64>) -> ChunkStream {
        let store = self.clone();
        let file = file.clone();
        let end = range.end;

        let read_chunk = move |offset| {
            let store = store.clone();
            let action = FolderAction::Read { file: file.clone(), offset, length: end - offset };
            async move { Ok(store.perform(action).await?.content) }
        };
        stream::iter(range.step_by(CHUNK_BYTES as usize)).then(read_chunk).boxed()
    }

    pub(super) async fn write(
        &self,
        file: &RepositoryFile,
        mut chunks: ChunkStream,
    ) -> Result<(), PlaceError> {
        let upload = rand::random();
        let mut offset = 0;
        let mut is_last = false;
        while !is_last {
            let mut content = Vec::new();
            while (content.len() as u64) < CHUNK_BYTES && !is_last {
                match chunks.try_next().await? {
                    Some(chunk) => content.extend_from_slice(&chunk),
                    None => is_last = true,
                }
            }

            let action = FolderAction::Write { file: file.clone(), upload, offset, is_last };
            offset += content.len() as u64;
            self.send(action, content.into()).await?;
        }
        Ok(())
    }
}
