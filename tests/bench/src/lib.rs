//! `make bench`: groups of figures, each measured in the same run as its comparison value.
//!
//! A group is a module with a function that returns its figures, and is listed in [`GROUPS`]. [`figures`] stores the
//! results, and [`run`] measures groups by name:
//!
//! ```no_run
//! # fn main() -> anyhow::Result<()> {
//! thermidor_bench::run(&["consensus".to_owned()])?;
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod app_folders;
pub mod apps;
pub mod backup;
pub mod consensus;
pub mod events;
pub mod failover;
pub mod figures;
pub mod footprint;
pub mod friends;
pub mod gateway;
mod group;
pub mod heat;
pub mod held_replies;
pub mod household_commands;
pub mod ingress;
pub mod install;
pub mod jobs;
pub mod mail;
pub mod page;
pub mod processes;
pub mod scale;
pub mod spread;
pub mod spread_backup;
pub mod starts;
pub mod vault;
pub mod volumes;

pub use group::{BenchEnvironment, Group};

use anyhow::{Context, Result, bail, ensure};
use comfy_table::{CellAlignment, ContentArrangement, Table};
use figures::{Figure, Figures};
use spread::Spread;
use std::fs::File;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

/// All groups, in the order in which they run.
pub const GROUPS: &[Group] = &[
    failover::GROUP,
    failover::tie_breaker::GROUP,
    events::GROUP,
    apps::GROUP,
    app_folders::GROUP,
    mail::GROUP,
    consensus::GROUP,
    volumes::GROUP,
    volumes::database::GROUP,
    volumes::sync::GROUP,
    volumes::household::GROUP,
    backup::GROUP,
    backup::household::GROUP,
    spread_backup::GROUP,
    friends::GROUP,
    footprint::GROUP,
    scale::GROUP,
    household_commands::GROUP,
    starts::GROUP,
    ingress::GROUP,
    held_replies::GROUP,
    gateway::GROUP,
    page::GROUP,
    heat::GROUP,
    jobs::GROUP,
    install::GROUP,
];

/// Runs the named groups, or all if there are no names.
///
/// # Errors
/// If a name or the number of rounds is wrong, before any group runs. Otherwise after all groups, with the names of
/// the groups that failed.
pub fn run(names: &[String]) -> Result<()> {
    let groups = select_groups(names)?;
    volumes::rounds::rounds()?;

    let thermidor = thermidor_tests::program("thermidor")?;
    let target = thermidor.parent().and_then(Path::parent).context("thermidor lies in target/PROFILE")?;
    let figure_store = Figures::of(target);
    let scratch = target.join("bench/scratch");
    let _lock = clear_scratch(&scratch).with_context(|| format!("prepare {}", scratch.display()))?;
    let environment = BenchEnvironment { scratch, thermidor };

    let mut failed = Vec::new();
    for group in groups {
        println!("{}: {}", group.name, group.about);
        let began = Instant::now();
        if let Err(error) = run_group(group, &environment, &figure_store) {
            eprintln!("{} failed: {error:#}", group.name);
            failed.push(group.name);
        }
        println!("{} took {} s", group.name, began.elapsed().as_secs());
    }
    ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
    Ok(())
}

/// Deletes what an interrupted run has left. No other run begins until the result is dropped.
fn clear_scratch(scratch: &Path) -> Result<File> {
    std::fs::create_dir_all(scratch)?;
    let lock = File::open(scratch)?;
    ensure!(lock.try_lock().is_ok(), "another measurement is running: wait until it has ended");
    for entry in std::fs::read_dir(scratch)? {
        let path = entry?.path();
        if path.is_dir() {
            std::fs::remove_dir_all(path)?;
        }
    }
    Ok(lock)
}

fn select_groups(names: &[String]) -> Result<Vec<&'static Group>> {
    if names.is_empty() {
        return Ok(GROUPS.iter().collect());
    }
    let find = |name: &String| {
        let known = || GROUPS.iter().map(|g| g.name).collect::<Vec<_>>().join(", ");
        GROUPS
            .iter()
            .find(|group| group.name == name)
            .with_context(|| format!("there is no group `{name}`; there are: {}", known()))
    };
    names.iter().map(find).collect()
}

