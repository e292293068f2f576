//! How many marks a replica keeps, and which of them the next epoch has to compare.

use crate::primary_fixture::{EPOCH, PrimaryFixture, SIZE, config, image, write};
use crate::secondary_fixture::{SecondaryFixture, local, sent};
use std::ops::Range;
use thermidor_replication::{
    EXTENT_BYTES, Frame, Limits, LocalEffect, LocalEvent, Op, Rules, Secondary, SecondaryEffect,
};

/// The size of a device that has room for streams, in extents.
const EXTENTS: u64 = 4096;

/// A secondary whose disk answers at once.
struct Follower {
    replica: SecondaryFixture,
    seq: u64,
    flushed: u64,
    /// Durable writes to the activity log so far.
    marks_written: usize,
    /// Extents that the disk declines to mark ahead.
    sealed: Range<u64>,
}

impl Follower {
    fn new(marked_max: usize, marked_more_max: usize) -> Self {
        let limits = Limits { marked_max, marked_more_max, ..Limits::default() };
        Self::start(limits, SIZE)
    }

    fn large() -> Self {
        Self::start(Limits::default(), EXTENTS * EXTENT_BYTES)
    }

    fn start(limits: Limits, size_bytes: u64) -> Self {
        let mut image = image(2, &[]);
        image.header.size_bytes = size_bytes;
        let replica = SecondaryFixture { follower: Secondary::start(image, limits), handle: 0 };
        let mut follower = Self { replica, seq: 1, flushed: 0, marks_written: 0, sealed: 0..0 };

        let effects = follower.replica.hello_of(1, EPOCH, size_bytes);
        follower.carry_out(&effects);
        follower.receive(Frame::Begin { torn: false });
        follower.flush();
        follower
    }

    /// Lets the disk complete `effects`, and returns the frames that the secondary sends meanwhile.
    fn carry_out(&mut self, effects: &[SecondaryEffect]) -> Vec<Frame> {
        let mut frames = sent(effects);
        for effect in local(effects) {
            let next = self.replica.disk(match effect {
                LocalEffect::Store { id, .. } => LocalEvent::Stored { id },
                LocalEffect::Sync { id, .. } => LocalEvent::Synced { id },
                LocalEffect::SaveHeader { .. } => LocalEvent::HeaderSaved,
                LocalEffect::Mark { mark, mut ahead, .. } => {
                    self.marks_written += usize::from(!mark.is_empty() || !ahead.is_empty());
                    ahead.retain(|extent| self.sealed.contains(extent));
                    LocalEvent::Marked { declined: ahead }
                }
                other => panic!("{other:?}"),
            });
            frames.extend(self.carry_out(&next));
        }
        frames
    }

    fn receive(&mut self, frame: Frame) {
        let effects = self.replica.handle(1, frame);
        self.carry_out(&effects);
    }

    /// Each flush reports that all replicas have the one before.
    fn flush(&mut self) {
        // With the very next number, it would be the last flush before a detach.
        self.seq += 2;
        let all_durable = std::mem::replace(&mut self.flushed, self.seq);
        self.receive(Frame::Flush { seq: self.seq, all_durable, everywhere: all_durable });
    }

    fn write_and_flush(&mut self, extents: impl IntoIterator<Item = u64>) {
        for extent in extents {
            self.seq += 1;
            self.receive(Frame::Op { seq: self.seq, op: write(extent) });
            self.flush();
        }
    }

    /// Writes whole extents, one after the other.
    fn fill(&mut self, extents: impl IntoIterator<Item = u64>) {
        for extent in extents {
            self.seq += 1;
            self.receive(Frame::Op { seq: self.seq, op: whole(extent) });
        }
    }

    fn marked(&self) -> Vec<u64> {
        self.replica.follower.clone().into_image().marked.into_iter().collect()
    }

    fn noted(&self) -> Vec<u64> {
        self.replica.follower.clone().into_image().noted.into_iter().collect()
    }
}

fn whole(extent: u64) -> Op {
    Op { len: EXTENT_BYTES, ..write(extent) }
}

