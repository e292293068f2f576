//! The order of operations on the local image, for both roles: an extent is marked and noted before it is written,
//! overlapping writes happen in order, and a sync waits for the writes that it covers.

use super::mark_allowance::MarkAllowance;
use super::messages::{Extents, Image, ImageHeader, ImageHistory, Op, OpKind};
use super::write_streams::WriteStreams;
use super::{Limits, Rules};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use thermidor_model::replica::{EXTENT_BYTES, Position};
use thermidor_model::scrub::{ExtentScan, ScrubRecord};

/// What the shell has to do with the local image.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum LocalEffect {
    /// Write, discard or zero. Answered by [`LocalEvent::Stored`].
    Store {
        /// The number (primary) or handle (secondary) of the bytes.
        id: u64,
        op: Op,
    },
    /// Durably invalidate the checksums of the extents to mark, then mark and unmark. Answered by
    /// [`LocalEvent::Marked`].
    Mark {
        /// Extents to mark, durable before the answer.
        mark: Vec<u64>,
        /// Extents to mark and add to the map, although no write waits for them. The shell declines all but holes that
        /// match their checksum or have none: a resync could copy damage from the others over a good replica.
        ahead: Vec<u64>,
        /// Extents to unmark, durable at any time.
        unmark: Vec<u64>,
        /// Extents to add to the map, durable before the answer.
        note: Vec<u64>,
        /// Extents to remove from the map, durable at any time.
        forget: Vec<u64>,
    },
    /// Write the header, then `fdatasync`. Answered by [`LocalEvent::Synced`].
    Sync {
        /// Returned in the answer.
        id: u64,
        /// Contains the position of the previous sync, and the number of this one.
        header: ImageHeader,
    },
    /// Write the header durably. Answered by [`LocalEvent::HeaderSaved`]. If the header is torn, all checksums are
    /// durably invalidated first.
    SaveHeader {
        header: ImageHeader,
        /// Extents to add to the map, durable before the header.
        note: Vec<u64>,
    },
    /// Read an extent from the disk, not from the page cache. Answered by [`LocalEvent::Scrubbed`], also after a disk
    /// error. Until then no `Store` that touches the extent is outstanding.
    Scrub {
        /// Returned in the answer.
        id: u64,
        extent: u64,
    },
    /// Store the hash of an extent that a comparison has verified, until its checksum is invalidated. In order with
    /// `Mark` and `SaveHeader`, durable at any time, without an answer.
    StoreChecksum { extent: u64, hash: [u8; 32] },
    /// Store [`ExtentScan::is_copy`]. It is durable with the next `Sync`, and answered only if it fails.
    SetCopy { extent: u64, is_copy: bool },
    /// Store the progress of the search for bit rot, durable at any time, without an answer.
    Note(ScrubRecord),
}

/// Results of [`LocalEffect`]s.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LocalEvent {
    Stored {
        id: u64,
    },
    /// The `Mark` is durable.
    Marked {
        /// The extents of `ahead` that got neither a mark nor a map entry, and have kept their checksum.
        declined: Vec<u64>,
    },
    /// The `Sync` is done.
    Synced {
        id: u64,
    },
    /// The `SaveHeader` is durable.
    HeaderSaved,
    /// The `Scrub` is done.
    Scrubbed {
        id: u64,
        found: ExtentScan,
        /// How many of the next extents need no scrub here: they are holes, and not under a broken checksum.
        /// Any lower number will do.
        holes_after: u64,
    },
    /// An operation found no free space. Earlier ones are stored or not, as after a crash.
    Full {
        error: String,
    },
    /// An operation failed.
    Failed {
        error: String,
    },
}

/// Stands in for the last write's number in marks from before the start, which is unknown until the next flush.
pub(super) const UNKNOWN: u64 = u64::MAX;

#[derive(Debug, Clone, Hash)]
struct Queued {
    id: u64,
    op: Op,
    mark: bool,
    note: bool,
    /// Whether the extent is only read, for a scrub.
    scrub: bool,
}

