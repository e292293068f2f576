//! The header of a replica's image: its identity, and how far it is known to be durable. Two slots are written in turn,
//! so a torn write damages only the newer slot.

use serde::{Deserialize, Serialize};
use thermidor_replication::{Checkpoint, ImageHeader, ImageHistory};

/// The first bytes of a slot.
const MAGIC: [u8; 8] = *b"THERMVOL";
/// The version of the header on disk.
pub const HEADER_VERSION: u32 = 3;
/// The size of a slot, in bytes. No disk tears less than a sector, and each slot has its own page.
pub const SLOT_BYTES: usize = 4096;
/// The offset of the device's first byte in the file.
pub const DATA_OFFSET: u64 = 1 << 20;

/// The longest error message that is stored.
const ERROR_MAX_BYTES: usize = 500;
/// How the stored error began when earlier versions marked an image as failed because its disk was full.
const LEGACY_FULL_DISK_ERROR: &str = "the disk is full";
/// The magic number and the body's length, at the start of a slot.
const PREFIX_BYTES: usize = 8 + 4;
/// The BLAKE3 hash at the end of a slot.
const HASH_BYTES: usize = 32;

/// The header. What the protocol knows of the image's past (`ImageHeader::past`) follows it in the slot; version 2 had
/// none. A resync's checkpoint comes last, if there is one: earlier programs ignore it, and drop it with their first
/// write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The version of this structure.
    pub version: u32,
    /// Incremented with each write; the valid slot with the higher count is used.
    pub count: u64,
    /// The replication protocol's part.
    pub image: ImageHeader,
    /// Whether a file system was created in the image.
    pub formatted: bool,
    /// The error message, if `image.failed` is set.
    #[serde(rename = "words")]
    pub error: String,
}

/// Why a header is unusable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadHeader {
    #[error("it has no volume header")]
    NoHeader,
    #[error("both copies of its header are damaged")]
    Damaged,
    #[error("its header has version {0}, which this program is too old to read")]
    TooNew(u32),
}

impl Header {
    /// Encodes the header as a slot. A long error message is cut.
    pub fn encode(&self) -> std::io::Result<[u8; SLOT_BYTES]> {
        let mut truncated = self.clone();
        let mut end = truncated.error.len().min(ERROR_MAX_BYTES);
        while !truncated.error.is_char_boundary(end) {
            end -= 1;
        }
        truncated.error.truncate(end);

        let mut body =
            postcard::to_vec(&(&truncated, &truncated.image.past)).map_err(std::io::Error::other)?;
        if let Some(checkpoint) = &truncated.image.checkpoint {
            body.extend(postcard::to_vec(checkpoint).map_err(std::io::Error::other)?);
        }

        let mut slot = [0; SLOT_BYTES];
        slot[..8].copy_from_slice(&MAGIC);
        slot[8..PREFIX_BYTES].copy_from_slice(&(body.len() as u32).to_le_bytes());
        slot[PREFIX_BYTES..PREFIX_BYTES + body.len()].copy_from_slice(&body);
        let hash = blake3::hash(&slot[..SLOT_BYTES - HASH_BYTES]);
        slot[SLOT_BYTES - HASH_BYTES..].copy_from_slice(hash.as_bytes());
        Ok(slot)
    }

    /// Earlier versions marked an image as failed for good when its disk was full, although it was intact.
    fn without_full_disk_failure(mut self) -> Self {
        if self.image.failed && self.error.starts_with(LEGACY_FULL_DISK_ERROR) {
            self.image.failed = false;
            self.error.clear();
        }
        self
    }

    /// Converts the header to the current version, with this history.
    fn with_past(self, past: ImageHistory) -> Self {
        Self { version: HEADER_VERSION, image: ImageHeader { past, ..self.image }, ..self }
    }

    fn from_body(body: &[u8]) -> Result<Self, BadHeader> {
        let ((header, past), rest) = postcard::take_from_bytes(body).map_err(|_| BadHeader::Damaged)?;
        let mut header = Self::with_past(header, past);
        if !rest.is_empty() {
            let checkpoint: Checkpoint = postcard::from_bytes(rest).map_err(|_| BadHeader::Damaged)?;
            header.image.checkpoint = Some(checkpoint);
        }
        Ok(header)
    }

    fn decode(slot: &[u8; SLOT_BYTES]) -> Result<Self, BadHeader> {
        if slot[..8] != MAGIC {
            return Err(BadHeader::NoHeader);
        }
        if blake3::hash(&slot[..SLOT_BYTES - HASH_BYTES]).as_bytes() != &slot[SLOT_BYTES - HASH_BYTES..] {
            return Err(BadHeader::Damaged);
        }

        let length = u32::from_le_bytes([slot[8], slot[9], slot[10], slot[11]]) as usize;
        let body = slot[PREFIX_BYTES..SLOT_BYTES - HASH_BYTES].get(..length).ok_or(BadHeader::Damaged)?;
        // The version comes first, to distinguish a newer header from a damaged one.
        let (version, _) = postcard::take_from_bytes::<u32>(body).map_err(|_| BadHeader::Damaged)?;
        if version > HEADER_VERSION {
            return Err(BadHeader::TooNew(version));
        }

        let header = match version {
            2 => {
                let header = postcard::from_bytes(body).map_err(|_| BadHeader::Damaged)?;
                Self::with_past(header, ImageHistory::UNKNOWN)
            }
            _ => Self::from_body(body)?,
        };
        Ok(header.without_full_disk_failure())
    }

