//! Adds packs, index files and snapshots to a repository, in the format that restic's "References" describe. Only a
//! repair needs that: restic can't copy single blobs, and before 0.16 it can't rewrite a snapshot.

use super::ReadSession;
use crate::restic::ResticError;
use crate::vault::{BlobKind, BlobName};
use serde::Serialize;
use serde_json::json;

/// A pack is sent once it has this many bytes.
const PACK_BYTES: usize = 4 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum BlobType {
    Data,
    Tree,
}

/// A blob as an index file lists it.
#[derive(Serialize)]
struct PackedBlob {
    id: BlobName,
    #[serde(rename = "type")]
    blob_type: BlobType,
    offset: u32,
    length: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    uncompressed_length: Option<u32>,
}

impl PackedBlob {
    /// The blob's entry in the header of its pack.
    fn header_entry(&self) -> Vec<u8> {
        let type_byte = match (self.blob_type, self.uncompressed_length) {
            (BlobType::Data, None) => 0,
            (BlobType::Tree, None) => 1,
            (BlobType::Data, Some(_)) => 2,
            (BlobType::Tree, Some(_)) => 3,
        };

        let mut entry = vec![type_byte];
        entry.extend(self.length.to_le_bytes());
        if let Some(length) = self.uncompressed_length {
            entry.extend(length.to_le_bytes());
        }
        entry.extend(self.id.as_bytes());
        entry
    }
}

/// Collects blobs of one type into packs. They are in the repository once [`Self::flush`] has returned.
pub(super) struct PackWriter {
    session: ReadSession,
    blob_type: BlobType,
    pack: Vec<u8>,
    blobs: Vec<PackedBlob>,
}

impl PackWriter {
    pub fn new(session: &ReadSession, blob_type: BlobType) -> Self {
        Self { session: session.another(), blob_type, pack: Vec::new(), blobs: Vec::new() }
    }

    pub fn add(&mut self, content: &[u8]) -> Result<(), ResticError> {
        let stored = self.session.reader.key.encrypt(content);
        self.add_stored(BlobName::of(content), &stored, None)
    }

    /// Adds a blob that is encrypted already, and perhaps compressed.
    pub fn add_stored(
        &mut self,
        id: BlobName,
        stored: &[u8],
        uncompressed_length: Option<u32>,
    ) -> Result<(), ResticError> {
        let offset = length_of(&self.pack)?;
        let length = length_of(stored)?;
        self.blobs.push(PackedBlob { id, blob_type: self.blob_type, offset, length, uncompressed_length });
        self.pack.extend_from_slice(stored);
        if self.pack.len() >= PACK_BYTES { self.flush() } else { Ok(()) }
    }

    /// Sends the pack that is being filled, and then an index file for it.
    pub fn flush(&mut self) -> Result<(), ResticError> {
        if self.blobs.is_empty() {
            return Ok(());
        }

        let blobs = std::mem::take(&mut self.blobs);
        let mut pack = std::mem::take(&mut self.pack);

        let header: Vec<_> = blobs.iter().flat_map(PackedBlob::header_entry).collect();
        let header = self.session.reader.key.encrypt(&header);
        pack.extend_from_slice(&header);
        pack.extend(length_of(&header)?.to_le_bytes());
        let id = self.session.store(BlobKind::Data, pack)?;

        let index = json!({ "packs": [{ "id": id, "blobs": blobs }] });
        self.session.store_json(BlobKind::Index, &index).map(drop)
    }
}

impl ReadSession {
    /// Stores an index file or a snapshot, and returns its name.
    pub(super) fn store_json(
        &mut self,
        kind: BlobKind,
        content: &serde_json::Value,
    ) -> Result<BlobName, ResticError> {
        let stored = self.reader.key.encrypt(content.to_string().as_bytes());
        self.store(kind, stored)
    }

    fn store(&mut self, kind: BlobKind, content: Vec<u8>) -> Result<BlobName, ResticError> {
        let name = BlobName::of(&content);
        self.connection.upload(&self.route, &format!("{}/{name}", kind.as_str()), content.into())?;
        Ok(name)
    }
}

fn length_of(bytes: &[u8]) -> Result<u32, ResticError> {
    u32::try_from(bytes.len()).map_err(|_| ResticError::Failed("a blob is too large for a pack".into()))
}
