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

fn scan(hash: [u8; 32]) -> ExtentScan {
    ExtentScan { hash: Some(hash), checksum: ChecksumState::Absent, is_copy: false }
}

fn resume_scrub(fixture: &mut PrimaryFixture, record: ScrubRecord) {
    fixture.handle(PrimaryEvent::Scrub { record, pace: Pace::default(), wall_ms: 1_000_000_000_000 });
}

/// Returns a primary with these members, which has been told to compare the replicas now.
fn scrubbing(members: &[NodeId]) -> PrimaryFixture {
    let mut fixture = PrimaryFixture::try_new(config(members, members), image(1, &[])).unwrap();
    for node in members.iter().filter(|node| **node != 1) {
        fixture.connect(*node, image(*node, &[]));
    }
    acknowledge(&mut fixture, members);

    let fresh = ScrubRecord { pass: 1, began_ms: 1_000_000_000_000, ..ScrubRecord::default() };
    resume_scrub(&mut fixture, fresh);
    fixture.effects.clear();
    fixture.handle(PrimaryEvent::Check);

    // Two flushes, so that every member knows that all have everything, and drops its marks.
    acknowledge(&mut fixture, members);
    assert!(local_scrubs(&fixture).is_empty() || members.len() == 1);
    acknowledge(&mut fixture, members);
    fixture
}

fn acknowledge(fixture: &mut PrimaryFixture, members: &[NodeId]) {
    for node in members.iter().filter(|node| **node != 1) {
        fixture.acknowledge(*node);
    }
}

/// The number and extent of each scrub of the primary's disk.
fn local_scrubs(fixture: &PrimaryFixture) -> Vec<(u64, u64)> {
    let scrub = |effect: &PrimaryEffect| match effect {
        PrimaryEffect::Local(LocalEffect::Scrub { id, extent }) => Some((*id, *extent)),
        _ => None,
    };
    fixture.effects.iter().filter_map(scrub).collect()
}

fn last_scrub(fixture: &PrimaryFixture, extent: u64) -> u64 {
    local_scrubs(fixture).into_iter().rfind(|(_, x)| *x == extent).unwrap().0
}

/// Lets the members in `all` respond to the last scrub of an extent.
fn respond(fixture: &mut PrimaryFixture, extent: u64, all: &[(NodeId, ExtentScan)]) {
    let id = last_scrub(fixture, extent);
    for (node, found) in all {
        match node {
            1 => fixture.handle(PrimaryEvent::Local(LocalEvent::Scrubbed {
                id,
                found: *found,
                holes_after: 0,
            })),
            node => fixture.receive(*node, Frame::Scrubbed { seq: id, found: *found, holes_after: 0 }),
        }
    }
}

fn checksums(fixture: &PrimaryFixture, node: NodeId) -> Vec<u64> {
    let checksum =
        |frame: Frame| if let Frame::StoreChecksum { extent, .. } = frame { Some(extent) } else { None };
    fixture.sent(node).into_iter().filter_map(checksum).collect()
}

/// Finishes the pass, with all remaining extents equal.
fn finish(fixture: &mut PrimaryFixture, nodes: &[NodeId]) {
    for _ in 0..2 * EXTENTS {
        let record = fixture.active.scrub_record();
        if !record.running {
            return;
        }

        let extents: Vec<u64> = local_scrubs(fixture).into_iter().map(|(_, extent)| extent).collect();
        for extent in extents {
            let all: Vec<_> = nodes.iter().map(|node| (*node, scan(GOOD))).collect();
            respond(fixture, extent, &all);
        }
        fixture.wait(1);
    }
    panic!("the pass does not end: {:?}", fixture.active.scrub_record());
}

fn stores(fixture: &PrimaryFixture) -> Vec<Op> {
    let store = |effect: &PrimaryEffect| match effect {
        PrimaryEffect::Local(LocalEffect::Store { op, .. }) => Some(*op),
        _ => None,
    };
    fixture.effects.iter().filter_map(store).collect()
}

