//! Checks one snapshot instead of all, as `restic check` would, and reads single files of the repository back.

use super::salvage::References;
use super::{ReadSession, changed_error, index};
use crate::restic::ResticError;
use crate::vault::{BlobKind, BlobName, Challenge, Listing};
use serde::Deserialize;
use std::collections::{BTreeMap, HashSet};
use std::os::unix::fs::FileExt;

impl ReadSession {
    /// The listed files that backups may need. That leaves out the packs that no index has, which may be damaged ones
    /// that wait for their deletion. Fails if a pack of the index is missing or too short.
    pub fn files_in_use(&self, mut listing: Listing) -> Result<Listing, ResticError> {
        let ends = self.reader.index.pack_ends();
        for (pack, end) in &ends {
            if listing.sizes.get(&(BlobKind::Data, *pack)).is_none_or(|size| size < end) {
                return Err(ResticError::Damaged(format!("data/{pack} is missing or too short")));
            }
        }

        listing.sizes.retain(|(kind, name), _| *kind != BlobKind::Data || ends.contains_key(name));
        Ok(listing)
    }

    /// The root folder of the snapshot whose name begins with `id`.
    pub fn root_of(&mut self, listing: &Listing, id: &str) -> Result<BlobName, ResticError> {
        #[derive(Deserialize)]
        struct SnapshotFile {
            tree: BlobName,
        }

        let name = listing.names(BlobKind::Snapshots).find(|name| name.to_string().starts_with(id));
        let name = name.ok_or_else(|| ResticError::Damaged(format!("snapshot {id} is missing")))?;
        let size = listing.sizes[&(BlobKind::Snapshots, name)].min(super::INDEX_MAX);

        self.cached("snapshots", name, size, |session, file| {
            let mut stored = vec![0; size as usize];
            file.read_exact_at(&mut stored, 0).ok()?;
            let SnapshotFile { tree } = index::parse_json(session.reader.key.decrypt(&mut stored)?)?;
            Some(tree)
        })
    }

    /// Checks that the index has every blob below `root`. Folders that are the same below the root `proved` are
    /// skipped.
    pub fn check_folders(&mut self, root: BlobName, proved: Option<BlobName>) -> Result<(), ResticError> {
        let mut seen = HashSet::new();
        let mut pending = vec![(root, proved)];
        while let Some((tree, earlier)) = pending.pop() {
            if earlier == Some(tree) || !seen.insert(tree) {
                continue;
            }

            let subfolders = self.check_files(tree)?;
            // The largest folders, such as an inbox, have no subfolders, so their earlier versions are not read.
            let earlier_subfolders = match earlier {
                Some(earlier) if !subfolders.is_empty() => self.check_files(earlier)?,
                _ => BTreeMap::new(),
            };
            for (name, subfolder) in subfolders {
                pending.push((subfolder, earlier_subfolders.get(&name).copied()));
            }
        }
        Ok(())
    }

    /// Checks that the index has the blobs of a folder's files, and returns its subfolders by their names.
    fn check_files(&mut self, tree: BlobName) -> Result<BTreeMap<String, BlobName>, ResticError> {
        #[derive(Deserialize)]
        struct TreeReferences {
            nodes: Option<Vec<References>>,
        }

        let invalid = |e| ResticError::Damaged(format!("folder {} is invalid: {e}", tree.short()));
        let TreeReferences { nodes } = serde_json::from_slice(&self.tree_json(tree)?).map_err(invalid)?;

        let mut subfolders = BTreeMap::new();
        for References { name, content, subtree } in nodes.unwrap_or_default() {
            for blob in content.unwrap_or_default() {
                self.locate(blob)?;
            }
            if let Some(subtree) = subtree {
                subfolders.insert(name, subtree);
            }
        }
        Ok(subfolders)
    }

    /// Downloads a file, and compares it and the blobs in it with their names. Returns a challenge about the file.
    pub fn read_back(&mut self, kind: BlobKind, name: BlobName, size: u64) -> Result<Challenge, ResticError> {
        let path = format!("{}/{name}", kind.as_str());
        let mut content = self.connection.download(&self.route, path.clone(), 0..size).take(size as usize)?;
        let challenge = Challenge::generate(kind, &content, &mut rand::rng());
        if challenge.question.name != name {
            return Err(changed_error(&path));
        }

        // A pack matches its name also if faulty memory has spoiled a blob before restic named the pack.
        if kind == BlobKind::Data {
            for blob in self.reader.index.blobs_of(name) {
                let stored = content.get_mut(blob.offset as usize..blob.end() as usize);
                stored
                    .and_then(|stored| self.reader.decode(&blob, stored))
                    .ok_or_else(|| changed_error(&path))?;
            }
        }
        Ok(challenge)
    }
}
