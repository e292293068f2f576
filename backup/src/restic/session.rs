//! Work with the home's own reader that leaves nothing behind on this radiator.

use super::Restic;
use super::error::ResticError;
use super::reader::ReadSession;
use super::repository::Repository;
use crate::vault::BlobName;
use std::path::PathBuf;
use thermidor_host::durable_file::remove_dir_if_there;

impl Restic {
    /// Works on the repository with its present index. Everything is downloaded.
    pub(super) async fn with_session<T: Send + 'static>(
        &self,
        repository: &Repository,
        work: impl FnOnce(&mut ReadSession) -> Result<T, ResticError> + Send + 'static,
    ) -> Result<T, ResticError> {
        let _in_use = self.cache.read().await;
        let scratch = self.scratch_folder();
        self.open(repository, &scratch.0).await?.on_own_thread(work).await
    }

    /// Works on the repository with these index files, given with their sizes. Fails if one is damaged. With
    /// `uses_cache`, what restic has cached is not downloaded.
    pub(crate) async fn with_proof_session<T: Send + 'static>(
        &self,
        repository: &Repository,
        index_files: Vec<(BlobName, u64)>,
        uses_cache: bool,
        work: impl FnOnce(&mut ReadSession) -> Result<T, ResticError> + Send + 'static,
    ) -> Result<T, ResticError> {
        let _in_use = self.cache.read().await;
        let scratch = self.scratch_folder();

        let mut reader = self.reader(repository, &scratch.0).await?;
        if uses_cache {
            reader = reader.with_restic_cache(&self.settings.cache).await?;
        }
        reader.with_whole_index(index_files).await?.on_own_thread(work).await
    }

    /// Names a folder for a reader's temporary files. If the daemon is killed, the next reduction of the cache deletes
    /// the folder with the rest of `tmp`.
    fn scratch_folder(&self) -> ScratchFolder {
        ScratchFolder(self.settings.cache.join("tmp").join(format!("{:032x}", rand::random::<u128>())))
    }
}

/// A folder that is deleted when this value is dropped.
struct ScratchFolder(PathBuf);

impl Drop for ScratchFolder {
    fn drop(&mut self) {
        if let Err(error) = remove_dir_if_there(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "can't delete a reader's temporary files");
        }
    }
}