fn whole_extent(extent: u64) -> Op {
    Op { kind: OpKind::Write, offset: extent * EXTENT_BYTES, len: EXTENT_BYTES }
}

#[test]
fn all_members_scrub_an_extent_at_the_same_point_of_the_stream() {
    let mut fixture = scrubbing(&[1, 2, 3]);
    assert_eq!(local_scrubs(&fixture).len(), Pace::default().concurrency);
    let (seq, extent) = local_scrubs(&fixture)[0];

    fixture.write(extent);
    for node in [2, 3] {
        let sent = fixture.sent(node);
        let at = |wanted: &dyn Fn(&Frame) -> bool| sent.iter().position(wanted).unwrap();
        let scrub = at(&|f| *f == Frame::Scrub { seq, extent });
        assert!(scrub < at(&|f| matches!(f, Frame::Op { op, .. } if *op == write(extent))));
    }

    assert!(stores(&fixture).is_empty(), "not before it was looked at here too");
    fixture.handle(PrimaryEvent::Local(LocalEvent::Scrubbed { id: seq, found: scan(GOOD), holes_after: 0 }));
    assert_eq!(stores(&fixture), [write(extent)]);
}

#[test]
fn a_spot_check_compares_only_its_extents_and_ends_after_their_repair() {
    let mut fixture = scrubbing(&[1, 2]);
    finish(&mut fixture, &[1, 2]);
    fixture.effects.clear();
    let extents_left = |fixture: &PrimaryFixture| fixture.active.spot_check_progress().extents_left;

    fixture.handle(PrimaryEvent::SpotCheck([1, 3, EXTENTS].into()));
    assert_eq!((fixture.active.spot_check_progress().requested, extents_left(&fixture)), (1, 2));
    assert_eq!(fixture.active.sleeps_until_ms(), None);
    respond(&mut fixture, 1, &[(1, scan(GOOD)), (2, scan(BAD))]);
    assert!(fixture.active.scrub_record().open[&1].undecided);

    let rotten = ExtentScan { checksum: ChecksumState::Broken, ..scan(BAD) };
    respond(&mut fixture, 3, &[(1, rotten), (2, scan(GOOD))]);
    let fetched = FetchedExtent { request: REQUEST, from: 2, extent: 3, hash: Some(GOOD) };
    fixture.handle(PrimaryEvent::Fetched(fetched));
    // The extent is scrubbed once to verify the repair, and once more to be sealed.
    for _ in 0..2 {
        assert_eq!(extents_left(&fixture), 1);
        for _ in 0..3 {
            acknowledge(&mut fixture, &[1, 2]);
        }
        respond(&mut fixture, 3, &[(1, scan(GOOD)), (2, scan(GOOD))]);
    }

    assert_eq!((extents_left(&fixture), fixture.active.own_repairs()), (0, 1));
    assert!(local_scrubs(&fixture).iter().all(|(_, extent)| [1, 3].contains(extent)));
    assert!(!fixture.active.scrub_record().running);
}

#[test]
fn identical_extents_get_checksums_unless_written_meanwhile() {
    let mut fixture = scrubbing(&[1, 2, 3]);
    fixture.write(1);
    for extent in [0, 1] {
        respond(&mut fixture, extent, &[(1, scan(GOOD)), (2, scan(GOOD)), (3, scan(GOOD))]);
    }

    assert_eq!((checksums(&fixture, 2), checksums(&fixture, 3)), (vec![0], vec![0]));
    assert!(
        fixture.effects.contains(&PrimaryEffect::Local(LocalEffect::StoreChecksum { extent: 0, hash: GOOD }))
    );

    finish(&mut fixture, &[1, 2, 3]);
    let record = fixture.active.scrub_record();
    assert!(record.replicas_match() && record.ended_ms > 0 && record.repaired == 0, "{record:?}");
    assert_eq!(record.compared, [1, 2, 3].into());
}

