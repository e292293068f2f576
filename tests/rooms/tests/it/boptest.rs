//! The simulated room against BOPTEST's test case 1. data/README.md names the source.

use thermidor_rooms::boptest::{STEP_S, run};

#[test]
fn the_figures_are_boptests() {
    let run = run();
    assert!(run.deviation() < 1e-4, "{:?}", run.deviations);
}

#[test]
fn the_trajectory_is_boptests() {
    let run = run();
    let csv = include_str!("data/boptest_testcase1_results.csv");
    let mut compared = 0;
    for line in csv.lines().skip(1) {
        let fields: Vec<f64> = line.split(',').map(|f| f.parse().unwrap()).collect();
        let at_s = fields[0];
        let golden_c = fields[2 + 1] - 273.15;
        let place = at_s / STEP_S;
        let index = place.floor() as usize;
        let Some(next) = run.temperature_c.get(index + 1) else { continue };
        let ours = run.temperature_c[index] + (next - run.temperature_c[index]) * place.fract();
        assert!((ours - golden_c).abs() < 0.01, "{at_s} s: {ours} °C instead of {golden_c}");
        compared += 1;
    }
    assert!(compared > 490, "{compared}");
}
