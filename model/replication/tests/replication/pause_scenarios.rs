//! One scenario per rule for a primary whose lease has run out.

use crate::primary_fixture::{EPOCH, PrimaryFixture, config, image};
use thermidor_model::NodeId;
use thermidor_model::command::Command;
use thermidor_replication::{Frame, Image, Limits, PrimaryEvent, SessionRefusal};

const NOT_YET: [bool; 0] = [];

fn renew(bench: &mut PrimaryFixture) {
    bench.handle(PrimaryEvent::Lease { until_ms: bench.now_ms + Limits::default().lease_ms });
}

/// A primary that has lost all links during a flush, so long ago. Returns that flush too.
fn cut_off_for(ms: u64) -> (PrimaryFixture, u64) {
    let mut bench = PrimaryFixture::of_three();
    renew(&mut bench);
    bench.write(0);
    let flush = bench.flush();
    (0..ms / 100).for_each(|_| bench.wait(100));
    (bench, flush)
}

/// A member returns with all that it has acknowledged.
fn reconnect(bench: &mut PrimaryFixture, node: NodeId) {
    let seq = bench.active.progress()[&node].durable_seq;
    let mut image = image(node, &[]);
    (image.header.promised, image.header.epoch) = (EPOCH, EPOCH);
    (image.header.durable_seq, image.header.past.asked_seq) = (seq, seq);
    bench.connect(node, image);
}

/// Lets time pass in which the lease is renewed, and member 2 answers.
fn wait_with_member_2(bench: &mut PrimaryFixture, ms: u64) {
    for _ in 0..ms / 100 {
        renew(bench);
        bench.acknowledge(2);
        bench.wait(100);
    }
}

#[test]
fn requests_wait_during_a_pause_and_succeed_after_it() {
    let (mut bench, flush) = cut_off_for(1_000);
    bench.effects.clear();
    let write = bench.write(1);
    bench.receive(2, Frame::Ack { frames: 1_000, durable: 1_000 });
    bench.receive(3, Frame::Ack { frames: 1_000, durable: 1_000 });
    bench.wait(100);
    assert!(!bench.active.serving(bench.now_ms));
    assert_eq!((bench.replies(flush), bench.replies(write)), (vec![], vec![]));
    assert_eq!(bench.sent(2), [Frame::Ping], "the write has not begun");

    renew(&mut bench);
    assert_eq!((bench.replies(flush), bench.replies(write)), (vec![true], vec![true]));
}

#[test]
fn held_requests_fail_when_the_epoch_is_over() {
    let ends: [fn(&mut PrimaryFixture); 3] = [
        |bench| bench.handle(PrimaryEvent::Lease { until_ms: 0 }),
        |bench| bench.wait(Limits::default().pause_max_ms),
        |bench| bench.receive(2, Frame::Refused(SessionRefusal::OldEpoch(EPOCH + 1))),
    ];
    for end in ends {
        let (mut bench, flush) = cut_off_for(1_000);
        let write = bench.write(1);
        end(&mut bench);
        renew(&mut bench);
        assert_eq!((bench.replies(flush), bench.replies(write)), (vec![false], vec![false]));
        assert!(!bench.active.serving(bench.now_ms));
    }
}

#[test]
fn a_member_whose_link_returns_within_the_grace_keeps_its_place() {
    let (mut bench, flush) = cut_off_for(600_000);
    reconnect(&mut bench, 2);
    wait_with_member_2(&mut bench, 30_000);
    assert_eq!(bench.replies(flush), NOT_YET);

    reconnect(&mut bench, 3);
    bench.acknowledge(3);
    assert_eq!(bench.replies(flush), [true]);
    assert!(bench.proposed().is_empty(), "{:?}", bench.proposed());
}

#[test]
fn a_member_that_stays_away_is_dropped_after_a_grace_that_grows_with_the_outage() {
    for (outage_ms, grace_ms) in [(1_000, 1_000), (3_000, 7_000), (20_000, 22_000), (180_000, 32_000)] {
        let (mut bench, _) = cut_off_for(outage_ms);
        reconnect(&mut bench, 2);
        wait_with_member_2(&mut bench, grace_ms);
        assert!(bench.proposed().is_empty(), "after {outage_ms} ms");

        wait_with_member_2(&mut bench, 600);
        let proposed = bench.proposed();
        assert!(matches!(proposed[..], [Command::DropFromSet { node: 3, .. }]), "{outage_ms}: {proposed:?}");
    }
}

#[test]
fn a_member_that_has_returned_and_dies_gets_no_long_grace() {
    let (mut bench, _) = cut_off_for(180_000);
    renew(&mut bench);
    reconnect(&mut bench, 2);
    reconnect(&mut bench, 3);
    bench.acknowledge(3);
    wait_with_member_2(&mut bench, 2_600);
    assert!(matches!(bench.proposed()[..], [Command::DropFromSet { node: 3, .. }]));
}

#[test]
fn a_pause_does_not_use_up_the_wait_for_members_with_later_writes() {
    let just_opened = Image { opened_ms: Some(0), ..image(1, &[]) };
    let mut bench = PrimaryFixture::try_new(config(&[1, 2], &[1, 2]), just_opened).unwrap();
    renew(&mut bench);
    bench.wait(1_000);
    bench.wait(2 * Limits::default().doubt_ms);
    renew(&mut bench);
    assert!(bench.active.in_doubt() && !bench.active.is_known_current());
}
