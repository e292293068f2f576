//! The three kinds of resync: from the ring after a short absence, by the map after a long one, and by comparing
//! everything if the map can't be trusted.

use crate::model_checker::{Action, Budget, SmallHome};
use crate::primary_fixture::{EPOCH, PrimaryFixture, config, image};
use crate::secondary_fixture::SecondaryFixture;
use std::collections::BTreeSet;
use thermidor_model::NodeId;
use thermidor_model::state::Volume;
use thermidor_replication::{
    CHUNK_BYTES, Checkpoint, CheckpointStep, Chunks, DeviceOp, EXTENT_BYTES, Frame, Image, LocalEffect,
    LocalEvent, Op, OpKind, PrimaryEffect, PrimaryEvent, ProposalResult, ResyncMode, Rules,
};

/// Plays a replica that differs in the extents `differing`, and returns the extents whose hashes were requested.
fn compare(fixture: &mut PrimaryFixture, node: NodeId, differing: &[u64]) -> BTreeSet<u64> {
    let mut requested = BTreeSet::new();
    while let Some(Frame::AskHashes { extents }) = fixture.sent(node).into_iter().rev().find(is_resync_frame)
        && !extents.iter().all(|extent| requested.contains(extent))
    {
        requested.extend(extents.iter().copied());
        fixture.receive(node, Frame::Hashes { hashes: extents.iter().map(|x| (*x, vec![])).collect() });
        fixture.differ_in(node, extents.into_iter().filter(|x| differing.contains(x)));
        fixture.receive(node, Frame::Ack { frames: 1000, durable: 0 });
    }
    requested
}

fn is_resync_frame(frame: &Frame) -> bool {
    matches!(frame, Frame::AskHashes { .. })
}

fn grade(fixture: &PrimaryFixture, node: NodeId) -> Option<ResyncMode> {
    fixture.active.progress()[&node].grade
}

/// Returns a primary that has dropped the absent replica 3, and the last number that 3 made durable.
fn without_three() -> (PrimaryFixture, u64) {
    let mut fixture = PrimaryFixture::of_three();
    let durable = fixture.last_flush(3);
    fixture.close(3);
    fixture.wait(400);
    fixture.acknowledge(2);
    fixture.wait(100);
    fixture.handle(PrimaryEvent::Answered(ProposalResult::Set(11)));
    assert!(!fixture.active.in_sync().contains(&3));
    fixture.effects.clear();
    (fixture, durable)
}

/// The image of replica 3 as it left: in the present epoch, and durable up to `durable`.
fn as_it_left(durable: u64) -> Image {
    let mut back = image(3, &[]);
    back.header.promised = EPOCH;
    back.header.epoch = EPOCH;
    back.header.durable_seq = durable;
    back
}

/// Starts a new epoch from the image of radiator 1, as after its process was killed.
fn restart(mut fixture: PrimaryFixture) -> PrimaryFixture {
    fixture.acknowledge(2);
    let epoch = EPOCH + 1;
    let next = Volume { epoch, in_sync: [1, 2].into(), set_version: 20, ..fixture.config.clone() };
    fixture.handle(PrimaryEvent::Config(next.clone()));
    assert!(fixture.active.is_idle());

    let mut fixture = PrimaryFixture::try_new(next, fixture.active.into_image()).unwrap();
    let mut second = image(2, &[]);
    second.header.promised = EPOCH;
    second.header.epoch = EPOCH;
    fixture.connect(2, second);
    compare(&mut fixture, 2, &[]);
    fixture.acknowledge(2);
    fixture
}

#[test]
fn after_a_short_absence_a_replica_gets_what_it_missed_from_the_ring() {
    let (mut fixture, durable) = without_three();
    fixture.write(2);

    fixture.connect(3, as_it_left(durable));
    assert_eq!(grade(&fixture, 3), Some(ResyncMode::Ring));
    let sent = fixture.sent(3);
    assert!(sent.iter().any(|frame| matches!(frame, Frame::Op { .. })), "{sent:?}");
    assert!(fixture.copied(3).is_empty() && !sent.iter().any(is_resync_frame));
}

#[test]
fn after_a_long_absence_exactly_the_extents_written_meanwhile_are_copied() {
    let (mut fixture, durable) = without_three();
    let written = [2, 5, 9, 10, 14];
    for block in written {
        fixture.write(block);
    }

    fixture.connect(3, as_it_left(durable));
    assert_eq!(grade(&fixture, 3), Some(ResyncMode::Map));
    assert_eq!(compare(&mut fixture, 3, &written), written.into(), "nothing else is compared");
    assert_eq!(fixture.copied(3), written.into());
}

