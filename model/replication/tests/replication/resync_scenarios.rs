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

/// Plays a replica that differs in these extents: everything that was written since it left.
fn compare(bench: &mut PrimaryFixture, node: NodeId, differing: &[u64]) -> BTreeSet<u64> {
    let mut asked = BTreeSet::new();
    while let Some(Frame::AskHashes { extents }) = bench.sent(node).into_iter().rev().find(is_resync_frame)
        && !extents.iter().all(|extent| asked.contains(extent))
    {
        asked.extend(extents.iter().copied());
        bench.receive(node, Frame::Hashes { hashes: extents.iter().map(|x| (*x, vec![])).collect() });
        bench.differ_in(node, extents.into_iter().filter(|x| differing.contains(x)));
        bench.receive(node, Frame::Ack { frames: 1000, durable: 0 });
    }
    asked
}

fn is_resync_frame(frame: &Frame) -> bool {
    matches!(frame, Frame::AskHashes { .. })
}

fn grade(bench: &PrimaryFixture, node: NodeId) -> Option<ResyncMode> {
    bench.active.progress()[&node].grade
}

/// 3 is away and was dropped; returns what it last made durable.
fn without_three() -> (PrimaryFixture, u64) {
    let mut bench = PrimaryFixture::of_three();
    let durable = bench.last_flush(3);
    bench.close(3);
    bench.wait(400);
    bench.acknowledge(2);
    bench.wait(100);
    bench.handle(PrimaryEvent::Answered(ProposalResult::Set(11)));
    assert!(!bench.active.in_sync().contains(&3));
    bench.effects.clear();
    (bench, durable)
}

/// 3 as it left: in the present epoch, durable up to `durable`.
fn as_it_left(durable: u64) -> Image {
    let mut back = image(3, &[]);
    (back.header.promised, back.header.epoch, back.header.durable_seq) = (EPOCH, EPOCH, durable);
    back
}

/// A new epoch starts from the image of radiator 1, as after its process was killed.
fn again(mut bench: PrimaryFixture) -> PrimaryFixture {
    bench.acknowledge(2);
    let epoch = EPOCH + 1;
    let next = Volume { epoch, in_sync: [1, 2].into(), set_version: 20, ..bench.config.clone() };
    bench.handle(PrimaryEvent::Config(next.clone()));
    assert!(bench.active.is_idle());
    let mut bench = PrimaryFixture::try_new(next, bench.active.into_image()).unwrap();
    let mut second = image(2, &[]);
    (second.header.promised, second.header.epoch) = (EPOCH, EPOCH);
    bench.connect(2, second);
    compare(&mut bench, 2, &[]);
    bench.acknowledge(2);
    bench
}

#[test]
fn after_a_short_absence_a_replica_gets_what_it_missed_from_the_ring() {
    let (mut bench, durable) = without_three();
    bench.write(2);
    bench.connect(3, as_it_left(durable));
    assert_eq!(grade(&bench, 3), Some(ResyncMode::Ring));
    let sent = bench.sent(3);
    assert!(sent.iter().any(|frame| matches!(frame, Frame::Op { .. })), "{sent:?}");
    assert!(bench.copied(3).is_empty() && !sent.iter().any(is_resync_frame));
}

#[test]
fn after_a_long_absence_exactly_the_extents_written_meanwhile_are_copied() {
    let (mut bench, durable) = without_three();
    let written = [2, 5, 9, 10, 14];
    for block in written {
        bench.write(block);
    }
    bench.connect(3, as_it_left(durable));
    assert_eq!(grade(&bench, 3), Some(ResyncMode::Map));
    assert_eq!(compare(&mut bench, 3, &written), written.into(), "nothing else is compared");
    assert_eq!(bench.copied(3), written.into());
}

#[test]
fn the_map_of_changed_extents_survives_a_restart_of_the_primary() {
    let (mut bench, durable) = without_three();
    let written = [2, 5, 9, 10, 14];
    for block in written {
        bench.write(block);
    }
    bench.flush();
    let mut bench = again(bench);
    bench.write(7);
    bench.connect(3, as_it_left(durable));
    assert_eq!(grade(&bench, 3), Some(ResyncMode::Map));
    let lacking = [2, 5, 7, 9, 10, 14];
    assert_eq!(compare(&mut bench, 3, &lacking), lacking.into(), "only those are looked at");
    bench.wait(100);
    bench.receive(3, Frame::Ack { frames: 1000, durable: 0 });
    assert_eq!(bench.copied(3), lacking.into());
}

#[test]
fn extents_that_only_the_returning_replica_wrote_are_compared_too() {
    let (bench, durable) = without_three();
    let mut bench = again(bench);
    let mut back = as_it_left(durable);
    back.noted.insert(12);
    back.marked.insert(13);
    bench.connect(3, back);
    assert_eq!(compare(&mut bench, 3, &[12]), [12, 13].into());
    assert_eq!(bench.copied(3), [12].into());
}

