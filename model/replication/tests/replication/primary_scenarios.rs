//! One scenario per rule of replication that concerns the primary.

use crate::primary_fixture::{EPOCH, PrimaryFixture, config, id_of, image, name, write};
use thermidor_model::command::Command;
use thermidor_model::state::{PassedOver, Volume};
use thermidor_model::{NodeId, ReplicaId};
use thermidor_replication::{
    CannotServe, DeviceOp, Frame, Image, Limits, LocalEffect, LocalEvent, Position, Primary, PrimaryEffect,
    PrimaryEvent, ProposalResult,
};

const NOT_YET: [bool; 0] = [];

#[test]
fn operations_are_numbered_and_streamed_at_once_in_order() {
    let mut bench = PrimaryFixture::of_three();
    bench.slow = true;
    bench.write(0);
    bench.flush();
    bench.write(1);
    let numbers = |frames: Vec<Frame>| {
        let number = |frame: Frame| match frame {
            Frame::Op { seq, .. } | Frame::Flush { seq, .. } => Some(seq),
            _ => None,
        };
        frames.into_iter().filter_map(number).collect::<Vec<_>>()
    };
    let sent = numbers(bench.sent(2));
    assert_eq!(sent.len(), 3, "nothing waited for the disk");
    assert!(sent.is_sorted() && sent == numbers(bench.sent(3)));
}

#[test]
fn a_flush_is_answered_when_every_in_sync_member_has_persisted_up_to_it() {
    let mut bench = PrimaryFixture::of_three();
    bench.write(0);
    let flush = bench.flush();
    bench.acknowledge(2);
    assert_eq!(bench.replies(flush), NOT_YET);
    bench.acknowledge(3);
    assert_eq!(bench.replies(flush), [true]);
}

#[test]
fn a_flush_waits_for_the_local_disk_too() {
    let mut bench = PrimaryFixture::of_three();
    bench.slow = true;
    bench.write(0);
    let flush = bench.flush();
    bench.acknowledge(2);
    bench.acknowledge(3);
    assert_eq!(bench.replies(flush), NOT_YET);
    let id = bench.last_flush(2);
    bench.handle(PrimaryEvent::Local(LocalEvent::Synced { id }));
    assert_eq!(bench.replies(flush), [true]);
}

#[test]
fn a_silent_member_is_dropped_through_raft_first_then_the_flush_is_answered() {
    let mut bench = PrimaryFixture::of_three();
    bench.write(0);
    let flush = bench.flush();
    bench.wait(400);
    bench.acknowledge(2);
    bench.wait(100);
    let volume = crate::primary_fixture::name();
    let passed_over_at = None;
    let drop = Command::DropFromSet { volume, epoch: EPOCH, set_was: 10, node: 3, passed_over_at };
    assert_eq!(bench.proposed(), [drop]);
    assert_eq!(bench.replies(flush), NOT_YET, "proposed is not applied");
    bench.handle(PrimaryEvent::Answered(ProposalResult::Set(11)));
    assert_eq!(bench.replies(flush), [true]);
    assert!(!bench.active.in_sync().contains(&3));
}

#[test]
fn the_active_acts_on_the_applied_answer_not_on_commit() {
    let mut bench = PrimaryFixture::of_three();
    bench.write(0);
    let flush = bench.flush();
    bench.wait(400);
    bench.acknowledge(2);
    bench.wait(100);
    bench.handle(PrimaryEvent::Answered(ProposalResult::Refused));
    assert_eq!(bench.replies(flush), NOT_YET, "committed, and refused by apply");
    let mut applied = bench.config.clone();
    applied.set_version = 12;
    bench.handle(PrimaryEvent::Config(applied.clone()));
    assert_eq!(bench.replies(flush), NOT_YET);
    applied.set_version = 13;
    applied.in_sync.remove(&3);
    bench.handle(PrimaryEvent::Config(applied));
    assert_eq!(bench.replies(flush), [true]);
}

