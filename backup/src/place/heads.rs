//! The signed heads of the repositories at a place. Each is stored as a lock of `REPOSITORY.heads`, since an
//! append-only server lets nothing else be replaced.

use super::claims::{OwnPlace, vault_head, verify_with_kit};
use super::error::PlaceError;
use super::files::RepositoryFile;
use crate::vault::{BlobKind, SignedStatement};

fn heads_repository(repository: &str) -> String {
    format!("{repository}.heads")
}

impl OwnPlace {
    /// Returns the newest head, with its number if this kit has signed it.
    pub(super) async fn head(
        &self,
        repository: &str,
    ) -> Result<Option<(Option<u64>, SignedStatement)>, PlaceError> {
        let all = match &self.vault_records {
            Some(records) => Vec::from_iter(vault_head(records, repository)?),
            None => {
                let stored = self.store.statements(&heads_repository(repository), BlobKind::Locks).await?;
                stored.into_iter().filter_map(|(_, signed)| signed).collect()
            }
        };

        let numbered = all
            .into_iter()
            .map(|signed| (verify_with_kit(&signed, &self.kit).map(|head| head.number), signed));
        Ok(numbered.max_by_key(|(number, _)| *number))
    }

    /// Stores the next head, if there is one, and then deletes those before it.
    pub(super) async fn replace_head(
        &self,
        repository: &str,
        next: Option<Vec<u8>>,
    ) -> Result<(), PlaceError> {
        let heads = heads_repository(repository);
        let earlier = self.store.list(&heads, BlobKind::Locks).await?;
        let has_next = next.is_some();
        if let Some(content) = next {
            self.store.prepare(&heads).await?;
            self.store.put(&heads, BlobKind::Locks, content).await?;
        }

        for (name, _) in earlier {
            match self.store.remove(&RepositoryFile::blob(&heads, BlobKind::Locks, name)).await {
                // Only the head with the highest number counts.
                Err(error) if has_next => tracing::warn!(repository, "can't delete an earlier head: {error}"),
                removed => removed?,
            }
        }
        Ok(())
    }
}
