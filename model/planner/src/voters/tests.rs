//! Voters of homes with one to seven members.

use super::*;
use crate::simulate::obedient::healthy_report;
use thermidor_model::state::Off;
use thermidor_model::testing::{join, joined, mail};

fn home(radiators: usize, witness: bool) -> (State, Observed) {
    let mut state = joined(radiators);
    if witness {
        join(&mut state, "witness", Role::Witness);
    }
    let silent_ms = state.members.keys().map(|n| (*n, 0)).collect();
    let reports = (1..=radiators as NodeId).map(|n| (n, healthy_report(&state, n))).collect();
    let observed = Observed {
        leader: 1,
        reports,
        silent_ms,
        voters: [1].into(),
        leading_ms: 1_000_000,
        ..Observed::default()
    };
    (state, observed)
}

fn wanted_voters(state: &State, observed: &Observed) -> Vec<NodeId> {
    voters(state, observed, &Timing::default()).into_iter().collect()
}

#[test]
fn no_home_has_two_voters() {
    for radiators in 1..=8 {
        for witness in [false, true] {
            let (state, observed) = home(radiators, witness);
            let count = wanted_voters(&state, &observed).len();
            let members = radiators + usize::from(witness);
            let expected = [1, 1, 3, 3, 5, 5, 5, 5, 5][members - 1];
            assert_eq!(count, expected, "{radiators} radiators, witness: {witness}");
        }
    }
}

#[test]
fn of_two_radiators_the_active_one_votes() {
    let (mut state, observed) = home(2, false);
    assert_eq!(wanted_voters(&state, &observed), vec![1]);

    let service = thermidor_model::state::Service {
        epoch: 1,
        active: Some(2),
        phase: thermidor_model::state::Phase::Run,
        since_ms: 0,
        requested_move: None,
        moved_ms: vec![],
        avoid: Default::default(),
        moving: None,
    };
    state.services.insert(mail(), service);
    assert_eq!(wanted_voters(&state, &observed), vec![2]);

    let mut silent = observed.clone();
    silent.silent_ms.insert(2, 3_000);
    assert_eq!(wanted_voters(&state, &silent), vec![1], "who is not heard is not given the only vote");

    let text = warning(&state, &observed).unwrap();
    assert!(text.starts_with("one more loss stops the home: add a witness"), "{text}");
}

#[test]
fn a_radiator_with_a_witness_votes_alone() {
    let (state, observed) = home(1, true);
    assert_eq!(wanted_voters(&state, &observed), vec![1]);
}

#[test]
fn long_silent_members_lose_their_vote() {
    let (state, mut observed) = home(4, false);
    observed.voters = [1, 2, 3].into();
    assert_eq!(wanted_voters(&state, &observed), vec![1, 2, 3], "present voters stay");
    observed.silent_ms.insert(3, 500_000);
    assert_eq!(wanted_voters(&state, &observed), vec![1, 2, 3], "not yet");

    observed.silent_ms.insert(3, 700_000);
    assert_eq!(wanted_voters(&state, &observed), vec![1, 2, 4]);

    observed.voters = [1, 2, 4].into();
    observed.silent_ms.insert(4, 700_000);
    assert_eq!(wanted_voters(&state, &observed), vec![1], "two are left");

    observed.silent_ms.insert(3, 0);
    assert_eq!(wanted_voters(&state, &observed), vec![1, 2, 3], "who returned votes again");
}

#[test]
fn a_member_that_was_away_for_long_votes_after_two_minutes_without_a_gap() {
    let (state, mut observed) = home(3, false);
    let mut probation = Probation::default();
    for (passed_s, silent_ms, count) in
        [(0, 700_000, 1), (1, 0, 3), (700, 700_000, 1), (100, 0, 1), (10, 3_000, 1), (119, 0, 1), (1, 0, 3)]
    {
        observed.leading_ms += passed_s * 1000;
        observed.silent_ms.insert(3, silent_ms);
        observed.on_probation = probation.observe(&state, &observed);
        assert_eq!(wanted_voters(&state, &observed).len(), count, "after {passed_s} s");
    }
}

#[test]
fn voters_are_chosen_only_among_members_that_have_reported() {
    let (state, mut observed) = home(3, false);
    observed.reports.remove(&3);
    assert_eq!(wanted_voters(&state, &observed), vec![1], "it may be shutting down");
    observed.silent_ms.remove(&3);
    assert_eq!(wanted_voters(&state, &observed), vec![1]);

    observed.voters = [1, 2, 3].into();
    observed.silent_ms = [(2, 5_000), (3, 5_000)].into();
    assert_eq!(wanted_voters(&state, &observed), vec![1, 2, 3], "as it is");
}

#[test]
fn a_radiator_that_is_powered_off_loses_its_vote() {
    let (mut state, mut observed) = home(3, true);
    observed.voters = [1, 2, 3].into();
    state.members.get_mut(&2).unwrap().off = Some(Off { until_ms: None, power_off: false });
    assert_eq!(wanted_voters(&state, &observed), vec![1, 2, 3], "off alone keeps it");
    state.members.get_mut(&2).unwrap().off = Some(Off { until_ms: None, power_off: true });
    assert_eq!(wanted_voters(&state, &observed), vec![1, 3, 4]);
}

#[test]
fn warnings_name_the_risk_for_the_quorum() {
    let (state, mut observed) = home(3, false);
    observed.voters = [1, 2, 3].into();
    assert_eq!(warning(&state, &observed), None);
    observed.silent_ms.insert(2, 60_000);
    assert_eq!(warning(&state, &observed).unwrap(), "one more loss stops the home: bureau is unreachable");

    let (state, observed) = home(1, false);
    assert!(warning(&state, &observed).unwrap().starts_with("this home has one radiator"));
}

#[test]
fn a_leader_whose_majority_is_silent_has_no_quorum() {
    let (_, mut observed) = home(3, false);
    assert!(has_quorum(&observed), "a home of one voter that leads");
    observed.voters = [1, 2, 3].into();
    assert!(has_quorum(&observed));
    observed.silent_ms.insert(2, REACHABLE_MS + 1);
    assert!(has_quorum(&observed), "two of three");
    observed.silent_ms.insert(3, REACHABLE_MS + 1);
    assert!(!has_quorum(&observed), "one of three");
}
