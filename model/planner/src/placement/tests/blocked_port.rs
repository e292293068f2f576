//! Radiators on which another program has the port of a service.

use super::fixture::*;
use crate::placement::{Action, MoveObstacle, PORT_BLOCKED_TIMEOUT_MS, move_obstacle, plan};
use thermidor_model::placement::{Compulsion, Hindrance, StopReason};
use thermidor_model::state::Off;
use thermidor_model::{Command, NodeId};

fn block(home: &mut Home, nodes: &[NodeId]) {
    for node in nodes {
        home.blocked_since_ms.insert((*node, mail()), home.now_ms);
    }
    home.observe();
}

/// The epochs of mail and of the floating address.
fn epochs(home: &Home) -> (u64, u64) {
    (home.state.services[&mail()].epoch, home.state.address.epoch)
}

#[test]
fn neither_heat_nor_a_failover_chooses_a_radiator_whose_port_is_blocked() {
    let mut home = Home::running_in(SALON);
    block(&mut home, &[BUREAU]);
    home.demand_w.insert(BUREAU, 250.0);
    home.run(1_000);
    assert_eq!(home.active(), Some(SALON));
    assert_eq!(home.words_for(BUREAU), "wants 250 W, port 25 is not open (exim4 uses it)");

    home.alive.remove(&SALON);
    home.observed.leader = BUREAU;
    home.run(3_000);
    assert_eq!((home.active(), home.state.address.holder), (Some(CAVE), Some(CAVE)));
}

#[test]
fn a_service_leaves_a_blocked_port_only_once_that_has_lasted() {
    let mut home = Home::running_in(SALON);
    let before = epochs(&home);
    block(&mut home, &[SALON]);
    home.run(PORT_BLOCKED_TIMEOUT_MS - 100);
    assert_eq!(epochs(&home), before);
    assert_eq!(home.commands(), vec![], "the ingress may be restarting");

    home.now_ms += 100;
    home.observe();
    let reason = "mail leaves salon for bureau: port 25 is not open on salon: exim4 uses it";
    assert_eq!(
        home.commands(),
        vec![home.stop(
            BUREAU,
            StopReason::Forced(Compulsion::Hindered(Hindrance::PortBlocked {
                radiator: "salon".into(),
                port: 25,
                error: "exim4 uses it".into()
            }))
        )]
    );
    assert_eq!(home.sentence(), reason);

    home.run(3_000);
    assert_eq!((home.active(), home.state.address.holder), (Some(BUREAU), Some(BUREAU)));
    assert!(home.state.services[&mail()].moved_ms.is_empty(), "it was no move for heat");
}

#[test]
fn with_the_port_blocked_everywhere_a_service_moves_only_if_it_must() {
    let mut home = Home::running_in(SALON);
    let before = epochs(&home);
    block(&mut home, &[SALON, BUREAU, CAVE]);
    home.demand_w.insert(BUREAU, 250.0);
    home.run(2 * PORT_BLOCKED_TIMEOUT_MS);

    // Bureau's daemon has restarted, and counts from the beginning.
    block(&mut home, &[BUREAU]);
    home.run(2 * PORT_BLOCKED_TIMEOUT_MS);
    assert_eq!(epochs(&home), before);
    let stays =
        "mail stays on salon: port 25 is not open on salon: exim4 uses it; no other radiator is better";
    assert_eq!(home.sentence(), stays);

    home.apply(Command::Off { node: SALON, off: Off { until_ms: None, power_off: false } });
    home.run(3 * PORT_BLOCKED_TIMEOUT_MS);
    assert_eq!((home.active(), epochs(&home).0), (Some(BUREAU), before.0 + 1));
}

#[test]
fn the_address_goes_to_an_open_port_if_the_service_cannot() {
    let mut home = Home::declared(|spec| {
        spec.services.insert(mail(), service_spec(None));
        spec.services.get_mut(&mail()).unwrap().place.only = [radiator("bureau")].into();
        spec.volumes.clear();
    });
    home.run(5_000);
    assert_eq!(home.state.address.holder, Some(BUREAU));

    block(&mut home, &[BUREAU]);
    home.run(2 * PORT_BLOCKED_TIMEOUT_MS);
    assert_eq!((home.active(), home.state.address.holder), (Some(BUREAU), Some(SALON)));

    let settled = epochs(&home);
    home.run(2 * PORT_BLOCKED_TIMEOUT_MS);
    assert_eq!(epochs(&home), settled);

    home.blocked_since_ms.clear();
    home.run(3_000);
    assert_eq!(home.state.address.holder, Some(BUREAU));
}

#[test]
fn a_move_to_a_blocked_port_waits_and_is_then_refused() {
    let mut home = Home::running_in(SALON);
    let obstacle = |home: &Home| move_obstacle(&home.state, &home.observed, home.now(), &mail(), BUREAU);
    block(&mut home, &[BUREAU]);
    assert!(matches!(obstacle(&home), Some(MoveObstacle::Passing { .. })));

    home.apply(Command::RequestMove { service: mail(), to: BUREAU });
    home.run(PORT_BLOCKED_TIMEOUT_MS + 1_000);
    assert_eq!((home.active(), home.state.services[&mail()].requested_move), (Some(SALON), None));
    assert!(
        matches!(obstacle(&home), Some(MoveObstacle::Lasting { reason, .. }) if reason.contains("exim4"))
    );
}

#[test]
fn a_port_that_is_blocked_only_on_the_holder_moves_the_address_and_no_service() {
    let web = service("web");
    let mut home = Home::declared(|spec| {
        let mut declared = service_spec(None);
        declared.ports[0].published = 8080;
        declared.place.never = [radiator("salon")].into();
        spec.services.insert(web.clone(), declared);
    });
    home.demand_w = [(SALON, 100.0), (BUREAU, 5.0), (CAVE, 0.0)].into();
    home.run(15_000);
    assert_eq!(home.state.address.holder, Some(SALON));

    let services = home.state.services.clone();
    home.blocked_since_ms.insert((SALON, web), home.now_ms);
    home.run(3 * PORT_BLOCKED_TIMEOUT_MS);
    assert_eq!(home.state.address.holder, Some(BUREAU));
    assert_eq!(home.state.services, services);

    // A new leader has no report from the holder yet.
    home.observed.reports.remove(&BUREAU);
    let actions = plan(&home.state, &home.observed, home.now()).actions;
    assert!(
        !actions.iter().any(|a| matches!(a, Action::Propose(Command::HoldAddress { .. }))),
        "{actions:?}"
    );
}

#[test]
fn an_app_that_waits_for_its_data_stays_beside_the_project_that_has_its_port() {
    use thermidor_model::spec::Arrival;
    let mut home = Home::running_in(SALON);
    let mut spec = home_spec();
    let app = thermidor_model::testing::app_with_contents(&[(
        thermidor_model::app_data::UNNAMED,
        Arrival::CopiedOnce,
    )]);
    spec.services.get_mut(&mail()).unwrap().app = Some(app.into());
    home.declare(spec);

    block(&mut home, &[SALON]);
    home.run(PORT_BLOCKED_TIMEOUT_MS + 3_000);
    assert_eq!(home.active(), Some(SALON));
    assert!(home.sentence().contains("`thermidor import mail` copies that"), "{}", home.sentence());
}
