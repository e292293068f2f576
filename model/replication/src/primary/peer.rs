//! What the primary knows of one secondary, and the stream to it.

use super::super::checkpoint::Checkpoint;
use super::super::chunks::Chunks;
use super::pause::RECONNECT_MS;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use thermidor_model::name::ReplicaId;
use thermidor_model::replica::EXTENT_BYTES;
use thermidor_model::replica::ResyncMode;

#[derive(Debug, Clone, Hash)]
pub(super) struct Peer {
    pub id: ReplicaId,
    pub session: Option<u64>,
    /// Set once the replica has proved its identity.
    pub stream: Option<Stream>,
    /// The replica has acknowledged everything up to this number of this epoch as durable.
    pub durable: u64,
    /// The highest acknowledged number that is stored there, perhaps only in the page cache. It is used only when a
    /// test switches off `Rules::resume_from_durable`.
    pub received: u64,
    /// Whether the replica was in the in-sync set when the epoch began. Then only marked extents can differ.
    pub base_in_set: bool,
    /// Whether the replica has answered in this epoch, and its image is the right one.
    pub proved: bool,
    pub failed: bool,
    /// Whether the replica was refused because it has later writes than the image that is served.
    pub is_later: bool,
    /// Set if the replica came with writes that the image here has never had, or has lost. Its positions and
    /// checkpoints up to this number are not this primary's.
    pub foreign_seq: Option<u64>,
    /// When the replica last sent a frame after proving its identity, or else when this peer was created.
    pub heard_ms: u64,
    /// When the replica's session began or last delivered a frame.
    pub alive_ms: u64,
    /// When extents of the replica were last compared. Until that is over it can't answer a flush.
    pub compared_ms: u64,
    /// After a pause, the replica's time to answer begins only at this moment.
    pub grace_until_ms: u64,
    /// Whether flushes wait for the replica already, although its addition to the set is not proposed yet.
    pub joining: bool,
}

impl Peer {
    pub fn new(id: ReplicaId, now_ms: u64) -> Self {
        Self {
            id,
            session: None,
            stream: None,
            durable: 0,
            received: 0,
            base_in_set: false,
            proved: false,
            failed: false,
            is_later: false,
            foreign_seq: None,
            heard_ms: now_ms,
            alive_ms: now_ms,
            compared_ms: 0,
            grace_until_ms: 0,
            joining: false,
        }
    }

    /// Shortens the grace once the link works: the replica then needs only the time that a session takes to recover.
    pub fn shorten_grace(&mut self, now_ms: u64) {
        self.grace_until_ms = self.grace_until_ms.min(now_ms + RECONNECT_MS);
    }

    /// The stream, if `session` is the current one and the replica has proved its identity.
    pub fn stream_of(&mut self, session: u64) -> Option<&mut Stream> {
        if self.session == Some(session) { self.stream.as_mut() } else { None }
    }
}

/// A frame that was sent, and is not stored there yet.
#[derive(Debug, Clone, Copy, Hash)]
pub(super) struct SentFrame {
    pub seq: u64,
    pub bytes: u64,
    pub copy: bool,
}

/// How far the resync of one session has come.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SessionProgress {
    pub extents_total: u64,
    /// The average speed since the session began.
    pub bytes_per_s: u64,
    pub seconds_left: Option<u64>,
}

/// The operations and the resync that one session carries to a replica.
#[derive(Debug, Clone, Default, Hash)]
pub(super) struct Stream {
    pub sent: VecDeque<SentFrame>,
    /// The bytes of the frames in `sent`.
    pub in_flight: u64,
    /// The part of `in_flight` that is copies.
    pub copying_bytes: u64,
    pub frames_acked: u64,
    /// The chunks to copy, by extent.
    pub dirty: BTreeMap<u64, Chunks>,
    /// Extents to compare, and to copy if they differ.
    pub unknown: BTreeSet<u64>,
    /// All extents from here on have to be compared.
    pub compare_from: Option<u64>,
    /// Extents whose hashes were requested, and the last number at that time.
    pub hash_request: Option<(BTreeSet<u64>, u64)>,
    /// Whether the replica was told that its image is torn: it mixes data of different times until the resync ends.
    pub torn: bool,
    /// The kind of resync that was chosen for this session.
    pub grade: Option<ResyncMode>,
    /// When the session began.
    pub began_ms: u64,
    /// How many extents were to be resynced when the session began.
    pub initial_extents: u64,
    /// How many times an extent, or a part of one, was copied in this session.
    pub copied: u64,
    /// The checkpoint at which this session resumed, with its own progress since.
    pub checkpoint: Checkpoint,
    /// The extent at which this session resumed, or sent its last checkpoint.
    pub checkpoint_extent: u64,
    /// Comparisons and copies of extents since `checkpoint_extent` was set.
    pub done_since_checkpoint: u64,
    /// Bytes that may be copied before the device has written more.
    pub credit: i64,
    /// When the last copy was sent.
    pub copied_ms: u64,
    /// Whether the replica's map belongs to another line, so that it has to adopt this primary's when the resync ends.
    pub needs_map: bool,
    /// The first flush after nothing was left to compare or copy. Once it is durable there, the resync has ended.
    pub settle: Option<u64>,
    /// When the flush `settle` was sent. It is 0 for members and for a replica that joins, where it no longer matters.
    pub settle_ms: u64,
}

