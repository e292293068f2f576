//! The state machine of a secondary replica. It refuses old or foreign primaries, stores writes in order, makes them
//! durable and acknowledges them. `DESIGN.md` explains the terms: marks, map, line, torn.

mod scrub;

use super::checkpoint::Checkpoint;
use super::chunks::ChunkHashes;
use super::local_image::{LocalEffect, LocalEvent, LocalImage, UNKNOWN};
use super::messages::{Extents, Frame, Image, ImageHeader, Op, OpKind, SessionRefusal, WIRE_VERSION};
use super::{Limits, Rules};
use std::collections::VecDeque;
use thermidor_model::replica::{EXTENT_BYTES, Position};

#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "most are frames, and a box would cost each an allocation")]
pub enum SecondaryEvent {
    /// A frame arrived from a primary. The first one of a session is its `Hello`.
    Frame {
        /// Newer sessions have higher numbers.
        session: u64,
        /// Grows with every frame of this process; `Store` refers to the frame's bytes by it.
        handle: u64,
        frame: Frame,
    },
    Closed {
        session: u64,
    },
    Local(LocalEvent),
    /// Answers [`SecondaryEffect::Hash`].
    Hashed {
        session: u64,
        hashes: Vec<(u64, ChunkHashes)>,
    },
    /// The disk had space for an image of this size when it was last checked.
    Room {
        /// Size of the device.
        size_bytes: u64,
    },
}

/// What the shell, the code that does the I/O for this state machine, has to do, in this order.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum SecondaryEffect {
    Local(LocalEffect),
    /// Send a frame to the primary.
    Send {
        session: u64,
        frame: Frame,
    },
    /// Hash these extents of the local image. Answered by [`SecondaryEvent::Hashed`].
    Hash {
        session: u64,
        extents: Vec<u64>,
    },
    /// Close a session after everything was sent on it; drop bytes that no `Store` refers to.
    Close {
        session: u64,
        /// The reason, if the session was refused.
        reason: Option<SessionRefusal>,
    },
    /// Sent once: the disk failed, and the image is marked as failed if that was still possible.
    Failed {
        error: String,
    },
}

/// An acknowledgement is sent without a request after this many stored frames.
const ACK_FRAMES: u64 = 32;
/// An acknowledgement is sent without a request after this many stored bytes.
const ACK_BYTES: u64 = 1 << 20;

/// The content of a [`Frame::Map`].
#[derive(Debug, Clone, Hash)]
struct PrimaryMap {
    line: u64,
    noted: Extents,
    replicas: Option<Position>,
}

#[derive(Debug, Clone, Hash)]
struct Session {
    id: u64,
    epoch: u64,
    /// Whether [`Frame::Present`] was sent.
    presented: bool,
    /// Whether [`Frame::Begin`] has arrived.
    begun: bool,
    /// Whether extents are marked before they are written. They are not from a torn `Begin` until the next flush.
    marking: bool,
    /// An earlier resync was interrupted, and may have lost its record of what it had copied.
    was_torn: bool,
    /// Raised by every `Begin`: a sync requested before the last one does not end a resync.
    begins: u64,
    /// Handles of frames that are not stored yet, with their size, in the order received.
    unstored: VecDeque<(u64, u64)>,
    /// Handles of frames that are stored while an earlier one is not yet.
    stored_early: std::collections::BTreeSet<u64>,
    /// How many frames are stored, without a gap, since the session began.
    frames: u64,
    /// How many frames were stored since the last acknowledgement, and their bytes.
    unacked_frames: u64,
    unacked_bytes: u64,
    /// The number of each flush that is not durable yet, and `begins` when it arrived.
    flushes: VecDeque<(u64, u64)>,
    /// Checkpoints whose sync has not ended.
    checkpoints: VecDeque<Checkpoint>,
    /// The primary's line and map, to adopt at the end of the resync.
    map: Option<PrimaryMap>,
    /// The flush after which everything is durable everywhere: once it is durable here too, no mark is needed.
    sweep_at: u64,
    /// Extents to hash once the frame with that handle is stored.
    hash_requests: VecDeque<(u64, Vec<u64>)>,
    /// Scrubs under way: their number, by handle.
    scrubbing: std::collections::BTreeMap<u64, u64>,
    /// Extents to send once everything before them is stored.
    fetches: VecDeque<(u64, u64)>,
    /// The handle of the last frame that was received to be stored.
    last_handle: u64,
}