/// 2 is in sync; 3 has finished its resync, and its addition is proposed.
fn joining() -> PrimaryFixture {
    let mut bench = PrimaryFixture::try_new(config(&[1, 2, 3], &[1, 2]), image(1, &[])).unwrap();
    bench.connect(2, image(2, &[]));
    bench.acknowledge(2);
    bench.connect(3, image(3, &[]));
    while let Some(Frame::AskHashes { extents }) = bench.sent(3).pop() {
        bench.receive(3, Frame::Hashes { hashes: extents.into_iter().map(|x| (x, vec![])).collect() });
        bench.differ_in(3, []);
    }
    bench.acknowledge(2);
    bench.acknowledge(3);
    assert!(matches!(bench.proposed()[..], [Command::JoinSet { node: 3, set_was: 10, .. }]));
    bench
}

#[test]
fn a_replica_counts_as_in_sync_while_the_outcome_of_its_addition_is_unknown() {
    let mut bench = joining();
    bench.handle(PrimaryEvent::Answered(ProposalResult::Unknown));
    bench.close(3);
    bench.write(0);
    let flush = bench.flush();
    bench.acknowledge(2);
    assert_eq!(bench.replies(flush), NOT_YET, "it may be in by now");
    bench.wait(300);
    assert!(
        matches!(bench.proposed()[..], [_, Command::JoinSet { node: 3, set_was: 10, .. }]),
        "asked again"
    );
    let mut applied = bench.config.clone();
    applied.set_version = 11;
    bench.handle(PrimaryEvent::Config(applied));
    assert_eq!(bench.replies(flush), [true], "another change came first: it can be in no more");
}

#[test]
fn flushes_wait_for_a_member_that_has_joined() {
    let mut bench = joining();
    bench.handle(PrimaryEvent::Answered(ProposalResult::Set(11)));
    bench.write(0);
    let flush = bench.flush();
    bench.acknowledge(2);
    assert_eq!(bench.replies(flush), NOT_YET);
    bench.acknowledge(3);
    assert_eq!(bench.replies(flush), [true]);
}

#[test]
fn a_new_epoch_copies_what_is_marked_on_any_replica_before_its_first_flush() {
    let mut bench = PrimaryFixture::try_new(config(&[1, 2], &[1, 2]), image(1, &[3])).unwrap();
    bench.connect(2, image(2, &[7]));
    let flush = bench.flush();
    let asked = bench.sent(2).pop();
    assert_eq!(asked, Some(Frame::AskHashes { extents: vec![3, 7] }));
    assert_eq!(bench.last_flush(2), 0, "it lacks something yet");
    bench.receive(2, Frame::Hashes { hashes: vec![(3, vec![]), (7, vec![])] });
    bench.differ_in(2, [7]);
    assert_eq!(bench.copied(2), [7].into());
    assert_eq!(bench.replies(flush), NOT_YET);
    bench.acknowledge(2);
    assert_eq!(bench.replies(flush), [true]);
}

#[test]
fn an_extent_written_during_its_comparison_is_copied() {
    let mut bench = PrimaryFixture::try_new(config(&[1, 2], &[1, 2]), image(1, &[3])).unwrap();
    bench.connect(2, image(2, &[]));
    bench.write(3);
    bench.receive(2, Frame::Hashes { hashes: vec![(3, vec![])] });
    bench.differ_in(2, []);
    assert_eq!(bench.copied(2), [3].into());
}

#[test]
fn a_replica_with_a_foreign_image_is_refused() {
    let mut bench = PrimaryFixture::try_new(config(&[1, 2], &[1, 2]), image(1, &[])).unwrap();
    let mut foreign = image(2, &[]);
    foreign.header.replica = ReplicaId(9);
    bench.connect(2, foreign);
    assert!(matches!(bench.effects.last(), Some(PrimaryEffect::Close { replica: 2, .. })));
    bench.wait(500);
    assert!(matches!(bench.proposed()[..], [Command::DropFromSet { node: 2, .. }]));
}

