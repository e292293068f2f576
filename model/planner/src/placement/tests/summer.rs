//! Shutdowns, and homes in which one radiator has the only vote.

use super::fixture::*;
use crate::placement::awaited_at_shutdown;
use thermidor_model::NodeId;
use thermidor_model::spec::{HeatClass, ServiceSpec};
use thermidor_model::state::{Off, Weight};

/// Shuts radiators down; each loses its power as soon as it may. Returns how many milliseconds the last one has waited.
fn shut_down(home: &mut Home, nodes: &[NodeId]) -> u64 {
    let began_ms = home.now_ms;
    for node in nodes {
        home.shutdown_since_ms.insert(*node, home.now_ms);
        home.run(200);
    }

    while nodes.iter().any(|node| home.alive.contains(node)) {
        home.tick();
        if !home.observed.voters.contains(&home.observed.leader) {
            home.observed.leader = *home.observed.voters.first().unwrap();
        }
        let waits = |node: &NodeId| awaited_at_shutdown(&home.state, &home.observed, *node).is_some();
        home.alive.retain(|node| !nodes.contains(node) || waits(node));
        assert!(home.now_ms < began_ms + 60_000, "{}", home.sentence());
    }

    home.shutdown_since_ms.clear();
    home.now_ms - began_ms
}

fn voters(home: &Home) -> Vec<NodeId> {
    home.observed.voters.iter().copied().collect()
}

#[test]
fn each_shutdown_hands_over_service_address_and_vote_and_a_boot_takes_part_again() {
    let mut home = Home::running_in(SALON);
    for (leaves, heir) in [(SALON, BUREAU), (BUREAU, CAVE)] {
        shut_down(&mut home, &[leaves]);
        assert_eq!(
            (home.active(), home.state.address.holder, voters(&home)),
            (Some(heir), Some(heir), vec![heir])
        );
        home.run(5_000);
    }
    assert!(home.state.services[&mail()].moved_ms.is_empty(), "heat has not moved it");

    home.alive.extend([SALON, BUREAU]);
    home.run(1_000);
    assert_eq!(voters(&home), [SALON, BUREAU, CAVE]);
}

#[test]
fn when_all_shut_down_nothing_moves_and_nobody_is_notified() {
    for order in [[SALON, BUREAU, CAVE], [CAVE, BUREAU, SALON]] {
        let mut home = Home::running_in(SALON);
        let earlier_events = home.state.events.len();
        assert!(shut_down(&mut home, &order) < 3_000);
        assert_eq!((home.active(), voters(&home).len()), (None, 3));

        // The others boot faster.
        home.observed.leading_ms = 0;
        home.observed.reports.clear();
        home.alive.extend([BUREAU, CAVE]);
        home.run(1_000);
        home.alive.insert(SALON);
        home.run(3_000);
        assert_eq!(home.active(), Some(SALON));
        assert!(
            home.state.events.iter().skip(earlier_events).all(|event| event.fact.weight() < Weight::Mail)
        );
    }
}

#[test]
fn a_service_moves_even_to_a_radiator_that_is_off() {
    let mut home = Home::running_in(SALON);
    for node in [BUREAU, CAVE] {
        home.apply(thermidor_model::Command::Off {
            node,
            off: Off { until_ms: None, power_off: node == CAVE },
        });
    }
    shut_down(&mut home, &[SALON]);
    assert_eq!((home.active(), voters(&home)), (Some(BUREAU), vec![BUREAU]));
}

#[test]
fn a_service_waits_a_while_for_a_standby_and_then_stops() {
    let mut home = Home::running_in(SALON);
    let preparing = thermidor_model::telemetry::Readiness::Preparing("pulling".into());
    home.images = [(BUREAU, preparing.clone()), (CAVE, preparing)].into();
    assert!(shut_down(&mut home, &[SALON]) >= 20_000);
    assert_eq!(home.active(), None);
}