/// A secondary replica.
#[derive(Debug, Clone, Hash)]
pub struct Secondary {
    local: LocalImage,
    rules: Rules,
    session: Option<Session>,
    /// Whether the header on disk contains a position of the session's epoch.
    positioned: bool,
    /// The image can grow to this size.
    room_bytes: u64,
    out: Vec<SecondaryEffect>,
}

impl Secondary {
    /// Starts from an image as found on disk, or as left by the other machine.
    pub fn start(image: Image, limits: Limits) -> Self {
        Self::with_rules(image, limits, Rules::default())
    }

    /// Like [`Self::start`], for tests that switch off a rule.
    pub fn with_rules(image: Image, limits: Limits, rules: Rules) -> Self {
        Self {
            local: LocalImage::new(image, UNKNOWN, &limits, &rules),
            rules,
            session: None,
            positioned: false,
            room_bytes: 0,
            out: Vec::new(),
        }
    }

    /// The current header; the position on disk may be older.
    pub fn header(&self) -> &ImageHeader {
        &self.local.header
    }

    /// Whether the secondary receives the stream of a primary.
    pub fn is_connected(&self) -> bool {
        self.session.as_ref().is_some_and(|s| s.begun)
    }

    /// Whether the image is known to be current: a primary has accepted it since it was opened.
    pub fn is_known_current(&self) -> bool {
        self.local.opened_ms.is_none()
    }

    pub fn is_idle(&self) -> bool {
        self.local.is_idle()
    }

    /// Ends the session, so that [`Secondary::is_idle`] becomes true, for a change of roles.
    pub fn retire(&mut self) -> Vec<SecondaryEffect> {
        if let Some(session) = self.session.take() {
            self.out.push(SecondaryEffect::Close { session: session.id, reason: None });
        }
        self.local.drop_queued();
        if self.local.has_needless_marks() {
            self.local.clear_durable_marks();
        }
        self.advance();
        std::mem::take(&mut self.out)
    }

    /// The image, for the next machine. Only when idle.
    pub fn into_image(self) -> Image {
        self.local.into_image()
    }

    /// Handles one event. `_now_ms` is unused, because a secondary never waits for time to pass.
    pub fn handle(&mut self, _now_ms: u64, event: SecondaryEvent) -> Vec<SecondaryEffect> {
        match event {
            SecondaryEvent::Frame { session, handle, frame } => self.handle_frame(session, handle, frame),
            SecondaryEvent::Closed { session } => {
                if self.session.as_ref().is_some_and(|s| s.id == session) {
                    self.session = None;
                    self.local.drop_queued();
                }
            }
            SecondaryEvent::Local(LocalEvent::Full { error }) if self.rules.full_passes => {
                self.local.abandon();
                self.close_failed_session(error);
            }
            SecondaryEvent::Local(LocalEvent::Full { error } | LocalEvent::Failed { error }) => {
                self.fail(error)
            }
            SecondaryEvent::Local(event) => self.handle_local_event(&event),
            SecondaryEvent::Hashed { session, hashes } => self.send(session, Frame::Hashes { hashes }),
            SecondaryEvent::Room { size_bytes } => self.room_bytes = size_bytes,
        }
        self.advance();
        std::mem::take(&mut self.out)
    }

    fn send(&mut self, session: u64, frame: Frame) {
        if self.session.as_ref().is_some_and(|s| s.id == session) {
            self.out.push(SecondaryEffect::Send { session, frame });
        }
    }

    fn refuse(&mut self, session: u64, reason: SessionRefusal) {
        self.out.push(SecondaryEffect::Send { session, frame: Frame::Refused(reason.clone()) });
        self.out.push(SecondaryEffect::Close { session, reason: Some(reason) });
        if self.session.as_ref().is_some_and(|s| s.id == session) {
            self.session = None;
            self.local.drop_queued();
        }
    }

    fn fail(&mut self, error: String) {
        if !self.local.record_failure() {
            return;
        }
        self.close_failed_session(error.clone());
        self.out.push(SecondaryEffect::Failed { error });
    }

    /// Closes the session and reports the error, so that the primary does not wait for this replica.
    fn close_failed_session(&mut self, error: String) {
        if let Some(session) = self.session.take() {
            self.out.push(SecondaryEffect::Send { session: session.id, frame: Frame::Failed { error } });
            self.out
                .push(SecondaryEffect::Close { session: session.id, reason: Some(SessionRefusal::Failed) });
        }
    }

