//! Days of simulated homes. The whole year is in `tests/home`, where the code is optimised.

use super::run::SimulationRun;
use super::*;
use thermidor_model::Command;
use thermidor_model::heat::Activity;
use thermidor_model::spec::HomeSpec;
use thermidor_model::state::Off;
use thermidor_yaml::{no_files, parse};

fn home(more: &str) -> HomeSpec {
    let room = "heats: room, power: 500, sensor: { file: /run/t }, room: { loss_w_per_k: 18, capacity_kj_per_k: 2400 }";
    let text = format!(
        "home: maison\noutdoor: {{ file: /run/out }}\nradiators:\n  \
         bureau: {{ {room}, comfort: {{ target: 17, schedule: {{ \"08:00-12:00\": 20 }} }} }}\n  \
         salon: {{ {room}, comfort: {{ target: 19 }} }}\n\
         services:\n  notes: {{ image: example/notes:1, volumes: [ \"notes:/srv\" ] }}\n\
         volumes:\n  notes: {{ size: 1g, replicas: 2 }}\n{more}"
    );
    parse(&text, "home.yaml", &Default::default(), &no_files).unwrap().0
}

fn weather(outdoor_c: f64, sun: f64) -> WeatherYear {
    WeatherYear::parse(&format!("dry_bulb_C,ghi_Wm2\n{}", format!("{outdoor_c},{sun}\n").repeat(YEAR_HOURS)))
        .unwrap()
}

fn active(run: &SimulationRun<'_>) -> usize {
    run.leader.state.services.values().next().unwrap().active.unwrap() as usize - 1
}

#[test]
fn the_power_that_is_paid_for_is_the_heat_that_the_rooms_lose_and_store() {
    let spec = home("filler: [ load ]\nenergy: { price: 0.2, co2: 100 }");
    let weather = weather(0.0, 0.0);
    let mut run = SimulationRun::new(Scenario::new(&spec, &weather), Heating::AsDeclared).unwrap();
    let start_c: Vec<f64> = run.radiators.iter().map(|radiator| radiator.space.temperature_c()).collect();
    run.advance(72).unwrap();
    let totals = run.finish();

    for (radiator, start_c) in totals.radiators.values().zip(start_c) {
        let lost_kwh: f64 = radiator.hours.iter().map(|hour| 0.018 * hour.temperature_c).sum();
        let stored_kwh = (radiator.hours[71].temperature_c - start_c) * 2400.0 / 3600.0;
        let kwh = radiator.heat.kwh.total();
        assert!((kwh / (lost_kwh + stored_kwh) - 1.0).abs() < 0.002, "{kwh}: {lost_kwh} + {stored_kwh}");
    }

    let kwh = totals.heat.kwh;
    assert!((kwh.services - 0.72).abs() < 1e-6 && kwh.plain_load > 40.0, "{kwh:?}");
    assert!((totals.cost_eur - 0.2 * kwh.total()).abs() < 1e-6);
    assert!((totals.co2_kg - 0.1 * kwh.total()).abs() < 1e-6);
}

#[test]
fn a_roof_pays_for_the_heat_and_a_rented_server_adds_its_rent() {
    let spec = home("filler: [ load ]\nenergy: { price: 0.2, feed_in: 0.05 }");
    let weather = weather(0.0, 500.0);
    let mut scenario = Scenario::new(&spec, &weather);
    scenario.assumptions.roof_kw = 10.0;
    let mut run = SimulationRun::new(scenario, Heating::ElectricHeaters).unwrap();
    run.advance(73).unwrap();
    let totals = run.finish();

    let kwh = totals.heat.kwh.element;
    assert!(kwh > 40.0 && (totals.own_kwh - kwh).abs() < 1e-6, "{kwh}");
    assert!((totals.cost_eur - (0.05 * kwh + 1.0)).abs() < 1e-6, "73 hours are a tenth of a month");
    assert!((totals.co2_kg - 73.0 * 0.015 * 0.3).abs() < 1e-6);
}

