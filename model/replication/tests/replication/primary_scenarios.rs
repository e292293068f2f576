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
    let mut fixture = PrimaryFixture::of_three();
    fixture.slow = true;
    fixture.write(0);
    fixture.flush();
    fixture.write(1);

    let numbers = |frames: Vec<Frame>| {
        let number = |frame: Frame| match frame {
            Frame::Op { seq, .. } | Frame::Flush { seq, .. } => Some(seq),
            _ => None,
        };
        frames.into_iter().filter_map(number).collect::<Vec<_>>()
    };
    let sent = numbers(fixture.sent(2));
    assert_eq!(sent.len(), 3, "nothing waited for the disk");
    assert!(sent.is_sorted() && sent == numbers(fixture.sent(3)));
}

#[test]
fn a_flush_is_answered_when_every_in_sync_member_has_persisted_up_to_it() {
    let mut fixture = PrimaryFixture::of_three();
    fixture.write(0);
    let flush = fixture.flush();

    fixture.acknowledge(2);
    assert_eq!(fixture.replies(flush), NOT_YET);

    fixture.acknowledge(3);
    assert_eq!(fixture.replies(flush), [true]);
}

#[test]
fn a_flush_waits_for_the_local_disk_too() {
    let mut fixture = PrimaryFixture::of_three();
    fixture.slow = true;
    fixture.write(0);
    let flush = fixture.flush();

    fixture.acknowledge(2);
    fixture.acknowledge(3);
    assert_eq!(fixture.replies(flush), NOT_YET);

    let id = fixture.last_flush(2);
    fixture.handle(PrimaryEvent::Local(LocalEvent::Synced { id }));
    assert_eq!(fixture.replies(flush), [true]);
}

#[test]
fn a_silent_member_is_dropped_through_raft_first_then_the_flush_is_answered() {
    let mut fixture = PrimaryFixture::of_three();
    fixture.write(0);
    let flush = fixture.flush();

    fixture.wait(400);
    fixture.acknowledge(2);
    fixture.wait(100);

    let volume = crate::primary_fixture::name();
    let passed_over_at = None;
    let drop = Command::DropFromSet { volume, epoch: EPOCH, set_was: 10, node: 3, passed_over_at };
    assert_eq!(fixture.proposed(), [drop]);
    assert_eq!(fixture.replies(flush), NOT_YET, "proposed is not applied");

    fixture.handle(PrimaryEvent::Answered(ProposalResult::Set(11)));
    assert_eq!(fixture.replies(flush), [true]);
    assert!(!fixture.active.in_sync().contains(&3));
}

#[test]
fn the_active_acts_on_the_applied_answer_not_on_commit() {
    let mut fixture = PrimaryFixture::of_three();
    fixture.write(0);
    let flush = fixture.flush();

    fixture.wait(400);
    fixture.acknowledge(2);
    fixture.wait(100);
    fixture.handle(PrimaryEvent::Answered(ProposalResult::Refused));
    assert_eq!(fixture.replies(flush), NOT_YET, "committed, and refused by apply");

    let mut applied = fixture.config.clone();
    applied.set_version = 12;
    fixture.handle(PrimaryEvent::Config(applied.clone()));
    assert_eq!(fixture.replies(flush), NOT_YET);

    applied.set_version = 13;
    applied.in_sync.remove(&3);
    fixture.handle(PrimaryEvent::Config(applied));
    assert_eq!(fixture.replies(flush), [true]);
}

/// Returns a primary with 2 in sync. Replica 3 has finished its resync, and its addition is proposed.
fn joining() -> PrimaryFixture {
    let mut fixture = PrimaryFixture::try_new(config(&[1, 2, 3], &[1, 2]), image(1, &[])).unwrap();
    fixture.connect(2, image(2, &[]));
    fixture.acknowledge(2);

    fixture.connect(3, image(3, &[]));
    while let Some(Frame::AskHashes { extents }) = fixture.sent(3).pop() {
        fixture.receive(3, Frame::Hashes { hashes: extents.into_iter().map(|x| (x, vec![])).collect() });
        fixture.differ_in(3, []);
    }

    fixture.acknowledge(2);
    fixture.acknowledge(3);
    assert!(matches!(fixture.proposed()[..], [Command::JoinSet { node: 3, set_was: 10, .. }]));
    fixture
}

