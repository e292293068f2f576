//! One scenario per rule of the search for bit rot.

use crate::primary_fixture::{EPOCH, PrimaryFixture, SIZE, config, id_of, image, name, write};
use std::collections::BTreeMap;
use thermidor_model::NodeId;
use thermidor_model::scrub::{ChecksumState, ExtentScan, Pace, ScrubRecord};
use thermidor_model::state::Volume;
use thermidor_replication::{
    EXTENT_BYTES, FetchedExtent, Frame, Limits, LocalEffect, LocalEvent, Op, OpKind, PrimaryEffect,
    PrimaryEvent, Secondary, SecondaryEffect, SecondaryEvent, WIRE_VERSION,
};

const GOOD: [u8; 32] = [1; 32];
const BAD: [u8; 32] = [2; 32];
const EXTENTS: u64 = SIZE / EXTENT_BYTES;
/// The first id of requests that carry fetched bytes.
const REQUEST: u64 = 1 << 40;

fn found(hash: [u8; 32]) -> ExtentScan {
    ExtentScan { hash: Some(hash), checksum: ChecksumState::Absent, is_copy: false }
}

fn go_on(bench: &mut PrimaryFixture, record: ScrubRecord) {
    bench.handle(PrimaryEvent::Scrub { record, pace: Pace::default(), wall_ms: 1_000_000_000_000 });
}

/// A home with these members, whose replicas are to be compared now.
fn asked(members: &[NodeId]) -> PrimaryFixture {
    let mut bench = PrimaryFixture::try_new(config(members, members), image(1, &[])).unwrap();
    for node in members.iter().filter(|node| **node != 1) {
        bench.connect(*node, image(*node, &[]));
    }
    acknowledge(&mut bench, members);
    let fresh = ScrubRecord { pass: 1, began_ms: 1_000_000_000_000, ..ScrubRecord::default() };
    go_on(&mut bench, fresh);
    bench.effects.clear();
    bench.handle(PrimaryEvent::Check);
    // Two flushes, so that every member knows that all have everything, and drops its marks.
    acknowledge(&mut bench, members);
    assert!(looks(&bench).is_empty() || members.len() == 1);
    acknowledge(&mut bench, members);
    bench
}

fn acknowledge(bench: &mut PrimaryFixture, members: &[NodeId]) {
    for node in members.iter().filter(|node| **node != 1) {
        bench.acknowledge(*node);
    }
}

/// The scrubs of this radiator's disk: number and extent.
fn looks(bench: &PrimaryFixture) -> Vec<(u64, u64)> {
    let look = |effect: &PrimaryEffect| match effect {
        PrimaryEffect::Local(LocalEffect::Scrub { id, extent }) => Some((*id, *extent)),
        _ => None,
    };
    bench.effects.iter().filter_map(look).collect()
}

fn last_look(bench: &PrimaryFixture, extent: u64) -> u64 {
    looks(bench).into_iter().rfind(|(_, x)| *x == extent).unwrap().0
}

/// Every member answers the last scrub of an extent.
fn answer(bench: &mut PrimaryFixture, extent: u64, all: &[(NodeId, ExtentScan)]) {
    let id = last_look(bench, extent);
    for (node, found) in all {
        match node {
            1 => {
                bench.handle(PrimaryEvent::Local(LocalEvent::Scrubbed { id, found: *found, holes_after: 0 }))
            }
            node => bench.receive(*node, Frame::Scrubbed { seq: id, found: *found, holes_after: 0 }),
        }
    }
}

fn checksums(bench: &PrimaryFixture, node: NodeId) -> Vec<u64> {
    let checksum =
        |frame: Frame| if let Frame::StoreChecksum { extent, .. } = frame { Some(extent) } else { None };
    bench.sent(node).into_iter().filter_map(checksum).collect()
}

/// All other extents are equal.
fn finish(bench: &mut PrimaryFixture, nodes: &[NodeId]) {
    for _ in 0..2 * EXTENTS {
        let record = bench.active.scrub_record();
        if !record.running {
            return;
        }
        let extents: Vec<u64> = looks(bench).into_iter().map(|(_, extent)| extent).collect();
        for extent in extents {
            let all: Vec<_> = nodes.iter().map(|node| (*node, found(GOOD))).collect();
            answer(bench, extent, &all);
        }
        bench.wait(1);
    }
    panic!("the pass does not end: {:?}", bench.active.scrub_record());
}

