//! `household_commands`: the time of every command and screen in a home of the usual size and in one of ten times that,
//! and the memory of their volumes and daemons.

mod home;
mod script;

use super::figures::{Bound, Figure, quantile};
use super::footprint::usage;
use super::spread::Spread;
use super::volumes::rounds::rounds;
use super::{BenchEnvironment, Group, number, with_spread};
use anyhow::{Context, Result, ensure};
use comfy_table::Table;
use home::GrowingHome;
use script::{CommandScript, ScriptLine, ScriptSection};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use thermidor_tests::setting;

pub const GROUP: Group = Group {
    name: "household_commands",
    about: "every command and screen in a usual home and in one of ten times its size",
    figures: &[
        "commands_backup_ls",
        "commands_slowest_read",
        "commands_slowest_screen",
        "commands_slowest_change",
        "commands_memory_volume",
        "commands_memory_daemon",
    ],
    chosen_by: Some("THERMIDOR_BENCH_COMMANDS"),
    run: measure,
};

/// The sizes of the home, as multiples of the usual one; `THERMIDOR_BENCH_HOME_SCALES` overrides them.
const SCALES: &str = "1,10";
/// A daemon returns its free memory every 30 s.
const MEMORY_DELAY: Duration = Duration::from_secs(32);
const RESPONSE_AIM: Bound = Bound::AtMost(1.0);
const MB_PER_MIB: f64 = 1.048_576;

/// What was measured at one size.
#[derive(Default)]
struct ScaleResults {
    scale: u32,
    /// The seconds of each round, by the index of the script's line.
    times: BTreeMap<usize, Vec<f64>>,
    /// The section of each line that has failed.
    failed: Vec<ScriptSection>,
    memory: Option<HomeMemory>,
}

/// The memory of each radiator, in MB.
struct HomeMemory {
    per_volume: Vec<f64>,
    daemon_before: Vec<f64>,
    daemon_after: Vec<f64>,
}

/// A measurement that fails lacks its figure, which fails the group after the other figures were stored.
fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let wanted = GROUP.wanted_figures()?;
    let script = CommandScript::read()?;
    let scales = parse_scales(&setting("THERMIDOR_BENCH_HOME_SCALES", SCALES.to_owned())?)?;

    let mut home = GrowingHome::form(environment)?;
    let mut results = Vec::new();
    for scale in scales {
        environment.log(format!("the home at {scale} times the usual size:"));
        let grown = home.grow(environment, scale);
        match grown.and_then(|()| measure_scale(environment, &home, &script, &wanted, scale)) {
            Ok(measured) => results.push(measured),
            Err(error) => {
                println!("{}", table(&script, &results));
                return Err(error.context(format!("at {scale} times the usual size")));
            }
        }
    }

    println!("{}", table(&script, &results));
    for line in &script.untimed {
        environment.log(format!("not timed here: {line}"));
    }
    let mut figures = figures(&script, &results);
    figures.retain(|figure| wanted.contains(&figure.name));
    Ok(figures)
}

fn parse_scales(list: &str) -> Result<Vec<u32>> {
    let scales: Result<Vec<u32>, _> = list.split(',').map(str::parse).collect();
    let scales = scales.context("THERMIDOR_BENCH_HOME_SCALES takes whole numbers with commas")?;
    let is_rising = scales.is_sorted_by(|a, b| a < b);
    ensure!(is_rising && !scales.contains(&0), "THERMIDOR_BENCH_HOME_SCALES must rise, from 1 or more");
    Ok(scales)
}

fn measure_scale(
    environment: &BenchEnvironment,
    home: &GrowingHome,
    script: &CommandScript,
    wanted: &[&str],
    scale: u32,
) -> Result<ScaleResults> {
    let rounds = rounds()?.count();
    let wants_memory = wanted.iter().any(|name| name.starts_with("commands_memory"));
    let wants_changes = wanted.contains(&"commands_slowest_change");
    let mut results = ScaleResults { scale, ..ScaleResults::default() };
    let shell = |line: &ScriptLine| home.run(line);

    let daemon_before = daemon_memory(home)?;
    results.time_section(environment, script, ScriptSection::History, rounds, shell);
    if wants_memory || wants_changes {
        results.time_section(environment, script, ScriptSection::Restore, 1, shell);
    }
    let restored = Instant::now();

    if wanted.contains(&"commands_slowest_read") {
        results.time_section(environment, script, ScriptSection::Read, rounds, shell);
    }
    if wanted.contains(&"commands_slowest_screen") {
        match home.log_in() {
            Ok(browser) => results.time_section(environment, script, ScriptSection::Screen, rounds, |line| {
                let response = browser.get(&line.text)?;
                ensure!(response.status == 200, "{}: {}", response.status, response.body);
                Ok(response.body)
            }),
            Err(error) => eprintln!("can't log in to the page: {error:#}"),
        }
    }

    if wants_memory {
        std::thread::sleep(MEMORY_DELAY.saturating_sub(restored.elapsed()));
        match home_memory(environment, home, daemon_before) {
            Ok(memory) => results.memory = Some(memory),
            Err(error) => eprintln!("can't measure the memory: {error:#}"),
        }
    }
    if wants_changes {
        results.time_section(environment, script, ScriptSection::Change, 1, shell);
    }
    Ok(results)
}