impl Stream {
    /// Whether the replica may lack this extent, so that its writes need not be sent.
    pub fn lacks(&self, extent: u64) -> bool {
        self.dirty.contains_key(&extent)
            || self.unknown.contains(&extent)
            || self.compare_from.is_some_and(|from| extent >= from)
            || self.hash_request.as_ref().is_some_and(|(hash_request, _)| hash_request.contains(&extent))
    }

    /// Schedules these extents to be copied completely.
    pub fn copy_whole(&mut self, extents: impl IntoIterator<Item = u64>) {
        self.dirty.extend(extents.into_iter().map(|extent| (extent, Chunks::ALL)));
    }

    /// The lowest extent that the replica may lack.
    pub fn first_lacking(&self) -> Option<u64> {
        let hash_request = self.hash_request.as_ref().and_then(|(hash_request, _)| hash_request.first());
        let listed = [self.dirty.keys().next(), self.unknown.first(), hash_request];
        listed.into_iter().flatten().copied().chain(self.compare_from).min()
    }

    /// Leaves out the extents that a checkpoint has reached, except those that were written since.
    pub fn resume_at(&mut self, checkpoint: Checkpoint, written: impl IntoIterator<Item = u64>) {
        let end = checkpoint.end();
        self.dirty = self.dirty.split_off(&end);
        self.unknown = self.unknown.split_off(&end);
        self.compare_from = self.compare_from.map(|from| from.max(end));
        self.unknown.extend(written);

        self.checkpoint = checkpoint;
        self.checkpoint_extent = self.first_lacking().unwrap_or(end);
    }

    pub fn is_complete(&self) -> bool {
        self.dirty.is_empty()
            && self.unknown.is_empty()
            && self.compare_from.is_none()
            && self.hash_request.is_none()
    }

    /// Extents left to compare or copy, of `extents` in the volume.
    pub fn extents_left(&self, extents: u64) -> u64 {
        let hash_request = self.hash_request.as_ref().map_or(0, |(hash_request, _)| hash_request.len());
        (self.dirty.len() + self.unknown.len() + hash_request) as u64
            + self.copying_bytes.div_ceil(EXTENT_BYTES)
            + self.compare_from.map_or(0, |from| extents.saturating_sub(from))
    }

    /// Returns the progress of the resync, in a volume of `extents`.
    pub fn resync_progress(&self, extents: u64, now_ms: u64) -> SessionProgress {
        let extents_left = self.extents_left(extents);
        let extents_total = self.initial_extents.max(extents_left);
        if extents_left == 0 {
            return SessionProgress { extents_total, bytes_per_s: 0, seconds_left: Some(0) };
        }

        let elapsed_ms = now_ms.saturating_sub(self.began_ms).max(1);
        let bytes_done = (extents_total - extents_left).saturating_mul(EXTENT_BYTES);
        let bytes_per_s = bytes_done.saturating_mul(1000) / elapsed_ms;
        let bytes_left = extents_left.saturating_mul(EXTENT_BYTES);
        let seconds_left = (bytes_per_s > 0).then(|| bytes_left.div_ceil(bytes_per_s));
        SessionProgress { extents_total, bytes_per_s, seconds_left }
    }

    /// Records a sent frame.
    pub fn record_sent(&mut self, seq: u64, bytes: u64, copy: bool) {
        self.sent.push_back(SentFrame { seq, bytes, copy });
        self.in_flight += bytes;
        if copy {
            self.copying_bytes += bytes;
        }
    }

    /// Records that `frames` frames are stored there; returns the number of the last one.
    pub fn record_stored(&mut self, frames: u64) -> Option<u64> {
        let mut last = None;
        while self.frames_acked < frames {
            let Some(sent) = self.sent.pop_front() else { break };
            self.frames_acked += 1;
            self.in_flight -= sent.bytes;
            if sent.copy {
                self.copying_bytes -= sent.bytes;
            }
            last = Some(sent.seq);
        }
        last
    }
}