#[test]
fn a_radiator_that_goes_off_gives_its_service_away_and_its_room_does_not_freeze() {
    let spec = home("filler: [ load ]");
    let weather = weather(-2.0, 0.0);
    let mut run = SimulationRun::new(Scenario::new(&spec, &weather), Heating::AsDeclared).unwrap();

    let here = active(&run);
    let now_ms = run.now().unix_ms;
    let off = Off { until_ms: Some(now_ms + 96 * 3_600_000), power_off: false };
    run.leader.apply(now_ms, Command::Off { node: here as u64 + 1, off }).unwrap();

    run.advance(95).unwrap();
    assert_ne!(active(&run), here);
    assert!(run.radiators[here].space.temperature_c() < 9.0);
    assert_eq!(run.radiators[here].decision.activity, Activity::FrostProtection);

    run.advance(97).unwrap();
    assert!(run.radiators[here].space.temperature_c() > 16.5, "it is on again");

    let totals = run.finish();
    let radiator = totals.radiators.values().nth(here).unwrap();
    assert!(radiator.lowest_c > 6.5 && radiator.heat.under_kh > 500.0, "{}", radiator.lowest_c);
    assert_eq!((totals.moves, totals.downtime_s), (2, 4.14), "away, and back for heat");
}

#[test]
fn a_changed_target_moves_the_service_with_the_next_report() {
    for more in ["", "filler: [ load ]"] {
        let spec = home(more);
        let weather = weather(12.0, 0.0);
        let mut run = SimulationRun::new(Scenario::new(&spec, &weather), Heating::AsDeclared).unwrap();
        let here = active(&run);
        let now_ms = run.now().unix_ms;
        for (index, name) in spec.radiators.keys().enumerate() {
            let celsius = Some(if index == here { 8.0 } else { 24.0 });
            run.leader.apply(now_ms, Command::Target { radiator: name.clone(), celsius }).unwrap();
        }

        run.quarter().unwrap();
        run.quarter().unwrap();
        assert_ne!(active(&run), here, "{more}");
    }
}

#[test]
fn the_plans_that_are_left_out_would_have_changed_nothing() {
    let spec = home("placement: { move_gain_w: 20 }");
    let weather = weather(16.5, 0.0);
    let totals_of = |plans_always: bool| {
        let mut run = SimulationRun::new(Scenario::new(&spec, &weather), Heating::AsDeclared).unwrap();
        for _ in 0..3 * 96 {
            run.leader.is_settled &= !plans_always;
            run.quarter().unwrap();
        }
        run.finish()
    };
    let sparing = totals_of(false);
    let every = totals_of(true);

    assert!(sparing.moves > 0);
    assert!(sparing == every, "{:?}, {:?}", sparing.services, every.services);
}

#[test]
fn yacy_is_credited_with_no_work_and_no_server_is_rented_for_it() {
    for (filler, has_load) in [("", false), ("filler: [ yacy, load ]", true)] {
        let text = format!(
            "home: maison\nenergy: {{ price: 0.2 }}\nradiators:\n  \
             study: {{ heats: room, power: 300, sensor: {{ file: /run/t }}, comfort: {{ target: 20 }} }}\n\
             services:\n  yacy: {{ recipe: yacy, heat: elastic, volumes: [ index ] }}\n\
             volumes: {{ index: {{ size: 10g }} }}\n{filler}"
        );
        let spec = parse(&text, "home.yaml", &Default::default(), &no_files).unwrap().0;

        let weather = weather(0.0, 0.0);
        let totals_of = |heating| {
            let mut run = SimulationRun::new(Scenario::new(&spec, &weather), heating).unwrap();
            run.advance(24).unwrap();
            run.finish()
        };
        let own = totals_of(Heating::AsDeclared);
        let heaters = totals_of(Heating::ElectricHeaters);

        assert_eq!((own.heat.kwh.useful_work, own.heat.kwh.plain_load > 0.0), (0.0, has_load));
        assert!((heaters.cost_eur - 0.2 * heaters.heat.kwh.total()).abs() < 1e-6);
    }
}