#[test]
fn the_vote_is_not_handed_to_a_radiator_without_the_data() {
    for has_wiki in [false, true] {
        let mut home = Home::running_in(SALON);
        if has_wiki {
            let mut spec = home_spec();
            spec.services.insert(service("wiki"), ServiceSpec { ports: vec![], ..service_spec(None) });
            home.declare(spec);
            home.run(3_000);
        }

        shut_down(&mut home, &[CAVE]);
        home.broken.insert(BUREAU);
        home.run(5_000);
        shut_down(&mut home, &[SALON]);
        assert_eq!((home.active(), voters(&home)), (None, vec![SALON]), "wiki: {has_wiki}");
    }
}

/// A home in which mail is stopped, and only salon is in sync.
fn with_data_in_salon() -> Home {
    let mut home = Home::running_in(SALON);
    home.state.services.get_mut(&mail()).unwrap().active = None;
    home.state.volumes.get_mut(&maildir()).unwrap().in_sync = [SALON].into();
    home
}

fn wanted_voters(home: &Home) -> Vec<NodeId> {
    crate::voters::voters(&home.state, &home.observed, &home.state.timing).into_iter().collect()
}

#[test]
fn a_power_off_keeps_the_vote_with_the_data_unless_no_replica_could_catch_up() {
    let mut home = with_data_in_salon();
    home.observed.voters = [SALON].into();
    for node in [SALON, CAVE] {
        home.state.members.get_mut(&node).unwrap().off = Some(Off { until_ms: None, power_off: true });
    }
    assert_eq!(wanted_voters(&home), [SALON]);
    home.state.volumes.get_mut(&maildir()).unwrap().replicas.remove(&BUREAU);
    assert_eq!(wanted_voters(&home), [BUREAU]);
}

#[test]
fn the_radiator_with_the_data_is_not_forgotten_but_a_voter_can_always_leave() {
    let mut home = with_data_in_salon();
    home.observed.leader = BUREAU;
    home.observed.silent_ms.insert(SALON, 2 * home.state.timing.forget_after_ms);
    assert_eq!(wanted_voters(&home), [SALON, BUREAU, CAVE]);
    home.state.members.remove(&CAVE);
    assert_eq!(wanted_voters(&home), [BUREAU]);
}

#[test]
fn any_radiator_may_vote_while_none_has_the_data() {
    let mut home = with_data_in_salon();
    home.state.members.get_mut(&CAVE).unwrap().off = Some(Off { until_ms: None, power_off: true });
    home.state.volumes.get_mut(&maildir()).unwrap().in_sync = [BUREAU].into();
    assert_eq!(wanted_voters(&home), [BUREAU]);
    home.state.volumes.get_mut(&maildir()).unwrap().in_sync.clear();
    assert_eq!(wanted_voters(&home), [SALON]);
}

#[test]
fn steady_services_join_the_only_voter_but_not_for_a_reboot() {
    let mut home = Home::running_in(SALON);
    home.state.timing.forget_after_ms = 10_000;
    home.demand_w.insert(BUREAU, 110.0);

    let mut spec = home_spec();
    spec.placement.minimum_stay_s = 1;
    for (name, heat) in [("wiki", HeatClass::Steady), ("search", HeatClass::Elastic)] {
        let plain = thermidor_model::testing::plain_service();
        spec.services.insert(service(name), ServiceSpec { heat, ports: vec![], ..plain });
    }
    home.declare(spec);
    home.run(3_000);

    let places =
        |home: &Home| ["mail", "wiki", "search"].map(|name| home.state.services[name].active.unwrap());
    shut_down(&mut home, &[CAVE]);
    home.run(5_000);
    assert_eq!((places(&home), voters(&home)), ([SALON, BUREAU, BUREAU], vec![SALON]));

    home.run(10_000);
    assert_eq!(places(&home), [SALON, SALON, BUREAU]);

    home.demand_w = [(SALON, 0.0), (BUREAU, 200.0)].into();
    home.run(10_000);
    assert_eq!((places(&home), voters(&home)), ([BUREAU; 3], vec![BUREAU]));
}