#[test]
fn a_member_with_a_disk_error_leaves_the_set() {
    let mut bench = PrimaryFixture::of_three();
    bench.receive(3, Frame::Failed { error: "EIO".into() });
    assert!(matches!(bench.proposed()[..], [Command::DropFromSet { node: 3, .. }]), "at once");
}

#[test]
fn a_disk_error_on_the_active_fails_everything_from_then_on_and_marks_the_image() {
    let mut bench = PrimaryFixture::of_three();
    bench.slow = true;
    bench.write(0);
    let flush = bench.flush();
    bench.handle(PrimaryEvent::Local(LocalEvent::Failed { error: "EIO".into() }));
    assert_eq!(bench.replies(flush), [false]);
    assert!(bench.fenced().unwrap().contains("EIO"));
    let later = bench.write(1);
    assert_eq!(bench.replies(later), [false], "sticky");
    assert!(bench.active.is_idle());
    let image = bench.active.into_image();
    assert!(image.header.failed);
    let again = thermidor_model::state::Volume { epoch: EPOCH + 1, ..bench.config };
    assert_eq!(PrimaryFixture::try_new(again, image).err(), Some(CannotServe::Failed));
}

#[test]
fn a_replica_that_comes_back_resumes_from_its_durable_number() {
    let mut bench = PrimaryFixture::of_three();
    bench.write(0);
    bench.flush();
    bench.acknowledge(2);
    bench.acknowledge(3);
    let durable = bench.last_flush(3);
    bench.write(1);
    bench.receive(3, Frame::Ack { frames: 1000, durable });
    bench.close(3);
    bench.effects.clear();
    let mut back = image(3, &[0, 1]);
    (back.header.epoch, back.header.promised, back.header.durable_seq) = (EPOCH, EPOCH, durable);
    bench.connect(3, back);
    let sent = bench.sent(3);
    assert!(
        matches!(&sent[1..], [Frame::Begin { torn: false }, Frame::Op { op, .. }, ..] if *op == write(1)),
        "{sent:?}"
    );
}

#[test]
fn a_replica_beyond_the_ring_gets_changed_extents_during_writes_and_joins() {
    let mut bench = PrimaryFixture::of_three();
    let durable = bench.last_flush(3).max(1);
    bench.close(3);
    bench.wait(400);
    bench.acknowledge(2);
    bench.wait(100);
    bench.handle(PrimaryEvent::Answered(ProposalResult::Set(11)));
    for block in 0..8 {
        bench.write(block);
    }
    bench.effects.clear();
    let mut back = image(3, &[]);
    (back.header.epoch, back.header.promised, back.header.durable_seq) = (EPOCH, EPOCH, durable);
    bench.connect(3, back);
    assert!(bench.sent(3).contains(&Frame::Begin { torn: true }));
    bench.differ_in(3, 0..8);
    let during = bench.write(9);
    assert_eq!(bench.replies(during), [true]);
    bench.wait(100);
    for _ in 0..4 {
        bench.receive(3, Frame::Ack { frames: 1000, durable: 0 });
    }
    assert_eq!(bench.copied(3), (0..8).collect());
    bench.acknowledge(2);
    bench.acknowledge(3);
    assert!(matches!(bench.proposed()[..], [Command::JoinSet { node: 3, set_was: 11, .. }]));
}

#[test]
fn a_newer_epoch_ends_the_primary() {
    let mut bench = PrimaryFixture::of_three();
    bench.receive(2, Frame::Refused(thermidor_replication::SessionRefusal::OldEpoch(EPOCH + 1)));
    assert!(bench.fenced().unwrap().contains("epoch 6"));
    let mut bench = PrimaryFixture::of_three();
    bench.handle(PrimaryEvent::Config(thermidor_model::state::Volume {
        epoch: EPOCH + 1,
        ..bench.config.clone()
    }));
    assert!(bench.fenced().is_some());
}

