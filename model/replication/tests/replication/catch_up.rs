//! Counts what a large resync transfers and reads when it is cut again and again. The simulator checks its safety.

use crate::primary_fixture::{PrimaryFixture, config, id_of, image, name};
use std::collections::{BTreeSet, VecDeque};
use thermidor_model::state::Volume;
use thermidor_replication::{
    EXTENT_BYTES, Frame, Image, ImageHeader, Limits, LocalEffect, LocalEvent, PrimaryEffect, PrimaryEvent,
    ProposalResult, Secondary, SecondaryEffect, SecondaryEvent,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cut {
    Link,
    /// The replica's process starts again, from the header on its disk.
    Process,
}

/// A primary on radiator 1, and a real secondary on radiator 2 whose disk answers at once.
struct Pair {
    primary: PrimaryFixture,
    secondary: Secondary,
    /// The header on the secondary's disk.
    header: ImageHeader,
    /// The extents in which the secondary differs from the primary.
    lacking: BTreeSet<u64>,
    session: u64,
    handle: u64,
    transferred_bytes: u64,
    hashed_extents: u64,
}

fn secondary_of(header: &ImageHeader) -> Secondary {
    let image = Image { header: header.clone(), ..image(2, &[]) };
    Secondary::start(image, Limits::default())
}

impl Pair {
    /// The secondary is new, and the primary has data in every extent.
    fn before_a_first_copy(extents: u64) -> Self {
        let size_bytes = extents * EXTENT_BYTES;
        let mut own = image(1, &[]);
        own.header.size_bytes = size_bytes;
        let record = Volume { size_bytes, ..config(&[1, 2], &[1]) };
        let header = ImageHeader::new(name(), id_of(2), size_bytes);

        let mut primary = PrimaryFixture::try_new(record, own).unwrap();
        // No time passes during a session, so the device has to be idle before.
        primary.wait(1000);

        Self {
            primary,
            secondary: secondary_of(&header),
            header,
            lacking: (0..extents).collect(),
            session: 0,
            handle: 0,
            transferred_bytes: 0,
            hashed_extents: 0,
        }
    }

    /// The secondary was in sync, and has missed writes to every extent.
    fn after_an_absence(extents: u64) -> Self {
        let mut pair = Self::before_a_first_copy(extents);
        pair.run_session(u64::MAX);
        pair.primary.handle(PrimaryEvent::Answered(ProposalResult::Set(11)));
        assert!(pair.primary.active.in_sync().contains(&2));

        pair.primary.close(2);
        pair.primary.wait(1000);
        pair.primary.handle(PrimaryEvent::Answered(ProposalResult::Set(12)));
        assert!(!pair.primary.active.in_sync().contains(&2));

        pair.miss_writes(extents);
        Self { transferred_bytes: 0, hashed_extents: 0, ..pair }
    }

    /// The app writes to the first extents while the secondary is away.
    fn miss_writes(&mut self, extents: u64) {
        for extent in 0..extents {
            self.primary.write(extent);
        }
        self.primary.wait(1000);
        self.lacking.extend(0..extents);
    }

    /// Runs a session that is cut after `extents` extents.
    fn run_until_cut(&mut self, extents: u64) {
        self.run_session(extents * EXTENT_BYTES);
        assert!(self.header.torn);
        self.primary.close(2);
    }

    /// Runs a session until it is idle or has carried `bytes_max`. The frame that exceeds the limit is lost.
    fn run_session(&mut self, bytes_max: u64) {
        let limit_bytes = self.transferred_bytes.saturating_add(bytes_max);
        self.session += 1;
        self.primary.effects.clear();
        self.primary.handle(PrimaryEvent::Connected { replica: 2, session: 2 });

        while !self.primary.effects.is_empty() {
            for effect in std::mem::take(&mut self.primary.effects) {
                match effect {
                    PrimaryEffect::Send { frame, .. } => {
                        self.transferred_bytes += frame.payload();
                        if self.transferred_bytes > limit_bytes {
                            return;
                        }
                        self.deliver(frame);
                    }
                    PrimaryEffect::Compare { hashes, .. } => {
                        let extents = hashes.into_iter().map(|(extent, _)| extent);
                        let differing = extents.filter(|extent| self.lacking.contains(extent));
                        self.primary.differ_in(2, differing);
                    }
                    _ => {}
                }
            }
        }
    }

    fn deliver(&mut self, frame: Frame) {
        self.handle += 1;
        let event = SecondaryEvent::Frame { session: self.session, handle: self.handle, frame };
        let mut effects = VecDeque::from(self.secondary.handle(0, event));
        while let Some(effect) = effects.pop_front() {
            let response = match effect {
                SecondaryEffect::Local(local) => self.run_on_disk(local).map(SecondaryEvent::Local),
                SecondaryEffect::Send { frame, .. } => {
                    self.transferred_bytes += postcard::to_vec(&frame).unwrap().len() as u64;
                    self.primary.receive(2, frame);
                    None
                }
                SecondaryEffect::Hash { session, extents } => {
                    self.hashed_extents += extents.len() as u64;
                    let hashes = extents.into_iter().map(|extent| (extent, vec![[0; 32]; 16])).collect();
                    Some(SecondaryEvent::Hashed { session, hashes })
                }
                SecondaryEffect::Close { .. } | SecondaryEffect::Failed { .. } => None,
            };
            if let Some(event) = response {
                effects.extend(self.secondary.handle(0, event));
            }
        }
    }

    fn run_on_disk(&mut self, effect: LocalEffect) -> Option<LocalEvent> {
        match effect {
            LocalEffect::Store { id, op } => {
                self.lacking.remove(&(op.offset / EXTENT_BYTES));
                Some(LocalEvent::Stored { id })
            }
            LocalEffect::Mark { .. } => Some(LocalEvent::Marked { declined: vec![] }),
            LocalEffect::Sync { id, header } => {
                self.header = header;
                Some(LocalEvent::Synced { id })
            }
            LocalEffect::SaveHeader { header, .. } => {
                self.header = header;
                Some(LocalEvent::HeaderSaved)
            }
            _ => None,
        }
    }

    /// Resyncs with a cut after `extents_per_cut` extents of each session, and returns the number of cuts.
    fn catch_up(&mut self, cut: Cut, extents_per_cut: u64) -> u64 {
        for cuts in 0..1000 {
            self.run_session(extents_per_cut * EXTENT_BYTES);
            if !self.header.torn {
                assert!(self.lacking.is_empty(), "it ended without {:?}", self.lacking);
                return cuts;
            }

            self.primary.close(2);
            if cut == Cut::Process {
                self.secondary = secondary_of(&self.header);
            }
        }
        panic!("the resync does not end: {} extents are left", self.lacking.len());
    }
}

#[test]
fn a_catch_up_transfers_little_more_than_was_missed_however_often_it_is_cut() {
    for (missed, extents_per_cut) in [(100, 65), (1000, 650), (1000, 10)] {
        for cut in [Cut::Link, Cut::Process] {
            let mut pair = Pair::after_an_absence(missed);
            let cuts = pair.catch_up(cut, extents_per_cut);

            let transferred = pair.transferred_bytes / EXTENT_BYTES;
            println!("{missed} MiB missed, {cuts} cuts of the {cut:?}: {transferred} MiB transferred");
            assert!(cuts > 0 && transferred <= missed * 12 / 10);
        }
    }
}

#[test]
fn what_a_first_copy_reads_again_after_a_cut_does_not_grow_with_the_volume() {
    for extents in [2_000, 20_000] {
        for cut in [Cut::Link, Cut::Process] {
            let mut pair = Pair::before_a_first_copy(extents);
            let cuts = pair.catch_up(cut, extents * 3 / 10);

            let again = pair.hashed_extents - extents;
            println!("{extents} MiB, {cuts} cuts of the {cut:?}: {again} MiB were read again");
            assert!(cuts == 3 && again <= read_again_max(cuts));
        }
    }
}

/// The most extents that may be compared twice, because a checkpoint reaches the disk only with the next one.
fn read_again_max(cuts: u64) -> u64 {
    cuts * 2 * Limits::default().checkpoint_extents
}

#[test]
fn extents_that_were_rewritten_behind_the_checkpoint_are_not_read_again_after_each_cut() {
    let extents = 60_000;
    let copied = 55_000;
    let rewritten = 50_000;
    for cut in [Cut::Link, Cut::Process] {
        let mut pair = Pair::before_a_first_copy(extents);
        pair.run_until_cut(copied);
        pair.miss_writes(rewritten);

        let cuts = 1 + pair.catch_up(cut, 2_000);

        let again = pair.hashed_extents - extents - rewritten;
        println!("{rewritten} MiB rewritten, {cuts} cuts of the {cut:?}: {again} MiB were read again");
        assert!(cuts > 25 && again <= read_again_max(cuts));
    }
}

#[test]
fn a_checkpoint_with_too_many_steps_forgets_the_shortest() {
    let steps_max = Limits::default().checkpoint_steps_max;
    let extents = 40_000;
    let mut pair = Pair::before_a_first_copy(extents);
    pair.run_until_cut(39_000);

    // Each session gets less far than the one before it, and so adds a step.
    let mut most_steps = 0;
    for reached in (1..=12).rev().map(|round| round * 1_000) {
        pair.miss_writes(reached + 100);
        pair.run_until_cut(reached);
        most_steps = most_steps.max(pair.header.checkpoint.as_ref().unwrap().steps.len());
    }
    assert_eq!(most_steps, steps_max);

    pair.hashed_extents = 0;
    pair.catch_up(Cut::Process, 2_000);
    assert!(pair.hashed_extents < 20_000, "the first copy was forgotten: {} MiB", pair.hashed_extents);
}