#[test]
fn everything_is_compared_if_the_map_was_lost() {
    let all: BTreeSet<u64> = (0..16).collect();
    let (mut bench, durable) = without_three();
    bench.write(2);
    let mut bench = again(bench);
    let mut back = as_it_left(durable);
    (back.header.line, back.noted) = (0, BTreeSet::new());
    bench.connect(3, back);
    assert_eq!(grade(&bench, 3), Some(ResyncMode::Compare));
    assert_eq!(compare(&mut bench, 3, &[2]), all);
    assert_eq!(bench.copied(3), [2].into());
    // The primary has no valid map: it begins a line to which no other replica belongs.
    let mut lost = image(1, &[]);
    lost.header.line = 0;
    let mut bench = PrimaryFixture::try_new(config(&[1, 2, 3], &[1, 2]), lost).unwrap();
    bench.connect(2, image(2, &[]));
    bench.acknowledge(2);
    let mut back = image(3, &[]);
    back.header.epoch = EPOCH - 2;
    bench.connect(3, back);
    assert_eq!(grade(&bench, 3), Some(ResyncMode::Compare));
    assert_eq!(compare(&mut bench, 3, &[]), all);
}

#[test]
fn a_replica_of_another_history_adopts_the_primarys_map_after_its_resync() {
    let (mut bench, durable) = without_three();
    bench.write(2);
    let mut bench = again(bench);
    let mut back = as_it_left(durable);
    back.header.line = 77;
    bench.connect(3, back);
    compare(&mut bench, 3, &[2]);
    bench.receive(3, Frame::Ack { frames: 1000, durable: 0 });
    let sent = bench.sent(3);
    let [.., Frame::Map { line: 1, noted, .. }, Frame::Flush { .. }] = &sent[..] else {
        panic!("{sent:?}");
    };
    assert_eq!(noted.within(16).collect::<Vec<_>>(), [2]);
}

