//! `takeover`: how long a client at the floating address is without the service after a power loss or in a planned move.

mod greetings;
mod mail_moves;
mod plain_container;
pub(super) mod plugs;
mod profile;
pub mod tie_breaker;

use super::figures::{Bound, Figure, quantile};
use super::volumes::rounds::{compared, rounds};
use super::{BenchEnvironment, Group};
use anyhow::{Context, Result, ensure};
use greetings::Gap;
use plain_container::start_and_stop;
use plugs::{GREETER, PowerCutHome, ProbedService, RECORD, Victim};
use thermidor_tests::setting;

pub const GROUP: Group = Group {
    name: "takeover",
    about: "how long clients are without a service after a power loss and during a move",
    figures: &[
        "takeover_p50",
        "takeover_max",
        "takeover_leader_p50",
        "takeover_leader_max",
        "takeover_volume_p50",
        "takeover_volume_max",
        "beyond_lease",
        "mail_takeover_p50",
        "mail_move_pause",
        "mail_move_wait",
        "mail_move_pause_busy",
        "mail_move_wait_busy",
        "move_pause",
        "standby_loss_stall_max",
    ],
    chosen_by: Some("THERMIDOR_BENCH_TAKEOVER"),
    run: measure,
};

/// Power cuts, half of them of the leader; `THERMIDOR_BENCH_RUNS` overrides it.
const RUNS: usize = 20;
/// The most runs for the loss of a standby.
const STANDBY_RUNS_MAX: usize = 6;

const SERVICES: [ProbedService; 2] = [GREETER, RECORD];
const KINDS: [Victim; 2] = [Victim::Active, Victim::ActiveAndLeader];

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let wanted = GROUP.wanted_figures()?;
    let wants = |beginning: &str| wanted.iter().any(|name| name.starts_with(beginning));
    let runs = setting("THERMIDOR_BENCH_RUNS", RUNS)?;
    ensure!(runs >= KINDS.len(), "THERMIDOR_BENCH_RUNS must be at least {}", KINDS.len());

    let mut figures = Vec::new();
    if wants("takeover") {
        let (own, earlier) = environment.beside_release(|environment| takeovers(environment, runs))?;
        let mut earlier = earlier.into_iter().flatten();
        figures.extend(own.into_iter().map(|figure| match earlier.next() {
            Some(peer) => figure.with_baseline("the earlier release", peer.value, peer.samples),
            None => figure,
        }));
    }
    if wants("standby") {
        let mut home = PowerCutHome::form(environment, "bench-standby", &SERVICES)?;
        figures.push(standby_losses(environment, &mut home, runs.min(STANDBY_RUNS_MAX))?);
    }
    if wants("beyond") || wants("move") {
        let mut home = PowerCutHome::form(environment, "bench-alone", &[GREETER])?;
        if wants("beyond") {
            figures.push(beyond_lease(environment, &mut home)?);
        }
        if wants("move") {
            figures.push(moves(&home)?);
        }
    }
    if wants("mail") {
        figures.extend(mail_moves::measure(environment)?);
    }

    figures.retain(|figure| wanted.contains(&figure.name));
    Ok(figures)
}

fn median_figure(name: &'static str, samples: &[f64]) -> Figure {
    Figure::new(name, "s", quantile(samples, 0.5), samples.to_vec())
}

fn max_figure(name: &'static str, samples: &[f64]) -> Figure {
    Figure::new(name, "s", quantile(samples, 1.0), samples.to_vec())
}

fn takeovers(environment: &BenchEnvironment, runs: usize) -> Result<Vec<Figure>> {
    let mut home = PowerCutHome::form(environment, "bench-takeover", &SERVICES)?;
    let cuts = cut_power(environment, &mut home, &SERVICES, runs)?;

    let mut figures = Vec::new();
    let names = [("takeover_p50", "takeover_max"), ("takeover_leader_p50", "takeover_leader_max")];
    for (kind, (p50, max)) in KINDS.into_iter().zip(names) {
        let times = seconds(&cuts, 0, &[kind]);
        figures.push(
            median_figure(p50, &times).with_goal(Bound::AtMost(1.4)).with_requirement(Bound::AtMost(2.0)),
        );
        figures
            .push(max_figure(max, &times).with_goal(Bound::AtMost(2.0)).with_requirement(Bound::AtMost(3.5)));
    }

    let times = seconds(&cuts, 1, &KINDS);
    figures.push(median_figure("takeover_volume_p50", &times).with_goal(Bound::AtMost(1.4)));
    figures.push(max_figure("takeover_volume_max", &times).with_goal(Bound::AtMost(2.0)));
    Ok(figures)
}