    /// The newer valid header of two slots.
    pub fn choose(slots: [&[u8; SLOT_BYTES]; 2]) -> Result<Self, BadHeader> {
        let read = slots.map(Self::decode);
        for slot in &read {
            if let Err(BadHeader::TooNew(version)) = slot {
                return Err(BadHeader::TooNew(*version));
            }
        }

        match read {
            [Ok(a), Ok(b)] => Ok(if a.count > b.count { a } else { b }),
            [Ok(one), Err(_)] | [Err(_), Ok(one)] => Ok(one),
            [Err(BadHeader::NoHeader), Err(BadHeader::NoHeader)] => Err(BadHeader::NoHeader),
            _ => Err(BadHeader::Damaged),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::{ReplicaId, VolumeName};
    use thermidor_replication::CheckpointStep;
    use thermidor_replication::Position;

    fn header(count: u64) -> Header {
        let mut image = ImageHeader::new(VolumeName::new("mail").unwrap(), ReplicaId(7), 1 << 20);
        image.promised = 3;
        Header { version: HEADER_VERSION, count, image, formatted: true, error: String::new() }
    }

    #[test]
    fn a_damaged_newer_header_falls_back_to_the_older_one() {
        let old = header(4).encode().unwrap();
        let mut new = header(5).encode().unwrap();
        assert_eq!(Header::choose([&old, &new]), Ok(header(5)));
        new[700] ^= 1;
        assert_eq!(Header::choose([&old, &new]), Ok(header(4)));
        let mut both = old;
        both[20] ^= 1;
        assert_eq!(Header::choose([&both, &new]), Err(BadHeader::Damaged));
    }

    #[test]
    fn empty_headers_and_newer_versions_are_distinguished() {
        let blank = [0; SLOT_BYTES];
        assert_eq!(Header::choose([&blank, &blank]), Err(BadHeader::NoHeader));
        let newer = Header { version: HEADER_VERSION + 1, ..header(1) }.encode().unwrap();
        assert_eq!(Header::choose([&blank, &newer]), Err(BadHeader::TooNew(HEADER_VERSION + 1)));
    }

    /// A slot as an earlier version wrote it.
    fn slot_of(body: &[u8]) -> [u8; SLOT_BYTES] {
        let mut slot = header(4).encode().unwrap();
        slot[8..PREFIX_BYTES].copy_from_slice(&(body.len() as u32).to_le_bytes());
        slot[PREFIX_BYTES..PREFIX_BYTES + body.len()].copy_from_slice(body);
        let hash = blake3::hash(&slot[..SLOT_BYTES - HASH_BYTES]);
        slot[SLOT_BYTES - HASH_BYTES..].copy_from_slice(hash.as_bytes());
        slot
    }

    #[test]
    fn an_image_failed_by_a_full_disk_is_used_again_and_a_broken_one_is_not() {
        let mut full = header(4);
        full.image.failed = true;
        full.error = "the disk is full: once there is room, the replica is made again".into();
        assert_eq!(Header::decode(&full.encode().unwrap()), Ok(header(4)));

        let mut broken = header(4);
        broken.image.failed = true;
        broken.error = "the disk failed: Input/output error".into();
        assert_eq!(Header::decode(&broken.encode().unwrap()), Ok(broken));
    }

    #[test]
    fn the_history_of_an_image_is_stored() {
        let mut known = header(4);
        known.image.past = ImageHistory {
            asked_seq: 9,
            members: Position { epoch: 3, seq: 8 },
            replicas: Position { epoch: 2, seq: 70 },
        };
        let slot = known.encode().unwrap();
        assert_eq!(Header::choose([&slot, &[0; SLOT_BYTES]]), Ok(known));
    }

    #[test]
    fn a_checkpoint_is_stored_where_earlier_programs_ignore_it() {
        let mut torn = header(4);
        let steps = vec![CheckpointStep { seq: 900, extent: 512 }, CheckpointStep { seq: 950, extent: 256 }];
        torn.image.checkpoint = Some(Checkpoint { epoch: 3, steps });
        let slot = torn.encode().unwrap();
        assert_eq!(Header::decode(&slot), Ok(torn));
        let as_before: (Header, ImageHistory) = postcard::from_bytes(&slot[PREFIX_BYTES..]).unwrap();
        assert_eq!(as_before, (header(4), ImageHistory::default()));
    }

    #[test]
    fn a_header_of_version_2_is_read_without_a_history() {
        let mut now = header(4);
        let body = postcard::to_vec(&Header { version: 2, ..now.clone() }).unwrap();
        now.image.past = ImageHistory::UNKNOWN;
        assert_eq!(Header::choose([&slot_of(&body), &[0; SLOT_BYTES]]), Ok(now));
    }

    #[test]
    fn a_long_failure_text_is_truncated() {
        let long = Header { error: "é".repeat(4000), ..header(1) };
        let slot = long.encode().unwrap();
        let back = Header::choose([&slot, &[0; SLOT_BYTES]]).unwrap();
        assert!(back.error.len() <= ERROR_MAX_BYTES && back.error.starts_with('é'));
    }
}