fn stores(bench: &PrimaryFixture) -> Vec<Op> {
    let store = |effect: &PrimaryEffect| match effect {
        PrimaryEffect::Local(LocalEffect::Store { op, .. }) => Some(*op),
        _ => None,
    };
    bench.effects.iter().filter_map(store).collect()
}

fn whole_extent(extent: u64) -> Op {
    Op { kind: OpKind::Write, offset: extent * EXTENT_BYTES, len: EXTENT_BYTES }
}

#[test]
fn all_members_scrub_an_extent_at_the_same_point_of_the_stream() {
    let mut bench = asked(&[1, 2, 3]);
    assert_eq!(looks(&bench).len(), Pace::default().concurrency);
    let (seq, extent) = looks(&bench)[0];
    bench.write(extent);
    for node in [2, 3] {
        let sent = bench.sent(node);
        let at = |wanted: &dyn Fn(&Frame) -> bool| sent.iter().position(wanted).unwrap();
        let look = at(&|f| *f == Frame::Scrub { seq, extent });
        assert!(look < at(&|f| matches!(f, Frame::Op { op, .. } if *op == write(extent))));
    }
    assert!(stores(&bench).is_empty(), "not before it was looked at here too");
    bench.handle(PrimaryEvent::Local(LocalEvent::Scrubbed { id: seq, found: found(GOOD), holes_after: 0 }));
    assert_eq!(stores(&bench), [write(extent)]);
}

#[test]
fn a_spot_check_compares_only_its_extents_and_ends_after_their_repair() {
    let mut bench = asked(&[1, 2]);
    finish(&mut bench, &[1, 2]);
    bench.effects.clear();
    let left = |bench: &PrimaryFixture| bench.active.spot_check_progress().extents_left;

    bench.handle(PrimaryEvent::SpotCheck([1, 3, EXTENTS].into()));
    assert_eq!((bench.active.spot_check_progress().asked, left(&bench)), (1, 2));
    assert_eq!(bench.active.sleeps_until_ms(), None);
    answer(&mut bench, 1, &[(1, found(GOOD)), (2, found(BAD))]);
    assert!(bench.active.scrub_record().open[&1].undecided);

    let rotten = ExtentScan { checksum: ChecksumState::Broken, ..found(BAD) };
    answer(&mut bench, 3, &[(1, rotten), (2, found(GOOD))]);
    let fetched = FetchedExtent { request: REQUEST, from: 2, extent: 3, hash: Some(GOOD) };
    bench.handle(PrimaryEvent::Fetched(fetched));
    // The extent is scrubbed once to verify the repair, and once more to be sealed.
    for _ in 0..2 {
        assert_eq!(left(&bench), 1);
        (0..3).for_each(|_| acknowledge(&mut bench, &[1, 2]));
        answer(&mut bench, 3, &[(1, found(GOOD)), (2, found(GOOD))]);
    }

    assert_eq!((left(&bench), bench.active.own_repairs()), (0, 1));
    assert!(looks(&bench).iter().all(|(_, extent)| [1, 3].contains(extent)));
    assert!(!bench.active.scrub_record().running);
}

#[test]
fn identical_extents_get_checksums_unless_written_meanwhile() {
    let mut bench = asked(&[1, 2, 3]);
    bench.write(1);
    for extent in [0, 1] {
        answer(&mut bench, extent, &[(1, found(GOOD)), (2, found(GOOD)), (3, found(GOOD))]);
    }
    assert_eq!((checksums(&bench, 2), checksums(&bench, 3)), (vec![0], vec![0]));
    assert!(
        bench.effects.contains(&PrimaryEffect::Local(LocalEffect::StoreChecksum { extent: 0, hash: GOOD }))
    );
    finish(&mut bench, &[1, 2, 3]);
    let record = bench.active.scrub_record();
    assert!(record.replicas_match() && record.ended_ms > 0 && record.repaired == 0, "{record:?}");
    assert_eq!(record.compared, [1, 2, 3].into());
}