#[test]
fn a_stream_waits_for_marks_once_in_64_extents_and_leaves_at_most_64_needless_ones() {
    for extents in [100, 1000] {
        let mut follower = Follower::large();
        follower.fill(0..extents);
        assert!(follower.marks_written as u64 <= 3 + extents.div_ceil(64), "{}", follower.marks_written);
        assert!(follower.marked().len() as u64 <= extents + 64);
        assert_eq!(follower.noted(), follower.marked());
    }
}

#[test]
fn photos_from_two_writers_share_marks_and_only_the_holes_ahead_exceed_the_usual_number() {
    for photos in [40, 400] {
        let mut follower = Follower::large();
        for photo in 0..photos {
            // ext4 begins each file of 3 MiB at a multiple of 4 MiB.
            let first = photo % 2 * EXTENTS / 2 + photo / 2 * 4;
            follower.fill(first..first + 3);
            follower.flush();
        }

        assert!(follower.marks_written as u64 <= 4 + photos / 6, "{}", follower.marks_written);
        let Limits { marked_max, marked_ahead_max, .. } = Limits::default();
        assert!(follower.marked().len() <= marked_max + marked_ahead_max as usize);
    }
}

#[test]
fn small_writes_mark_only_their_own_extents() {
    let mut follower = Follower::large();
    let extents: Vec<u64> = (0..100).map(|number| 2 * number).collect();
    follower.write_and_flush(extents.clone());
    assert_eq!(follower.marked(), extents);
    assert_eq!(follower.noted(), extents);
}

#[test]
fn nothing_is_marked_beyond_the_end_of_the_device() {
    let mut follower = Follower::large();
    follower.fill([EXTENTS - 2]);
    assert_eq!(follower.marked(), [EXTENTS - 2, EXTENTS - 1]);
}

#[test]
fn a_declined_extent_is_marked_and_noted_only_for_a_write() {
    let mut follower = Follower::large();
    follower.sealed = 2..4;

    follower.fill([0]);
    assert_eq!(follower.marked(), [0, 1, 4]);
    assert_eq!(follower.noted(), [0, 1, 4]);

    follower.fill([1, 2]);
    assert_eq!(follower.marked()[..4], [0, 1, 2, 4]);
    assert_eq!(follower.noted(), follower.marked());
}

#[test]
fn an_extent_that_may_still_be_declined_is_in_neither_marks_nor_map() {
    let mut follower = Follower::large();
    follower.replica.handle(1, Frame::Op { seq: 10, op: whole(0) });
    assert_eq!(follower.marked(), [0]);
    assert_eq!(follower.noted(), [0]);
}

#[test]
fn a_write_that_comes_while_its_mark_is_accepted_needs_no_other() {
    let mut replica = Follower::large().replica;
    replica.handle(1, Frame::Op { seq: 10, op: whole(0) });
    replica.handle(1, Frame::Op { seq: 11, op: whole(1) });
    let effects = local(&replica.disk(LocalEvent::Marked { declined: vec![] }));
    assert!(matches!(effects[..], [LocalEffect::Store { .. }, LocalEffect::Store { .. }]), "{effects:?}");
}

#[test]
fn a_write_that_comes_while_its_mark_is_declined_waits_for_the_next_one() {
    let mut replica = Follower::large().replica;
    replica.handle(1, Frame::Op { seq: 10, op: whole(0) });
    replica.handle(1, Frame::Op { seq: 11, op: whole(1) });
    let effects = local(&replica.disk(LocalEvent::Marked { declined: vec![1, 2] }));
    assert!(
        matches!(&effects[..], [LocalEffect::Mark { mark, note, .. }, LocalEffect::Store { op, .. }] if *mark == [1] && *note == [1] && *op == whole(0)),
        "{effects:?}"
    );
}

#[test]
fn a_device_that_returns_to_its_extents_stops_paying_for_marks() {
    let marks_of_a_later_round = |marked_more_max| {
        let mut follower = Follower::new(3, marked_more_max);
        follower.write_and_flush((0..8).cycle().take(32));
        let before = follower.marks_written;
        follower.write_and_flush(0..8);
        follower.marks_written - before
    };
    assert_eq!((marks_of_a_later_round(0), marks_of_a_later_round(6)), (8, 0));
}

