//! The end of a lease causes a round, also if it falls into the round before.

use super::late_answer_tests::{lease_request, since, test_leader};
use super::*;
use thermidor_model::testing::serving_home;

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_that_ends_during_a_round_makes_the_next_one_due_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let leader = test_leader(dir.path()).await;
    let state = serving_home(3, 2);
    let now = boottime_ns();
    let mut memory = leader.memory(&since(10)).unwrap();
    memory.ledger.grant(&state, &lease_request(2), now, unix_ms());
    let end = memory.ledger.next_end_ns(now).unwrap();

    memory.last_round_ns = end - 2;
    assert_eq!(memory.until_lease_ends(end - 1), Some(Duration::from_nanos(1)));
    assert_eq!(memory.until_lease_ends(end + 1), Some(Duration::ZERO));
    memory.last_round_ns = end;
    assert_eq!(memory.until_lease_ends(end + 1), None, "that round has seen it");
}
