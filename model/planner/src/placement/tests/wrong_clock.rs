//! A leader's clock was years ahead for a while: nothing that it wrote lasts.

use super::fixture::*;
use thermidor_model::Command;

const YEAR_MS: u64 = 365 * 24 * 3_600_000;

#[test]
fn a_radiator_is_not_avoided_for_years_and_moves_for_heat_are_counted_again() {
    let mut home = Home::running_in(SALON);
    let ahead_ms = home.now_ms + 14 * YEAR_MS;
    home.apply(Command::Avoid { service: mail(), epoch_was: 1, node: BUREAU, until_ms: ahead_ms });
    let service = home.state.services.get_mut(&mail()).unwrap();
    service.since_ms = ahead_ms;
    service.moved_ms = vec![ahead_ms; 32];
    home.demand_w = [(SALON, 0.0), (BUREAU, 200.0), (CAVE, 0.0)].into();
    home.run(1_000);
    let service = &home.state.services[&mail()];
    assert_eq!((service.active, service.avoid.len()), (Some(BUREAU), 0));
    assert!(matches!(service.moved_ms[..], [moved] if moved <= home.now_ms), "{:?}", service.moved_ms);
}
