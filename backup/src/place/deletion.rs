//! Carries out a deletion list at a place. It does so at once: a delay would protect nothing where the same login can
//! delete everything.

use super::claims::OwnPlace;
use super::error::PlaceError;
use super::files::RepositoryFile;
use crate::vault::{BlobKind, BlobName, DeletionScope, Listing};
use futures::{StreamExt, TryStreamExt, stream};

const CONCURRENT_REMOVALS_MAX: usize = 4;

impl OwnPlace {
    /// Deletes the named blobs. Returns `false` if a backup has used the repository since the list was computed.
    pub(super) async fn delete(
        &self,
        repository: &str,
        named: &[(BlobKind, BlobName)],
        scope: Option<DeletionScope>,
    ) -> Result<bool, PlaceError> {
        // A backup that ends meanwhile shows by its lock or by its snapshot.
        const SIGNS_OF_USE: [BlobKind; 2] = [BlobKind::Locks, BlobKind::Snapshots];

        let before = self.listing(repository, &BlobKind::ALL).await?;
        if scope.as_ref().is_some_and(|scope| scope.listing != before.fingerprint()) {
            return Ok(false);
        }
        if before.names(BlobKind::Keys).all(|key| named.contains(&(BlobKind::Keys, key))) {
            return Err(PlaceError::failed("the last key of a repository is never deleted"));
        }

        for kind in [BlobKind::Keys, BlobKind::Snapshots, BlobKind::Index, BlobKind::Data] {
            let names: Vec<_> = named.iter().filter(|(of, _)| *of == kind).map(|(_, name)| *name).collect();
            // A backup that has read the old index may rely on the index files and packs that are to be deleted.
            if matches!(kind, BlobKind::Index | BlobKind::Data) && !names.is_empty() {
                let now = self.listing(repository, &SIGNS_OF_USE).await?;
                if now.sizes.keys().any(|blob| !before.sizes.contains_key(blob)) {
                    return Ok(false);
                }
            }
            self.remove_all(repository, kind, names).await?;
        }

        if scope.is_some_and(|scope| scope.abandons) && self.remove_if_empty(repository).await? {
            self.replace_head(repository, None).await?;
        }
        Ok(true)
    }

    /// Removes the config and the keys of a repository that has nothing else; returns whether that is so.
    pub(super) async fn remove_if_empty(&self, repository: &str) -> Result<bool, PlaceError> {
        let remaining = self.listing(repository, &BlobKind::ALL).await?;
        let is_empty = remaining.sizes.keys().all(|(kind, _)| *kind == BlobKind::Keys);
        if is_empty && !remaining.sizes.is_empty() {
            self.store.remove(&RepositoryFile::config(repository)).await?;
            self.remove_all(repository, BlobKind::Keys, remaining.names(BlobKind::Keys).collect()).await?;
        }
        Ok(is_empty)
    }

    async fn remove_all(
        &self,
        repository: &str,
        kind: BlobKind,
        names: Vec<BlobName>,
    ) -> Result<(), PlaceError> {
        let remove =
            |name| async move { self.store.remove(&RepositoryFile::blob(repository, kind, name)).await };
        stream::iter(names).map(remove).buffer_unordered(CONCURRENT_REMOVALS_MAX).try_collect().await
    }

    async fn listing(&self, repository: &str, kinds: &[BlobKind]) -> Result<Listing, PlaceError> {
        let mut listing = Listing::default();
        for &kind in kinds {
            let listed = self.store.list(repository, kind).await?;
            listing.sizes.extend(listed.into_iter().map(|(name, size)| ((kind, name), size)));
        }
        Ok(listing)
    }
}