/// A `Mark` that is not answered yet.
#[derive(Debug, Clone, Default, Hash)]
struct Marking {
    marks: BTreeMap<u64, u64>,
    notes: BTreeMap<u64, u64>,
    /// Extents that are marked ahead. They may be declined, so no resync must learn of them before the answer.
    ahead: BTreeMap<u64, u64>,
}

#[derive(Debug, Clone, Copy, Hash)]
struct SyncRequest {
    seq: u64,
    /// The id of the last change that must be stored before the sync begins.
    after: u64,
}

/// The local image with everything that is queued or under way for it.
#[derive(Debug, Clone, Hash)]
pub(super) struct LocalImage {
    /// The current header; the one on disk may be older.
    pub header: ImageHeader,
    /// Everything up to this number is durable on every in-sync member.
    pub clean: u64,
    /// Everything up to this number of the current epoch is durable here.
    pub durable: u64,
    /// Everything up to this number is durable on every replica, including unreachable ones.
    pub everywhere: u64,
    marked_max: usize,
    noted_max: usize,
    allowance: MarkAllowance,
    streams: WriteStreams,
    /// Whether a mark or map entry may have the number `UNKNOWN`.
    has_unknown: bool,
    mark_first: bool,
    /// Marked extents, by the number of their last write.
    marked: BTreeMap<u64, u64>,
    noted: BTreeMap<u64, u64>,
    to_mark: BTreeMap<u64, u64>,
    to_note: BTreeMap<u64, u64>,
    to_mark_ahead: BTreeMap<u64, u64>,
    marking: Option<Marking>,
    /// Extents to add to the map with the next header.
    adopted: Vec<u64>,
    /// Entries of the map up to this number were already removed as far as possible.
    map_trimmed_seq: u64,
    queue: VecDeque<Queued>,
    outstanding: BTreeMap<u64, Op>,
    /// Extents being scrubbed, by id.
    scrubbing: BTreeMap<u64, Op>,
    checksums: Vec<(u64, [u8; 32])>,
    syncs: VecDeque<SyncRequest>,
    syncing: Option<u64>,
    /// Whether the marks of all clean extents should go.
    sweep: bool,
    save: bool,
    saving: bool,
    /// Whether the next header makes the device shorter.
    shrink: bool,
    /// `past` in the header on disk. Only marks and map entries from before that may go.
    past: ImageHistory,
    /// `past` in the header that a `Sync` is writing.
    syncing_past: Option<ImageHistory>,
    /// `past` in the header that a `SaveHeader` is writing.
    saving_past: Option<ImageHistory>,
    prove_position: bool,
    adopt_after_removals: bool,
    /// As in [`Image::opened_ms`].
    pub opened_ms: Option<u64>,
}

impl LocalImage {
    pub fn new(image: Image, last_seq: u64, limits: &Limits, rules: &Rules) -> Self {
        Self {
            past: image.header.past,
            syncing_past: None,
            saving_past: None,
            prove_position: rules.prove_position,
            adopt_after_removals: rules.adopt_after_removals,
            opened_ms: image.opened_ms,
            header: image.header,
            clean: 0,
            durable: 0,
            everywhere: 0,
            marked_max: limits.marked_max,
            noted_max: limits.noted_max,
            allowance: MarkAllowance::new(limits.marked_more_max),
            streams: WriteStreams::new(limits.marked_ahead_max),
            has_unknown: last_seq == UNKNOWN,
            mark_first: rules.mark_first,
            marked: image.marked.into_iter().map(|extent| (extent, last_seq)).collect(),
            noted: image.noted.into_iter().map(|extent| (extent, last_seq)).collect(),
            to_mark: BTreeMap::new(),
            to_note: BTreeMap::new(),
            to_mark_ahead: BTreeMap::new(),
            marking: None,
            adopted: Vec::new(),
            map_trimmed_seq: 0,
            queue: VecDeque::new(),
            outstanding: BTreeMap::new(),
            scrubbing: BTreeMap::new(),
            checksums: Vec::new(),
            syncs: VecDeque::new(),
            syncing: None,
            sweep: false,
            save: false,
            saving: false,
            shrink: false,
        }
    }

