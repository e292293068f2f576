//! Keeps what is intact of a damaged repository: the good blobs of damaged packs, and the other files of snapshots that
//! lack something.
//!
//! restic neither checks nor prunes a repository in which a snapshot lacks data. So each file or folder that does is
//! replaced by a stand-in, the file `NAME.damaged` with the chunks that are left. The stand-in carries the original
//! entry in a field that restic ignores. Our restores read that field, and so report the damage as they did before.

use super::ReadSession;
use super::index::Location;
use super::tree::{self, ORIGINAL};
use super::writer::{BlobType, PackWriter};
use crate::restic::ResticError;
use crate::vault::{BlobKind, BlobName};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, HashMap};

const DAMAGED_ENDING: &str = ".damaged";

/// What has become of a folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SalvagedTree {
    Whole,
    /// The folder lacks something, and this new tree has the rest.
    Rewritten(BlobName),
    Lost,
}

impl ReadSession {
    /// Copies the intact blobs of a damaged pack into a new one, unless one of the `intact` packs has them too.
    pub fn salvage_pack(&mut self, pack: BlobName, intact: &BTreeSet<BlobName>) -> Result<(), ResticError> {
        let index = self.reader.index.clone();
        let has_good_copy =
            |blob: &Location| index.copies(blob.id).iter().any(|copy| intact.contains(&index.pack_of(copy)));
        let mut blobs = index.blobs_of(pack);
        blobs.retain(|blob| !has_good_copy(blob));

        let blob_type = if index.tree_end(pack).is_some() { BlobType::Tree } else { BlobType::Data };
        let mut writer = PackWriter::new(self, blob_type);
        let mut unread = blobs.as_slice();
        while !unread.is_empty() {
            let count = self.copy_intact_blobs(pack, unread, &mut writer)?;
            unread = &unread[count..];
        }
        writer.flush()
    }

    /// Downloads blobs with one request, until the vault can't deliver one. Returns how many have been dealt with.
    fn copy_intact_blobs(
        &mut self,
        pack: BlobName,
        blobs: &[Location],
        writer: &mut PackWriter,
    ) -> Result<usize, ResticError> {
        let (Some(first), Some(last)) = (blobs.first(), blobs.last()) else { return Ok(0) };
        let mut offset = u64::from(first.offset);
        let mut download = self.connection.download(&self.route, format!("data/{pack}"), offset..last.end());

        for (position, blob) in blobs.iter().enumerate() {
            let gap = u64::from(blob.offset).saturating_sub(offset) as usize;
            let stored = match download.take(gap).and_then(|_| download.take(blob.length as usize)) {
                Ok(stored) => stored,
                Err(ResticError::Damaged(_)) if blobs.len() == 1 => break,
                // A bad sector fails a whole chunk of the download, and may lie in a later blob.
                Err(ResticError::Damaged(_)) => {
                    drop(download);
                    self.copy_intact_blobs(pack, &blobs[position..=position], writer)?;
                    return Ok(position + 1);
                }
                Err(error) => return Err(error),
            };

            offset = blob.end();
            if self.reader.decode(blob, &mut stored.clone()).is_some() {
                writer.add_stored(blob.id, &stored, (blob.uncompressed > 0).then_some(blob.uncompressed))?;
            }
        }
        Ok(blobs.len())
    }

    /// Rewrites each of these root folders that needs blobs which the index lacks.
    pub fn salvage_trees(&mut self, roots: &[BlobName]) -> Result<Vec<SalvagedTree>, ResticError> {
        let writer = PackWriter::new(self, BlobType::Tree);
        let mut rewriter = TreeRewriter { session: self, writer, seen: HashMap::new() };
        let salvaged = roots.iter().map(|root| rewriter.salvage(*root)).collect::<Result<_, _>>()?;
        rewriter.writer.flush()?;
        Ok(salvaged)
    }

    pub fn store_snapshot(&mut self, snapshot: &Value) -> Result<BlobName, ResticError> {
        self.store_json(BlobKind::Snapshots, snapshot)
    }
}

struct TreeRewriter<'a> {
    session: &'a mut ReadSession,
    writer: PackWriter,
    /// The results so far. Snapshots share most of their folders.
    seen: HashMap<BlobName, SalvagedTree>,
}

