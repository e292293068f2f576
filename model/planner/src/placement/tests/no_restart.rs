//! Services with `restart: no` that have ended.

use super::fixture::*;
use thermidor_model::Command;
use thermidor_model::telemetry::CRASHES_MAX;

#[test]
fn a_service_that_stays_ended_moves_on_request_but_not_for_crashes_or_heat() {
    let mut home = Home::running_in(SALON);
    let mut spec = home_spec();
    spec.services.get_mut(&mail()).unwrap().restart = false;
    home.declare(spec);

    home.deadly.insert(SALON, CRASHES_MAX);
    home.demand_w.insert(BUREAU, 250.0);
    home.run(1_000);
    assert_eq!(
        home.sentence(),
        "mail stays on salon: it has ended, and is not started again (`restart: no`)"
    );

    home.apply(Command::RequestMove { service: mail(), to: BUREAU });
    home.run(1_000);
    assert_eq!(home.active(), Some(BUREAU));
}