impl ScaleResults {
    /// Times a section's lines, and goes on after one that fails. `run` returns a line's output.
    fn time_section(
        &mut self,
        environment: &BenchEnvironment,
        script: &CommandScript,
        section: ScriptSection,
        rounds: usize,
        run: impl Fn(&ScriptLine) -> Result<String>,
    ) {
        let time = |line: &ScriptLine| -> Result<f64> {
            let began = Instant::now();
            let output = run(line)?;
            let seconds = began.elapsed().as_secs_f64();
            ensure!(output.contains(&line.expected), "it does not print `{}`: {output}", line.expected);
            Ok(seconds)
        };

        for (index, line) in script.lines.iter().enumerate().filter(|(_, line)| line.section == section) {
            let rounds = if line.is_timed { rounds } else { 1 };
            match (0..rounds).map(|_| time(line)).collect::<Result<Vec<f64>>>() {
                Ok(seconds) if line.is_timed => {
                    environment.log(format!("{} s: {}", median_text(&seconds), line.text));
                    self.times.insert(index, seconds);
                }
                Ok(_) => {}
                Err(error) => {
                    eprintln!("`{}` failed: {error:#}", line.text);
                    self.failed.push(section);
                }
            }
        }
    }

    fn median(&self, index: usize) -> Option<f64> {
        self.times.get(&index).map(|seconds| quantile(seconds, 0.5))
    }
}

fn median_text(seconds: &[f64]) -> String {
    with_spread(quantile(seconds, 0.5), Spread::of(seconds))
}

fn daemon_memory(home: &GrowingHome) -> Result<Vec<f64>> {
    let usages = usage::watch(home.radiators(), &["run"], Duration::ZERO)?;
    Ok(usages.iter().map(|usage| usage.memory_mib * MB_PER_MIB).collect())
}

fn home_memory(
    environment: &BenchEnvironment,
    home: &GrowingHome,
    daemon_before: Vec<f64>,
) -> Result<HomeMemory> {
    let daemon_after = daemon_memory(home)?;
    environment.log(format!(
        "the daemons have {daemon_before:.1?} MB before the restore, and {daemon_after:.1?} after"
    ));

    let usages = usage::watch(home.radiators(), &["volume-process", "volume-watchdog"], Duration::ZERO)?;
    let mut per_volume = Vec::new();
    for (radiator, usage) in home.radiators().iter().zip(&usages) {
        let volumes = radiator.pids_of("volume-process").len();
        ensure!(volumes > 0, "{} has no volume", radiator.name());
        let each_mb = usage.memory_mib * MB_PER_MIB / volumes as f64;
        let watchdogs = usage.each.len().saturating_sub(volumes);
        environment.log(format!(
            "{}: {volumes} volumes, {watchdogs} with a watchdog, {each_mb:.1} MB each",
            radiator.name()
        ));
        for process in usage.each.first().into_iter().chain(usage.each.last()) {
            environment.log(format!("  {process}"));
        }
        per_volume.push(each_mb);
    }
    Ok(HomeMemory { per_volume, daemon_before, daemon_after })
}

/// The indexes of the lines that were timed at this size, the slowest first.
fn slowest_first(results: &ScaleResults) -> Vec<usize> {
    let mut indexes: Vec<usize> = results.times.keys().copied().collect();
    let median = |index: &usize| results.median(*index).unwrap_or_default();
    indexes.sort_by(|a, b| median(b).total_cmp(&median(a)));
    indexes
}

fn table(script: &CommandScript, results: &[ScaleResults]) -> Table {
    let mut table = Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    let (Some(small), Some(large)) = (results.first(), results.last()) else { return table };

    let mut header = vec!["command or screen".to_owned()];
    header.extend(results.iter().map(|result| format!("s at size {}", result.scale)));
    header.push("ratio".to_owned());
    table.set_header(header);

    for index in slowest_first(large) {
        let cell =
            |result: &ScaleResults| result.times.get(&index).map_or("failed".to_owned(), |s| median_text(s));
        let ratio = large.median(index).zip(small.median(index)).map(|(more, less)| number(more / less));
        let mut row = vec![script.lines[index].text.clone()];
        row.extend(results.iter().map(cell));
        if results.len() > 1 {
            row.extend(ratio);
        }
        table.add_row(row);
    }
    table
}