#[test]
fn a_wrong_copy_is_scrubbed_again_while_writes_wait_and_then_overwritten() {
    let mut fixture = scrubbing(&[1, 2, 3]);
    let wrong = [(1, scan(GOOD)), (2, scan(BAD)), (3, scan(GOOD))];
    respond(&mut fixture, 2, &wrong);
    assert!(fixture.effects.iter().any(|e| matches!(e, PrimaryEffect::Differs { extent: 2, .. })));

    let first = last_scrub(&fixture, 2);
    let during = fixture.write(2);
    assert!(fixture.replies(during).is_empty(), "writes to it wait");

    respond(&mut fixture, 2, &wrong);
    assert!(last_scrub(&fixture, 2) >= first);
    assert!(fixture.effects.contains(&PrimaryEffect::ReadExtent { extent: 2 }));

    fixture.effects.clear();
    let fetched = FetchedExtent { request: REQUEST, from: 1, extent: 2, hash: Some(GOOD) };
    fixture.handle(PrimaryEvent::Fetched(fetched));
    assert_eq!(stores(&fixture)[..2], [whole_extent(2), write(2)], "first the repair, then who waited");
    for node in [2, 3] {
        let ops = fixture
            .sent(node)
            .into_iter()
            .filter_map(|f| if let Frame::Op { op, .. } = f { Some(op) } else { None });
        assert_eq!(ops.collect::<Vec<_>>(), [whole_extent(2), write(2)]);
    }

    acknowledge(&mut fixture, &[1, 2, 3]);
    assert_eq!(fixture.replies(during), [true]);

    respond(&mut fixture, 2, &[(1, scan(GOOD)), (2, scan(GOOD)), (3, scan(GOOD))]);
    let record = fixture.active.scrub_record();
    assert_eq!((record.repaired, record.repairs[0].wrong.clone()), (1, vec![2]));
    assert!(record.replicas_match());
}

#[test]
fn the_primary_repairs_its_own_copy_only_with_the_right_bytes() {
    let mut fixture = scrubbing(&[1, 2, 3]);
    let wrong = [(1, scan(BAD)), (2, scan(GOOD)), (3, scan(GOOD))];
    respond(&mut fixture, 2, &wrong);
    respond(&mut fixture, 2, &wrong);
    assert!(fixture.sent(2).contains(&Frame::Fetch { extent: 2 }));

    let fetched = |hash| PrimaryEvent::Fetched(FetchedExtent { request: REQUEST, from: 2, extent: 2, hash });
    fixture.handle(fetched(Some(BAD)));
    assert!(stores(&fixture).is_empty());
    assert_eq!(fixture.replies(REQUEST), [false]);

    fixture.wait(1);
    respond(&mut fixture, 2, &wrong);
    fixture.handle(fetched(Some(GOOD)));
    assert_eq!(stores(&fixture), [whole_extent(2)]);
}

#[test]
fn two_different_copies_are_reported_and_not_changed() {
    let mut fixture = scrubbing(&[1, 2]);
    let differ = [(1, scan(GOOD)), (2, scan(BAD))];
    respond(&mut fixture, 2, &differ);
    respond(&mut fixture, 2, &differ);

    let record = fixture.active.scrub_record();
    assert!(record.open[&2].undecided && !record.replicas_match());
    assert!(stores(&fixture).is_empty());

    let free = fixture.write(2);
    assert_eq!(fixture.replies(free), [true], "nothing is held any more");

    finish(&mut fixture, &[1, 2]);
    assert!(!fixture.active.scrub_record().open.is_empty(), "the pass ends, and goes on telling it");
}

#[test]
fn of_two_copies_the_unreadable_or_checksum_failing_one_is_repaired() {
    for bad in [
        ExtentScan { hash: None, checksum: ChecksumState::Absent, is_copy: false },
        ExtentScan { hash: Some(BAD), checksum: ChecksumState::Broken, is_copy: false },
    ] {
        let mut fixture = scrubbing(&[1, 2]);
        for _ in 0..2 {
            respond(&mut fixture, 2, &[(1, bad), (2, scan(GOOD))]);
        }
        assert!(fixture.sent(2).contains(&Frame::Fetch { extent: 2 }), "{bad:?}");
    }
}

