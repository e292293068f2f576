//! One scenario per rule of replication that concerns a secondary.

use crate::primary_fixture::{EPOCH, SIZE, id_of, image, name, write};
use crate::secondary_fixture::{SecondaryFixture, local, sent};
use thermidor_replication::{
    EXTENT_BYTES, Frame, ImageHeader, Limits, LocalEffect, LocalEvent, Secondary, SessionRefusal,
};

#[test]
fn a_promised_epoch_is_durable_before_the_answer_and_older_ones_are_refused() {
    let mut replica = SecondaryFixture::new(image(2, &[4]));
    let effects = replica.hello(1, EPOCH);
    assert!(sent(&effects).is_empty());
    assert!(
        matches!(&local(&effects)[..], [LocalEffect::SaveHeader { header: h, .. }] if h.promised == EPOCH)
    );

    let effects = replica.disk(LocalEvent::HeaderSaved);
    assert!(matches!(&sent(&effects)[..], [Frame::Present { marked, .. }] if *marked == [4]));

    let effects = replica.hello(2, EPOCH - 1);
    assert_eq!(sent(&effects), [Frame::Refused(SessionRefusal::OldEpoch(EPOCH))]);
    assert!(replica.follower.header().promised == EPOCH);
}

#[test]
fn a_missing_or_foreign_image_refuses() {
    let mut foreign = image(2, &[]);
    foreign.header.replica = id_of(7);
    let effects = SecondaryFixture::new(foreign).hello(1, EPOCH);
    assert!(matches!(sent(&effects)[..], [Frame::Refused(SessionRefusal::Foreign(_))]));
}

#[test]
fn an_extent_is_durably_marked_before_the_first_write_to_it() {
    let mut replica = SecondaryFixture::following(image(2, &[]), false);
    let effects = replica.handle(1, Frame::Op { seq: 2, op: write(3) });
    assert_eq!(
        local(&effects),
        [LocalEffect::Mark { mark: vec![3], ahead: vec![], unmark: vec![], note: vec![3], forget: vec![] }]
    );

    let effects = replica.disk(LocalEvent::Marked { declined: vec![] });
    assert_eq!(local(&effects), [LocalEffect::Store { id: replica.handle, op: write(3) }]);

    let effects = replica.handle(1, Frame::Op { seq: 3, op: write(4) });
    assert!(matches!(&local(&effects)[..], [LocalEffect::Mark { mark, .. }] if *mark == [4]));
}

#[test]
fn marks_are_cleared_only_when_all_replicas_have_everything() {
    let mut replica = SecondaryFixture::following(image(2, &[]), false);
    replica.handle(1, Frame::Op { seq: 2, op: write(3) });
    replica.disk(LocalEvent::Marked { declined: vec![] });
    let id = replica.handle;
    replica.disk(LocalEvent::Stored { id });

    // The others may not have it yet.
    replica.handle(1, Frame::Flush { seq: 3, all_durable: 1, everywhere: 0 });
    replica.disk(LocalEvent::Synced { id: 3 });
    replica.disk(LocalEvent::HeaderSaved);
    assert!(replica.follower.is_idle(), "no mark is under way");

    // They have it, but something was written after it.
    replica.handle(1, Frame::Op { seq: 4, op: write(5) });
    replica.disk(LocalEvent::Marked { declined: vec![] });
    let id = replica.handle;
    replica.disk(LocalEvent::Stored { id });
    replica.handle(1, Frame::Flush { seq: 5, all_durable: 3, everywhere: 0 });
    let effects = replica.disk(LocalEvent::Synced { id: 5 });
    assert!(local(&effects).iter().all(|e| !matches!(e, LocalEffect::Mark { .. })), "{effects:?}");

    // They have everything.
    let before = replica.handle(1, Frame::Flush { seq: 6, all_durable: 5, everywhere: 0 });
    assert!(
        local(&before).iter().all(|e| !matches!(e, LocalEffect::Mark { .. })),
        "not before it is durable here"
    );
    let effects = replica.disk(LocalEvent::Synced { id: 6 });
    assert!(
        local(&effects).iter().any(|e| matches!(e, LocalEffect::Mark { unmark, .. } if *unmark == [3, 5])),
        "{effects:?}"
    );

    replica.disk(LocalEvent::Marked { declined: vec![] });
    replica.disk(LocalEvent::HeaderSaved);
    assert!(replica.follower.is_idle());
    assert!(replica.follower.into_image().marked.is_empty());
}

#[test]
fn overlapping_writes_are_stored_in_order() {
    let mut replica = SecondaryFixture::following(image(2, &[]), false);
    replica.handle(1, Frame::Op { seq: 2, op: write(3) });
    let first = replica.handle;
    replica.disk(LocalEvent::Marked { declined: vec![] });

    assert!(local(&replica.handle(1, Frame::Op { seq: 3, op: write(3) })).is_empty());
    let effects = replica.disk(LocalEvent::Stored { id: first });
    assert_eq!(local(&effects), [LocalEffect::Store { id: first + 1, op: write(3) }]);
}