#[test]
fn a_wrong_copy_is_scrubbed_again_while_writes_wait_and_then_overwritten() {
    let mut bench = asked(&[1, 2, 3]);
    let wrong = [(1, found(GOOD)), (2, found(BAD)), (3, found(GOOD))];
    answer(&mut bench, 2, &wrong);
    assert!(bench.effects.iter().any(|e| matches!(e, PrimaryEffect::Differs { extent: 2, .. })));
    let first = last_look(&bench, 2);
    let during = bench.write(2);
    assert!(bench.replies(during).is_empty(), "writes to it wait");
    answer(&mut bench, 2, &wrong);
    assert!(last_look(&bench, 2) >= first);
    assert!(bench.effects.contains(&PrimaryEffect::ReadExtent { extent: 2 }));
    bench.effects.clear();
    let fetched = FetchedExtent { request: REQUEST, from: 1, extent: 2, hash: Some(GOOD) };
    bench.handle(PrimaryEvent::Fetched(fetched));
    assert_eq!(stores(&bench)[..2], [whole_extent(2), write(2)], "first the repair, then who waited");
    for node in [2, 3] {
        let ops = bench
            .sent(node)
            .into_iter()
            .filter_map(|f| if let Frame::Op { op, .. } = f { Some(op) } else { None });
        assert_eq!(ops.collect::<Vec<_>>(), [whole_extent(2), write(2)]);
    }
    acknowledge(&mut bench, &[1, 2, 3]);
    assert_eq!(bench.replies(during), [true]);
    answer(&mut bench, 2, &[(1, found(GOOD)), (2, found(GOOD)), (3, found(GOOD))]);
    let record = bench.active.scrub_record();
    assert_eq!((record.repaired, record.repairs[0].wrong.clone()), (1, vec![2]));
    assert!(record.replicas_match());
}

#[test]
fn the_primary_repairs_its_own_copy_only_with_the_right_bytes() {
    let mut bench = asked(&[1, 2, 3]);
    let wrong = [(1, found(BAD)), (2, found(GOOD)), (3, found(GOOD))];
    answer(&mut bench, 2, &wrong);
    answer(&mut bench, 2, &wrong);
    assert!(bench.sent(2).contains(&Frame::Fetch { extent: 2 }));
    let fetched = |hash| PrimaryEvent::Fetched(FetchedExtent { request: REQUEST, from: 2, extent: 2, hash });
    bench.handle(fetched(Some(BAD)));
    assert!(stores(&bench).is_empty());
    assert_eq!(bench.replies(REQUEST), [false]);
    bench.wait(1);
    answer(&mut bench, 2, &wrong);
    bench.handle(fetched(Some(GOOD)));
    assert_eq!(stores(&bench), [whole_extent(2)]);
}

#[test]
fn two_different_copies_are_reported_and_not_changed() {
    let mut bench = asked(&[1, 2]);
    let differ = [(1, found(GOOD)), (2, found(BAD))];
    answer(&mut bench, 2, &differ);
    answer(&mut bench, 2, &differ);
    let record = bench.active.scrub_record();
    assert!(record.open[&2].undecided && !record.replicas_match());
    assert!(stores(&bench).is_empty());
    let free = bench.write(2);
    assert_eq!(bench.replies(free), [true], "nothing is held any more");
    finish(&mut bench, &[1, 2]);
    assert!(!bench.active.scrub_record().open.is_empty(), "the pass ends, and goes on telling it");
}

#[test]
fn of_two_copies_the_unreadable_or_checksum_failing_one_is_repaired() {
    for bad in [
        ExtentScan { hash: None, checksum: ChecksumState::Absent, is_copy: false },
        ExtentScan { hash: Some(BAD), checksum: ChecksumState::Broken, is_copy: false },
    ] {
        let mut bench = asked(&[1, 2]);
        for _ in 0..2 {
            answer(&mut bench, 2, &[(1, bad), (2, found(GOOD))]);
        }
        assert!(bench.sent(2).contains(&Frame::Fetch { extent: 2 }), "{bad:?}");
    }
}

#[test]
fn a_repair_that_fails_repeatedly_is_reported() {
    let mut bench = asked(&[1, 2, 3]);
    let wrong = [(1, found(GOOD)), (2, found(BAD)), (3, found(GOOD))];
    answer(&mut bench, 2, &wrong);
    for _ in 0..5 {
        answer(&mut bench, 2, &wrong);
        bench.handle(PrimaryEvent::Fetched(FetchedExtent {
            request: REQUEST,
            from: 1,
            extent: 2,
            hash: Some(GOOD),
        }));
        acknowledge(&mut bench, &[1, 2, 3]);
    }
    let record = bench.active.scrub_record();
    assert!(!record.open[&2].undecided && record.repaired == 0, "{record:?}");
    let free = bench.write(2);
    assert_eq!(bench.replies(free), [true]);
}