#[test]
fn an_image_with_another_id_or_epoch_cannot_become_primary() {
    let volume = config(&[1], &[1]);
    let start = |change: fn(&mut thermidor_replication::ImageHeader)| {
        let mut image = image(1, &[]);
        change(&mut image.header);
        PrimaryFixture::try_new(config(&[1], &[1]), image).err()
    };
    assert_eq!(start(|_| {}), None);
    assert!(matches!(start(|h| h.replica = id_of(2)), Some(CannotServe::Foreign { .. })));
    assert_eq!(start(|h| h.torn = true), Some(CannotServe::Torn));
    assert_eq!(start(|h| h.promised = EPOCH), Some(CannotServe::EpochUsed { epoch: EPOCH, promised: EPOCH }));
    let nobody = thermidor_model::state::Volume { active: None, ..volume };
    assert_eq!(PrimaryFixture::try_new(nobody, image(1, &[])).err(), Some(CannotServe::NotActive));
}

#[test]
fn a_cleanly_detached_volume_has_no_marks() {
    let mut bench = PrimaryFixture::of_three();
    bench.write(3);
    bench.effects.clear();
    bench.handle(PrimaryEvent::Detach);
    let detached = |bench: &PrimaryFixture| bench.effects.contains(&PrimaryEffect::Detached);
    let asked = bench.last_flush(2);
    for node in [2, 3] {
        assert!(!detached(&bench), "{node} may not have it");
        bench.acknowledge(node);
    }
    // Every member has it, and was informed of that.
    let told = Frame::Flush { seq: asked + 1, all_durable: asked, everywhere: asked };
    assert!(bench.sent(2).contains(&told) && bench.sent(3).contains(&told), "{:?}", bench.sent(2));
    assert!(!detached(&bench));
    bench.acknowledge(2);
    bench.acknowledge(3);
    assert!(detached(&bench) && bench.active.is_idle());
    let mut unmarked = bench.effects.iter().filter_map(|e| match e {
        PrimaryEffect::Local(LocalEffect::Mark { unmark, .. }) => Some(unmark.clone()),
        _ => None,
    });
    assert_eq!(unmarked.next_back(), Some(vec![3]));
    assert!(bench.active.into_image().marked.is_empty());
}

#[test]
fn marks_stay_until_a_silent_member_is_dropped() {
    let mut bench = PrimaryFixture::of_three();
    bench.write(3);
    bench.handle(PrimaryEvent::Detach);
    bench.acknowledge(2);
    bench.acknowledge(3);
    bench.effects.clear();
    bench.acknowledge(2);
    bench.wait(400);
    assert!(!bench.effects.contains(&PrimaryEffect::Detached));
    assert!(bench.active.is_idle());
    assert_eq!(bench.active.into_image().marked.into_iter().collect::<Vec<_>>(), [3]);
}

#[test]
fn a_single_replica_answers_flushes_alone() {
    let mut bench = PrimaryFixture::try_new(config(&[1], &[1]), image(1, &[])).unwrap();
    bench.write(0);
    let flush = bench.flush();
    assert_eq!(bench.replies(flush), [true]);
}

#[test]
fn a_clean_flush_is_answered_at_once_but_not_while_another_runs() {
    let mut bench = PrimaryFixture::of_three();
    let clean = bench.flush();
    assert_eq!(bench.replies(clean), [true]);
    bench.write(0);
    let first = bench.flush();
    let second = bench.flush();
    assert_eq!((bench.replies(first), bench.replies(second)), (NOT_YET.to_vec(), NOT_YET.to_vec()));
    bench.acknowledge(2);
    bench.acknowledge(3);
    assert_eq!((bench.replies(first), bench.replies(second)), (vec![true], vec![true]));
}

#[test]
fn a_slow_member_delays_writes_only_for_a_limited_time() {
    let mut bench = PrimaryFixture::of_three();
    let op = thermidor_replication::Op { len: 1 << 20, ..write(0) };
    let all: Vec<u64> = (0..10).map(|_| bench.ask(DeviceOp::Change(op))).collect();
    bench.acknowledge(2);
    assert_eq!(bench.replies(all[9]), NOT_YET, "the window to 3 is full");
    let flush = bench.flush();
    assert_eq!(bench.replies(flush), NOT_YET);
    for _ in 0..20 {
        bench.wait(400);
        bench.acknowledge(2);
    }
    assert!(matches!(bench.proposed()[..], [Command::DropFromSet { node: 3, .. }, ..]));
    bench.handle(PrimaryEvent::Answered(ProposalResult::Set(11)));
    assert_eq!(bench.replies(all[9]), [true]);
}