#[test]
fn a_repair_that_fails_repeatedly_is_reported() {
    let mut fixture = scrubbing(&[1, 2, 3]);
    let wrong = [(1, scan(GOOD)), (2, scan(BAD)), (3, scan(GOOD))];
    respond(&mut fixture, 2, &wrong);

    for _ in 0..5 {
        respond(&mut fixture, 2, &wrong);
        fixture.handle(PrimaryEvent::Fetched(FetchedExtent {
            request: REQUEST,
            from: 1,
            extent: 2,
            hash: Some(GOOD),
        }));
        acknowledge(&mut fixture, &[1, 2, 3]);
    }

    let record = fixture.active.scrub_record();
    assert!(!record.open[&2].undecided && record.repaired == 0, "{record:?}");
    let free = fixture.write(2);
    assert_eq!(fixture.replies(free), [true]);
}

#[test]
fn a_member_lost_during_a_repair_delays_writes_only_briefly() {
    let mut fixture = scrubbing(&[1, 2, 3]);
    let wrong = [(1, scan(GOOD)), (2, scan(BAD)), (3, scan(GOOD))];
    respond(&mut fixture, 2, &wrong);
    let during = fixture.write(2);
    assert!(fixture.replies(during).is_empty());

    fixture.close(3);
    fixture.handle(PrimaryEvent::Local(LocalEvent::Scrubbed {
        id: last_scrub(&fixture, 2),
        found: scan(GOOD),
        holes_after: 0,
    }));
    fixture.wait(1);
    assert_eq!(fixture.replies(during), [true]);
}

#[test]
fn a_pass_continues_where_it_was_noted_but_not_during_a_resync() {
    let mut fixture = scrubbing(&[1, 2]);
    finish(&mut fixture, &[1, 2]);
    fixture.effects.clear();

    let due = ScrubRecord {
        pass: 2,
        running: true,
        next: 5,
        began_ms: 1_000_000_000_000,
        ..ScrubRecord::default()
    };
    resume_scrub(&mut fixture, due.clone());
    for _ in 0..12 {
        fixture.wait(100);
        fixture.acknowledge(2);
    }
    assert!(matches!(local_scrubs(&fixture)[..], [(_, 5)]), "{:?}", local_scrubs(&fixture));

    let mut fixture = PrimaryFixture::try_new(config(&[1, 2, 3], &[1, 2]), image(1, &[])).unwrap();
    fixture.connect(2, image(2, &[]));
    fixture.acknowledge(2);

    let mut without_map = image(3, &[]);
    without_map.header.line = 0;
    fixture.connect(3, without_map);

    resume_scrub(&mut fixture, due);
    for _ in 0..6 {
        fixture.wait(300);
        fixture.acknowledge(2);
        fixture.receive(3, Frame::Ack { frames: 0, durable: 0 });
    }
    assert!(local_scrubs(&fixture).is_empty(), "3 resyncs");
}

#[test]
fn scrub_progress_is_replicated_and_the_next_pass_starts_a_week_later() {
    let mut fixture = scrubbing(&[1, 2, 3]);
    finish(&mut fixture, &[1, 2, 3]);

    let last = |frames: Vec<Frame>| {
        frames.into_iter().filter_map(|f| if let Frame::Progress(r) = f { Some(r) } else { None }).next_back()
    };
    let recorded = last(fixture.sent(3)).unwrap();
    assert_eq!(Some(recorded.clone()), last(fixture.sent(2)));
    assert!(!recorded.running && recorded.pass == 2 && recorded.next == EXTENTS, "{recorded:?}");
    assert!(fixture.effects.contains(&PrimaryEffect::Local(LocalEffect::Note(recorded.clone()))));

    fixture.effects.clear();
    fixture.now_ms = 6 * 24 * 3600 * 1000;
    fixture.handle(PrimaryEvent::Lease { until_ms: u64::MAX });
    assert!(local_scrubs(&fixture).is_empty());

    let later = ScrubRecord { began_ms: recorded.began_ms - Pace::default().pass_interval_ms, ..recorded };
    let mut fixture = PrimaryFixture::try_new(config(&[1], &[1]), image(1, &[])).unwrap();
    resume_scrub(&mut fixture, later);
    fixture.wait(1000);
    fixture.wait(1000);
    assert_eq!(local_scrubs(&fixture).len(), 1);
    assert_eq!(fixture.active.scrub_record().pass, 3);
}