#[test]
fn a_replica_counts_as_in_sync_while_the_outcome_of_its_addition_is_unknown() {
    let mut fixture = joining();
    fixture.handle(PrimaryEvent::Answered(ProposalResult::Unknown));
    fixture.close(3);

    fixture.write(0);
    let flush = fixture.flush();
    fixture.acknowledge(2);
    assert_eq!(fixture.replies(flush), NOT_YET, "it may be in by now");

    fixture.wait(300);
    assert!(
        matches!(fixture.proposed()[..], [_, Command::JoinSet { node: 3, set_was: 10, .. }]),
        "asked again"
    );

    let mut applied = fixture.config.clone();
    applied.set_version = 11;
    fixture.handle(PrimaryEvent::Config(applied));
    assert_eq!(fixture.replies(flush), [true], "another change came first: it can be in no more");
}

#[test]
fn flushes_wait_for_a_member_that_has_joined() {
    let mut fixture = joining();
    fixture.handle(PrimaryEvent::Answered(ProposalResult::Set(11)));
    fixture.write(0);
    let flush = fixture.flush();

    fixture.acknowledge(2);
    assert_eq!(fixture.replies(flush), NOT_YET);
    fixture.acknowledge(3);
    assert_eq!(fixture.replies(flush), [true]);
}

#[test]
fn a_new_epoch_copies_what_is_marked_on_any_replica_before_its_first_flush() {
    let mut fixture = PrimaryFixture::try_new(config(&[1, 2], &[1, 2]), image(1, &[3])).unwrap();
    fixture.connect(2, image(2, &[7]));
    let flush = fixture.flush();

    let requested = fixture.sent(2).pop();
    assert_eq!(requested, Some(Frame::AskHashes { extents: vec![3, 7] }));
    assert_eq!(fixture.last_flush(2), 0, "it lacks something yet");

    fixture.receive(2, Frame::Hashes { hashes: vec![(3, vec![]), (7, vec![])] });
    fixture.differ_in(2, [7]);
    assert_eq!(fixture.copied(2), [7].into());
    assert_eq!(fixture.replies(flush), NOT_YET);

    fixture.acknowledge(2);
    assert_eq!(fixture.replies(flush), [true]);
}

#[test]
fn an_extent_written_during_its_comparison_is_copied() {
    let mut fixture = PrimaryFixture::try_new(config(&[1, 2], &[1, 2]), image(1, &[3])).unwrap();
    fixture.connect(2, image(2, &[]));
    fixture.write(3);
    fixture.receive(2, Frame::Hashes { hashes: vec![(3, vec![])] });
    fixture.differ_in(2, []);
    assert_eq!(fixture.copied(2), [3].into());
}

#[test]
fn a_replica_with_a_foreign_image_is_refused() {
    let mut fixture = PrimaryFixture::try_new(config(&[1, 2], &[1, 2]), image(1, &[])).unwrap();
    let mut foreign = image(2, &[]);
    foreign.header.replica = ReplicaId(9);

    fixture.connect(2, foreign);
    assert!(matches!(fixture.effects.last(), Some(PrimaryEffect::Close { replica: 2, .. })));

    fixture.wait(500);
    assert!(matches!(fixture.proposed()[..], [Command::DropFromSet { node: 2, .. }]));
}

#[test]
fn a_member_with_a_disk_error_leaves_the_set() {
    let mut fixture = PrimaryFixture::of_three();
    fixture.receive(3, Frame::Failed { error: "EIO".into() });
    assert!(matches!(fixture.proposed()[..], [Command::DropFromSet { node: 3, .. }]), "at once");
}

#[test]
fn a_disk_error_on_the_active_fails_everything_from_then_on_and_marks_the_image() {
    let mut fixture = PrimaryFixture::of_three();
    fixture.slow = true;
    fixture.write(0);
    let flush = fixture.flush();

    fixture.handle(PrimaryEvent::Local(LocalEvent::Failed { error: "EIO".into() }));
    assert_eq!(fixture.replies(flush), [false]);
    assert!(fixture.fenced().unwrap().contains("EIO"));

    let later = fixture.write(1);
    assert_eq!(fixture.replies(later), [false], "sticky");

    assert!(fixture.active.is_idle());
    let image = fixture.active.into_image();
    assert!(image.header.failed);
    let again = thermidor_model::state::Volume { epoch: EPOCH + 1, ..fixture.config };
    assert_eq!(PrimaryFixture::try_new(again, image).err(), Some(CannotServe::Failed));
}

