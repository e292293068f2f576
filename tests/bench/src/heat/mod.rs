//! `heat`: the regulator in a reference room, a simulated year of six radiators, and filler on real processors.

mod processors;
mod siblings;

use super::figures::{Bound, Figure, quantile};
use super::{BenchEnvironment, Group};
use anyhow::{Result, anyhow};
use std::collections::BTreeMap;
use std::time::Instant;
use thermidor_planner::simulate::{Heating, HomeTotals, Scenario, WeatherYear, simulate};
use thermidor_rooms::devices::{DeviceFigures, DeviceTrial, Thermometer};
use thermidor_rooms::{ControlRule, RoomTrial, boptest};
use thermidor_yaml::{no_files, parse};

pub const GROUP: Group = Group {
    name: "heat",
    about: "a room under Thermidor and under other rules; a simulated year; filler on real processors",
    figures: &[
        "room_under_hysteresis",
        "room_under_tpi",
        "room_under_qarnot",
        "room_outside_band",
        "room_not_on_time",
        "room_boptest",
        "heater_under",
        "heater_switchings",
        "heater_energy",
        "year_seconds",
        "year_moves_max",
        "year_downtime",
        "filler_power_error",
        "filler_latency",
        "filler_latency_p99",
        "load_power_error",
        "load_latency",
        "load_latency_p99",
    ],
    chosen_by: Some("THERMIDOR_BENCH_HEAT"),
    run: measure,
};

const WEATHER: &str = include_str!("../../../../examples/weather/mannheim.csv");
const HOME: &str = include_str!("../../../../examples/home-simulated.yaml");

/// How often the year is simulated.
const YEARS: usize = 5;

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let wanted = GROUP.wanted_figures()?;
    let weather = WeatherYear::parse(WEATHER).map_err(anyhow::Error::msg)?;

    let mut figures = room(&weather);
    figures.extend(heater(&weather));
    figures.extend(year(&weather)?);
    for work in &processors::WORKS {
        if work.figures.iter().any(|name| wanted.contains(name)) {
            figures.extend(processors::measure(environment, work)?);
        }
    }
    figures.retain(|figure| wanted.contains(&figure.name));
    Ok(figures)
}

/// A figure that is the same in every run.
fn exact(name: &'static str, unit: &'static str, value: f64) -> Figure {
    Figure::new(name, unit, value, vec![value])
}

fn room(weather: &WeatherYear) -> Vec<Figure> {
    let ours = RoomTrial::default().run(weather.hours());
    let mornings = RoomTrial { night_setback: true, ..RoomTrial::default() }.run(weather.hours());
    let with_baseline_of = |name, other, rule| {
        let theirs = RoomTrial { rule, ..RoomTrial::default() }.run(weather.hours()).under_kh;
        exact(name, "K·h", ours.under_kh).with_baseline(other, theirs, vec![theirs])
    };

    let missed = |share: f64| 100.0 * (1.0 - share);
    vec![
        with_baseline_of("room_under_hysteresis", "hysteresis", ControlRule::Hysteresis)
            .with_requirement(Bound::AtMost(302.0)),
        with_baseline_of("room_under_tpi", "TPI", ControlRule::Tpi),
        with_baseline_of("room_under_qarnot", "Qarnot's rule", ControlRule::Qarnot),
        exact("room_outside_band", "%", missed(ours.within_share)).with_requirement(Bound::AtMost(5.0)),
        exact("room_not_on_time", "%", missed(mornings.on_time_share()))
            .with_requirement(Bound::AtMost(10.0)),
        exact("room_boptest", "ppm", 1e6 * boptest::run().deviation()).with_requirement(Bound::AtMost(100.0)),
    ]
}

/// A mini-PC and a heater in a room with air and walls, whose sensor reports every five minutes.
fn heater(weather: &WeatherYear) -> [Figure; 3] {
    let trial = DeviceTrial::mini_pc(RoomTrial { massive: true, ..RoomTrial::default() }, Thermometer::USUAL);
    let ours = trial.regulated(weather.hours());
    let theirs = trial.with_hysteresis(weather.hours());
    let with_baseline_of = |name, unit, of: fn(&DeviceFigures) -> f64| {
        exact(name, unit, of(&ours)).with_baseline("hysteresis", of(&theirs), vec![of(&theirs)])
    };
    [
        with_baseline_of("heater_under", "K·h", |device| device.under_kh)
            .with_requirement(Bound::AtMost(0.7 * theirs.under_kh)),
        with_baseline_of("heater_switchings", "1/a", |device| device.switchings.into())
            .with_requirement(Bound::AtMost(theirs.switchings.into())),
        with_baseline_of("heater_energy", "kWh", |device| device.kwh),
    ]
}

fn year(weather: &WeatherYear) -> Result<Vec<Figure>> {
    let (spec, _) = parse(HOME, "home-simulated.yaml", &BTreeMap::new(), &no_files)
        .map_err(|errors| anyhow!("{}", errors.render(false)))?;

    let mut seconds = Vec::new();
    let mut totals = HomeTotals::default();
    for _ in 0..YEARS {
        let began = Instant::now();
        totals = simulate(&Scenario::new(&spec, weather), Heating::AsDeclared)?;
        seconds.push(began.elapsed().as_secs_f64());
    }

    Ok(vec![
        Figure::new("year_seconds", "s", quantile(&seconds, 0.5), seconds).with_goal(Bound::AtMost(1.0)),
        exact("year_moves_max", "1/d", totals.most_moves_in_a_day as f64)
            .with_requirement(Bound::AtMost(5.0)),
        exact("year_downtime", "s", totals.downtime_s).with_requirement(Bound::AtMost(60.0)),
    ])
}
