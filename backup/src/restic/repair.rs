//! The part of a repair that works on restic's files: it saves what is intact, and writes a new index. Nothing is
//! deleted here.

use super::error::ResticError;
use super::output::{self, DAMAGED, Snapshot};
use super::proxy::ResticProxy;
use super::prune::name_of;
use super::reader::{ReadSession, SalvagedTree};
use super::repository::Repository;
use super::{NO_LOCK, Restic};
use crate::vault::{BlobKind, BlobName};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// From this version on `rebuild-index` is called `repair index`.
const REPAIR_COMMAND: (u32, u32) = (0, 16);

/// A snapshot that lacks data, and is to be deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BrokenSnapshot {
    pub name: BlobName,
    pub time: jiff::Timestamp,
    /// The new snapshot with all that is intact of this one; `None` if nothing is intact.
    pub replacement: Option<BlobName>,
}

impl Restic {
    /// Copies the intact blobs of the `damaged` packs into new ones. The index must still list them.
    pub(crate) async fn salvage_packs(
        &self,
        repository: &Repository,
        damaged: BTreeSet<BlobName>,
        intact: BTreeSet<BlobName>,
    ) -> Result<(), ResticError> {
        if damaged.is_empty() {
            return Ok(());
        }
        let work = move |session: &mut ReadSession| {
            damaged.into_iter().try_for_each(|pack| session.salvage_pack(pack, &intact))
        };
        self.with_session(repository, work).await
    }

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

    /// Finds the snapshots that need blobs which the index lacks, and adds a replacement for each.
    pub(crate) async fn salvage_snapshots(
        &self,
        repository: &Repository,
    ) -> Result<Vec<BrokenSnapshot>, ResticError> {
        let listed = self.output(repository, &["snapshots", "--json", NO_LOCK]).await?;
        let records: Vec<Value> = output::json::<Option<_>>(&listed)?.unwrap_or_default();
        let snapshots: Result<Vec<Snapshot>, _> = records.iter().map(Snapshot::deserialize).collect();
        let snapshots = snapshots.map_err(|e| ResticError::Unreadable(e.to_string()))?;

        let roots: Option<Vec<BlobName>> = snapshots.iter().map(|snapshot| snapshot.tree).collect();
        let roots = roots.ok_or_else(|| ResticError::Unreadable("a snapshot has no files".into()))?;

        let work = move |session: &mut ReadSession| {
            let mut broken = Vec::new();
            let trees = session.salvage_trees(&roots)?;
            for ((snapshot, record), tree) in snapshots.iter().zip(records).zip(trees) {
                let replacement = match tree {
                    SalvagedTree::Whole => continue,
                    SalvagedTree::Lost => None,
                    SalvagedTree::Rewritten(tree) => {
                        // An interrupted repair may have stored the replacement already.
                        let is_replacement = |other: &&Snapshot| {
                            other.original.as_ref() == Some(&snapshot.id) && other.tree == Some(tree)
                        };
                        Some(match snapshots.iter().find(is_replacement) {
                            Some(stored) => name_of(stored)?,
                            None => session.store_snapshot(&replacement_of(snapshot, record, tree))?,
                        })
                    }
                };
                broken.push(BrokenSnapshot { name: name_of(snapshot)?, time: snapshot.time, replacement });
            }
            Ok(broken)
        };
        self.with_session(repository, work).await
    }
}

/// The record of a snapshot like this one, but with another root folder. `record` is what restic has listed for it.
fn replacement_of(snapshot: &Snapshot, mut record: Value, tree: BlobName) -> Value {
    if let Some(fields) = record.as_object_mut() {
        fields.remove("id");
        fields.remove("short_id");
    }
    record["original"] = json!(snapshot.id.as_str());
    record["tree"] = json!(tree);

    if !snapshot.is_damaged() {
        let excludes = record["excludes"].as_array().into_iter().flatten().cloned();
        record["excludes"] = excludes.chain([json!(DAMAGED)]).collect();
    }
    record
}
