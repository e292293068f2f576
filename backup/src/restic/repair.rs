//! restic's part in a repair: a new index, and the search for snapshots that lack data. Nothing is deleted here.

use super::error::ResticError;
use super::proxy::ResticProxy;
use super::repository::Repository;
use super::{NO_LOCK, Restic};
use crate::vault::{BlobKind, BlobName};
use std::collections::BTreeSet;

/// From this version on `rebuild-index` is called `repair index`.
const REPAIR_COMMAND: (u32, u32) = (0, 16);

impl Restic {
    /// Writes an index of the packs that exist and are not `damaged`. Returns the indexes that it replaces.
    pub async fn rebuild_index(
        &self,
        repository: &Repository,
        damaged: &[(BlobKind, BlobName)],
    ) -> Result<Vec<(BlobKind, BlobName)>, ResticError> {
        let overlay = ResticProxy::hiding(repository, damaged.iter().copied().collect()).await?;
        let command: &[&str] =
            if self.version < REPAIR_COMMAND { &["rebuild-index"] } else { &["repair", "index"] };
        self.output(&overlay.repository, command).await?;
        Ok(overlay.deleted().into_iter().filter(|(kind, _)| *kind == BlobKind::Index).collect())
    }

    /// Those of the `suspects` that lack data, among `all` snapshots. Each version of restic words its findings
    /// differently, so only its verdict is used: a group that fails the check is halved.
    pub async fn broken_snapshots(
        &self,
        repository: &Repository,
        all: &BTreeSet<BlobName>,
        suspects: &[BlobName],
    ) -> Result<BTreeSet<BlobName>, ResticError> {
        // Damage that is in no suspect would make each of them look broken.
        self.check_without(repository, suspects.iter().copied()).await?;
        let mut broken = BTreeSet::new();
        let mut groups = vec![suspects];
        while let Some(group) = groups.pop().filter(|group| !group.is_empty()) {
            let others = all.iter().copied().filter(|name| !group.contains(name));
            match (self.check_without(repository, others).await, group) {
                (Ok(()), _) => {}
                (Err(ResticError::Damaged(_)), [one]) => drop(broken.insert(*one)),
                (Err(ResticError::Damaged(_)), _) => groups.extend(group.chunks(group.len().div_ceil(2))),
                (Err(e), _) => return Err(e),
            }
        }
        Ok(broken)
    }

    /// Checks the structure of the repository as if it lacked some snapshots.
    async fn check_without(
        &self,
        repository: &Repository,
        hidden: impl Iterator<Item = BlobName>,
    ) -> Result<(), ResticError> {
        let overlay = ResticProxy::hiding_snapshots(repository, hidden).await?;
        self.output(&overlay.repository, &["check", "--with-cache", NO_LOCK]).await.map(drop)
    }
}