struct PowerCut {
    kind: Victim,
    /// The gap of each service of the home.
    gaps: Vec<Gap>,
}

/// The gaps of the service with that index, after cuts of these kinds.
fn gaps(cuts: &[PowerCut], service: usize, kinds: &[Victim]) -> Vec<Gap> {
    cuts.iter().filter(|cut| kinds.contains(&cut.kind)).map(|cut| cut.gaps[service]).collect()
}

fn seconds(cuts: &[PowerCut], service: usize, kinds: &[Victim]) -> Vec<f64> {
    gaps(cuts, service, kinds).iter().map(Gap::seconds).collect()
}

/// Cuts the power of the active radiator, as often while it leads as while it does not, and prints the profile. The
/// services are moved only if the last failover has left them on a radiator of a kind that has had all its cuts.
fn cut_power(
    environment: &BenchEnvironment,
    home: &mut PowerCutHome,
    services: &[ProbedService],
    runs: usize,
) -> Result<Vec<PowerCut>> {
    let mut remaining: Vec<Victim> = KINDS.into_iter().cycle().take(runs).collect();
    let mut cuts = Vec::new();
    for run in 1..=runs {
        let (_, present) = home.active()?;
        let kind = remaining.swap_remove(remaining.iter().position(|kind| *kind == present).unwrap_or(0));
        let gaps = home.pull_active(kind)?;
        let times: Vec<String> = services
            .iter()
            .zip(&gaps)
            .map(|(of, gap)| format!("{} {:.2} s", of.name, gap.seconds()))
            .collect();
        environment.log(format!("cut {run} of {runs}, {kind:?}: {}", times.join(", ")));
        cuts.push(PowerCut { kind, gaps });
    }

    let log = home.log();
    for (index, service) in services.iter().enumerate() {
        for kind in KINDS {
            let steps = profile::describe(&log, service.name, &gaps(&cuts, index, &[kind]));
            environment.log(format!("{}, {kind:?}: {steps}", service.name));
        }
    }
    Ok(cuts)
}

fn beyond_lease(environment: &BenchEnvironment, home: &mut PowerCutHome) -> Result<Figure> {
    let mut gaps = Vec::new();
    let mut starts = Vec::new();
    for _ in rounds()? {
        let kind = home.active()?.1;
        starts.push(start_and_stop(home.radiator(&home.gather(kind)?)?)?.0);
        gaps.extend(home.pull_active(kind)?);
    }

    let log = home.log();
    environment.log(profile::describe(&log, GREETER.name, &gaps));
    let ours: Option<Vec<f64>> =
        gaps.iter().map(|gap| profile::beyond_lease_s(&log, GREETER.name, *gap)).collect();
    let figure =
        compared("beyond_lease", "s", &ours.context("the logs lack a failover")?, "docker start", &starts)?;
    Ok(figure.with_goal(Bound::RatioAtMost(1.0 / 3.0)))
}

fn moves(home: &PowerCutHome) -> Result<Figure> {
    let mut pauses = Vec::new();
    let mut restarts = Vec::new();
    for _ in rounds()? {
        let from = home.gather(home.active()?.1)?;
        let (start, stop) = start_and_stop(home.radiator(&from)?)?;
        restarts.push(start + stop);
        pauses.push(home.move_first(&from)?.seconds());
    }
    let figure = compared("move_pause", "s", &pauses, "docker stop and start", &restarts)?;
    Ok(figure.with_goal(Bound::RatioAtMost(1.0)).with_requirement(Bound::RatioAtMost(2.0)))
}

fn standby_losses(environment: &BenchEnvironment, home: &mut PowerCutHome, runs: usize) -> Result<Figure> {
    let mut stalls = Vec::new();
    for run in 1..=runs {
        let stall = home.pull_standby(run % 2 == 0)?;
        environment.log(format!("standby {run} of {runs}: {stall:.2} s"));
        stalls.push(stall);
    }
    Ok(max_figure("standby_loss_stall_max", &stalls).with_requirement(Bound::AtMost(1.5)))
}