#[test]
fn detaching_does_not_wait_for_a_scrub() {
    let mut fixture = scrubbing(&[1, 2, 3]);
    respond(&mut fixture, 2, &[(1, scan(GOOD)), (2, scan(BAD)), (3, scan(GOOD))]);
    let during = fixture.write(2);

    fixture.handle(PrimaryEvent::Detach);
    fixture.wait(1);
    assert!(stores(&fixture).is_empty(), "the look comes first");

    fixture.handle(PrimaryEvent::Local(LocalEvent::Scrubbed {
        id: last_scrub(&fixture, 2),
        found: scan(GOOD),
        holes_after: 0,
    }));
    for _ in 0..3 {
        acknowledge(&mut fixture, &[1, 2, 3]);
        fixture.wait(1);
    }
    assert_eq!(fixture.replies(during), [true]);

    for id in local_scrubs(&fixture).into_iter().map(|(id, _)| id) {
        fixture.handle(PrimaryEvent::Local(LocalEvent::Scrubbed { id, found: scan(GOOD), holes_after: 0 }));
    }
    acknowledge(&mut fixture, &[1, 2, 3]);

    assert!(fixture.effects.contains(&PrimaryEffect::Detached));
    assert!(fixture.active.is_idle());
    assert_eq!(fixture.active.scrub_record().next, 0, "the next active looks at what was under way");
}

