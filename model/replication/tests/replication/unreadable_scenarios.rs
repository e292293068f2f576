//! A part of an extent that the primary's disk can't read: who else has it, and what follows.

use crate::primary_fixture::{EPOCH, PrimaryFixture, config, image};
use thermidor_model::NodeId;
use thermidor_model::scrub::{ChecksumState, ExtentScan, Pace, ScrubRecord};
use thermidor_replication::{Frame, LocalEffect, LocalEvent, PrimaryEffect, PrimaryEvent};

const HASH: [u8; 32] = [1; 32];

fn unreadable(given: Option<NodeId>) -> PrimaryEvent {
    PrimaryEvent::Unreadable { extent: 2, given, error: "the disk failed: Input/output error".into() }
}

/// Radiator 1 serves; `others` are in sync.
fn serving(others: &[NodeId]) -> PrimaryFixture {
    let members: Vec<NodeId> = [1].iter().chain(others).copied().collect();
    let mut bench = PrimaryFixture::try_new(config(&members, &members), image(1, &[])).unwrap();
    for node in others {
        bench.connect(*node, image(*node, &[]));
        bench.acknowledge(*node);
    }
    let record = ScrubRecord { pass: 1, began_ms: 1_000_000_000_000, ..ScrubRecord::default() };
    bench.handle(PrimaryEvent::Scrub { record, pace: Pace::default(), wall_ms: 1_000_000_000_000 });
    bench
}

fn is_fenced(bench: &PrimaryFixture) -> bool {
    bench.effects.iter().any(|effect| matches!(effect, PrimaryEffect::Fenced { .. }))
}

#[test]
fn the_last_copy_stays_in_use_despite_unreadable_parts_and_reports_them() {
    let mut bench = serving(&[]);
    bench.handle(unreadable(None));
    assert!(!is_fenced(&bench));
    let written = bench.write(2);
    assert_eq!(bench.replies(written), [true]);
    assert_eq!(bench.active.incomplete_extents(), [2].into());
    let words = bench.active.scrub_record().open[&2].describe(2, |node| format!("r{node}"));
    assert!(words.starts_with("MiB 2 can't be read on r1, and no other radiator surely has it"), "{words}");
}

#[test]
fn the_volume_leaves_an_unreadable_disk_if_a_member_has_the_data() {
    let mut bench = serving(&[2]);
    bench.handle(unreadable(None));
    assert!(is_fenced(&bench));
    assert!(bench.active.incomplete_extents().is_empty());
}

#[test]
fn a_disconnected_member_does_not_count_as_a_source() {
    let mut bench = serving(&[2]);
    bench.close(2);
    bench.handle(unreadable(None));
    assert!(!is_fenced(&bench));
    let mut back = image(2, &[]);
    (back.header.promised, back.header.epoch) = (EPOCH, EPOCH);
    (back.header.durable_seq, back.header.past.asked_seq) = (bench.last_flush(2), bench.last_flush(2));
    bench.connect(2, back);
    assert!(bench.active.incomplete_extents().is_empty(), "it is back, and has it");
    bench.handle(unreadable(None));
    assert!(is_fenced(&bench));
}

/// Radiator 1 can't read extent 2, and radiator 2 received it without that part. Reports what all members find of it.
fn looked_at(others: &[NodeId], found: &[(NodeId, Option<[u8; 32]>)]) -> PrimaryFixture {
    let mut bench = serving(others);
    bench.handle(unreadable(Some(2)));
    bench.handle(PrimaryEvent::Check);
    for _ in 0..3 {
        others.iter().for_each(|node| bench.acknowledge(*node));
        bench.wait(1);
    }
    for _ in 0..2 {
        let looks = |effect: &PrimaryEffect| match effect {
            PrimaryEffect::Local(LocalEffect::Scrub { id, extent: 2 }) => Some(*id),
            _ => None,
        };
        let id = bench.effects.iter().filter_map(looks).next_back().unwrap();
        for (node, hash) in found {
            let found = ExtentScan { hash: *hash, checksum: ChecksumState::Absent, is_copy: false };
            match node {
                1 => bench.handle(PrimaryEvent::Local(LocalEvent::Scrubbed { id, found, holes_after: 0 })),
                node => bench.receive(*node, Frame::Scrubbed { seq: id, found, holes_after: 0 }),
            }
        }
    }
    bench
}

#[test]
fn a_replica_that_received_an_incomplete_extent_is_no_better_copy() {
    let mut bench = looked_at(&[2], &[(1, None), (2, Some(HASH))]);
    assert!(!bench.sent(2).contains(&Frame::Fetch { extent: 2 }), "what it was sent is not the truth");
    let finding = &bench.active.scrub_record().open[&2];
    assert!(finding.undecided && finding.unreadable == [1], "{finding:?}");
    bench.handle(unreadable(None));
    assert!(!is_fenced(&bench), "radiator 2 has no better copy");
    assert_eq!(bench.active.incomplete_extents(), [2].into());
}

#[test]
fn a_member_with_the_readable_data_repairs_both_others() {
    let bench = looked_at(&[2, 3], &[(1, None), (2, Some(HASH)), (3, Some([3; 32]))]);
    assert!(bench.sent(3).contains(&Frame::Fetch { extent: 2 }));
}

#[test]
fn the_next_primary_knows_the_lost_extents() {
    let mut bench = serving(&[2]);
    bench.handle(unreadable(Some(2)));
    let record = bench.active.scrub_record().clone();
    let mut next = serving(&[2]);
    next.handle(PrimaryEvent::Scrub { record, pace: Pace::default(), wall_ms: 1_000_000_000_000 });
    next.handle(unreadable(None));
    assert!(!is_fenced(&next));
}
