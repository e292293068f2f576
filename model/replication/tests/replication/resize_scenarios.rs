//! One scenario per rule for a device that grows.

use crate::primary_fixture::{EPOCH, PrimaryFixture, SIZE, config, image};
use crate::secondary_fixture::{SecondaryFixture, local, sent};
use thermidor_model::command::Command;
use thermidor_model::state::Volume;
use thermidor_replication::{
    EXTENT_BYTES, Frame, LocalEffect, LocalEvent, Op, OpKind, PrimaryEffect, PrimaryEvent, ProposalResult,
    ResyncMode, SecondaryEvent, SessionRefusal,
};

const NOT_YET: [bool; 0] = [];
const LONGER: u64 = 2 * SIZE;
const BEYOND: u64 = SIZE / EXTENT_BYTES;

fn write(extent: u64) -> Op {
    Op { kind: OpKind::Write, offset: extent * EXTENT_BYTES, len: 4096 }
}

fn grow(size_bytes: u64) -> Frame {
    Frame::Grow { size_bytes }
}

#[test]
fn data_flushed_beyond_the_old_end_is_on_every_member() {
    let mut fixture = PrimaryFixture::of_three();
    // The record in Raft has the new size first; the device is as long as the image here.
    fixture.handle(PrimaryEvent::Config(Volume { size_bytes: LONGER, ..fixture.config.clone() }));
    fixture.handle(PrimaryEvent::Connected { replica: 2, session: 2 });
    assert!(matches!(fixture.sent(2).last(), Some(Frame::Hello { size_bytes: SIZE, .. })));

    let mut settled = image(2, &[]);
    settled.header.promised = EPOCH;
    settled.header.epoch = EPOCH;
    fixture.connect(2, settled);
    fixture.acknowledge(2);
    fixture.effects.clear();

    fixture.handle(PrimaryEvent::Grow { size_bytes: LONGER });
    for node in [2, 3] {
        assert_eq!(fixture.sent(node), [grow(LONGER)], "in the stream: nobody is dropped for it");
    }

    fixture.write(BEYOND);
    let flush = fixture.flush();
    fixture.acknowledge(2);
    assert_eq!(fixture.replies(flush), NOT_YET, "3 has not said that it has it");

    fixture.receive(3, Frame::Refused(SessionRefusal::Foreign("no room".into())));
    for _ in 0..2 {
        fixture.wait(300);
        fixture.acknowledge(2);
    }
    assert_eq!(fixture.replies(flush), NOT_YET, "3 is still a member");
    let dropped = |command: &Command| matches!(command, Command::DropFromSet { node: 3, .. });
    assert!(
        fixture.proposed().iter().all(dropped) && !fixture.proposed().is_empty(),
        "{:?}",
        fixture.proposed()
    );

    fixture.handle(PrimaryEvent::Answered(ProposalResult::Set(11)));
    assert_eq!(fixture.replies(flush), [true]);
}

#[test]
fn a_replica_that_was_away_learns_the_new_size_when_it_connects() {
    let mut fixture = PrimaryFixture::try_new(config(&[1, 2, 3], &[1, 2, 3]), image(1, &[])).unwrap();
    fixture.connect(2, image(2, &[]));
    fixture.acknowledge(2);

    fixture.handle(PrimaryEvent::Grow { size_bytes: LONGER });
    fixture.write(BEYOND);
    fixture.effects.clear();

    let mut back = image(3, &[]);
    back.header.size_bytes = LONGER;
    back.header.promised = EPOCH;
    fixture.connect(3, back);
    assert!(matches!(fixture.sent(3)[0], Frame::Hello { size_bytes: LONGER, .. }));
    assert!(fixture.copied(3).contains(&BEYOND), "{:?}", fixture.sent(3));
}

#[test]
fn nothing_is_stored_before_the_longer_image_is_durable() {
    let mut replica = SecondaryFixture::following(image(2, &[]), false);
    replica.follower.handle(0, SecondaryEvent::Room { size_bytes: LONGER });
    let effects = replica.handle(1, grow(LONGER));
    let [LocalEffect::SaveHeader { header, .. }] = &local(&effects)[..] else { panic!("{effects:?}") };
    assert_eq!(header.size_bytes, LONGER);

    let begun = replica.handle(1, Frame::Op { seq: 2, op: write(BEYOND) });
    assert_eq!(local(&begun), [], "neither marked nor stored");

    let effects = replica.disk(LocalEvent::HeaderSaved);
    assert!(matches!(local(&effects)[..], [LocalEffect::Mark { .. }]), "{effects:?}");
    let effects = replica.disk(LocalEvent::Marked { declined: vec![] });
    assert!(matches!(local(&effects)[..], [LocalEffect::Store { .. }]), "{effects:?}");

    // The same on the primary.
    let mut fixture = PrimaryFixture::of_three();
    fixture.handle(PrimaryEvent::Grow { size_bytes: LONGER });
    fixture.write(BEYOND);
    let at = |wanted: fn(&PrimaryEffect) -> bool| fixture.effects.iter().position(wanted).unwrap();
    let saved = at(
        |e| matches!(e, PrimaryEffect::Local(LocalEffect::SaveHeader { header, .. }) if header.size_bytes == LONGER),
    );
    assert!(saved < at(|e| matches!(e, PrimaryEffect::Local(LocalEffect::Store { .. }))));
}

