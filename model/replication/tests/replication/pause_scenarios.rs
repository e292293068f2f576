//! One scenario per rule for a primary whose lease has run out.

use crate::primary_fixture::{EPOCH, PrimaryFixture, config, image};
use thermidor_model::NodeId;
use thermidor_model::command::Command;
use thermidor_replication::{Frame, Image, Limits, PrimaryEvent, SessionRefusal};

const NOT_YET: [bool; 0] = [];

fn renew(fixture: &mut PrimaryFixture) {
    fixture.handle(PrimaryEvent::Lease { until_ms: fixture.now_ms + Limits::default().lease_ms });
}

/// Returns a primary that lost all links during a flush `ms` milliseconds ago, and that flush.
fn cut_off_for(ms: u64) -> (PrimaryFixture, u64) {
    let mut fixture = PrimaryFixture::of_three();
    renew(&mut fixture);
    fixture.write(0);
    let flush = fixture.flush();
    for _ in 0..ms / 100 {
        fixture.wait(100);
    }
    (fixture, flush)
}

/// Reconnects a member that has all that it acknowledged.
fn reconnect(fixture: &mut PrimaryFixture, node: NodeId) {
    let seq = fixture.active.progress()[&node].durable_seq;
    let mut image = image(node, &[]);
    image.header.promised = EPOCH;
    image.header.epoch = EPOCH;
    image.header.durable_seq = seq;
    image.header.past.asked_seq = seq;
    fixture.connect(node, image);
}

/// Lets time pass in which the lease is renewed, and member 2 answers.
fn wait_with_member_2(fixture: &mut PrimaryFixture, ms: u64) {
    for _ in 0..ms / 100 {
        renew(fixture);
        fixture.acknowledge(2);
        fixture.wait(100);
    }
}

#[test]
fn requests_wait_during_a_pause_and_succeed_after_it() {
    let (mut fixture, flush) = cut_off_for(1_000);
    fixture.effects.clear();

    let write = fixture.write(1);
    fixture.receive(2, Frame::Ack { frames: 1_000, durable: 1_000 });
    fixture.receive(3, Frame::Ack { frames: 1_000, durable: 1_000 });
    fixture.wait(100);

    assert!(!fixture.active.serving(fixture.now_ms));
    assert_eq!((fixture.replies(flush), fixture.replies(write)), (vec![], vec![]));
    assert_eq!(fixture.sent(2), [Frame::Ping], "the write has not begun");

    renew(&mut fixture);
    assert_eq!((fixture.replies(flush), fixture.replies(write)), (vec![true], vec![true]));
}

#[test]
fn held_requests_fail_when_the_epoch_is_over() {
    let ends: [fn(&mut PrimaryFixture); 3] = [
        |fixture| fixture.handle(PrimaryEvent::Lease { until_ms: 0 }),
        |fixture| fixture.wait(Limits::default().pause_max_ms),
        |fixture| fixture.receive(2, Frame::Refused(SessionRefusal::OldEpoch(EPOCH + 1))),
    ];
    for end in ends {
        let (mut fixture, flush) = cut_off_for(1_000);
        let write = fixture.write(1);

        end(&mut fixture);
        renew(&mut fixture);
        assert_eq!((fixture.replies(flush), fixture.replies(write)), (vec![false], vec![false]));
        assert!(!fixture.active.serving(fixture.now_ms));
    }
}

#[test]
fn a_member_whose_link_returns_within_the_grace_keeps_its_place() {
    let (mut fixture, flush) = cut_off_for(600_000);
    reconnect(&mut fixture, 2);
    wait_with_member_2(&mut fixture, 30_000);
    assert_eq!(fixture.replies(flush), NOT_YET);

    reconnect(&mut fixture, 3);
    fixture.acknowledge(3);
    assert_eq!(fixture.replies(flush), [true]);
    assert!(fixture.proposed().is_empty(), "{:?}", fixture.proposed());
}

#[test]
fn a_member_that_stays_away_is_dropped_after_a_grace_that_grows_with_the_outage() {
    for (outage_ms, grace_ms) in [(1_000, 1_000), (3_000, 7_000), (20_000, 22_000), (180_000, 32_000)] {
        let (mut fixture, _) = cut_off_for(outage_ms);
        reconnect(&mut fixture, 2);
        wait_with_member_2(&mut fixture, grace_ms);
        assert!(fixture.proposed().is_empty(), "after {outage_ms} ms");

        wait_with_member_2(&mut fixture, 600);
        let proposed = fixture.proposed();
        assert!(matches!(proposed[..], [Command::DropFromSet { node: 3, .. }]), "{outage_ms}: {proposed:?}");
    }
}

#[test]
fn a_member_that_has_returned_and_dies_gets_no_long_grace() {
    let (mut fixture, _) = cut_off_for(180_000);
    renew(&mut fixture);
    reconnect(&mut fixture, 2);
    reconnect(&mut fixture, 3);
    fixture.acknowledge(3);

    wait_with_member_2(&mut fixture, 2_600);
    assert!(matches!(fixture.proposed()[..], [Command::DropFromSet { node: 3, .. }]));
}

#[test]
fn a_pause_does_not_use_up_the_wait_for_members_with_later_writes() {
    let just_opened = Image { opened_ms: Some(0), ..image(1, &[]) };
    let mut fixture = PrimaryFixture::try_new(config(&[1, 2], &[1, 2]), just_opened).unwrap();
    renew(&mut fixture);

    fixture.wait(1_000);
    fixture.wait(2 * Limits::default().doubt_ms);
    renew(&mut fixture);

    assert!(fixture.active.in_doubt() && !fixture.active.is_known_current());
}