/// The blobs that an entry of a folder needs.
#[derive(Deserialize)]
pub(super) struct References {
    pub name: String,
    pub content: Option<Vec<BlobName>>,
    pub subtree: Option<BlobName>,
}

impl TreeRewriter<'_> {
    fn salvage(&mut self, id: BlobName) -> Result<SalvagedTree, ResticError> {
        if let Some(salvaged) = self.seen.get(&id) {
            return Ok(*salvaged);
        }
        // A folder that the index has is in a pack that was just verified. If it can't be read now, the repair fails.
        let salvaged = if self.is_indexed(id) { self.rewrite(id)? } else { SalvagedTree::Lost };
        self.seen.insert(id, salvaged);
        Ok(salvaged)
    }

    fn rewrite(&mut self, id: BlobName) -> Result<SalvagedTree, ResticError> {
        #[derive(Deserialize)]
        struct RawTree {
            nodes: Option<Vec<Value>>,
        }

        let invalid = |e| ResticError::Damaged(format!("folder {} is invalid: {e}", id.short()));
        let RawTree { nodes } = serde_json::from_slice(&self.session.tree_json(id)?).map_err(invalid)?;

        // Sort the entries into those that stay and those that need a stand-in.
        let mut by_name = BTreeMap::new();
        let mut stand_ins = Vec::new();
        let mut has_changed = false;
        for mut node in nodes.unwrap_or_default() {
            let References { content, subtree, .. } = References::deserialize(&node).map_err(invalid)?;
            match subtree.map(|subtree| self.salvage(subtree)).transpose()? {
                Some(SalvagedTree::Lost) => {
                    stand_ins.push(stand_in(node, &[]));
                    continue;
                }
                Some(SalvagedTree::Rewritten(new)) => {
                    node["subtree"] = json!(new);
                    has_changed = true;
                }
                Some(SalvagedTree::Whole) | None => {}
            }

            let content = content.unwrap_or_default();
            let intact: Vec<_> = content.iter().filter_map(|blob| self.session.locate(*blob).ok()).collect();
            if intact.len() < content.len() {
                stand_ins.push(stand_in(node, &intact));
            } else {
                by_name.insert(sort_key(&node), node);
            }
        }
        if !has_changed && stand_ins.is_empty() {
            return Ok(SalvagedTree::Whole);
        }

        // restic wants the names unique and in order.
        for mut node in stand_ins {
            while by_name.contains_key(&sort_key(&node)) {
                node["name"] = json!(format!("{}{DAMAGED_ENDING}", name_of(&node)));
            }
            by_name.insert(sort_key(&node), node);
        }

        let text = format!("{}\n", json!({ "nodes": Vec::from_iter(by_name.into_values()) }));
        let new = BlobName::of(text.as_bytes());
        if !self.is_indexed(new) && self.seen.insert(new, SalvagedTree::Whole).is_none() {
            self.writer.add(text.as_bytes())?;
        }
        Ok(SalvagedTree::Rewritten(new))
    }

    fn is_indexed(&self, id: BlobName) -> bool {
        self.session.locate(id).is_ok()
    }
}

/// A file without permissions in the place of a damaged entry, which may be a stand-in itself.
fn stand_in(mut node: Value, chunks: &[Location]) -> Value {
    let original = node.get(ORIGINAL).unwrap_or(&node).clone();
    node["name"] = json!(format!("{}{DAMAGED_ENDING}", name_of(&original)));
    node["type"] = json!("file");
    node["mode"] = json!(0);
    node["links"] = json!(1);
    node["size"] = json!(chunks.iter().map(Location::size).sum::<u64>());
    node["content"] = chunks.iter().map(|chunk| json!(chunk.id)).collect();
    node["subtree"] = Value::Null;
    node[ORIGINAL] = original;
    node
}

fn name_of(node: &Value) -> &str {
    node["name"].as_str().unwrap_or_default()
}

fn sort_key(node: &Value) -> Vec<u8> {
    tree::unescape(name_of(node)).unwrap_or_else(|| name_of(node).into())
}