    /// Queues a change. With `mark`, its extents must be marked first. They are added to the map in any case, unless
    /// the map is not valid.
    pub fn store(&mut self, id: u64, seq: u64, op: Op, mark: bool) {
        let mark = mark && self.mark_first;
        let note = mark || self.mark_first && self.header.line != 0;
        for extent in op.extents() {
            let (marks, notes) = match &mut self.marking {
                Some(marking) => (Some(&mut marking.marks), Some(&mut marking.notes)),
                None => (None, None),
            };
            if mark && !renumber(&mut self.marked, marks, extent, seq) {
                self.to_mark.insert(extent, seq);
            }
            if note && !renumber(&mut self.noted, notes, extent, seq) {
                self.to_note.insert(extent, seq);
            }
        }
        self.queue.push_back(Queued { id, op, mark, note, scrub: false });

        // Marks ahead only join a durable write that is needed anyway.
        let ahead = self.streams.record(&op);
        if mark && op.extents().any(|extent| self.to_mark.contains_key(&extent)) {
            self.to_mark_ahead.extend(ahead.map(|extent| (extent, seq)));
        }
    }

    /// Records that an extent was marked and noted ahead. That also serves a write to it that has come meanwhile.
    fn accept_ahead(&mut self, extent: u64, seq: u64) {
        self.allowance.marked(extent);
        self.marked.insert(extent, self.to_mark.remove(&extent).unwrap_or(seq));
        self.noted.entry(extent).or_insert(seq);
        self.noted.extend(self.to_note.remove_entry(&extent));
    }

    /// Records that the image is equal to the primary's at `seq`. With the next header its map belongs to `line`, and
    /// contains what the primary's map does.
    pub fn adopt(&mut self, line: u64, noted: &Extents, replicas: Option<Position>, seq: u64) {
        self.header.line = line;
        let past = &mut self.header.past;
        past.replicas = past.replicas.max(replicas.unwrap_or_default());

        for extent in noted.within(self.header.size_bytes.div_ceil(EXTENT_BYTES)) {
            if let Entry::Vacant(new) = self.noted.entry(extent) {
                new.insert(seq);
                self.adopted.push(extent);
            }
        }
    }