#[test]
fn the_map_of_changed_extents_survives_a_restart_of_the_primary() {
    let (mut fixture, durable) = without_three();
    let written = [2, 5, 9, 10, 14];
    for block in written {
        fixture.write(block);
    }
    fixture.flush();

    let mut fixture = restart(fixture);
    fixture.write(7);

    fixture.connect(3, as_it_left(durable));
    assert_eq!(grade(&fixture, 3), Some(ResyncMode::Map));
    let lacking = [2, 5, 7, 9, 10, 14];
    assert_eq!(compare(&mut fixture, 3, &lacking), lacking.into(), "only those are looked at");

    fixture.wait(100);
    fixture.receive(3, Frame::Ack { frames: 1000, durable: 0 });
    assert_eq!(fixture.copied(3), lacking.into());
}

#[test]
fn extents_that_only_the_returning_replica_wrote_are_compared_too() {
    let (fixture, durable) = without_three();
    let mut fixture = restart(fixture);
    let mut back = as_it_left(durable);
    back.noted.insert(12);
    back.marked.insert(13);

    fixture.connect(3, back);
    assert_eq!(compare(&mut fixture, 3, &[12]), [12, 13].into());
    assert_eq!(fixture.copied(3), [12].into());
}

#[test]
fn everything_is_compared_if_the_map_was_lost() {
    let all: BTreeSet<u64> = (0..16).collect();
    let (mut fixture, durable) = without_three();
    fixture.write(2);
    let mut fixture = restart(fixture);
    let mut back = as_it_left(durable);
    back.header.line = 0;
    back.noted = BTreeSet::new();

    fixture.connect(3, back);
    assert_eq!(grade(&fixture, 3), Some(ResyncMode::Compare));
    assert_eq!(compare(&mut fixture, 3, &[2]), all);
    assert_eq!(fixture.copied(3), [2].into());

    // The primary has no valid map: it begins a line to which no other replica belongs.
    let mut lost = image(1, &[]);
    lost.header.line = 0;
    let mut fixture = PrimaryFixture::try_new(config(&[1, 2, 3], &[1, 2]), lost).unwrap();
    fixture.connect(2, image(2, &[]));
    fixture.acknowledge(2);

    let mut back = image(3, &[]);
    back.header.epoch = EPOCH - 2;
    fixture.connect(3, back);
    assert_eq!(grade(&fixture, 3), Some(ResyncMode::Compare));
    assert_eq!(compare(&mut fixture, 3, &[]), all);
}

#[test]
fn a_replica_of_another_history_adopts_the_primarys_map_after_its_resync() {
    let (mut fixture, durable) = without_three();
    fixture.write(2);
    let mut fixture = restart(fixture);
    let mut back = as_it_left(durable);
    back.header.line = 77;

    fixture.connect(3, back);
    compare(&mut fixture, 3, &[2]);
    fixture.receive(3, Frame::Ack { frames: 1000, durable: 0 });

    let sent = fixture.sent(3);
    let [.., Frame::Map { line: 1, noted, .. }, Frame::Flush { .. }] = &sent[..] else {
        panic!("{sent:?}");
    };
    assert_eq!(noted.within(16).collect::<Vec<_>>(), [2]);
}

#[test]
fn an_extent_leaves_the_map_once_every_replica_has_it_and_not_before() {
    let forgotten = |fixture: &PrimaryFixture| {
        let of = |effect: &PrimaryEffect| match effect {
            PrimaryEffect::Local(LocalEffect::Mark { forget, .. }) => Some(forget.clone()),
            _ => None,
        };
        fixture.effects.iter().filter_map(of).flatten().collect::<BTreeSet<u64>>()
    };

    let detach = |mut fixture: PrimaryFixture| {
        fixture.write(2);
        fixture.effects.clear();
        fixture.handle(PrimaryEvent::Detach);
        for _ in 0..3 {
            fixture.acknowledge(2);
            fixture.acknowledge(3);
        }
        assert!(fixture.effects.contains(&PrimaryEffect::Detached));
        (forgotten(&fixture), fixture.active.into_image().noted)
    };

    assert_eq!(detach(PrimaryFixture::of_three()), ([2].into(), [].into()));
    assert_eq!(detach(without_three().0), ([].into(), [2].into()), "3 does not have it");
}