#[test]
fn a_member_dropped_for_slowness_rejoins_only_once_it_answers_quickly() {
    let mut bench = PrimaryFixture::of_three();
    let before = bench.last_flush(3);
    bench.write(0);
    let flush = bench.flush();
    while bench.proposed().is_empty() {
        assert_eq!(bench.replies(flush), NOT_YET);
        bench.wait(400);
        bench.acknowledge(2);
        // The replica answers, but its disk does not.
        bench.receive(3, Frame::Ack { frames: 1000, durable: before });
    }
    assert!(matches!(bench.proposed()[..], [Command::DropFromSet { node: 3, .. }]));
    bench.handle(PrimaryEvent::Answered(ProposalResult::Set(11)));
    assert_eq!(bench.replies(flush), [true]);
    let answered_without_it = |bench: &mut PrimaryFixture, block| {
        bench.write(block);
        let flush = bench.flush();
        bench.acknowledge(2);
        assert_eq!(bench.replies(flush), [true], "waited for one that was dropped");
    };
    answered_without_it(&mut bench, 1);
    for block in 2..5 {
        for _ in 0..10 {
            bench.wait(400);
            bench.acknowledge(2);
            bench.receive(3, Frame::Ack { frames: 1000, durable: before });
        }
        // The disk has finished at last, after four seconds.
        bench.acknowledge(3);
        answered_without_it(&mut bench, block);
        assert_eq!(bench.proposed().len(), 1, "{:?}", bench.proposed());
    }
    bench.acknowledge(3);
    bench.wait(10);
    bench.acknowledge(3);
    bench.acknowledge(2);
    assert!(matches!(bench.proposed()[..], [_, Command::JoinSet { node: 3, .. }]), "{:?}", bench.proposed());
}

#[test]
fn a_session_without_frames_is_closed() {
    let mut bench = PrimaryFixture::of_three();
    bench.handle(PrimaryEvent::Connected { replica: 3, session: 33 });
    bench.wait(5000);
    let closed =
        |effect: &PrimaryEffect| matches!(effect, PrimaryEffect::Close { replica: 3, session: 33, .. });
    assert!(bench.effects.iter().any(closed), "it never said who it is");
}

/// The image was opened long before the epoch, for example because the machine waited for its network.
fn opened(node: NodeId) -> Image {
    Image { opened_ms: Some(1), ..image(node, &[]) }
}

#[test]
fn after_a_power_cut_members_get_their_full_time_to_connect() {
    let config = config(&[1, 2], &[1, 2]);
    let image = opened(1);
    let (active, _) =
        Primary::start(1, &name(), &config, image, 1_000_000, Limits::default(), 200_000).unwrap();
    assert!(active.in_doubt(), "nobody could be heard before");
}