#[test]
fn a_member_lost_during_a_repair_delays_writes_only_briefly() {
    let mut bench = asked(&[1, 2, 3]);
    let wrong = [(1, found(GOOD)), (2, found(BAD)), (3, found(GOOD))];
    answer(&mut bench, 2, &wrong);
    let during = bench.write(2);
    assert!(bench.replies(during).is_empty());
    bench.close(3);
    bench.handle(PrimaryEvent::Local(LocalEvent::Scrubbed {
        id: last_look(&bench, 2),
        found: found(GOOD),
        holes_after: 0,
    }));
    bench.wait(1);
    assert_eq!(bench.replies(during), [true]);
}

#[test]
fn a_pass_continues_where_it_was_noted_but_not_during_a_resync() {
    let mut bench = asked(&[1, 2]);
    finish(&mut bench, &[1, 2]);
    bench.effects.clear();
    let due = ScrubRecord {
        pass: 2,
        running: true,
        next: 5,
        began_ms: 1_000_000_000_000,
        ..ScrubRecord::default()
    };
    go_on(&mut bench, due.clone());
    for _ in 0..12 {
        bench.wait(100);
        bench.acknowledge(2);
    }
    assert!(matches!(looks(&bench)[..], [(_, 5)]), "{:?}", looks(&bench));

    let mut bench = PrimaryFixture::try_new(config(&[1, 2, 3], &[1, 2]), image(1, &[])).unwrap();
    bench.connect(2, image(2, &[]));
    bench.acknowledge(2);
    let mut without_map = image(3, &[]);
    without_map.header.line = 0;
    bench.connect(3, without_map);
    go_on(&mut bench, due);
    for _ in 0..6 {
        bench.wait(300);
        bench.acknowledge(2);
        bench.receive(3, Frame::Ack { frames: 0, durable: 0 });
    }
    assert!(looks(&bench).is_empty(), "3 resyncs");
}

#[test]
fn scrub_progress_is_replicated_and_the_next_pass_starts_a_week_later() {
    let mut bench = asked(&[1, 2, 3]);
    finish(&mut bench, &[1, 2, 3]);
    let last = |frames: Vec<Frame>| {
        frames.into_iter().filter_map(|f| if let Frame::Progress(r) = f { Some(r) } else { None }).next_back()
    };
    let noted = last(bench.sent(3)).unwrap();
    assert_eq!(Some(noted.clone()), last(bench.sent(2)));
    assert!(!noted.running && noted.pass == 2 && noted.next == EXTENTS, "{noted:?}");
    assert!(bench.effects.contains(&PrimaryEffect::Local(LocalEffect::Note(noted.clone()))));
    bench.effects.clear();
    bench.now_ms = 6 * 24 * 3600 * 1000;
    bench.handle(PrimaryEvent::Lease { until_ms: u64::MAX });
    assert!(looks(&bench).is_empty());
    let later = ScrubRecord { began_ms: noted.began_ms - Pace::default().pass_interval_ms, ..noted };
    let mut bench = PrimaryFixture::try_new(config(&[1], &[1]), image(1, &[])).unwrap();
    go_on(&mut bench, later);
    bench.wait(1000);
    bench.wait(1000);
    assert_eq!(looks(&bench).len(), 1);
    assert_eq!(bench.active.scrub_record().pass, 3);
}

#[test]
fn detaching_does_not_wait_for_a_scrub() {
    let mut bench = asked(&[1, 2, 3]);
    answer(&mut bench, 2, &[(1, found(GOOD)), (2, found(BAD)), (3, found(GOOD))]);
    let during = bench.write(2);
    bench.handle(PrimaryEvent::Detach);
    bench.wait(1);
    assert!(stores(&bench).is_empty(), "the look comes first");
    bench.handle(PrimaryEvent::Local(LocalEvent::Scrubbed {
        id: last_look(&bench, 2),
        found: found(GOOD),
        holes_after: 0,
    }));
    for _ in 0..3 {
        acknowledge(&mut bench, &[1, 2, 3]);
        bench.wait(1);
    }
    assert_eq!(bench.replies(during), [true]);
    for id in looks(&bench).into_iter().map(|(id, _)| id) {
        bench.handle(PrimaryEvent::Local(LocalEvent::Scrubbed { id, found: found(GOOD), holes_after: 0 }));
    }
    acknowledge(&mut bench, &[1, 2, 3]);
    assert!(bench.effects.contains(&PrimaryEffect::Detached));
    assert!(bench.active.is_idle());
    assert_eq!(bench.active.scrub_record().next, 0, "the next active looks at what was under way");
}