/// The figures are those of the largest home, beside the smallest.
fn figures(script: &CommandScript, results: &[ScaleResults]) -> Vec<Figure> {
    let Some((large, smaller)) = results.split_last() else { return Vec::new() };
    let small = smaller.first();

    // `share` is the quantile of the rounds that counts.
    let slowest = |name: &'static str, section: ScriptSection, share: f64| -> Option<Figure> {
        if results.iter().any(|result| result.failed.contains(&section)) {
            return None;
        }
        let index = slowest_first(large).into_iter().find(|index| script.lines[*index].section == section)?;
        let seconds = large.times.get(&index)?;
        let figure = Figure::new(name, "s", quantile(seconds, share), seconds.clone());
        let Some(small) = small else { return Some(figure) };
        let before = small.times.get(&index)?;
        Some(figure.with_baseline(&format!("size {}", small.scale), quantile(before, share), before.clone()))
    };
    let responses = [
        // The first round counts too, in which nothing is cached.
        slowest("commands_backup_ls", ScriptSection::History, 1.0),
        slowest("commands_slowest_read", ScriptSection::Read, 0.5),
        slowest("commands_slowest_screen", ScriptSection::Screen, 0.5),
    ];
    let mut figures: Vec<Figure> =
        responses.into_iter().flatten().map(|it| it.with_goal(RESPONSE_AIM)).collect();
    figures.extend(slowest("commands_slowest_change", ScriptSection::Change, 0.5));
    figures.extend(memory_figures(large, small));
    figures
}

fn memory_figures(large: &ScaleResults, small: Option<&ScaleResults>) -> Vec<Figure> {
    let mut figures = Vec::new();
    let Some(memory) = &large.memory else { return figures };
    let max = |values: &[f64]| quantile(values, 1.0);
    let mut volume =
        Figure::new("commands_memory_volume", "MB", max(&memory.per_volume), memory.per_volume.clone());
    if let Some(small) = small
        && let Some(HomeMemory { per_volume, .. }) = &small.memory
    {
        volume = volume.with_baseline(&format!("size {}", small.scale), max(per_volume), per_volume.clone());
    }
    figures.push(volume.with_goal(Bound::AtMost(5.0)));

    if !large.failed.contains(&ScriptSection::Restore) {
        let daemon = Figure::new(
            "commands_memory_daemon",
            "MB",
            max(&memory.daemon_after),
            memory.daemon_after.clone(),
        )
        .with_baseline(
            "before the restore",
            max(&memory.daemon_before),
            memory.daemon_before.clone(),
        );
        figures.push(daemon.with_goal(Bound::RatioAtMost(1.2)));
    }
    figures
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;
    use thermidor_page::screens::Screen;

    #[test]
    fn every_screen_is_timed() {
        let script = CommandScript::read().unwrap();
        let paths = script.lines.iter().filter(|line| line.section == ScriptSection::Screen);
        let screens = paths.filter_map(|line| Screen::at(&line.text, ""));
        let kinds: HashSet<_> = screens.map(|screen| std::mem::discriminant(&screen)).collect();
        assert_eq!(kinds.len(), Screen::PATHS.len());
    }

    #[test]
    fn the_slowest_line_is_compared_with_itself_and_a_failed_one_costs_only_its_figure() {
        let line =
            |section| ScriptLine { section, text: String::new(), expected: String::new(), is_timed: true };
        let sections = [ScriptSection::Read, ScriptSection::Read, ScriptSection::Screen];
        let script = CommandScript { lines: sections.map(line).into(), untimed: Vec::new() };
        let results = |seconds: [f64; 3]| ScaleResults {
            times: seconds.into_iter().map(|it| vec![it]).enumerate().collect(),
            failed: vec![ScriptSection::Screen],
            ..ScaleResults::default()
        };

        let figures = figures(&script, &[results([2.0, 1.0, 1.0]), results([3.0, 4.0, 9.0])]);
        let ratios: Vec<_> = figures.iter().map(|figure| (figure.name, figure.ratio())).collect();
        assert_eq!(ratios, [("commands_slowest_read", Some(4.0))]);
    }

    #[test]
    fn scales_rise() {
        assert_eq!(parse_scales(SCALES).unwrap(), [1, 10]);
        assert!(["", "0", "10,1", "2,2"].into_iter().all(|list| parse_scales(list).is_err()));
    }
}