#[test]
fn the_next_primary_knows_which_extents_a_missing_replica_lacks() {
    let write = |block: u64| {
        let offset = block * crate::simulator::disk::BLOCK;
        DeviceOp::Change(Op { kind: OpKind::Write, offset, len: crate::simulator::disk::BLOCK })
    };
    let script = [write(0), DeviceOp::Flush, write(4), DeviceOp::Flush];
    let mut home = SmallHome::new(3, 3, &script, Budget::default(), Rules::default());
    let make_requests = |home: &mut SmallHome| {
        for _ in 0..2 {
            home.act(Action::Ask);
            home.settle();
        }
    };

    make_requests(&mut home);
    home.lose(3);
    make_requests(&mut home);

    home.activate(2);
    home.settle();
    assert_eq!(home.attached(), Some(2));
    assert_eq!(home.grade(2, 3), Some(ResyncMode::Map));

    home.allow(Budget { connects: 1, ..Budget::default() });
    home.act(Action::Connect { from: 2, to: 1 });
    assert_eq!(home.grade(2, 1), None, "it has not said yet what it holds");
    home.settle();
    assert_eq!(home.grade(2, 1), Some(ResyncMode::Map), "the old active too, which the failover took out");
    assert_eq!(home.disk(3).read(4), home.disk(2).read(4));
    assert_eq!(home.heal(), Ok(()));
}

#[test]
fn a_new_replica_is_not_in_the_map_before_its_first_resync_is_complete() {
    let compares_everything = |home: &SmallHome| matches!(home.grade(1, 3), Some(ResyncMode::Compare));
    let mut home = SmallHome::new(3, 2, &[], Budget { connects: 1, ..Budget::default() }, Rules::default());
    if let Some(connect) = home.actions().into_iter().find(|a| matches!(a, Action::Connect { to: 3, .. })) {
        home.act(connect);
    }

    home.settle();
    assert!(compares_everything(&home), "everything is compared");
    assert_eq!(home.disk(3).header.line, home.disk(1).header.line);
    assert!(home.volume().in_sync.contains(&3));
}

#[test]
fn a_resync_takes_a_limited_share_of_a_busy_device_and_full_speed_on_an_idle_one() {
    let (mut fixture, durable) = without_three();
    for block in 0..16 {
        fixture.write(block);
    }
    fixture.wait(100);
    fixture.write(0);
    fixture.connect(3, as_it_left(durable));
    fixture.differ_in(3, 0..16);

    let copied = |fixture: &mut PrimaryFixture, bytes: u64| {
        let before = fixture.copied(3).len();
        for _ in 0..10 {
            if bytes > 0 {
                let op = Op { kind: OpKind::Write, offset: 0, len: bytes };
                fixture.request(DeviceOp::Change(op));
            }
            fixture.acknowledge(2);
            fixture.receive(3, Frame::Ack { frames: 1000, durable: 0 });
        }
        fixture.copied(3).len() - before
    };

    let ahead = copied(&mut fixture, 4096) + fixture.copied(3).len();
    assert!(ahead <= 10, "some may be ahead: {ahead}");
    let before = fixture.copied(3).len();
    assert_eq!(copied(&mut fixture, 4096), 0, "the device writes little, so little is copied");
    assert_eq!(copied(&mut fixture, 1 << 19), 5, "half of what is sent is the device's");

    fixture.wait(100);
    copied(&mut fixture, 0);
    assert_eq!(fixture.copied(3).len(), 16, "{before}: beside an idle device all goes");
}

#[test]
fn resync_progress_has_amount_speed_and_remaining_time() {
    let (mut fixture, durable) = without_three();
    for block in 0..16 {
        fixture.write(block);
    }
    fixture.wait(100);

    fixture.connect(3, as_it_left(durable));
    fixture.differ_in(3, 0..16);
    let begun = fixture.active.progress()[&3].clone();
    assert_eq!((begun.extents_total, begun.extents_left, begun.seconds_left), (16, 16, None));

    fixture.wait(2000);
    fixture.receive(3, Frame::Ack { frames: 4, durable: 0 });
    let later = fixture.active.progress()[&3].clone();
    assert_eq!((later.extents_total, later.extents_left), (16, 12));
    assert_eq!((later.bytes_per_s, later.seconds_left), (2 << 20, Some(6)));
}

/// A torn image of no line, which has recorded a checkpoint at extent 10.
fn half_copied(epoch: u64, seq: u64) -> Image {
    let mut torn = image(3, &[]);
    torn.header.torn = true;
    torn.header.line = 0;
    torn.header.checkpoint = Some(Checkpoint { epoch, steps: vec![CheckpointStep { seq, extent: 10 }] });
    torn
}

#[test]
fn a_resync_resumes_at_its_checkpoint_and_goes_back_to_what_was_written_since() {
    let (mut fixture, _) = without_three();
    fixture.write(1);
    fixture.flush();
    let seq = fixture.last_flush(2);
    fixture.write(4);

    fixture.connect(3, half_copied(EPOCH, seq));
    assert_eq!(compare(&mut fixture, 3, &[]), [4, 10, 11, 12, 13, 14, 15].into());
}