fn run_group(group: &Group, environment: &BenchEnvironment, figure_store: &Figures) -> Result<()> {
    let wanted = group.wanted_figures()?;
    figure_store.remove(&wanted)?;

    let commit = commit()?;
    let figures = (group.run)(environment)?;
    check(&wanted, &figures)?;
    figure_store.store(&figures, &commit, &jiff::Timestamp::now().to_string())?;
    println!("{}", table(&figures));

    let lacking: Vec<&str> =
        wanted.into_iter().filter(|name| figures.iter().all(|f| f.name != *name)).collect();
    ensure!(lacking.is_empty(), "not measured: {}", lacking.join(", "));
    let missed: Vec<&str> =
        figures.iter().filter(|f| f.required.is_some_and(|r| !r.is_met(f))).map(|f| f.name).collect();
    ensure!(missed.is_empty(), "required limits were missed: {}", missed.join(", "));
    Ok(())
}

/// Checks that a group has returned only wanted figures and has measured all comparison values.
fn check(wanted: &[&str], figures: &[Figure]) -> Result<()> {
    for figure in figures {
        ensure!(wanted.contains(&figure.name), "it measured {}, which is not among {wanted:?}", figure.name);
        ensure!(!figure.samples.is_empty() && figure.value.is_finite(), "{} was not measured", figure.name);
        if let Some(anchor) = &figure.anchor {
            ensure!(
                !anchor.samples.is_empty() && figure.ratio().is_some(),
                "{}: the comparison with {} did not run",
                figure.name,
                anchor.name
            );
        }
    }
    Ok(())
}

