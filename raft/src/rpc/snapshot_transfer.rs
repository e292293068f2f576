//! Sends a snapshot over its own connection in chunks, each acknowledged before the next is sent.

use crate::codec;
use crate::rpc::connection::{Connection, RequestError};
use crate::type_config::C;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::alias::{SnapshotMetaOf, SnapshotOf, VoteOf};
use openraft::raft::SnapshotResponse;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_model::NodeId;
use tokio::time::Instant;

/// The size of one chunk.
const CHUNK_BYTES: usize = 512 << 10;
/// The largest snapshot that is accepted, in bytes.
const SNAPSHOT_MAX: u64 = 512 << 20;
/// How long a chunk may take. The last one is answered only after the snapshot is on the disk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Serialize, Deserialize)]
struct ChunkHeader {
    vote: VoteOf<C>,
    meta: SnapshotMetaOf<C>,
    total: u64,
    offset: u64,
}

/// Encodes a chunk: the length of the header, the header, and the data.
fn encode_chunk(head: &ChunkHeader, bytes: &[u8]) -> Result<Bytes, RequestError> {
    let head = codec::encode(head).map_err(|e| RequestError::NotSent(e.to_string()))?;
    let mut out = BytesMut::with_capacity(4 + head.len() + bytes.len());
    out.put_u32(u32::try_from(head.len()).map_err(|e| RequestError::NotSent(e.to_string()))?);
    out.put_slice(&head);
    out.put_slice(bytes);
    Ok(out.freeze())
}

pub(crate) async fn send(
    connection: &Connection,
    verb: &str,
    vote: VoteOf<C>,
    snapshot: SnapshotOf<C, Bytes>,
) -> Result<SnapshotResponse<C>, RequestError> {
    let whole = snapshot.snapshot;
    let mut head = ChunkHeader { vote, meta: snapshot.meta, total: whole.len() as u64, offset: 0 };
    let mut response = Bytes::new();
    for bytes in whole.chunks(CHUNK_BYTES) {
        let body = encode_chunk(&head, bytes)?;
        response = connection.call(verb, body, Duration::ZERO, Instant::now() + CHUNK_TIMEOUT).await?;
        head.offset += bytes.len() as u64;
    }
    codec::decode(&response).map_err(|e| RequestError::Failed(e.to_string()))
}

/// Snapshots that this member is receiving, at most one from each member.
#[derive(Default)]
pub(crate) struct IncomingSnapshots(BTreeMap<NodeId, (SnapshotMetaOf<C>, BytesMut)>);

/// A complete snapshot.
pub(crate) type CompleteSnapshot = (VoteOf<C>, SnapshotOf<C, Bytes>);

impl IncomingSnapshots {
    /// Adds a chunk, and returns the snapshot with its last chunk.
    pub(crate) fn add_chunk(
        &mut self,
        from: NodeId,
        mut body: Bytes,
    ) -> Result<Option<CompleteSnapshot>, String> {
        let length = body.try_get_u32().map_err(|_| "a piece of a snapshot has no header")? as usize;
        if body.len() < length {
            return Err("a piece of a snapshot has an incomplete header".into());
        }
        let head: ChunkHeader = codec::decode(&body.split_to(length)).map_err(|e| e.to_string())?;
        if head.total > SNAPSHOT_MAX {
            return Err(format!("a snapshot of {} bytes is too large", head.total));
        }

        if head.offset == 0 {
            self.0.insert(from, (head.meta.clone(), BytesMut::new()));
        }
        let Some((meta, bytes)) = self.0.get_mut(&from) else {
            return Err("the beginning of this snapshot is missing".into());
        };
        let fits = *meta == head.meta
            && bytes.len() as u64 == head.offset
            && head.offset + body.len() as u64 <= head.total;
        if !fits {
            self.0.remove(&from);
            return Err("a piece of the snapshot is missing".into());
        }

        bytes.put_slice(&body);
        if (bytes.len() as u64) < head.total {
            return Ok(None);
        }
        let whole = self.0.remove(&from).map(|(_, bytes)| bytes.freeze()).unwrap_or_default();
        Ok(Some((head.vote, SnapshotOf::<C, Bytes> { meta: head.meta, snapshot: whole })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(offset: u64, total: u64) -> ChunkHeader {
        let meta = SnapshotMetaOf::<C> { last_log_id: None, last_membership: Default::default() };
        ChunkHeader { vote: VoteOf::<C>::new(1, 1), meta, total, offset }
    }

    #[test]
    fn snapshot_chunks_are_accepted_only_in_order() {
        let mut incoming_snapshots = IncomingSnapshots::default();
        assert!(
            incoming_snapshots.add_chunk(1, encode_chunk(&head(0, 6), b"abc").unwrap()).unwrap().is_none()
        );
        let (_, whole) =
            incoming_snapshots.add_chunk(1, encode_chunk(&head(3, 6), b"def").unwrap()).unwrap().unwrap();
        assert_eq!(whole.snapshot, Bytes::from_static(b"abcdef"));

        assert!(
            incoming_snapshots.add_chunk(1, encode_chunk(&head(3, 6), b"def").unwrap()).is_err(),
            "no beginning"
        );
        assert!(
            incoming_snapshots.add_chunk(1, encode_chunk(&head(0, 6), b"abc").unwrap()).unwrap().is_none()
        );
        assert!(incoming_snapshots.add_chunk(1, encode_chunk(&head(4, 6), b"ef").unwrap()).is_err(), "a gap");
        assert!(
            incoming_snapshots.add_chunk(1, encode_chunk(&head(0, 2), b"abc").unwrap()).is_err(),
            "too much"
        );
        assert!(
            incoming_snapshots.add_chunk(1, encode_chunk(&head(0, u64::MAX), b"abc").unwrap()).is_err(),
            "too large"
        );
        assert!(incoming_snapshots.add_chunk(1, Bytes::from_static(b"\xff\xff\xff\xffx")).is_err());
        assert!(incoming_snapshots.add_chunk(1, Bytes::from_static(b"x")).is_err());
    }
}