#[test]
fn a_replica_that_comes_back_resumes_from_its_durable_number() {
    let mut fixture = PrimaryFixture::of_three();
    fixture.write(0);
    fixture.flush();
    fixture.acknowledge(2);
    fixture.acknowledge(3);
    let durable = fixture.last_flush(3);

    fixture.write(1);
    fixture.receive(3, Frame::Ack { frames: 1000, durable });
    fixture.close(3);
    fixture.effects.clear();

    let mut back = image(3, &[0, 1]);
    back.header.epoch = EPOCH;
    back.header.promised = EPOCH;
    back.header.durable_seq = durable;
    fixture.connect(3, back);

    let sent = fixture.sent(3);
    assert!(
        matches!(&sent[1..], [Frame::Begin { torn: false }, Frame::Op { op, .. }, ..] if *op == write(1)),
        "{sent:?}"
    );
}

#[test]
fn a_replica_beyond_the_ring_gets_changed_extents_during_writes_and_joins() {
    let mut fixture = PrimaryFixture::of_three();
    let durable = fixture.last_flush(3).max(1);
    fixture.close(3);
    fixture.wait(400);
    fixture.acknowledge(2);
    fixture.wait(100);
    fixture.handle(PrimaryEvent::Answered(ProposalResult::Set(11)));

    for block in 0..8 {
        fixture.write(block);
    }
    fixture.effects.clear();

    let mut back = image(3, &[]);
    back.header.epoch = EPOCH;
    back.header.promised = EPOCH;
    back.header.durable_seq = durable;
    fixture.connect(3, back);
    assert!(fixture.sent(3).contains(&Frame::Begin { torn: true }));

    fixture.differ_in(3, 0..8);
    let during = fixture.write(9);
    assert_eq!(fixture.replies(during), [true]);

    fixture.wait(100);
    for _ in 0..4 {
        fixture.receive(3, Frame::Ack { frames: 1000, durable: 0 });
    }
    assert_eq!(fixture.copied(3), (0..8).collect());

    fixture.acknowledge(2);
    fixture.acknowledge(3);
    assert!(matches!(fixture.proposed()[..], [Command::JoinSet { node: 3, set_was: 11, .. }]));
}

#[test]
fn a_newer_epoch_ends_the_primary() {
    let mut fixture = PrimaryFixture::of_three();
    fixture.receive(2, Frame::Refused(thermidor_replication::SessionRefusal::OldEpoch(EPOCH + 1)));
    assert!(fixture.fenced().unwrap().contains("epoch 6"));

    let mut fixture = PrimaryFixture::of_three();
    fixture.handle(PrimaryEvent::Config(thermidor_model::state::Volume {
        epoch: EPOCH + 1,
        ..fixture.config.clone()
    }));
    assert!(fixture.fenced().is_some());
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
    let mut fixture = PrimaryFixture::of_three();
    fixture.write(3);
    fixture.effects.clear();

    fixture.handle(PrimaryEvent::Detach);
    let detached = |fixture: &PrimaryFixture| fixture.effects.contains(&PrimaryEffect::Detached);
    let requested = fixture.last_flush(2);
    for node in [2, 3] {
        assert!(!detached(&fixture), "{node} may not have it");
        fixture.acknowledge(node);
    }

    // Every member has it, and was informed of that.
    let final_flush = Frame::Flush { seq: requested + 1, all_durable: requested, everywhere: requested };
    assert!(
        fixture.sent(2).contains(&final_flush) && fixture.sent(3).contains(&final_flush),
        "{:?}",
        fixture.sent(2)
    );
    assert!(!detached(&fixture));

    fixture.acknowledge(2);
    fixture.acknowledge(3);
    assert!(detached(&fixture) && fixture.active.is_idle());

    let mut unmarked = fixture.effects.iter().filter_map(|e| match e {
        PrimaryEffect::Local(LocalEffect::Mark { unmark, .. }) => Some(unmark.clone()),
        _ => None,
    });
    assert_eq!(unmarked.next_back(), Some(vec![3]));
    assert!(fixture.active.into_image().marked.is_empty());
}

#[test]
fn marks_stay_until_a_silent_member_is_dropped() {
    let mut fixture = PrimaryFixture::of_three();
    fixture.write(3);
    fixture.handle(PrimaryEvent::Detach);
    fixture.acknowledge(2);
    fixture.acknowledge(3);

    fixture.effects.clear();
    fixture.acknowledge(2);
    fixture.wait(400);

    assert!(!fixture.effects.contains(&PrimaryEffect::Detached));
    assert!(fixture.active.is_idle());
    assert_eq!(fixture.active.into_image().marked.into_iter().collect::<Vec<_>>(), [3]);
}

#[test]
fn a_single_replica_answers_flushes_alone() {
    let mut fixture = PrimaryFixture::try_new(config(&[1], &[1]), image(1, &[])).unwrap();
    fixture.write(0);
    let flush = fixture.flush();
    assert_eq!(fixture.replies(flush), [true]);
}