#[test]
fn a_secondary_scrubs_an_extent_in_stream_order_and_stores_only_valid_checksums() {
    let mut follower = Secondary::start(image(2, &[]), Limits::default());
    let mut handle = 0;
    let mut hear = |follower: &mut Secondary, frame: Frame| {
        handle += 1;
        (handle, follower.handle(0, SecondaryEvent::Frame { session: 1, handle, frame }))
    };
    let local = |effects: Vec<SecondaryEffect>| {
        let local = effects
            .into_iter()
            .filter_map(|e| if let SecondaryEffect::Local(l) = e { Some(l) } else { None });
        local.filter(|effect| !matches!(effect, LocalEffect::SetCopy { .. })).collect::<Vec<_>>()
    };
    let hello = Frame::Hello {
        version: WIRE_VERSION,
        volume: name(),
        epoch: EPOCH,
        active: 1,
        replica: id_of(2),
        size_bytes: SIZE,
    };
    hear(&mut follower, hello);
    follower.handle(0, SecondaryEvent::Local(LocalEvent::HeaderSaved));
    hear(&mut follower, Frame::Begin { torn: false });
    let (store, _) = hear(&mut follower, Frame::Op { seq: 2, op: write(3) });
    let (look, effects) = hear(&mut follower, Frame::Scrub { seq: 3, extent: 3 });
    assert!(local(effects).is_empty(), "the write before is not stored");
    let (later, _) = hear(&mut follower, Frame::Op { seq: 4, op: write(3) });
    follower.handle(0, SecondaryEvent::Local(LocalEvent::Marked { declined: vec![] }));
    let effects = follower.handle(0, SecondaryEvent::Local(LocalEvent::Stored { id: store }));
    assert_eq!(local(effects), [LocalEffect::Scrub { id: look, extent: 3 }]);
    let effects = follower.handle(
        0,
        SecondaryEvent::Local(LocalEvent::Scrubbed { id: look, found: found(GOOD), holes_after: 0 }),
    );
    assert!(effects.contains(&SecondaryEffect::Send {
        session: 1,
        frame: Frame::Scrubbed { seq: 3, found: found(GOOD), holes_after: 0 }
    }));
    assert_eq!(local(effects), [LocalEffect::Store { id: later, op: write(3) }]);
    let (_, effects) = hear(&mut follower, Frame::StoreChecksum { extent: 3, hash: GOOD });
    assert!(local(effects).is_empty(), "its last write may not be durable everywhere");
    let (_, effects) = hear(&mut follower, Frame::StoreChecksum { extent: 4, hash: GOOD });
    assert_eq!(local(effects), [LocalEffect::StoreChecksum { extent: 4, hash: GOOD }]);
    let (_, effects) = hear(&mut follower, Frame::Fetch { extent: 3 });
    assert!(effects.is_empty(), "the write before is not stored");
    let effects = follower.handle(0, SecondaryEvent::Local(LocalEvent::Stored { id: later }));
    let extent = Frame::Extent { extent: 3, len: EXTENT_BYTES, hole: false };
    assert!(effects.contains(&SecondaryEffect::Send { session: 1, frame: extent }));
}

#[test]
fn scrub_frames_survive_their_encoding() {
    let open: BTreeMap<_, _> = asked(&[1]).active.scrub_record().open.clone();
    let frames = [
        Frame::Scrubbed { seq: 7, found: found(GOOD), holes_after: 0 },
        Frame::Extent { extent: 7, len: 5, hole: false },
        Frame::Progress(ScrubRecord { pass: 3, open, ..ScrubRecord::default() }),
    ];
    for frame in frames {
        let bytes = postcard::to_vec(&frame).unwrap();
        assert_eq!(postcard::from_bytes::<Frame>(&bytes), Ok(frame));
    }
    assert_eq!(Frame::Extent { extent: 7, len: 5, hole: false }.payload(), 5);
}

/// Every member answers the scrub of an extent, and counts so many holes after it.
fn answer_with_holes(bench: &mut PrimaryFixture, extent: u64, here: u64, there: u64) {
    let id = last_look(bench, extent);
    bench.handle(PrimaryEvent::Local(LocalEvent::Scrubbed { id, found: found(GOOD), holes_after: here }));
    bench.receive(2, Frame::Scrubbed { seq: id, found: found(GOOD), holes_after: there });
}