#[test]
fn a_secondary_scrubs_an_extent_in_stream_order_and_stores_only_valid_checksums() {
    let mut follower = Secondary::start(image(2, &[]), Limits::default());
    let mut handle = 0;
    let mut receive = |follower: &mut Secondary, frame: Frame| {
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
    receive(&mut follower, hello);
    follower.handle(0, SecondaryEvent::Local(LocalEvent::HeaderSaved));
    receive(&mut follower, Frame::Begin { torn: false });

    // The scrub waits for the write before it, and the next write waits for the scrub.
    let (store, _) = receive(&mut follower, Frame::Op { seq: 2, op: write(3) });
    let (scrub, effects) = receive(&mut follower, Frame::Scrub { seq: 3, extent: 3 });
    assert!(local(effects).is_empty(), "the write before is not stored");
    let (later, _) = receive(&mut follower, Frame::Op { seq: 4, op: write(3) });

    follower.handle(0, SecondaryEvent::Local(LocalEvent::Marked { declined: vec![] }));
    let effects = follower.handle(0, SecondaryEvent::Local(LocalEvent::Stored { id: store }));
    assert_eq!(local(effects), [LocalEffect::Scrub { id: scrub, extent: 3 }]);
    let effects = follower.handle(
        0,
        SecondaryEvent::Local(LocalEvent::Scrubbed { id: scrub, found: scan(GOOD), holes_after: 0 }),
    );
    assert!(effects.contains(&SecondaryEffect::Send {
        session: 1,
        frame: Frame::Scrubbed { seq: 3, found: scan(GOOD), holes_after: 0 }
    }));
    assert_eq!(local(effects), [LocalEffect::Store { id: later, op: write(3) }]);

    let (_, effects) = receive(&mut follower, Frame::StoreChecksum { extent: 3, hash: GOOD });
    assert!(local(effects).is_empty(), "its last write may not be durable everywhere");
    let (_, effects) = receive(&mut follower, Frame::StoreChecksum { extent: 4, hash: GOOD });
    assert_eq!(local(effects), [LocalEffect::StoreChecksum { extent: 4, hash: GOOD }]);

    let (_, effects) = receive(&mut follower, Frame::Fetch { extent: 3 });
    assert!(effects.is_empty(), "the write before is not stored");
    let effects = follower.handle(0, SecondaryEvent::Local(LocalEvent::Stored { id: later }));
    let extent = Frame::Extent { extent: 3, len: EXTENT_BYTES, hole: false };
    assert!(effects.contains(&SecondaryEffect::Send { session: 1, frame: extent }));
}

#[test]
fn scrub_frames_survive_their_encoding() {
    let open: BTreeMap<_, _> = scrubbing(&[1]).active.scrub_record().open.clone();
    let frames = [
        Frame::Scrubbed { seq: 7, found: scan(GOOD), holes_after: 0 },
        Frame::Extent { extent: 7, len: 5, hole: false },
        Frame::Progress(ScrubRecord { pass: 3, open, ..ScrubRecord::default() }),
    ];
    for frame in frames {
        let bytes = postcard::to_vec(&frame).unwrap();
        assert_eq!(postcard::from_bytes::<Frame>(&bytes), Ok(frame));
    }
    assert_eq!(Frame::Extent { extent: 7, len: 5, hole: false }.payload(), 5);
}

/// Lets both members respond to the scrub of an extent, with `here` and `there` holes after it.
fn respond_with_holes(fixture: &mut PrimaryFixture, extent: u64, here: u64, there: u64) {
    let id = last_scrub(fixture, extent);
    fixture.handle(PrimaryEvent::Local(LocalEvent::Scrubbed { id, found: scan(GOOD), holes_after: here }));
    fixture.receive(2, Frame::Scrubbed { seq: id, found: scan(GOOD), holes_after: there });
}

#[test]
fn only_holes_that_every_member_has_are_skipped() {
    for (here, there) in [(12, 8), (8, 12)] {
        let mut fixture = scrubbing(&[1, 2]);
        respond_with_holes(&mut fixture, 0, here, there);
        assert_eq!(local_scrubs(&fixture).last().unwrap().1, 9);
    }
}

#[test]
fn a_hole_that_is_in_doubt_is_not_skipped() {
    let mut fixture = scrubbing(&[1, 2]);
    fixture.handle(PrimaryEvent::Distrust { extent: 6 });
    respond_with_holes(&mut fixture, 0, 15, 15);
    assert_eq!(local_scrubs(&fixture).last().unwrap().1, 6);
}

#[test]
fn holes_that_an_earlier_pass_has_found_do_not_move_the_next_one() {
    let mut fixture = scrubbing(&[1, 2]);
    finish(&mut fixture, &[1, 2]);
    let running = ScrubRecord { running: true, next: 10, ..fixture.active.scrub_record().clone() };
    resume_scrub(&mut fixture, running);
    for _ in 0..12 {
        fixture.wait(100);
        fixture.acknowledge(2);
    }

    fixture.handle(PrimaryEvent::Check);
    respond_with_holes(&mut fixture, 10, 5, 5);
    assert_eq!(fixture.active.scrub_record().next, 0);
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
    let mut fixture = PrimaryFixture::try_new(Volume { size_bytes, ..config(&[1], &[1]) }, own).unwrap();
    fixture.handle(PrimaryEvent::Lease { until_ms: u64::MAX });
    fixture.handle(PrimaryEvent::Scrub { record: ScrubRecord::default(), pace, wall_ms: 1_000_000_000_000 });

    let mut cost = PassCost::default();
    let mut next_line_ms = if logs { 0 } else { u64::MAX };
    while fixture.active.scrub_record().running {
        let until_ms = fixture.active.sleeps_until_ms().unwrap_or(0).min(next_line_ms);
        fixture.wait(until_ms.saturating_sub(fixture.now_ms).max(20));
        cost.ticks += 1;
        if fixture.now_ms >= next_line_ms {
            next_line_ms += 333;
            fixture.write(0);
            fixture.flush();
        }

        let begun = local_scrubs(&fixture);
        fixture.effects.clear();
        for (id, extent) in begun {
            cost.scrubs += 1;
            let holes_after = if extent >= used { 4096 } else { 0 };
            fixture.handle(PrimaryEvent::Local(LocalEvent::Scrubbed { id, found: scan(GOOD), holes_after }));
        }
    }
    PassCost { took_ms: fixture.now_ms, ..cost }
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