    /// The map, including entries that are being written.
    pub fn map(&self) -> impl Iterator<Item = u64> + '_ {
        let under_way = self.marking.iter().flat_map(|m| m.notes.keys()).chain(self.to_note.keys());
        self.noted.keys().chain(under_way).copied()
    }

    /// Changes the size of the device. No store begins before that is durable. Marks and map entries beyond a new,
    /// shorter end are dropped.
    pub fn resize(&mut self, size_bytes: u64) {
        self.shrink = size_bytes < self.header.size_bytes;
        self.header.size_bytes = size_bytes;

        let extents = size_bytes.div_ceil(EXTENT_BYTES);
        let known = [&mut self.marked, &mut self.noted, &mut self.to_mark, &mut self.to_note];
        let under_way = self.marking.iter_mut().flat_map(|m| [&mut m.marks, &mut m.notes, &mut m.ahead]);
        for entries in known.into_iter().chain(under_way) {
            entries.retain(|extent, _| *extent < extents);
        }
        self.adopted.retain(|extent| *extent < extents);

        self.save_header();
    }

    /// Promises a new epoch and starts numbering again: the numbers of marks and map entries no longer apply. Marks
    /// that were no longer needed go, so that the new primary need not compare their extents.
    pub fn begin_epoch(&mut self, epoch: u64) {
        let needless: Vec<u64> = self.needless_marks().collect();
        self.header.promised = epoch;
        self.clean = 0;
        self.durable = 0;
        self.everywhere = 0;
        self.map_trimmed_seq = 0;

        self.renumber_marks(true, UNKNOWN);
        self.sweep |= !needless.is_empty();
        self.marked.extend(needless.into_iter().map(|extent| (extent, 0)));
    }

    /// Whether marks could go that the next epoch would otherwise compare.
    pub fn has_needless_marks(&self) -> bool {
        // Marks from `begin_epoch` have the number 0. They go anyway, unless the image was abandoned.
        self.clean > 0 && self.needless_marks().next().is_some()
    }

    fn needless_marks(&self) -> impl Iterator<Item = u64> + '_ {
        let clean = self.recorded_clean();
        self.marked.iter().filter(move |(_, last_seq)| **last_seq <= clean).map(|(extent, _)| *extent)
    }

    /// The number up to which marks may go. A queued write may be durable everywhere else, and still needs its mark.
    fn recorded_clean(&self) -> u64 {
        self.recorded_part(self.past.members, self.clean.min(self.durable))
    }

    /// Queues the scrub of an extent, between the changes before and after it.
    pub fn scrub_extent(&mut self, id: u64, extent: u64) {
        let op = Op { kind: OpKind::Zero, offset: extent * EXTENT_BYTES, len: EXTENT_BYTES };
        self.queue.push_back(Queued { id, op, mark: false, note: false, scrub: true });
    }

    /// Checksums an extent, unless a change of it is under way or may not be durable everywhere.
    pub fn store_checksum(&mut self, extent: u64, hash: [u8; 32]) {
        let marking = self
            .marking
            .as_ref()
            .is_some_and(|m| m.marks.contains_key(&extent) || m.ahead.contains_key(&extent));
        let marked = marking || self.marked.contains_key(&extent) || self.to_mark.contains_key(&extent);
        if !marked && !self.has_unstored_change(extent) && !self.header.torn && !self.header.failed {
            self.checksums.push((extent, hash));
        }
    }

    /// Requests a sync of everything queued so far, as position `seq`.
    pub fn sync(&mut self, seq: u64) {
        let queued = self.queue.back().map(|q| q.id);
        let after = queued.or_else(|| self.outstanding.keys().next_back().copied()).unwrap_or(0);
        self.syncs.push_back(SyncRequest { seq, after });
    }

    /// Requests that all marks go whose writes are durable on every member: the next epoch then has nothing to
    /// compare.
    pub fn clear_durable_marks(&mut self) {
        self.sweep = true;
    }

    /// Requests a durable write of the header. No store begins before that.
    pub fn save_header(&mut self) {
        self.save = true;
    }

    /// Whether the current header is on disk, apart from its position.
    pub fn header_saved(&self) -> bool {
        !self.save && !self.saving
    }

    /// Whether a change of the extent is not stored yet.
    pub fn has_unstored_change(&self, extent: u64) -> bool {
        let touches = |op: &Op| op.extents().contains(&extent);
        self.outstanding.values().any(touches) || self.queue.iter().any(|q| touches(&q.op))
    }

    /// Whether all changes up to this id are stored.
    pub fn stored_up_to(&self, id: u64) -> bool {
        self.outstanding.keys().next().is_none_or(|first| *first > id)
            && self.queue.front().is_none_or(|first| first.id > id)
    }

    /// The first change whose `Store` was not returned yet.
    pub fn first_queued(&self) -> Option<u64> {
        self.queue.front().map(|q| q.id)
    }

    pub fn is_idle(&self) -> bool {
        self.queue.is_empty()
            && self.outstanding.is_empty()
            && self.syncing.is_none()
            && self.syncs.is_empty()
            && self.marking.is_none()
            && !self.sweep
            && self.header_saved()
    }

    /// Whether so many dirty extents are marked that a flush is needed.
    pub fn needs_flush(&self) -> bool {
        self.marked.len() + self.to_mark.len() > 2 * self.marked_max
            && self.marked.values().all(|last_seq| *last_seq > self.clean)
    }

    /// Drops everything that has not begun; what is outstanding still ends.
    pub fn drop_queued(&mut self) {
        self.queue.clear();
        self.syncs.clear();
        self.to_mark.clear();
        self.to_note.clear();
        self.to_mark_ahead.clear();
    }

    /// All marked extents, including those being marked.
    pub fn marks(&self) -> impl Iterator<Item = u64> + '_ {
        self.marked.keys().chain(self.marking.iter().flat_map(|m| m.marks.keys())).copied()
    }

    /// Sets the number of marks and map entries whose last write is unknown, or of all with a lower number (`UNKNOWN`:
    /// forget all numbers). A higher number stays, because `seq` does not cover that change.
    pub fn renumber_marks(&mut self, all: bool, seq: u64) {
        // This is called for each flush, and the map may be long.
        let had_unknown = std::mem::replace(&mut self.has_unknown, seq == UNKNOWN);
        if !had_unknown && !all {
            return;
        }

        let under_way = self
            .marking
            .iter_mut()
            .flat_map(|m| m.marks.values_mut().chain(m.notes.values_mut()).chain(m.ahead.values_mut()));
        for last_seq in self.marked.values_mut().chain(self.noted.values_mut()).chain(under_way) {
            if *last_seq == UNKNOWN || all && *last_seq < seq {
                *last_seq = seq;
            }
        }
    }

    /// Takes a result. After a sync it returns the position that is now durable.
    pub fn handle_event(&mut self, event: &LocalEvent) -> Option<u64> {
        match event {
            LocalEvent::Stored { id } => {
                self.outstanding.remove(id);
            }
            LocalEvent::Marked { declined } => {
                if let Some(mut marking) = self.marking.take() {
                    self.marked.extend(marking.marks);
                    self.noted.extend(marking.notes);
                    marking.ahead.retain(|extent, _| !declined.contains(extent));
                    for (extent, seq) in marking.ahead {
                        self.accept_ahead(extent, seq);
                    }
                }
            }
            LocalEvent::Synced { id } if self.syncing == Some(*id) => {
                self.syncing = None;
                self.past = self.syncing_past.take().unwrap_or(self.past);
                return Some(*id);
            }
            LocalEvent::HeaderSaved => {
                self.saving = false;
                self.past = self.saving_past.take().unwrap_or(self.past);
            }
            LocalEvent::Scrubbed { id, .. } => {
                self.scrubbing.remove(id);
            }
            LocalEvent::Synced { .. } | LocalEvent::Full { .. } | LocalEvent::Failed { .. } => {}
        }
        None
    }

    /// Records an I/O error, after which only the header is saved once more, as failed. Returns whether it was the
    /// first error.
    pub fn record_failure(&mut self) -> bool {
        let first = !self.header.failed;
        self.header.failed = true;
        self.abandon();
        self.save = first;
        first
    }

    /// Drops everything, including results that have not come yet.
    pub fn abandon(&mut self) {
        self.drop_queued();
        self.outstanding.clear();
        self.scrubbing.clear();
        self.checksums.clear();
        self.syncing = None;
        self.marking = None;
        self.adopted.clear();
        self.clean = 0;
        self.sweep = false;
        self.save = false;
        self.saving = false;
    }

    /// Records in the header what the others have by now.
    fn update_history(&mut self) {
        let epoch = self.header.promised;
        let had = |seq: u64| Position { epoch, seq: seq.min(self.durable) };
        let members = had(self.clean);
        let replicas = had(self.everywhere);
        let past = &mut self.header.past;
        if members.seq > 0 {
            past.members = past.members.max(members);
        }
        if replicas.seq > 0 {
            past.replicas = past.replicas.max(replicas);
        }
    }

    /// The part of `seq` that the header on disk already records as durable elsewhere.
    fn recorded_part(&self, past: Position, seq: u64) -> u64 {
        if !self.prove_position {
            seq
        } else if past.epoch == self.header.promised {
            seq.min(past.seq)
        } else {
            0
        }
    }

    /// Appends the effects of everything that can begin now to `out`.
    pub fn start_ready(&mut self, out: &mut Vec<LocalEffect>) {
        self.update_history();

        // A mark may go only after the header on disk records that its writes are durable everywhere.
        let recorded = |past: &ImageHistory| (past.members, past.replicas);
        let unsaved = self.prove_position && recorded(&self.header.past) != recorded(&self.past);
        self.save |= self.sweep && unsaved && self.header_saved();

        // Checksums come before new marks, which may have to invalidate them.
        out.extend(
            self.checksums.drain(..).map(|(extent, hash)| LocalEffect::StoreChecksum { extent, hash }),
        );

        self.start_header_save(out);
        self.update_marks(out);
        self.start_queued(out);
        self.start_sync(out);
    }

    fn start_header_save(&mut self, out: &mut Vec<LocalEffect>) {
        // Operations beyond the new end of a shorter device have to end first.
        let is_quiet = self.outstanding.is_empty() && self.scrubbing.is_empty();
        // A `Mark` that is under way may remove from the map what was adopted since, so the header waits for it.
        let may_forget = self.adopt_after_removals && self.marking.is_some() && !self.adopted.is_empty();

        if self.save && !self.saving && !may_forget && (is_quiet || !self.shrink) {
            self.save = false;
            self.shrink = false;
            self.saving = true;
            self.saving_past = Some(self.header.past);
            let note = std::mem::take(&mut self.adopted);
            out.push(LocalEffect::SaveHeader { header: self.header.clone(), note });
        }
    }

    /// Starts stores and scrubs in the order of the queue, until one has to wait.
    fn start_queued(&mut self, out: &mut Vec<LocalEffect>) {
        while self.header_saved() && self.can_start_first() {
            let Some(Queued { id, op, scrub, .. }) = self.queue.pop_front() else { break };
            if scrub {
                self.scrubbing.insert(id, op);
                out.push(LocalEffect::Scrub { id, extent: op.offset / EXTENT_BYTES });
            } else {
                self.outstanding.insert(id, op);
                out.push(LocalEffect::Store { id, op });
            }
        }
    }

    /// Starts one sync for all requests whose changes are stored.
    fn start_sync(&mut self, out: &mut Vec<LocalEffect>) {
        // The header goes first: the image would be considered old if it had acknowledged more than its header on disk
        // records.
        if self.syncing.is_some() || !self.header_saved() {
            return;
        }

        let ready = self.syncs.iter().take_while(|request| self.stored_up_to(request.after)).count();
        let last = self.syncs.drain(..ready).next_back();
        let Some(SyncRequest { seq, .. }) = last else { return };

        self.syncing = Some(seq);
        // A torn image acknowledges nothing. If it was put back, a checkpoint must not make it look current.
        if self.header.epoch == self.header.promised && !self.header.torn {
            self.header.past.asked_seq = seq;
        }
        self.syncing_past = Some(self.header.past);
        out.push(LocalEffect::Sync { id: seq, header: self.header.clone() });
    }

    /// Starts one `Mark` that adds the marks and map entries that writes wait for, and removes the oldest needless
    /// ones.
    fn update_marks(&mut self, out: &mut Vec<LocalEffect>) {
        let clean = self.recorded_clean();
        let everywhere = self.recorded_part(self.past.replicas, self.everywhere.min(self.durable));
        let noted_max = self.noted_max + self.allowance.extents();
        if self.to_mark.is_empty() {
            self.to_mark_ahead.clear();
        }
        let is_map_long = self.noted.len() + self.to_note.len() + self.to_mark_ahead.len() > noted_max
            && everywhere > self.map_trimmed_seq;
        let nothing_to_do = self.to_mark.is_empty() && self.to_note.is_empty() && !self.sweep && !is_map_long;
        if nothing_to_do || self.marking.is_some() || !self.header_saved() {
            return;
        }

        let marks = std::mem::take(&mut self.to_mark);
        let notes = std::mem::take(&mut self.to_note);
        let mut ahead = std::mem::take(&mut self.to_mark_ahead);
        let end = self.header.size_bytes.div_ceil(EXTENT_BYTES);
        ahead.retain(|extent, _| {
            *extent < end && !self.marked.contains_key(extent) && !marks.contains_key(extent)
        });

        let sweep = std::mem::take(&mut self.sweep);
        let kept = |max: usize| if sweep { 0 } else { max };
        for extent in marks.keys() {
            self.allowance.marked(*extent);
        }
        let marked_max = self.marked_max + self.allowance.extents();
        let unmark = take_oldest(&mut self.marked, marks.len() + ahead.len(), kept(marked_max), clean);
        self.allowance.unmarked(&unmark);

        let mut forget = Vec::new();
        // This goes through the whole map, which may be long while a replica is away.
        if sweep || is_map_long {
            self.map_trimmed_seq = everywhere;
            forget = take_oldest(&mut self.noted, notes.len() + ahead.len(), kept(noted_max), everywhere);
            // One `Mark` must not both add an extent to the map and remove it.
            ahead.retain(|extent, _| !forget.contains(extent));
        }

        let keys = |extents: &BTreeMap<u64, u64>| extents.keys().copied().collect::<Vec<_>>();
        let mark = keys(&marks);
        let note = keys(&notes);
        if [&mark, &unmark, &note, &forget].iter().any(|extents| !extents.is_empty()) {
            out.push(LocalEffect::Mark { mark, ahead: keys(&ahead), unmark, note, forget });
            self.marking = Some(Marking { marks, notes, ahead });
        }
    }

    fn can_start_first(&self) -> bool {
        let Some(first) = self.queue.front() else { return false };
        let is_marked = !first.mark || first.op.extents().all(|extent| self.marked.contains_key(&extent));
        let is_noted = !first.note || first.op.extents().all(|extent| self.noted.contains_key(&extent));

        // Two scrubs only read, so they may overlap.
        let overlaps = |op: &Op| op.overlaps(&first.op);
        is_marked
            && is_noted
            && !self.outstanding.values().any(overlaps)
            && (first.scrub || !self.scrubbing.values().any(overlaps))
    }

    /// The image, for the next machine.
    pub fn into_image(self) -> Image {
        let marked = self.marks().collect();
        let noted = self.map().collect();
        Image { header: self.header, marked, noted, opened_ms: self.opened_ms }
    }
}

/// Sets the number of an extent's last write where the extent is known; returns whether it is.
fn renumber(
    known: &mut BTreeMap<u64, u64>,
    under_way: Option<&mut BTreeMap<u64, u64>>,
    extent: u64,
    seq: u64,
) -> bool {
    let last_seq = known.get_mut(&extent).or_else(|| under_way.and_then(|more| more.get_mut(&extent)));
    let Some(last_seq) = last_seq else { return false };
    *last_seq = seq;
    true
}

/// Removes the oldest entries beyond `kept`, leaving space for `coming` new ones, but none later than `clean`.
fn take_oldest(known: &mut BTreeMap<u64, u64>, coming: usize, kept: usize, clean: u64) -> Vec<u64> {
    let excess = (known.len() + coming).saturating_sub(kept);
    if excess == 0 {
        return Vec::new();
    }

    let mut old: Vec<(u64, u64)> = known
        .iter()
        .filter(|(_, last_seq)| **last_seq <= clean)
        .map(|(extent, last_seq)| (*last_seq, *extent))
        .collect();
    old.sort_unstable();

    let old: Vec<u64> = old.into_iter().take(excess).map(|(_, extent)| extent).collect();
    for extent in &old {
        known.remove(extent);
    }
    old
}