#[test]
fn a_clean_flush_is_answered_at_once_but_not_while_another_runs() {
    let mut fixture = PrimaryFixture::of_three();
    let clean = fixture.flush();
    assert_eq!(fixture.replies(clean), [true]);

    fixture.write(0);
    let first = fixture.flush();
    let second = fixture.flush();
    assert_eq!((fixture.replies(first), fixture.replies(second)), (NOT_YET.to_vec(), NOT_YET.to_vec()));

    fixture.acknowledge(2);
    fixture.acknowledge(3);
    assert_eq!((fixture.replies(first), fixture.replies(second)), (vec![true], vec![true]));
}

#[test]
fn a_slow_member_delays_writes_only_for_a_limited_time() {
    let mut fixture = PrimaryFixture::of_three();
    let op = thermidor_replication::Op { len: 1 << 20, ..write(0) };
    let all: Vec<u64> = (0..10).map(|_| fixture.request(DeviceOp::Change(op))).collect();
    fixture.acknowledge(2);
    assert_eq!(fixture.replies(all[9]), NOT_YET, "the window to 3 is full");

    let flush = fixture.flush();
    assert_eq!(fixture.replies(flush), NOT_YET);

    for _ in 0..20 {
        fixture.wait(400);
        fixture.acknowledge(2);
    }
    assert!(matches!(fixture.proposed()[..], [Command::DropFromSet { node: 3, .. }, ..]));

    fixture.handle(PrimaryEvent::Answered(ProposalResult::Set(11)));
    assert_eq!(fixture.replies(all[9]), [true]);
}

#[test]
fn a_member_dropped_for_slowness_rejoins_only_once_it_answers_quickly() {
    let mut fixture = PrimaryFixture::of_three();
    let before = fixture.last_flush(3);
    fixture.write(0);
    let flush = fixture.flush();

    while fixture.proposed().is_empty() {
        assert_eq!(fixture.replies(flush), NOT_YET);
        fixture.wait(400);
        fixture.acknowledge(2);
        // The replica answers, but its disk does not.
        fixture.receive(3, Frame::Ack { frames: 1000, durable: before });
    }

    assert!(matches!(fixture.proposed()[..], [Command::DropFromSet { node: 3, .. }]));
    fixture.handle(PrimaryEvent::Answered(ProposalResult::Set(11)));
    assert_eq!(fixture.replies(flush), [true]);

    let answered_without_it = |fixture: &mut PrimaryFixture, block| {
        fixture.write(block);
        let flush = fixture.flush();
        fixture.acknowledge(2);
        assert_eq!(fixture.replies(flush), [true], "waited for one that was dropped");
    };
    answered_without_it(&mut fixture, 1);

    // While its disk stays slow, replica 3 is not proposed again.
    for block in 2..5 {
        for _ in 0..10 {
            fixture.wait(400);
            fixture.acknowledge(2);
            fixture.receive(3, Frame::Ack { frames: 1000, durable: before });
        }
        // The disk has finished at last, after four seconds.
        fixture.acknowledge(3);
        answered_without_it(&mut fixture, block);
        assert_eq!(fixture.proposed().len(), 1, "{:?}", fixture.proposed());
    }

    // Now it flushes quickly.
    fixture.acknowledge(3);
    fixture.wait(10);
    fixture.acknowledge(3);
    fixture.acknowledge(2);
    assert!(
        matches!(fixture.proposed()[..], [_, Command::JoinSet { node: 3, .. }]),
        "{:?}",
        fixture.proposed()
    );
}

#[test]
fn a_session_without_frames_is_closed() {
    let mut fixture = PrimaryFixture::of_three();
    fixture.handle(PrimaryEvent::Connected { replica: 3, session: 33 });
    fixture.wait(5000);
    let closed =
        |effect: &PrimaryEffect| matches!(effect, PrimaryEffect::Close { replica: 3, session: 33, .. });
    assert!(fixture.effects.iter().any(closed), "it never said who it is");
}