#[test]
fn each_step_of_a_checkpoint_vouches_only_for_the_extents_that_it_has_reached() {
    let (mut fixture, _) = without_three();
    fixture.write(8);
    fixture.flush();
    let first = CheckpointStep { seq: fixture.last_flush(2), extent: 10 };
    for extent in [1, 4, 5, 7] {
        fixture.write(extent);
    }
    fixture.flush();
    let second = CheckpointStep { seq: fixture.last_flush(2), extent: 5 };
    fixture.write(2);

    let mut torn = half_copied(EPOCH, first.seq);
    torn.header.checkpoint = Some(Checkpoint { epoch: EPOCH, steps: vec![first, second] });
    fixture.connect(3, torn);
    assert_eq!(compare(&mut fixture, 3, &[]), [2, 5, 7, 10, 11, 12, 13, 14, 15].into());
}

#[test]
fn a_checkpoint_that_this_primary_did_not_send_is_ignored() {
    // The second one is from an earlier process that served the same epoch.
    for epoch in [EPOCH - 1, EPOCH] {
        let mut fixture = PrimaryFixture::try_new(config(&[1, 3], &[1]), image(1, &[])).unwrap();
        for _ in 0..2 {
            fixture.connect(3, half_copied(epoch, 1));
            assert_eq!(fixture.active.progress()[&3].extents_left, 16, "epoch {epoch}");
            fixture.close(3);
        }
    }
}

#[test]
fn a_torn_image_from_an_earlier_process_is_compared_in_full_until_it_has_settled() {
    let mut fixture = PrimaryFixture::try_new(config(&[1, 3], &[1]), image(1, &[])).unwrap();
    let mut foreign = as_it_left(900);
    foreign.header.torn = true;
    for cuts in 0..2 {
        fixture.connect(3, foreign.clone());
        assert_eq!(fixture.active.progress()[&3].extents_left, 16, "after {cuts} cuts");
        fixture.close(3);
    }

    fixture.effects.clear();
    fixture.connect(3, foreign);
    assert_eq!(compare(&mut fixture, 3, &[]).len(), 16);
    let settled = fixture.last_flush(3);
    assert!(settled > 900, "the replica would acknowledge its old number, and with it later flushes");

    fixture.close(3);
    fixture.connect(3, as_it_left(settled));
    assert_eq!(grade(&fixture, 3), Some(ResyncMode::Ring));
}

#[test]
fn the_comparison_of_an_image_from_an_earlier_process_resumes_at_a_new_checkpoint() {
    let mut fixture = PrimaryFixture::try_new(config(&[1, 3], &[1]), image(1, &[])).unwrap();
    fixture.connect(3, half_copied(EPOCH, 900));
    fixture.close(3);
    fixture.connect(3, half_copied(EPOCH, 901));
    assert_eq!(fixture.active.progress()[&3].extents_left, 6);
}

#[test]
fn a_checkpoint_does_not_advance_the_position_of_a_torn_image() {
    let mut old = image(2, &[]);
    old.header.epoch = EPOCH;
    let position = old.header.latest_position();
    let mut replica = SecondaryFixture::following(old, true);
    replica.disk(LocalEvent::HeaderSaved);

    let checkpoint = Checkpoint { epoch: EPOCH, steps: vec![CheckpointStep { seq: 900, extent: 10 }] };
    replica.handle(1, Frame::Checkpoint(checkpoint.clone()));
    assert_eq!(replica.follower.header().checkpoint, None, "its data is not durable yet");
    replica.disk(LocalEvent::Synced { id: 900 });
    let header = replica.follower.header();
    assert_eq!(
        (header.checkpoint.clone(), header.latest_position(), header.torn),
        (Some(checkpoint), position, true)
    );
}

#[test]
fn only_the_chunks_that_differ_are_copied_and_adjacent_ones_together() {
    let mut fixture = PrimaryFixture::try_new(config(&[1, 2], &[1, 2]), image(1, &[3])).unwrap();
    fixture.connect(2, image(2, &[]));
    let mut theirs = [[0; 32]; 16];
    for chunk in [1, 2, 15] {
        theirs[chunk] = [1; 32];
    }
    let differing = [(3, Chunks::differing(&[[0; 32]; 16], &theirs))].into();
    fixture.handle(PrimaryEvent::Compared { replica: 2, session: 2, differing });

    let range_in_extent = |frame: Frame| match frame {
        Frame::Copy { offset, len, .. } => Some((offset - 3 * EXTENT_BYTES, len)),
        _ => None,
    };
    let copies: Vec<_> = fixture.sent(2).into_iter().filter_map(range_in_extent).collect();
    assert_eq!(copies, [(CHUNK_BYTES, 2 * CHUNK_BYTES), (15 * CHUNK_BYTES, CHUNK_BYTES)]);
}
