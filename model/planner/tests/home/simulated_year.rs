//! The example of six radiators in Mannheim's weather.

use thermidor_model::spec::{Heats, HomeSpec};
use thermidor_planner::simulate::{Heating, HomeTotals, Scenario, WeatherYear, simulate};
use thermidor_yaml::{no_files, parse};

fn example() -> HomeSpec {
    let text = include_str!("../../../../examples/home-simulated.yaml");
    parse(text, "home.yaml", &Default::default(), &no_files).unwrap().0
}

fn simulated(spec: &HomeSpec, month: Option<u8>, heating: Heating) -> HomeTotals {
    let weather = WeatherYear::parse(include_str!("../../../../examples/weather/mannheim.csv")).unwrap();
    simulate(&Scenario { month, ..Scenario::new(spec, &weather) }, heating).unwrap()
}

#[test]
fn without_a_tank_services_follow_the_heat_with_few_moves_and_little_downtime() {
    let mut spec = example();
    spec.radiators.retain(|_, radiator| radiator.heats == Heats::Room);
    let year = simulated(&spec, None, Heating::AsDeclared);
    assert!(year.moves > 0 && year.most_moves_in_a_day < 6 && year.downtime_s < 60.0, "{:?}", year.services);
}

#[test]
fn a_year_is_warm_with_few_moves_and_little_downtime() {
    let year = simulated(&example(), None, Heating::AsDeclared);
    assert!(year.most_moves_in_a_day < 6 && year.downtime_s < 60.0, "{:?}", year.services);
    assert!(year.useful_share > 0.9 && year.heat.too_cold_l < 0.01 * year.heat.drawn_l, "{:?}", year.heat);
    for (name, radiator) in &year.radiators {
        assert!(radiator.lowest_c > 10.0 && radiator.highest_c < 66.0, "{name}: {:?}", radiator.heat);
    }
}

#[test]
fn in_july_steady_services_live_on_the_tank() {
    let july = simulated(&example(), Some(7), Heating::AsDeclared);
    for name in ["mail", "wiki"] {
        let hours = &july.services[&name.parse::<thermidor_model::ServiceName>().unwrap()].hours;
        assert_eq!(*hours, [("cave".parse().unwrap(), 744.0)].into(), "{name}");
    }
}

#[test]
fn following_prices_costs_less() {
    let [following, ignoring] =
        [Heating::AsDeclared, Heating::IgnoringPrices].map(|way| simulated(&example(), Some(3), way));
    assert!(following.cost_eur < ignoring.cost_eur, "{} € and {} €", following.cost_eur, ignoring.cost_eur);
}