#[test]
fn a_device_that_moves_on_keeps_the_usual_number_of_marks() {
    let mut follower = Follower::new(3, 6);
    follower.write_and_flush((0..8).cycle().take(32));
    assert_eq!(follower.marked().len(), 8);
    follower.write_and_flush(8..16);
    assert_eq!(follower.marked(), [13, 14, 15]);
}

#[test]
fn the_next_epoch_compares_only_what_may_not_be_durable_on_all_members() {
    let mut follower = Follower::new(16, 0);
    follower.write_and_flush(0..10);
    assert_eq!(follower.marked().len(), 10);

    let effects = follower.replica.hello(2, EPOCH + 1);
    let frames = follower.carry_out(&effects);
    assert!(matches!(&frames[..], [Frame::Present { marked, .. }] if marked == &[9]), "{frames:?}");
}

#[test]
fn a_replica_that_becomes_primary_keeps_only_what_may_not_be_durable_on_all_members() {
    let mut follower = Follower::new(16, 0);
    follower.write_and_flush(0..10);

    let effects = follower.replica.follower.retire();
    follower.carry_out(&effects);
    assert!(follower.replica.follower.is_idle());
    assert_eq!(follower.marked(), [9]);
}

#[test]
fn a_replica_whose_disk_was_full_at_a_new_epoch_writes_nothing_when_it_retires() {
    let mut follower = Follower::new(16, 0);
    follower.write_and_flush(0..10);

    let effects = local(&follower.replica.hello(2, EPOCH + 1));
    assert!(matches!(&effects[..], [LocalEffect::SaveHeader { .. }]), "{effects:?}");

    follower.replica.disk(LocalEvent::Full { error: "no space".into() });
    assert_eq!(follower.replica.follower.retire(), []);
    assert!(follower.replica.follower.is_idle());
}

#[test]
fn the_time_that_a_slow_disk_takes_to_compare_marks_does_not_count_against_its_flush() {
    let mut primary = PrimaryFixture::try_new(config(&[1, 2], &[1, 2]), image(1, &[3])).unwrap();
    primary.connect(2, image(2, &[4]));
    primary.write(0);
    primary.flush();

    let answer_pings = |primary: &mut PrimaryFixture, seconds: u64| {
        for _ in 0..seconds * 10 {
            primary.receive(2, Frame::Ack { frames: 0, durable: 0 });
            primary.wait(100);
        }
    };

    answer_pings(&mut primary, 4);
    primary.differ_in(2, []);
    answer_pings(&mut primary, 4);
    assert_eq!(primary.proposed(), []);

    answer_pings(&mut primary, 2);
    assert_eq!(primary.proposed().len(), 1, "it has not flushed for six seconds");
}

/// Whether the header that ends a resync is written while a mark, which may remove entries from the map, is under way.
fn adopts_a_map_during_a_mark(rules: Rules) -> bool {
    let follower = Secondary::with_rules(image(2, &[]), Limits::default(), rules);
    let mut replica = SecondaryFixture { follower, handle: 0 };
    replica.hello(1, EPOCH);
    replica.disk(LocalEvent::HeaderSaved);
    replica.handle(1, Frame::Begin { torn: false });
    replica.handle(1, Frame::Map { line: 9, noted: [7].into_iter().collect(), replicas: None });

    replica.handle(1, Frame::Flush { seq: 5, all_durable: 0, everywhere: 0 });
    let marking = replica.handle(1, Frame::Op { seq: 6, op: write(3) });
    assert!(matches!(local(&marking)[..], [LocalEffect::Mark { .. }]));

    let adopts = |effects: Vec<SecondaryEffect>| {
        local(&effects).iter().any(|e| matches!(e, LocalEffect::SaveHeader { note, .. } if note == &[7]))
    };
    let during = adopts(replica.disk(LocalEvent::Synced { id: 5 }));
    assert_ne!(during, adopts(replica.disk(LocalEvent::Marked { declined: vec![] })), "it is adopted once");
    during
}

#[test]
fn a_map_is_adopted_only_after_removals_from_it_have_ended() {
    assert!(!adopts_a_map_during_a_mark(Rules::default()));
    assert!(adopts_a_map_during_a_mark(Rules { adopt_after_removals: false, ..Rules::default() }));
}