    fn handle_frame(&mut self, session: u64, handle: u64, frame: Frame) {
        if let Frame::Hello { version, ref volume, epoch, replica, size_bytes, .. } = frame {
            let header = &self.local.header;
            let foreign = if version != WIRE_VERSION {
                Some(format!("version {version} instead of {WIRE_VERSION}"))
            } else if *volume != header.volume || replica != header.replica {
                Some(format!(
                    "this is replica {} of {}, not {replica} of {volume}",
                    header.replica, header.volume
                ))
            } else if size_bytes > header.size_bytes.max(self.room_bytes) {
                Some(self.too_short_message(size_bytes))
            } else if size_bytes < header.size_bytes && epoch == header.promised {
                // A device can't become shorter within an epoch.
                Some(format!("the device had {} bytes already, not {size_bytes}", header.size_bytes))
            } else {
                None
            };

            let refusal = match foreign {
                Some(text) => Some(SessionRefusal::Foreign(text)),
                None if header.failed => Some(SessionRefusal::Failed),
                None if epoch < header.promised && self.rules.refuse_old_epoch => {
                    Some(SessionRefusal::OldEpoch(header.promised))
                }
                None => None,
            };
            return match refusal {
                Some(refusal) => self.refuse(session, refusal),
                None => self.begin_session(session, epoch, size_bytes),
            };
        }

        match &self.session {
            Some(s) if s.id == session && matches!(frame, Frame::Grow { .. }) => self.grow(session, &frame),
            Some(s) if s.id == session && s.presented => self.stream(handle, frame),
            Some(s) if s.id == session => {
                self.refuse(session, SessionRefusal::Unexpected(kind(&frame).into()))
            }
            _ if !self.rules.refuse_old_epoch => self.stream_unasked(handle, &frame),
            _ => {}
        }
    }

    fn too_short_message(&self, size_bytes: u64) -> String {
        let has = self.local.header.size_bytes;
        format!("the image has {has} bytes and can't become as long as the device, {size_bytes}")
    }

    /// Makes the image as long as the device before any later frame is stored.
    fn grow(&mut self, session: u64, frame: &Frame) {
        let Frame::Grow { size_bytes } = *frame else { return };
        let has = self.local.header.size_bytes;
        if size_bytes > has.max(self.room_bytes) {
            return self.refuse(session, SessionRefusal::Foreign(self.too_short_message(size_bytes)));
        }
        if size_bytes > has {
            self.local.resize(size_bytes);
        }
    }

    fn begin_session(&mut self, id: u64, epoch: u64, size_bytes: u64) {
        if let Some(old) = self.session.take() {
            self.out.push(SecondaryEffect::Close { session: old.id, reason: None });
        }
        self.local.drop_queued();

        if epoch != self.local.header.promised {
            self.local.begin_epoch(epoch);
            self.local.save_header();
        }
        // In a new epoch the device may be shorter. No flush of an earlier epoch covered what lies beyond its end.
        if size_bytes != self.local.header.size_bytes
            && (size_bytes > self.local.header.size_bytes || self.rules.cut_beyond)
        {
            self.local.resize(size_bytes);
        }

        self.positioned = false;
        self.session = Some(Session {
            id,
            epoch,
            presented: false,
            begun: false,
            marking: true,
            was_torn: self.local.header.torn,
            begins: 0,
            unstored: VecDeque::new(),
            stored_early: std::collections::BTreeSet::new(),
            frames: 0,
            unacked_frames: 0,
            unacked_bytes: 0,
            flushes: VecDeque::new(),
            checkpoints: VecDeque::new(),
            map: None,
            sweep_at: 0,
            hash_requests: VecDeque::new(),
            scrubbing: std::collections::BTreeMap::new(),
            fetches: VecDeque::new(),
            last_handle: 0,
        });
    }

    /// What a replica would do that accepts old epochs; only used with that rule off.
    fn stream_unasked(&mut self, handle: u64, frame: &Frame) {
        if let (Frame::Op { seq, op }, Some(_)) = (frame, &self.session) {
            self.local.store(handle, *seq, *op, true);
        }
    }