#[test]
fn only_holes_that_every_member_has_are_skipped() {
    for (here, there) in [(12, 8), (8, 12)] {
        let mut bench = asked(&[1, 2]);
        answer_with_holes(&mut bench, 0, here, there);
        assert_eq!(looks(&bench).last().unwrap().1, 9);
    }
}

#[test]
fn a_hole_that_is_in_doubt_is_not_skipped() {
    let mut bench = asked(&[1, 2]);
    bench.handle(PrimaryEvent::Distrust { extent: 6 });
    answer_with_holes(&mut bench, 0, 15, 15);
    assert_eq!(looks(&bench).last().unwrap().1, 6);
}

#[test]
fn holes_that_an_earlier_pass_has_found_do_not_move_the_next_one() {
    let mut bench = asked(&[1, 2]);
    finish(&mut bench, &[1, 2]);
    let running = ScrubRecord { running: true, next: 10, ..bench.active.scrub_record().clone() };
    go_on(&mut bench, running);
    for _ in 0..12 {
        bench.wait(100);
        bench.acknowledge(2);
    }
    bench.handle(PrimaryEvent::Check);
    answer_with_holes(&mut bench, 10, 5, 5);
    assert_eq!(bench.active.scrub_record().next, 0);
}

/// What an automatic pass has cost.
#[derive(Debug, Default)]
struct PassCost {
    took_ms: u64,
    scrubs: u64,
    ticks: u64,
}

/// Runs the first pass of a volume whose first extents are used, and ticks only when the volume process would. With
/// `logs`, an app writes three times a second.
fn first_pass(pace: Pace, extents: u64, used: u64, logs: bool) -> PassCost {
    let size_bytes = extents * EXTENT_BYTES;
    let mut own = image(1, &[]);
    own.header.size_bytes = size_bytes;
    let mut bench = PrimaryFixture::try_new(Volume { size_bytes, ..config(&[1], &[1]) }, own).unwrap();
    bench.handle(PrimaryEvent::Lease { until_ms: u64::MAX });
    bench.handle(PrimaryEvent::Scrub { record: ScrubRecord::default(), pace, wall_ms: 1_000_000_000_000 });

    let mut cost = PassCost::default();
    let mut next_line_ms = if logs { 0 } else { u64::MAX };
    while bench.active.scrub_record().running {
        let until_ms = bench.active.sleeps_until_ms().unwrap_or(0).min(next_line_ms);
        bench.wait(until_ms.saturating_sub(bench.now_ms).max(20));
        cost.ticks += 1;
        if bench.now_ms >= next_line_ms {
            next_line_ms += 333;
            bench.write(0);
            bench.flush();
        }

        let begun = looks(&bench);
        bench.effects.clear();
        for (id, extent) in begun {
            cost.scrubs += 1;
            let holes_after = if extent >= used { 4096 } else { 0 };
            bench.handle(PrimaryEvent::Local(LocalEvent::Scrubbed { id, found: found(GOOD), holes_after }));
        }
    }
    PassCost { took_ms: bench.now_ms, ..cost }
}

#[test]
fn a_full_volume_is_compared_within_the_week_while_an_app_logs() {
    // A hundredth of the week and of the volume leaves the intervals as they are.
    let pace = Pace { pass_interval_ms: Pace::default().pass_interval_ms / 100, ..Pace::default() };
    for gib in [200, 2048, 3840] {
        let extents = gib * 1024 / 100;
        let cost = first_pass(pace, extents, extents, true);
        println!("{gib} GiB take {} hours", cost.took_ms / 36_000);
        assert!(
            cost.scrubs == extents && cost.took_ms < pace.pass_interval_ms * 3 / 4,
            "{gib} GiB: {cost:?}"
        );
    }
}

#[test]
fn a_pass_costs_by_the_used_extents_and_sleeps_between_them() {
    for extents in [200 << 10, 2 << 20] {
        let cost = first_pass(Pace::default(), extents, 1000, false);
        println!("1000 of {extents} extents are used: {cost:?}");
        assert!(cost.scrubs <= 1000 + extents / 4096, "{cost:?}");
        assert!(cost.ticks <= 3 * cost.scrubs, "{cost:?}");
    }
}

#[test]
fn the_first_pass_leaves_a_new_volume_time_to_get_its_file_system() {
    let cost = first_pass(Pace::default(), EXTENTS, 0, false);
    assert!(cost.scrubs == 1 && cost.took_ms >= Pace::default().first_pass_delay_ms, "{cost:?}");
}