#[test]
fn an_extent_leaves_the_map_once_every_replica_has_it_and_not_before() {
    let forgotten = |bench: &PrimaryFixture| {
        let of = |effect: &PrimaryEffect| match effect {
            PrimaryEffect::Local(LocalEffect::Mark { forget, .. }) => Some(forget.clone()),
            _ => None,
        };
        bench.effects.iter().filter_map(of).flatten().collect::<BTreeSet<u64>>()
    };
    let detach = |mut bench: PrimaryFixture| {
        bench.write(2);
        bench.effects.clear();
        bench.handle(PrimaryEvent::Detach);
        for _ in 0..3 {
            bench.acknowledge(2);
            bench.acknowledge(3);
        }
        assert!(bench.effects.contains(&PrimaryEffect::Detached));
        (forgotten(&bench), bench.active.into_image().noted)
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
    let ask = |home: &mut SmallHome| {
        for _ in 0..2 {
            home.act(Action::Ask);
            home.settle();
        }
    };
    ask(&mut home);
    home.lose(3);
    ask(&mut home);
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
    let join = |home: &SmallHome| matches!(home.grade(1, 3), Some(ResyncMode::Compare));
    let mut home = SmallHome::new(3, 2, &[], Budget { connects: 1, ..Budget::default() }, Rules::default());
    if let Some(connect) = home.actions().into_iter().find(|a| matches!(a, Action::Connect { to: 3, .. })) {
        home.act(connect);
    }
    home.settle();
    assert!(join(&home), "everything is compared");
    assert_eq!(home.disk(3).header.line, home.disk(1).header.line);
    assert!(home.volume().in_sync.contains(&3));
}

#[test]
fn a_resync_takes_a_limited_share_of_a_busy_device_and_full_speed_on_an_idle_one() {
    let (mut bench, durable) = without_three();
    for block in 0..16 {
        bench.write(block);
    }
    bench.wait(100);
    bench.write(0);
    bench.connect(3, as_it_left(durable));
    bench.differ_in(3, 0..16);
    let copied = |bench: &mut PrimaryFixture, bytes: u64| {
        let before = bench.copied(3).len();
        for _ in 0..10 {
            if bytes > 0 {
                let op = Op { kind: OpKind::Write, offset: 0, len: bytes };
                bench.ask(DeviceOp::Change(op));
            }
            bench.acknowledge(2);
            bench.receive(3, Frame::Ack { frames: 1000, durable: 0 });
        }
        bench.copied(3).len() - before
    };
    let ahead = copied(&mut bench, 4096) + bench.copied(3).len();
    assert!(ahead <= 10, "some may be ahead: {ahead}");
    let before = bench.copied(3).len();
    assert_eq!(copied(&mut bench, 4096), 0, "the device writes little, so little is copied");
    assert_eq!(copied(&mut bench, 1 << 19), 5, "half of what is sent is the device's");
    bench.wait(100);
    copied(&mut bench, 0);
    assert_eq!(bench.copied(3).len(), 16, "{before}: beside an idle device all goes");
}

#[test]
fn resync_progress_has_amount_speed_and_remaining_time() {
    let (mut bench, durable) = without_three();
    for block in 0..16 {
        bench.write(block);
    }
    bench.wait(100);
    bench.connect(3, as_it_left(durable));
    bench.differ_in(3, 0..16);
    let begun = bench.active.progress()[&3].clone();
    assert_eq!((begun.extents_total, begun.extents_left, begun.seconds_left), (16, 16, None));
    bench.wait(2000);
    bench.receive(3, Frame::Ack { frames: 4, durable: 0 });
    let on = bench.active.progress()[&3].clone();
    assert_eq!((on.extents_total, on.extents_left), (16, 12));
    assert_eq!((on.bytes_per_s, on.seconds_left), (2 << 20, Some(6)));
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
    let (mut bench, _) = without_three();
    bench.write(1);
    bench.flush();
    let seq = bench.last_flush(2);
    bench.write(4);
    bench.connect(3, half_copied(EPOCH, seq));
    assert_eq!(compare(&mut bench, 3, &[]), [4, 10, 11, 12, 13, 14, 15].into());
}

#[test]
fn each_step_of_a_checkpoint_vouches_only_for_the_extents_that_it_has_reached() {
    let (mut bench, _) = without_three();
    bench.write(8);
    bench.flush();
    let first = CheckpointStep { seq: bench.last_flush(2), extent: 10 };
    for extent in [1, 4, 5, 7] {
        bench.write(extent);
    }
    bench.flush();
    let second = CheckpointStep { seq: bench.last_flush(2), extent: 5 };
    bench.write(2);

    let mut torn = half_copied(EPOCH, first.seq);
    torn.header.checkpoint = Some(Checkpoint { epoch: EPOCH, steps: vec![first, second] });
    bench.connect(3, torn);
    assert_eq!(compare(&mut bench, 3, &[]), [2, 5, 7, 10, 11, 12, 13, 14, 15].into());
}

#[test]
fn a_checkpoint_that_this_primary_did_not_send_is_ignored() {
    // The second one is from an earlier process that served the same epoch.
    for epoch in [EPOCH - 1, EPOCH] {
        let mut bench = PrimaryFixture::try_new(config(&[1, 3], &[1]), image(1, &[])).unwrap();
        for _ in 0..2 {
            bench.connect(3, half_copied(epoch, 1));
            assert_eq!(bench.active.progress()[&3].extents_left, 16, "epoch {epoch}");
            bench.close(3);
        }
    }
}

#[test]
fn a_torn_image_from_an_earlier_process_is_compared_in_full_until_it_has_settled() {
    let mut bench = PrimaryFixture::try_new(config(&[1, 3], &[1]), image(1, &[])).unwrap();
    let mut foreign = as_it_left(900);
    foreign.header.torn = true;
    for cuts in 0..2 {
        bench.connect(3, foreign.clone());
        assert_eq!(bench.active.progress()[&3].extents_left, 16, "after {cuts} cuts");
        bench.close(3);
    }

    bench.effects.clear();
    bench.connect(3, foreign);
    assert_eq!(compare(&mut bench, 3, &[]).len(), 16);
    let settled = bench.last_flush(3);
    assert!(settled > 900, "the replica would acknowledge its old number, and with it later flushes");

    bench.close(3);
    bench.connect(3, as_it_left(settled));
    assert_eq!(grade(&bench, 3), Some(ResyncMode::Ring));
}

#[test]
fn the_comparison_of_an_image_from_an_earlier_process_resumes_at_a_new_checkpoint() {
    let mut bench = PrimaryFixture::try_new(config(&[1, 3], &[1]), image(1, &[])).unwrap();
    bench.connect(3, half_copied(EPOCH, 900));
    bench.close(3);
    bench.connect(3, half_copied(EPOCH, 901));
    assert_eq!(bench.active.progress()[&3].extents_left, 6);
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
fn only_the_pieces_that_differ_are_copied_and_adjacent_ones_together() {
    let mut bench = PrimaryFixture::try_new(config(&[1, 2], &[1, 2]), image(1, &[3])).unwrap();
    bench.connect(2, image(2, &[]));
    let mut theirs = [[0; 32]; 16];
    for piece in [1, 2, 15] {
        theirs[piece] = [1; 32];
    }
    let differing = [(3, Chunks::differing(&[[0; 32]; 16], &theirs))].into();
    bench.handle(PrimaryEvent::Compared { replica: 2, session: 2, differing });

    let place = |frame: Frame| match frame {
        Frame::Copy { offset, len, .. } => Some((offset - 3 * EXTENT_BYTES, len)),
        _ => None,
    };
    let copies: Vec<_> = bench.sent(2).into_iter().filter_map(place).collect();
    assert_eq!(copies, [(CHUNK_BYTES, 2 * CHUNK_BYTES), (15 * CHUNK_BYTES, CHUNK_BYTES)]);
}