#[test]
fn a_replica_with_later_writes_is_left_alone_in_later_epochs_too() {
    let mut later = image(3, &[]);
    later.header.past.members = Position { epoch: EPOCH - 1, seq: 90 };
    let mut bench = PrimaryFixture::try_new(config(&[1, 2, 3], &[1, 2, 3]), opened(1)).unwrap();
    bench.connect(2, image(2, &[]));
    for _ in 0..100 {
        bench.wait(400);
        bench.acknowledge(2);
    }
    let Some(Command::DropFromSet { node: 3, passed_over_at: Some(at), .. }) = bench.proposed().pop() else {
        panic!("{:?}", bench.proposed());
    };
    // It returns while another radiator serves.
    let passed_over = [(3, PassedOver { at, epoch: EPOCH, is_later: false })].into();
    let next = Volume { epoch: EPOCH + 3, passed_over, ..config(&[1, 2, 3], &[1, 2]) };
    let mut served = image(1, &[]);
    (served.header.epoch, served.header.promised) = (EPOCH + 2, EPOCH + 2);
    let mut bench = PrimaryFixture::try_new(next.clone(), served.clone()).unwrap();
    bench.connect(3, later.clone());
    assert!(!bench.sent(3).iter().any(|frame| matches!(frame, Frame::Begin { .. })), "{:?}", bench.sent(3));
    assert!(
        matches!(bench.proposed()[..], [Command::DropFromSet { node: 3, passed_over_at: Some(_), .. }]),
        "a person is told: {:?}",
        bench.proposed()
    );
    // Nobody can continue from an image whose resync was interrupted.
    later.header.torn = true;
    let mut bench = PrimaryFixture::try_new(next.clone(), served.clone()).unwrap();
    bench.connect(3, later);
    assert!(bench.sent(3).iter().any(|frame| matches!(frame, Frame::Begin { torn: true })));
    // A replica that was only late.
    let mut bench = PrimaryFixture::try_new(next, served).unwrap();
    bench.connect(3, image(3, &[]));
    assert!(bench.sent(3).iter().any(|frame| matches!(frame, Frame::Begin { .. })));
}

/// Nothing was written for a second, and both members have just answered a ping.
fn at_rest() -> PrimaryFixture {
    let mut bench = PrimaryFixture::of_three();
    bench.write(0);
    bench.flush();
    for _ in 0..10 {
        bench.wait(100);
        bench.acknowledge(2);
        bench.acknowledge(3);
    }
    bench.wait(900);
    bench.acknowledge(2);
    bench.acknowledge(3);
    bench.effects.clear();
    bench
}

#[test]
fn at_rest_members_are_pinged_once_a_second_and_the_sleep_ends_with_the_lease() {
    let mut bench = at_rest();
    for _ in 0..20 {
        assert_eq!(bench.active.sleeps_until_ms(), Some(bench.now_ms + 1000));
        bench.wait(500);
        bench.flush();
        bench.wait(500);
        bench.acknowledge(2);
        bench.acknowledge(3);
    }
    assert_eq!(bench.sent(2), vec![Frame::Ping; 20]);
    assert!(bench.proposed().is_empty());
    let until_ms = bench.now_ms + 300;
    bench.handle(PrimaryEvent::Lease { until_ms });
    assert_eq!(bench.active.sleeps_until_ms(), Some(until_ms));
}

#[test]
fn after_a_rest_a_member_has_the_usual_time_to_answer_a_write_or_a_ping() {
    for writes in [true, false] {
        let mut bench = at_rest();
        bench.wait(if writes { 900 } else { 1000 });
        if writes {
            bench.write(0);
            bench.flush();
        }
        assert_eq!(bench.active.sleeps_until_ms(), (!writes).then_some(bench.now_ms + 100));
        for _ in 0..5 {
            assert!(bench.proposed().is_empty());
            bench.wait(100);
            bench.acknowledge(2);
        }
        assert!(matches!(bench.proposed()[..], [Command::DropFromSet { node: 3, .. }]));
        bench.handle(PrimaryEvent::Answered(ProposalResult::Set(11)));
        bench.close(3);
        bench.acknowledge(2);
        assert!(bench.active.sleeps_until_ms().is_some(), "an absent replica keeps it awake");
    }
}

#[test]
fn an_idle_device_forgets_a_write_once_no_replica_could_resume_with_it() {
    let forgets =
        |bench: &PrimaryFixture| bench.effects.iter().any(|e| matches!(e, PrimaryEffect::Forget { .. }));
    let idle_for_a_second = |bench: &mut PrimaryFixture| {
        for _ in 0..10 {
            bench.wait(100);
            for node in [2, 3] {
                bench.receive(node, Frame::Ack { frames: 1000, durable: 0 });
            }
        }
    };
    let mut bench = PrimaryFixture::of_three();
    bench.write(0);
    bench.flush();
    bench.acknowledge(2);
    idle_for_a_second(&mut bench);
    assert!(!forgets(&bench), "replica 3 may still lose it");

    bench.acknowledge(3);
    assert!(forgets(&bench));
}
