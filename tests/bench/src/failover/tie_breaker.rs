//! `tie_breaker`: how long a client is without the service when the active one of two radiators loses its power.

use super::median_figure;
use super::plugs::{PowerCutHome, RECORD};
use crate::figures::{Bound, Figure};
use crate::{BenchEnvironment, Group};
use anyhow::{Result, ensure};
use std::time::Duration;
use thermidor_lab::home::Home;
use thermidor_lab::internet::{Internet, LineKind};
use thermidor_lab::{Lab, Options, Radiator, home_images};
use thermidor_tests::homes::friends::{MAISON, form_maison, wait_until_in_sync};
use thermidor_tests::homes::network_holders::wait_for_holders;
use thermidor_tests::homes::places::{BackupServer, expect};
use thermidor_tests::homes::tie_breaker::{
    PLACE, add_place, add_tie_breaker, pair_yaml, wait_until_alone, wait_until_armed,
};
use thermidor_tests::{options, setting};

pub const GROUP: Group = Group {
    name: "tie_breaker",
    about: "how long clients are without a service when one of two radiators loses its power",
    figures: &["tie_breaker_near", "tie_breaker_far"],
    chosen_by: None,
    run: measure,
};

/// Power cuts for each figure; `THERMIDOR_BENCH_RUNS` overrides it.
const RUNS: usize = 6;
const ROUND_TRIP: Duration = Duration::from_millis(100);
/// The port of [`BackupServer`].
const SERVER_PORT: u16 = 8000;

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let runs = setting("THERMIDOR_BENCH_RUNS", RUNS)?;
    ensure!(runs > 0, "THERMIDOR_BENCH_RUNS must be at least 1");
    Ok(vec![
        median_figure("tie_breaker_near", &in_the_house(environment, runs)?).with_goal(Bound::AtMost(2.0)),
        median_figure("tie_breaker_far", &in_another_house(environment, runs)?).with_goal(Bound::AtMost(3.0)),
    ])
}

fn form(environment: &BenchEnvironment, name: &str, routed: bool) -> Result<Home> {
    let options = Options { binary: environment.thermidor.clone(), routed, ..options(&home_images())? };
    form_maison(name, options)
}

fn declare_service(home: &Home) -> Result<()> {
    home.apply(&pair_yaml(home, RECORD.yaml, &format!("  {}: {{ size: 256m }}\n", RECORD.name)))?;
    wait_until_in_sync(home, RECORD.name)
}

/// Starts a rest-server with TLS on the measured disk, and returns its address.
fn start_server(nas: &Radiator) -> Result<String> {
    BackupServer::SelfSignedRest.start(nas, &nas.dir().join("data").to_string_lossy())
}

fn in_the_house(environment: &BenchEnvironment, runs: usize) -> Result<Vec<f64>> {
    let mut home = form(environment, "bench-tie-near", false)?;
    let address = start_server(home.lab.add_witness("nas")?)?;
    declare_service(&home)?;
    add_place(&home, &address)?;
    cut_power(environment, home, runs)
}

fn in_another_house(environment: &BenchEnvironment, runs: usize) -> Result<Vec<f64>> {
    let bare = Options { routed: true, ..options(&[])? };
    let internet = Internet::new(&format!("bench-tie-internet-{}", std::process::id()), &bare)?;
    let house = Lab::new(&format!("bench-tie-house-{}", std::process::id()), &["nas"], bare)?;
    let nas = house.radiator("nas")?;
    let its_line = internet.attach(&house, LineKind::Router)?;
    its_line.forward(&[SERVER_PORT], nas.address())?;
    let address = start_server(nas)?.replace(&nas.address().to_string(), &its_line.address().to_string());

    let home = form(environment, "bench-tie-far", true)?;
    let line = internet.attach(&home.lab, LineKind::Router)?;
    declare_service(&home)?;
    add_place(&home, &address)?;
    line.delay(ROUND_TRIP)?;
    cut_power(environment, home, runs)
}

/// Returns the seconds of the pause after each cut.
fn cut_power(environment: &BenchEnvironment, home: Home, runs: usize) -> Result<Vec<f64>> {
    expect(add_tie_breaker(&home, PLACE)?, true, PLACE)?;
    let mut plugs = PowerCutHome::around(home, &[RECORD]);
    let mut pauses = Vec::new();
    for run in 1..=runs {
        let pair = wait_until_armed(&plugs.home, RECORD.name)?;
        wait_for_holders(&plugs.home.lab, &MAISON, pair.active)?;

        let pause = plugs.cut(pair.active)?[0].seconds();
        environment.log(format!("cut {run} of {runs}, {}: {pause:.2} s", pair.active));
        pauses.push(pause);

        wait_until_alone(&mut plugs.home, RECORD.name, pair.idle)?;
        let lost = plugs.radiator(pair.active)?;
        lost.power_on()?;
        lost.engine_ready()?;
    }
    Ok(pauses)
}