    fn stream(&mut self, handle: u64, frame: Frame) {
        let Some(session) = &mut self.session else { return };
        let id = session.id;
        match frame {
            Frame::Begin { torn } => {
                self.local.opened_ms = None;
                session.begun = true;
                session.begins += 1;
                session.marking = !torn;
                if torn && !self.local.header.torn {
                    self.local.header.torn = true;
                    self.local.save_header();
                }
                let header = &self.local.header;
                self.positioned = !torn && header.epoch == session.epoch && !header.torn;
            }
            Frame::Ping => self.ack(),
            _ if !session.begun => self.refuse(id, SessionRefusal::Unexpected(kind(&frame).into())),
            Frame::Op { seq, op } => self.store(handle, seq, op),
            Frame::Copy { seq, offset, len, hole } => {
                let kind = if hole { OpKind::Zero } else { OpKind::Write };
                self.set_copy(offset / EXTENT_BYTES, true);
                self.store(handle, seq, Op { kind, offset, len });
            }
            Frame::Map { line, noted, replicas } => session.map = Some(PrimaryMap { line, noted, replicas }),
            Frame::Flush { seq, all_durable, everywhere } => {
                session.marking = true;
                session.flushes.push_back((seq, session.begins));
                if all_durable + 1 == seq {
                    session.sweep_at = seq;
                }
                self.local.clean = self.local.clean.max(all_durable);
                self.local.everywhere = self.local.everywhere.max(everywhere);
                self.local.sync(seq);
            }
            Frame::Checkpoint(checkpoint) if self.local.header.torn => {
                if !self.rules.sync_checkpoint {
                    self.local.header.checkpoint = Some(checkpoint.clone());
                }
                self.local.sync(checkpoint.seq());
                session.checkpoints.push_back(checkpoint);
            }
            // The image has a position, which says more.
            Frame::Checkpoint(_) => {}
            Frame::AskHashes { extents } => {
                session.hash_requests.push_back((session.last_handle, extents.clone()));
                if session.was_torn {
                    for extent in extents {
                        self.set_copy(extent, true);
                    }
                }
            }
            Frame::Scrub { seq, extent } => self.scrub_extent(handle, seq, extent),
            Frame::StoreChecksum { extent, hash } => {
                self.set_copy(extent, false);
                self.local.store_checksum(extent, hash);
            }
            Frame::Fetch { extent } => self.fetch(extent),
            Frame::Progress(record) => self.out.push(SecondaryEffect::Local(LocalEffect::Note(record))),
            other => self.refuse(id, SessionRefusal::Unexpected(kind(&other).into())),
        }
    }

    fn store(&mut self, handle: u64, seq: u64, op: Op) {
        let size = self.local.header.size_bytes;
        let Some(session) = &mut self.session else { return };
        if op.len == 0 || op.offset.checked_add(op.len).is_none_or(|end| end > size) {
            let id = session.id;
            return self.refuse(id, SessionRefusal::Unexpected("operation outside of the volume".into()));
        }

        session.last_handle = handle;
        session.unstored.push_back((handle, op.payload()));
        self.local.store(handle, seq, op, session.marking);
    }

    fn handle_local_event(&mut self, event: &LocalEvent) {
        let synced = self.local.handle_event(event);

        if let LocalEvent::Scrubbed { id, found, holes_after } = event {
            self.extent_scrubbed(*id, *found, *holes_after);
        } else if let LocalEvent::Stored { id } = event {
            self.handle_stored(*id);
        } else if let Some(seq) = synced {
            self.handle_synced(seq);
        } else if *event == LocalEvent::HeaderSaved && self.local.header_saved() {
            self.handle_header_saved();
        }
    }

    /// Counts stored frames in the order in which they were received, and acknowledges them now and then.
    fn handle_stored(&mut self, stored_handle: u64) {
        let Some(session) = &mut self.session else { return };
        session.stored_early.insert(stored_handle);
        while let Some((_, bytes)) =
            session.unstored.pop_front_if(|(handle, _)| session.stored_early.remove(&*handle))
        {
            session.frames += 1;
            session.unacked_frames += 1;
            session.unacked_bytes += bytes;
        }

        if session.unacked_frames >= ACK_FRAMES || session.unacked_bytes >= ACK_BYTES {
            self.ack();
        }
    }

    fn handle_synced(&mut self, seq: u64) {
        let Some(session) = &mut self.session else { return };

        // Like a position, a checkpoint reaches the disk with the next sync.
        while let Some(checkpoint) = session.checkpoints.pop_front_if(|waiting| waiting.seq() <= seq) {
            self.local.header.checkpoint = Some(checkpoint);
        }

        let mut last = None;
        while let Some(flush) = session.flushes.pop_front_if(|(flush, _)| *flush <= seq) {
            last = Some(flush);
        }
        if let Some((flush, begins)) = last
            && begins == session.begins
        {
            self.settle(flush);
        }
    }

