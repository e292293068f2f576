//! A member led, lost the leadership and has it again. A late answer to a request of the first time must not change
//! what was granted in the second.

use super::*;
use thermidor_model::testing::{mail, serving_home};
use thermidor_raft::{InitOptions, StartOptions, init};

const SECOND_NS: u64 = 1_000_000_000;

/// The leader's side of a member with a home of its own.
pub(super) async fn test_leader(dir: &std::path::Path) -> Leader {
    let data = dir.join("data");
    let listen = "127.0.0.1:0".parse().unwrap();
    let home = "maison".parse().unwrap();
    let radiator = "salon".parse().unwrap();
    let timing = Default::default();
    init(&InitOptions { data: data.clone(), home, radiator, listen, advertise: None, timing }).unwrap();

    let handlers = Default::default();
    let options = StartOptions { data, listen, advertise: None, handlers, snapshot_interval: None };
    Leader::new(Node::start(options).await.unwrap())
}

/// A leadership that began that many seconds ago.
pub(super) fn since(seconds: u64) -> Leadership {
    Leadership {
        is_me: true,
        by_election: true,
        since_boottime_ns: boottime_ns() - seconds * SECOND_NS,
        ..Leadership::default()
    }
}

pub(super) fn lease_request(node: NodeId) -> LeaseRequest {
    LeaseRequest { node, daemon_alive: true, ..LeaseRequest::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_answer_of_an_old_leadership_forgets_no_lease() {
    let dir = tempfile::tempdir().unwrap();
    let leader = test_leader(dir.path()).await;
    let state = serving_home(3, 2);
    let now = boottime_ns();
    let old = since(20);
    let present = since(10);

    let granted = leader.memory(&present).unwrap().ledger.grant(&state, &lease_request(2), now, unix_ms());
    assert!(granted.services.contains_key(&mail()), "{granted:?}");
    let lease = || leader.memory(&present).unwrap().ledger.lease_of(&state, &mail(), now + SECOND_NS / 100);
    assert_eq!(lease(), LeaseState::MayBeHeld);

    drop(leader.memory(&old));
    assert_eq!(lease(), LeaseState::MayBeHeld, "10 ms after it was granted, and after a late answer");
}