/// The measured commit, with a mark if files were changed.
fn commit() -> Result<String> {
    let git = |args: &[&str]| -> Result<String> {
        let here = env!("CARGO_MANIFEST_DIR");
        let output = Command::new("git").args(["-C", here]).args(args).output().context("start git")?;
        if !output.status.success() {
            bail!("git {}: {}", args.join(" "), String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };

    let changed = !git(&["status", "--porcelain"])?.is_empty();
    Ok(git(&["rev-parse", "--short=12", "HEAD"])? + if changed { "-changed" } else { "" })
}

fn table(figures: &[Figure]) -> Table {
    let mut table = Table::new();
    table.load_style(comfy_table::presets::UTF8_HORIZONTAL_ONLY);
    table.set_content_arrangement(ContentArrangement::Disabled);
    table.set_header([
        "figure",
        "value",
        "unit",
        "compared with",
        "its value",
        "ratio",
        "to a folder",
        "n",
        "goal",
        "",
    ]);

    for figure in figures {
        let anchor = figure.anchor.as_ref();
        let bound = figure.required.or(figure.aim);
        let verdict = bound.map_or("", |bound| if bound.is_met(figure) { "reached" } else { "MISSED" });
        table.add_row([
            figure.name.to_owned(),
            with_spread(figure.value, Spread::of(&figure.samples)),
            figure.unit.to_owned(),
            anchor.map_or_else(String::new, |a| a.name.clone()),
            anchor.map_or_else(String::new, |a| with_spread(a.value, Spread::of(&a.samples))),
            figure.ratio().map_or_else(String::new, |ratio| with_spread(ratio, figure.ratio_spread())),
            figure
                .ratio_plain()
                .map_or_else(String::new, |ratio| with_spread(ratio, figure.ratio_plain_spread())),
            figure.samples.len().to_string(),
            bound.map_or_else(String::new, |bound| bound.to_string()),
            verdict.to_owned(),
        ]);
    }

    for column in [1, 4, 5, 6, 7] {
        if let Some(column) = table.column_mut(column) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table
}

/// Formats a value with the least and the most of its samples, if they differ.
fn with_spread(value: f64, spread: Option<Spread>) -> String {
    match spread {
        Some(Spread { least, most }) if least < most => {
            format!("{} ({}..{})", number(value), number(least), number(most))
        }
        _ => number(value),
    }
}

/// Formats a number with three significant digits.
fn number(value: f64) -> String {
    let digits = if value == 0.0 || value.abs() >= 100.0 {
        0
    } else if value.abs() >= 10.0 {
        1
    } else {
        2
    };
    format!("{value:.digits$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folders_of_an_interrupted_run_are_deleted_but_not_those_of_a_running_one() {
        let scratch = tempfile::tempdir().unwrap();
        let first = clear_scratch(scratch.path()).unwrap();
        let left = scratch.path().join("left");
        std::fs::create_dir(&left).unwrap();
        assert!(clear_scratch(scratch.path()).is_err() && left.exists());

        first.unlock().unwrap();
        clear_scratch(scratch.path()).unwrap();
        assert!(!left.exists());
    }

    use figures::Bound;
    use std::collections::BTreeSet;

    fn group(figures: &'static [&'static str]) -> Group {
        Group { name: "g", about: "", figures, chosen_by: None, run: |_| Ok(Vec::new()) }
    }

    #[test]
    fn an_unknown_group_is_refused_with_the_names_there_are() {
        let error = select_groups(&["consensus".into(), "consensu".into()]).err().unwrap().to_string();
        assert!(error.contains("`consensu`") && error.contains("consensus, volumes"), "{error}");
        assert_eq!(select_groups(&[]).unwrap().len(), GROUPS.len());
        assert_eq!(select_groups(&["footprint".into()]).unwrap()[0].name, "footprint");
    }

    #[test]
    fn the_main_run_names_only_groups_and_figures_that_exist() {
        let after =
            |start: &str| include_str!("../../../Makefile").lines().find_map(|line| line.strip_prefix(start));
        let names = Vec::from_iter(after("override BENCH := ").unwrap().split(' ').map(str::to_owned));
        for group in select_groups(&names).unwrap() {
            let list = group.chosen_by.and_then(|variable| after(&format!("export {variable} ?= ")));
            group.figures_named(list.unwrap_or_default()).unwrap();
        }
    }

    #[test]
    fn the_table_shows_the_spread_of_both_sides_and_of_their_ratio() {
        let figure = Figure::new("one", "1/s", 300.0, vec![200.0, 300.0, 800.0]).with_baseline(
            "peer",
            150.0,
            vec![100.0, 150.0, 200.0],
        );

        let text = table(&[figure]).to_string();
        for cell in ["300 (200..800)", "150 (100..200)", "2.00 (2.00..4.00)"] {
            assert!(text.contains(cell), "{text}");
        }
    }

    #[test]
    fn no_two_groups_share_a_figure() {
        let names: Vec<&str> = GROUPS.iter().flat_map(|g| g.figures).copied().collect();
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
    }

    #[test]
    fn a_figure_too_many_and_an_anchor_that_did_not_run_fail_the_group() {
        let one = Figure::new("one", "s", 1.0, vec![1.0]);
        assert!(check(&["one"], std::slice::from_ref(&one)).is_ok());
        assert!(check(&["two"], std::slice::from_ref(&one)).is_err());
        assert!(check(&["one"], &[Figure::new("one", "s", 1.0, vec![])]).is_err());
        let dead = one.with_baseline("etcd 3.4", 2.0, vec![]);
        let error = check(&["one"], &[dead]).unwrap_err().to_string();
        assert!(error.contains("etcd 3.4 did not run"), "{error}");
    }

    #[test]
    fn figures_are_chosen_by_name_and_an_unknown_one_is_refused() {
        let three = group(&["one", "two", "three"]);
        assert_eq!(three.figures_named("").unwrap(), ["one", "two", "three"]);
        assert_eq!(three.figures_named("three, one").unwrap(), ["one", "three"]);
        let error = three.figures_named("one,four").unwrap_err().to_string();
        assert_eq!(error, "there is no figure `four`; there are: one, two, three");
    }

    #[test]
    fn a_lacking_figure_fails_the_group_after_the_others_are_kept() {
        let run = |_: &BenchEnvironment| Ok(vec![Figure::new("one", "s", 1.0, vec![1.0])]);
        let group = Group { name: "g", about: "", figures: &["one", "two"], chosen_by: None, run };
        let dir = tempfile::tempdir().unwrap();
        let environment = BenchEnvironment { thermidor: "thermidor".into(), scratch: dir.path().to_owned() };

        let error = run_group(&group, &environment, &Figures::of(dir.path())).unwrap_err();
        assert_eq!(error.to_string(), "not measured: two");
        let kept = std::fs::read_to_string(dir.path().join("figures.json")).unwrap();
        assert!(kept.contains("\"one\""), "{kept}");
    }

    #[test]
    fn a_missed_requirement_fails_the_group_after_its_figures_are_kept() {
        let run = |_: &BenchEnvironment| {
            Ok(vec![Figure::new("late", "s", 4.0, vec![4.0]).with_requirement(Bound::AtMost(3.5))])
        };
        let group = Group { name: "g", about: "", figures: &["late"], chosen_by: None, run };
        let dir = tempfile::tempdir().unwrap();
        let environment = BenchEnvironment { thermidor: "thermidor".into(), scratch: dir.path().to_owned() };

        let error = run_group(&group, &environment, &Figures::of(dir.path())).unwrap_err();
        assert!(error.to_string().contains("late"), "{error}");
        let kept = std::fs::read_to_string(dir.path().join("figures.json")).unwrap();
        assert!(kept.contains("\"late\""), "{kept}");
    }
}