/// Returns an image that was opened long before the epoch, as if the machine had waited for its network.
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

    let mut fixture = PrimaryFixture::try_new(config(&[1, 2, 3], &[1, 2, 3]), opened(1)).unwrap();
    fixture.connect(2, image(2, &[]));
    for _ in 0..100 {
        fixture.wait(400);
        fixture.acknowledge(2);
    }
    let Some(Command::DropFromSet { node: 3, passed_over_at: Some(at), .. }) = fixture.proposed().pop()
    else {
        panic!("{:?}", fixture.proposed());
    };

    // Replica 3 returns in a later epoch.
    let passed_over = [(3, PassedOver { at, epoch: EPOCH, is_later: false })].into();
    let next = Volume { epoch: EPOCH + 3, passed_over, ..config(&[1, 2, 3], &[1, 2]) };
    let mut served = image(1, &[]);
    served.header.epoch = EPOCH + 2;
    served.header.promised = EPOCH + 2;
    let mut fixture = PrimaryFixture::try_new(next.clone(), served.clone()).unwrap();
    fixture.connect(3, later.clone());
    assert!(
        !fixture.sent(3).iter().any(|frame| matches!(frame, Frame::Begin { .. })),
        "{:?}",
        fixture.sent(3)
    );
    assert!(
        matches!(fixture.proposed()[..], [Command::DropFromSet { node: 3, passed_over_at: Some(_), .. }]),
        "a person is told: {:?}",
        fixture.proposed()
    );

    // Nobody can continue from an image whose resync was interrupted.
    later.header.torn = true;
    let mut fixture = PrimaryFixture::try_new(next.clone(), served.clone()).unwrap();
    fixture.connect(3, later);
    assert!(fixture.sent(3).iter().any(|frame| matches!(frame, Frame::Begin { torn: true })));

    // A replica that was only late is resynced.
    let mut fixture = PrimaryFixture::try_new(next, served).unwrap();
    fixture.connect(3, image(3, &[]));
    assert!(fixture.sent(3).iter().any(|frame| matches!(frame, Frame::Begin { .. })));
}

/// Returns a primary that has written nothing for a second, and whose members have just answered a ping.
fn at_rest() -> PrimaryFixture {
    let mut fixture = PrimaryFixture::of_three();
    fixture.write(0);
    fixture.flush();
    for _ in 0..10 {
        fixture.wait(100);
        fixture.acknowledge(2);
        fixture.acknowledge(3);
    }

    fixture.wait(900);
    fixture.acknowledge(2);
    fixture.acknowledge(3);
    fixture.effects.clear();
    fixture
}

#[test]
fn at_rest_members_are_pinged_once_a_second_and_the_sleep_ends_with_the_lease() {
    let mut fixture = at_rest();
    for _ in 0..20 {
        assert_eq!(fixture.active.sleeps_until_ms(), Some(fixture.now_ms + 1000));
        fixture.wait(500);
        fixture.flush();
        fixture.wait(500);
        fixture.acknowledge(2);
        fixture.acknowledge(3);
    }

    assert_eq!(fixture.sent(2), vec![Frame::Ping; 20]);
    assert!(fixture.proposed().is_empty());

    let until_ms = fixture.now_ms + 300;
    fixture.handle(PrimaryEvent::Lease { until_ms });
    assert_eq!(fixture.active.sleeps_until_ms(), Some(until_ms));
}

#[test]
fn after_a_rest_a_member_has_the_usual_time_to_answer_a_write_or_a_ping() {
    for writes in [true, false] {
        let mut fixture = at_rest();
        fixture.wait(if writes { 900 } else { 1000 });
        if writes {
            fixture.write(0);
            fixture.flush();
        }
        assert_eq!(fixture.active.sleeps_until_ms(), (!writes).then_some(fixture.now_ms + 100));

        for _ in 0..5 {
            assert!(fixture.proposed().is_empty());
            fixture.wait(100);
            fixture.acknowledge(2);
        }
        assert!(matches!(fixture.proposed()[..], [Command::DropFromSet { node: 3, .. }]));

        fixture.handle(PrimaryEvent::Answered(ProposalResult::Set(11)));
        fixture.close(3);
        fixture.acknowledge(2);
        assert!(fixture.active.sleeps_until_ms().is_some(), "an absent replica keeps it awake");
    }
}

#[test]
fn an_idle_device_forgets_a_write_once_no_replica_could_resume_with_it() {
    let forgets =
        |fixture: &PrimaryFixture| fixture.effects.iter().any(|e| matches!(e, PrimaryEffect::Forget { .. }));
    let idle_for_a_second = |fixture: &mut PrimaryFixture| {
        for _ in 0..10 {
            fixture.wait(100);
            for node in [2, 3] {
                fixture.receive(node, Frame::Ack { frames: 1000, durable: 0 });
            }
        }
    };

    let mut fixture = PrimaryFixture::of_three();
    fixture.write(0);
    fixture.flush();
    fixture.acknowledge(2);
    idle_for_a_second(&mut fixture);
    assert!(!forgets(&fixture), "replica 3 may still lose it");

    fixture.acknowledge(3);
    assert!(forgets(&fixture));
}
