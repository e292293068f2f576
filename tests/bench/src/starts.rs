//! `starts`: how long many services take to start, beside an earlier release.

use super::figures::{Bound, Figure};
use super::{BenchEnvironment, Group};
use crate::app_folders::time_first_apply;
use crate::scale::home::{HomeSize, SizedHome};
use anyhow::Result;

const START: &str = "start_of_100_services";
const APPLY: &str = "first_apply_of_30_apps";

pub const GROUP: Group = Group {
    name: "starts",
    about: "the start of 100 services and the first apply of 30 apps, beside an earlier release",
    figures: &[START, APPLY],
    chosen_by: Some("THERMIDOR_BENCH_STARTS"),
    run: measure,
};

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let wanted = GROUP.wanted_figures()?;
    let mut figures = Vec::new();
    if wanted.contains(&START) {
        let mut figure = compared(START, environment.beside_release(time_start)?);
        if figure.anchor.is_some() {
            figure = figure.with_goal(Bound::RatioAtMost(0.5));
        }
        figures.push(figure);
    }
    if wanted.contains(&APPLY) {
        figures.push(compared(
            APPLY,
            environment.beside_release(|environment| time_first_apply(environment, 30))?,
        ));
    }
    Ok(figures)
}

fn time_start(environment: &BenchEnvironment) -> Result<f64> {
    let seconds =
        SizedHome::form(environment, HomeSize { services: 100, ..HomeSize::LEAST })?.time_start()?;
    environment.log(format!("all services ran again after {seconds:.1} s"));
    Ok(seconds)
}

fn compared(name: &'static str, (own_s, earlier_s): (f64, Option<f64>)) -> Figure {
    let figure = Figure::new(name, "s", own_s, vec![own_s]);
    let Some(earlier_s) = earlier_s else { return figure };
    figure.with_baseline("the earlier release", earlier_s, vec![earlier_s])
}
