//! `scale`: a large home against a small one. More work may cost more in the same proportion, but no more.

pub(crate) mod home;
mod resources;

use super::figures::{Bound, Figure, quantile};
use super::volumes::rounds::rounds;
use super::{BenchEnvironment, Group};
use anyhow::{Context, Result, ensure};
use home::{HomeSize, SizedHome};

pub const GROUP: Group = Group {
    name: "scale",
    about: "how the cost of a home grows with its services, radiators, volume and history",
    figures: &[
        "scale_services_idle_cpu",
        "scale_services_memory",
        "scale_services_status",
        "scale_services_apply",
        "scale_services_start",
        "scale_radiators_idle_cpu",
        "scale_radiators_memory",
        "scale_radiators_status",
        "scale_radiators_apply",
        "scale_radiators_start",
        "scale_volume_idle_cpu",
        "scale_volume_memory",
        "scale_volume_status",
        "scale_volume_apply",
        "scale_volume_start",
        "scale_history_idle_cpu",
        "scale_history_memory",
        "scale_history_status",
        "scale_history_apply",
        "scale_history_start",
    ],
    chosen_by: Some("THERMIDOR_BENCH_SCALE"),
    run: measure,
};

/// Two homes that differ in one thing.
struct Case {
    name: &'static str,
    /// What the amounts count.
    counts: &'static str,
    /// The small home's amount, and the large one's.
    amounts: [u32; 2],
    size: fn(u32) -> HomeSize,
}

const CASES: [Case; 4] = [
    Case {
        name: "services",
        counts: "services",
        amounts: [10, 100],
        size: |services| HomeSize { services, ..HomeSize::LEAST },
    },
    Case {
        name: "radiators",
        counts: "radiators",
        amounts: [3, 9],
        size: |radiators| HomeSize { radiators, ..HomeSize::LEAST },
    },
    Case {
        name: "volume",
        counts: "GiB",
        amounts: [1, 100],
        size: |volume_gib| HomeSize { volume_gib, ..HomeSize::LEAST },
    },
    Case {
        name: "history",
        counts: "entries",
        amounts: [10_000, 100_000],
        size: |history| HomeSize { history, ..HomeSize::LEAST },
    },
];

/// Something that a home costs.
struct Cost {
    name: &'static str,
    unit: &'static str,
    /// Measures one round, and returns the small home's value and the large one's.
    measure: fn(&[SizedHome; 2]) -> Result<[f64; 2]>,
}

/// Starts come last, because they replace the daemons.
const COSTS: [Cost; 5] = [
    Cost { name: "idle_cpu", unit: "% of a core", measure: resources::idle_cpu_percent },
    Cost { name: "memory", unit: "MiB", measure: |homes| in_turn(homes, resources::memory_mib) },
    Cost { name: "status", unit: "s", measure: |homes| in_turn(homes, SizedHome::time_status) },
    Cost { name: "apply", unit: "s", measure: |homes| in_turn(homes, SizedHome::time_apply) },
    Cost { name: "start", unit: "s", measure: |homes| in_turn(homes, SizedHome::time_start_and_settle) },
];

fn in_turn([small, large]: &[SizedHome; 2], measure: fn(&SizedHome) -> Result<f64>) -> Result<[f64; 2]> {
    Ok([measure(small).context("the small home")?, measure(large).context("the large home")?])
}

fn figure_name(case: &Case, cost: &Cost) -> String {
    format!("scale_{}_{}", case.name, cost.name)
}

/// A case that fails lacks figures, which fails the group after the others were stored.
fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let wanted = GROUP.wanted_figures()?;
    let mut figures = Vec::new();
    for case in &CASES {
        if let Err(error) = measure_case(environment, case, &wanted, &mut figures) {
            eprintln!("{} failed: {error:#}", case.name);
        }
    }
    Ok(figures)
}

fn measure_case(
    environment: &BenchEnvironment,
    case: &Case,
    wanted: &[&'static str],
    figures: &mut Vec<Figure>,
) -> Result<()> {
    let wanted_name = |cost: &Cost| wanted.iter().copied().find(|name| *name == figure_name(case, cost));
    if COSTS.iter().all(|cost| wanted_name(cost).is_none()) {
        return Ok(());
    }

    let [few, many] = case.amounts;
    let form = |amount: u32| {
        SizedHome::form(environment, (case.size)(amount))
            .with_context(|| format!("form the home with {amount} {}", case.counts))
    };
    let homes = [form(few)?, form(many)?];

    for cost in &COSTS {
        let Some(name) = wanted_name(cost) else { continue };
        let mut small = Vec::new();
        let mut large = Vec::new();
        for round in rounds()? {
            let [less, more] = (cost.measure)(&homes).context(name)?;
            environment.log(format!("{name}, round {round}: {less:.3} and {more:.3} {}", cost.unit));
            small.push(less);
            large.push(more);
        }

        let figure = Figure::new(name, cost.unit, quantile(&large, 0.5), large)
            .with_baseline(&format!("{few} {}", case.counts), quantile(&small, 0.5), small)
            .with_goal(Bound::RatioAtMost(f64::from(many) / f64::from(few)));
        // Without a ratio the whole group would be refused.
        ensure!(figure.ratio().is_some(), "{name} of the small home is too small to be measured");
        figures.push(figure);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cost_of_every_case_is_a_figure_and_a_case_is_chosen_by_its_name() {
        for case in &CASES {
            let names: Vec<String> = COSTS.iter().map(|cost| figure_name(case, cost)).collect();
            assert_eq!(names, GROUP.figures_named(&format!("scale_{}", case.name)).unwrap());
        }
        assert_eq!(GROUP.figures.len(), CASES.len() * COSTS.len());
    }
}
