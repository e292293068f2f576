//! The leader reports the end of a service in place of a radiator that is gone. From then on no lease of that epoch may
//! be granted: the next start follows no active one, and waits for no lease.

use super::late_answer_tests::{lease_request, since, test_leader};
use super::*;
use thermidor_model::testing::{mail, serving_home};

#[tokio::test(flavor = "multi_thread")]
async fn no_lease_is_granted_while_its_end_is_being_recorded() {
    let dir = tempfile::tempdir().unwrap();
    let leader = test_leader(dir.path()).await;
    let state = serving_home(3, 2);
    let now = boottime_ns();
    let present = since(10);
    let epoch_was = state.services[&mail()].epoch;
    let stopped = Action::Propose(Command::Stopped { service: mail(), epoch_was, node: 2 });
    assert!(leader.stop_granting(&present, &stopped).unwrap().is_some());

    // The radiator is back before the home has recorded the end.
    let granted = leader.memory(&present).unwrap().ledger.grant(&state, &lease_request(2), now, unix_ms());
    assert!(!granted.services.contains_key(&mail()), "{granted:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_end_is_reported_while_a_lease_may_be_held_nor_by_an_old_leadership() {
    let dir = tempfile::tempdir().unwrap();
    let leader = test_leader(dir.path()).await;
    let state = serving_home(3, 2);
    let present = since(10);
    let epoch_was = state.services[&mail()].epoch;
    let stopped = Action::Propose(Command::Stopped { service: mail(), epoch_was, node: 2 });

    leader.memory(&present).unwrap().ledger.grant(&state, &lease_request(2), boottime_ns(), unix_ms());
    assert!(matches!(leader.stop_granting(&present, &stopped), Err(LeaderError::LeaseHeld(_))));
    assert!(matches!(leader.stop_granting(&since(20), &stopped), Err(LeaderError::LeadershipOver)));
}

#[test]
fn a_bar_is_lifted_only_if_no_proposal_can_take_effect_any_more() {
    let state = serving_home(3, 2);
    let right = LeaseScope::Service(mail());
    let is_granted_after = |results: Vec<Result<Outcome, ProposeError>>| {
        let mut ledger = GrantedLeases::begin(state.timing, 0, TermStart::Elected);
        for result in &results {
            assert!(ledger.stop_granting(right.clone(), state.services[&mail()].epoch, u64::MAX / 2));
            lift_bar_if_failed(&mut ledger, &right, result);
        }
        ledger.grant(&state, &lease_request(2), u64::MAX / 2, 0).services.contains_key(&mail())
    };
    let unknown = || Err(ProposeError::Unknown(String::new()));
    let never_appended = || Err(ProposeError::NoLeader(String::new()));
    let refused = || Ok(Outcome::Refused(state.unknown_service(&mail())));

    assert!(is_granted_after(vec![never_appended()]));
    assert!(is_granted_after(vec![unknown(), refused()]));
    assert!(!is_granted_after(vec![unknown()]));
    assert!(!is_granted_after(vec![unknown(), never_appended()]), "the first may still be committed");
}