#[test]
fn a_replica_without_space_refuses_to_grow_until_there_is_some() {
    let mut replica = SecondaryFixture::following(image(2, &[]), false);
    let effects = replica.handle(1, grow(LONGER));
    let [Frame::Refused(SessionRefusal::Foreign(reason))] = &sent(&effects)[..] else {
        panic!("{effects:?}")
    };
    assert!(reason.contains("can't become as long"), "{reason}");

    let effects = replica.hello_of(2, EPOCH, LONGER);
    assert!(matches!(sent(&effects)[..], [Frame::Refused(SessionRefusal::Foreign(_))]), "{effects:?}");

    replica.follower.handle(0, SecondaryEvent::Room { size_bytes: LONGER });
    let effects = replica.hello_of(3, EPOCH, LONGER);
    assert!(sent(&effects).is_empty(), "not before the image is as long: {effects:?}");

    let effects = replica.disk(LocalEvent::HeaderSaved);
    let [Frame::Present { header, .. }] = &sent(&effects)[..] else { panic!("{effects:?}") };
    assert_eq!(header.size_bytes, LONGER);
}

#[test]
fn a_shorter_primary_truncates_the_other_replicas() {
    let mut long = image(2, &[3, BEYOND + 1]);
    long.header.size_bytes = LONGER;
    let mut replica = SecondaryFixture::new(long);

    let effects = replica.hello_of(1, EPOCH, SIZE);
    let [LocalEffect::SaveHeader { header, .. }] = &local(&effects)[..] else { panic!("{effects:?}") };
    assert_eq!((header.size_bytes, header.promised), (SIZE, EPOCH));

    let effects = replica.disk(LocalEvent::HeaderSaved);
    let [Frame::Present { marked, noted, .. }] = &sent(&effects)[..] else { panic!("{effects:?}") };
    assert_eq!(marked, &[3], "what lies beyond is gone");
    assert_eq!(noted.within(LONGER / EXTENT_BYTES).collect::<Vec<_>>(), [3]);
    replica.handle(1, Frame::Begin { torn: false });

    // Within an epoch no device becomes shorter, so this `Hello` is an old one.
    replica.follower.handle(0, SecondaryEvent::Room { size_bytes: LONGER });
    replica.handle(1, grow(LONGER));
    replica.disk(LocalEvent::HeaderSaved);
    let effects = replica.hello_of(2, EPOCH, SIZE);
    assert!(matches!(sent(&effects)[..], [Frame::Refused(SessionRefusal::Foreign(_))]), "{effects:?}");
    assert_eq!(replica.follower.header().size_bytes, LONGER);
}

#[test]
fn data_beyond_the_end_of_the_primary_is_neither_compared_nor_copied() {
    let mut fixture = PrimaryFixture::try_new(config(&[1, 2], &[1, 2]), image(1, &[])).unwrap();
    let mut long = image(2, &[2, BEYOND + 1]);
    long.header.promised = EPOCH;
    fixture.connect(2, long);

    let requested = fixture.sent(2).into_iter().find_map(|frame| match frame {
        Frame::AskHashes { extents } => Some(extents),
        _ => None,
    });
    assert_eq!(requested, Some(vec![2]));
}

#[test]
fn a_running_comparison_continues_to_the_new_end() {
    let size_bytes = 100 * EXTENT_BYTES;
    let mut own = image(1, &[]);
    own.header.size_bytes = size_bytes;
    let record = Volume { size_bytes, ..config(&[1, 2], &[1]) };
    let mut fixture = PrimaryFixture::try_new(record, own).unwrap();

    let mut stranger = image(2, &[]);
    stranger.header.line = 77;
    stranger.header.epoch = 1;
    stranger.header.size_bytes = size_bytes;
    fixture.connect(2, stranger);
    let progress = fixture.active.progress()[&2].clone();
    assert_eq!((progress.grade, progress.extents_left), (Some(ResyncMode::Compare), 100));

    let all = 130;
    fixture.handle(PrimaryEvent::Grow { size_bytes: all * EXTENT_BYTES });
    let mut requested_up_to = 0;
    for _ in 0..10 {
        let last = fixture.sent(2).into_iter().rev().find_map(|frame| match frame {
            Frame::AskHashes { extents } => Some(extents),
            _ => None,
        });
        requested_up_to = last.unwrap().last().copied().unwrap() + 1;
        fixture.differ_in(2, []);
    }
    assert_eq!(requested_up_to, all);
    assert_eq!(fixture.active.progress()[&2].extents_left, 0);
}
