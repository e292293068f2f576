//! A part of an extent that the primary's disk can't read: who else has it, and what follows.

use crate::primary_fixture::{EPOCH, PrimaryFixture, config, image};
use thermidor_model::NodeId;
use thermidor_model::scrub::{ChecksumState, ExtentScan, Pace, ScrubRecord};
use thermidor_replication::{Frame, LocalEffect, LocalEvent, PrimaryEffect, PrimaryEvent};

const HASH: [u8; 32] = [1; 32];

fn unreadable(given: Option<NodeId>) -> PrimaryEvent {
    PrimaryEvent::Unreadable { extent: 2, given, error: "the disk failed: Input/output error".into() }
}

/// Returns a primary on radiator 1, with `others` in sync.
fn serving(others: &[NodeId]) -> PrimaryFixture {
    let members: Vec<NodeId> = [1].iter().chain(others).copied().collect();
    let mut fixture = PrimaryFixture::try_new(config(&members, &members), image(1, &[])).unwrap();
    for node in others {
        fixture.connect(*node, image(*node, &[]));
        fixture.acknowledge(*node);
    }

    let record = ScrubRecord { pass: 1, began_ms: 1_000_000_000_000, ..ScrubRecord::default() };
    fixture.handle(PrimaryEvent::Scrub { record, pace: Pace::default(), wall_ms: 1_000_000_000_000 });
    fixture
}

fn is_fenced(fixture: &PrimaryFixture) -> bool {
    fixture.effects.iter().any(|effect| matches!(effect, PrimaryEffect::Fenced { .. }))
}

#[test]
fn the_last_copy_stays_in_use_despite_unreadable_parts_and_reports_them() {
    let mut fixture = serving(&[]);
    fixture.handle(unreadable(None));
    assert!(!is_fenced(&fixture));

    let written = fixture.write(2);
    assert_eq!(fixture.replies(written), [true]);
    assert_eq!(fixture.active.incomplete_extents(), [2].into());

    let message = fixture.active.scrub_record().open[&2].describe(2, |node| format!("r{node}"));
    assert!(
        message.starts_with("MiB 2 can't be read on r1, and no other radiator surely has it"),
        "{message}"
    );
}

#[test]
fn the_volume_leaves_an_unreadable_disk_if_a_member_has_the_data() {
    let mut fixture = serving(&[2]);
    fixture.handle(unreadable(None));
    assert!(is_fenced(&fixture));
    assert!(fixture.active.incomplete_extents().is_empty());
}

#[test]
fn a_disconnected_member_does_not_count_as_a_source() {
    let mut fixture = serving(&[2]);
    fixture.close(2);
    fixture.handle(unreadable(None));
    assert!(!is_fenced(&fixture));

    let mut back = image(2, &[]);
    back.header.promised = EPOCH;
    back.header.epoch = EPOCH;
    back.header.durable_seq = fixture.last_flush(2);
    back.header.past.asked_seq = fixture.last_flush(2);
    fixture.connect(2, back);
    assert!(fixture.active.incomplete_extents().is_empty(), "it is back, and has it");

    fixture.handle(unreadable(None));
    assert!(is_fenced(&fixture));
}

/// Radiator 1 can't read extent 2, and radiator 2 received it without that part. Reports what all members find of it.
fn scrubbed(others: &[NodeId], found: &[(NodeId, Option<[u8; 32]>)]) -> PrimaryFixture {
    let mut fixture = serving(others);
    fixture.handle(unreadable(Some(2)));
    fixture.handle(PrimaryEvent::Check);
    for _ in 0..3 {
        for node in others {
            fixture.acknowledge(*node);
        }
        fixture.wait(1);
    }

    for _ in 0..2 {
        let scrub_id = |effect: &PrimaryEffect| match effect {
            PrimaryEffect::Local(LocalEffect::Scrub { id, extent: 2 }) => Some(*id),
            _ => None,
        };
        let id = fixture.effects.iter().filter_map(scrub_id).next_back().unwrap();
        for (node, hash) in found {
            let found = ExtentScan { hash: *hash, checksum: ChecksumState::Absent, is_copy: false };
            match node {
                1 => fixture.handle(PrimaryEvent::Local(LocalEvent::Scrubbed { id, found, holes_after: 0 })),
                node => fixture.receive(*node, Frame::Scrubbed { seq: id, found, holes_after: 0 }),
            }
        }
    }
    fixture
}

#[test]
fn a_replica_that_received_an_incomplete_extent_is_no_better_copy() {
    let mut fixture = scrubbed(&[2], &[(1, None), (2, Some(HASH))]);
    assert!(!fixture.sent(2).contains(&Frame::Fetch { extent: 2 }), "what it was sent is not the truth");
    let finding = &fixture.active.scrub_record().open[&2];
    assert!(finding.undecided && finding.unreadable == [1], "{finding:?}");

    fixture.handle(unreadable(None));
    assert!(!is_fenced(&fixture), "radiator 2 has no better copy");
    assert_eq!(fixture.active.incomplete_extents(), [2].into());
}

#[test]
fn a_member_with_the_readable_data_repairs_both_others() {
    let fixture = scrubbed(&[2, 3], &[(1, None), (2, Some(HASH)), (3, Some([3; 32]))]);
    assert!(fixture.sent(3).contains(&Frame::Fetch { extent: 2 }));
}

#[test]
fn the_next_primary_knows_the_lost_extents() {
    let mut fixture = serving(&[2]);
    fixture.handle(unreadable(Some(2)));
    let record = fixture.active.scrub_record().clone();

    let mut next = serving(&[2]);
    next.handle(PrimaryEvent::Scrub { record, pace: Pace::default(), wall_ms: 1_000_000_000_000 });
    next.handle(unreadable(None));
    assert!(!is_fenced(&next));
}