#[test]
fn a_flush_is_acknowledged_only_with_data_and_position_durable() {
    let mut replica = SecondaryFixture::following(image(2, &[]), false);
    replica.handle(1, Frame::Op { seq: 2, op: write(3) });
    let id = replica.handle;
    replica.disk(LocalEvent::Marked { declined: vec![] });
    assert!(
        local(&replica.handle(1, Frame::Flush { seq: 3, all_durable: 0, everywhere: 0 })).is_empty(),
        "the write comes first"
    );

    let effects = replica.disk(LocalEvent::Stored { id });
    assert!(matches!(local(&effects)[..], [LocalEffect::Sync { id: 3, .. }]));

    let effects = replica.disk(LocalEvent::Synced { id: 3 });
    assert!(sent(&effects).is_empty());
    assert!(
        matches!(&local(&effects)[..], [LocalEffect::SaveHeader { header: h, .. }] if (h.epoch, h.durable_seq) == (EPOCH, 3))
    );

    let effects = replica.disk(LocalEvent::HeaderSaved);
    assert_eq!(sent(&effects), [Frame::Ack { frames: 1, durable: 3 }]);
}

#[test]
fn a_replica_is_marked_incomplete_during_a_resync() {
    let mut replica = SecondaryFixture::following(image(2, &[]), true);
    assert!(replica.follower.header().torn);

    let copy = Frame::Copy { seq: 2, offset: EXTENT_BYTES, len: EXTENT_BYTES, hole: false };
    let no_vote = LocalEffect::SetCopy { extent: 1, is_copy: true };
    assert_eq!(local(&replica.handle(1, copy)), [no_vote], "torn is durable first");

    let effects = replica.disk(LocalEvent::HeaderSaved);
    let noted =
        LocalEffect::Mark { mark: vec![], ahead: vec![], unmark: vec![], note: vec![1], forget: vec![] };
    assert_eq!(local(&effects), [noted], "it is noted, but not marked");

    let effects = replica.disk(LocalEvent::Marked { declined: vec![] });
    assert!(matches!(local(&effects)[..], [LocalEffect::Store { .. }]));
    let id = replica.handle;
    replica.disk(LocalEvent::Stored { id });

    replica.handle(1, Frame::Flush { seq: 3, all_durable: 0, everywhere: 0 });
    replica.disk(LocalEvent::Synced { id: 3 });
    replica.disk(LocalEvent::HeaderSaved);
    assert!(!replica.follower.header().torn);
}

#[test]
fn writes_after_the_final_flush_of_a_resync_keep_their_marks() {
    let limits = Limits { marked_max: 1, ..Limits::default() };
    let mut replica = SecondaryFixture { follower: Secondary::start(image(2, &[3]), limits), handle: 0 };
    replica.hello(1, EPOCH);
    replica.disk(LocalEvent::HeaderSaved);
    replica.handle(1, Frame::Begin { torn: true });
    replica.disk(LocalEvent::HeaderSaved);

    replica.handle(1, Frame::Flush { seq: 5, all_durable: 0, everywhere: 0 });
    replica.handle(1, Frame::Op { seq: 6, op: write(3) });
    replica.disk(LocalEvent::Synced { id: 5 });
    replica.disk(LocalEvent::HeaderSaved);
    assert!(!replica.follower.header().torn);

    replica.handle(1, Frame::Flush { seq: 7, all_durable: 5, everywhere: 0 });
    let effects = replica.handle(1, Frame::Op { seq: 8, op: write(4) });
    assert_eq!(
        local(&effects),
        [LocalEffect::Mark { mark: vec![4], ahead: vec![], unmark: vec![], note: vec![4], forget: vec![] }],
        "6 is not durable"
    );
}

#[test]
fn an_io_error_marks_the_image_as_failed_and_ends_its_sessions() {
    let mut replica = SecondaryFixture::following(image(2, &[]), false);
    let effects = replica.disk(LocalEvent::Failed { error: "EIO".into() });
    assert!(matches!(sent(&effects)[..], [Frame::Failed { .. }]));
    assert!(matches!(&local(&effects)[..], [LocalEffect::SaveHeader { header: h, .. }] if h.failed));
    assert_eq!(sent(&replica.hello(2, EPOCH)), [Frame::Refused(SessionRefusal::Failed)]);
}

#[test]
fn unexpected_and_out_of_range_frames_are_refused() {
    let mut replica = SecondaryFixture::new(image(2, &[]));
    replica.hello(1, EPOCH);
    let effects = replica.handle(1, Frame::Op { seq: 2, op: write(0) });
    assert!(matches!(sent(&effects)[..], [Frame::Refused(SessionRefusal::Unexpected(_))]));

    let mut replica = SecondaryFixture::following(image(2, &[]), false);
    let effects = replica.handle(1, Frame::Op { seq: 2, op: write(16) });
    assert!(matches!(sent(&effects)[..], [Frame::Refused(SessionRefusal::Unexpected(_))]));
}

#[test]
fn frames_survive_their_encoding() {
    let frames = [
        Frame::Present {
            header: ImageHeader::new(name(), id_of(2), SIZE),
            marked: vec![1, 2],
            noted: [3, 70].into_iter().collect(),
            past: None,
            checkpoint: None,
        },
        Frame::Op { seq: 7, op: write(1) },
        Frame::Hashes { hashes: vec![(1, vec![[9; 32]])] },
        Frame::Refused(SessionRefusal::OldEpoch(3)),
    ];

    for frame in frames {
        let bytes = postcard::to_vec(&frame).unwrap();
        assert_eq!(postcard::from_bytes::<Frame>(&bytes), Ok(frame));
    }
}