    fn handle_header_saved(&mut self) {
        let Some(session) = &self.session else { return };
        let header = &self.local.header;
        let positioned = session.begun && header.epoch == session.epoch && !header.torn;
        if positioned && !self.positioned {
            self.positioned = true;
            self.ack();
        }
    }

    /// Records that everything up to `seq` is durable: the image is equal to the primary's at that number.
    fn settle(&mut self, seq: u64) {
        let Some(session) = &mut self.session else { return };
        let epoch = session.epoch;
        let map = session.map.take();
        let torn = self.local.header.torn;
        let swept = session.sweep_at == seq;

        self.local.renumber_marks(torn, seq);
        self.local.durable = self.local.durable.max(seq);
        if swept {
            self.local.clear_durable_marks();
        }

        let adopts_map = map.is_some();
        if let Some(PrimaryMap { line, noted, replicas }) = map {
            let noted = if self.rules.take_map { noted } else { Extents::default() };
            self.local.adopt(line, &noted, replicas, seq);
        }

        let header = &mut self.local.header;
        if torn || adopts_map || header.epoch != epoch {
            let (durable, asked_seq) =
                if header.epoch == epoch { (header.durable_seq, header.past.asked_seq) } else { (0, 0) };
            header.epoch = epoch;
            header.durable_seq = seq.max(durable);
            header.torn = false;
            header.past.asked_seq = seq.max(asked_seq);
            header.checkpoint = None;
            self.local.save_header();
        } else {
            header.durable_seq = header.durable_seq.max(seq);
            self.ack();
        }
    }

    fn ack(&mut self) {
        let durable = if self.positioned { self.local.header.durable_seq } else { 0 };
        let Some(session) = &mut self.session else { return };
        session.unacked_frames = 0;
        session.unacked_bytes = 0;
        let id = session.id;
        let frames = session.frames;
        self.send(id, Frame::Ack { frames, durable });
    }

    /// Starts the disk operations that are ready, and sends or hashes what has waited for earlier writes.
    fn advance(&mut self) {
        let mut out = Vec::new();
        self.local.start_ready(&mut out);
        self.out.extend(out.into_iter().map(SecondaryEffect::Local));
        self.send_fetched();

        let idle = self.local.is_idle();
        let Some(session) = &mut self.session else { return };
        let id = session.id;
        if !session.presented && idle {
            session.presented = true;
            let marked = self.local.marks().collect();
            let noted = self.local.map().collect();
            let header = self.local.header.clone();
            let past = Some(header.past);
            let checkpoint = header.checkpoint.clone();
            self.send(id, Frame::Present { header, marked, noted, past, checkpoint });
        } else if session.hash_requests.front().is_some_and(|(after, _)| self.local.stored_up_to(*after))
            && let Some((_, extents)) = session.hash_requests.pop_front()
        {
            self.out.push(SecondaryEffect::Hash { session: id, extents });
        }
    }
}

fn kind(frame: &Frame) -> &'static str {
    match frame {
        Frame::Hello { .. } => "Hello",
        Frame::Present { .. } => "Present",
        Frame::Refused(_) => "Refused",
        Frame::Begin { .. } => "Begin",
        Frame::Op { .. } => "Op",
        Frame::Copy { .. } => "Copy",
        Frame::Flush { .. } => "Flush",
        Frame::Map { .. } => "Map",
        Frame::AskHashes { .. } => "AskHashes",
        Frame::Hashes { .. } => "Hashes",
        Frame::Ack { .. } => "Ack",
        Frame::Ping => "Ping",
        Frame::DurableSnapshot { .. } => "DurableSnapshot",
        Frame::Failed { .. } => "Failed",
        Frame::Scrub { .. } => "Scrub",
        Frame::Scrubbed { .. } => "Scrubbed",
        Frame::StoreChecksum { .. } => "Seal",
        Frame::Fetch { .. } => "Fetch",
        Frame::Extent { .. } => "Extent",
        Frame::Progress(_) => "Progress",
        Frame::Grow { .. } => "Grow",
        Frame::Checkpoint(_) => "Checkpoint",
    }
}
