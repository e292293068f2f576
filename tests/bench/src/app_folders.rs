//! `folders`: `apply` and `cp` at the usual size and at ten times that.

use super::figures::{Bound, Figure};
use super::{BenchEnvironment, Group};
use crate::vault::peak_mib;
use anyhow::{Context, Result, ensure};
use std::time::Instant;
use thermidor_lab::home::Home;
use thermidor_lab::{Lab, Options};
use thermidor_tests::homes::apps::{
    eventually, in_part, in_projects, options_with_stand_ins, wait_until_whole, write_project_file,
};

pub const GROUP: Group = Group {
    name: "folders",
    about: "apply and cp with 100,000 files and with 30 apps, compared with a tenth of that",
    figures: &[
        "files_first_apply",
        "files_edit",
        "files_cp_out",
        "files_cp_in",
        "files_command_rss",
        "files_daemon_rss",
        "apps_first_apply",
        "apps_edit",
        "apps_command_rss",
        "apps_daemon_rss",
    ],
    chosen_by: Some("THERMIDOR_BENCH_FOLDERS"),
    run: measure,
};

/// Commands run on the first radiator.
const RADIATORS: [&str; 2] = ["salon", "bureau"];
const FILES_PER_APP: usize = 10;
const COMPOSE: &str = "services:
  web: { image: 'python:3.11-slim', init: true, command: sleep infinity, volumes: [ './data:/data' ] }
";

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let figure = |(name, (usual, large)): (&'static str, (f64, f64))| {
        let figure = if name.ends_with("_rss") {
            Figure::new(name, "MiB", large, vec![large])
        } else {
            Figure::new(name, "s", large, vec![large]).with_goal(Bound::RatioAtMost(10.0))
        };
        figure.with_baseline("a tenth", usual, vec![usual])
    };

    let wanted = GROUP.wanted_figures()?;
    let mut figures = Vec::new();
    let halves = [("files_", (1, 10_000), (1, 100_000)), ("apps_", (3, FILES_PER_APP), (30, FILES_PER_APP))];
    for (half, usual, large) in halves {
        if wanted.iter().any(|name| name.starts_with(half)) {
            let both =
                costs(environment, usual.0, usual.1)?.into_iter().zip(costs(environment, large.0, large.1)?);
            let names = GROUP.figures.iter().copied().filter(|name| name.starts_with(half));
            figures.extend(names.zip(both).filter(|(name, _)| wanted.contains(name)).map(figure));
        }
    }
    Ok(figures)
}

/// The seconds of the first `apply` of that many small apps in a new home.
pub(crate) fn time_first_apply(environment: &BenchEnvironment, apps: usize) -> Result<f64> {
    Ok(costs(environment, apps, FILES_PER_APP)?[0])
}

/// Returns the seconds of each step in a new home, then the peak memory of the commands and of the daemons.
/// `cp` is timed only if there is a single app.
fn costs(environment: &BenchEnvironment, apps: usize, files: usize) -> Result<Vec<f64>> {
    let name = format!("bench-folders-{}-{}", apps * files, std::process::id());
    let options = Options { binary: environment.thermidor.clone(), ..options_with_stand_ins()? };
    let home = Home::new(Lab::new(&name, &RADIATORS, options)?, RADIATORS[0]);
    home.form()?;

    let local = |path| anyhow::Ok(in_projects(&home, path)?.display().to_string());
    let file = local("home.yaml")?;
    let out = local("out")?;
    let peak = local("peak")?;

    let mut results = Vec::new();
    let mut command_mib = 0_f64;
    let mut timed = |args: &[&str]| {
        let program = environment.thermidor.to_string_lossy();
        let began = Instant::now();
        let arguments = [&["--format=%M", "--output", &peak, &program], args].concat();
        home.lab.radiator(RADIATORS[0])?.run("time", &arguments)?;
        results.push(began.elapsed().as_secs_f64());
        environment.log(format!("{apps} × {files} files, {}: {:.1?}", args[0], began.elapsed()));
        command_mib = command_mib.max(std::fs::read_to_string(&peak)?.trim().parse::<f64>()? / 1024.0);
        anyhow::Ok(())
    };

    let names = write_projects(&home, apps, files)?;
    let shell = |app: &str, script| eventually("the app", || in_part(&home, app, "web", script));
    timed(&["apply", &file, "--yes"])?;
    for name in &names {
        wait_until_whole(&home, name)?;
        write_project_file(&home, &format!("{name}/data/7"), "edited")?;
    }

    timed(&["apply", &file, "--yes"])?;
    for name in &names {
        ensure!(shell(name, "cat /data/7")? == "edited", "{name} lacks the edit");
    }

    if let [name] = &names[..] {
        timed(&["cp", &format!("{name}:/data"), &out])?;
        timed(&["cp", &out, &format!("{name}:/data/again")])?;
        ensure!(shell(name, "ls /data/again | wc -l")? == files.to_string(), "files are missing");
    }

    let daemons = home.lab.radiators().iter().flat_map(|radiator| radiator.pids_of("run"));
    let peaks = daemons.map(peak_mib).collect::<Result<Vec<_>>>()?;
    results.extend([command_mib, peaks.into_iter().reduce(f64::max).context("no daemon runs")?]);
    Ok(results)
}

/// Writes the apps' projects, with data files of 1,000 bytes each. Returns the names of the apps.
fn write_projects(home: &Home, apps: usize, files: usize) -> Result<Vec<String>> {
    let names = Vec::from_iter((0..apps).map(|number| format!("app{number}")));
    let radiators = RADIATORS.map(|name| format!("{name}: {{ heats: room, power: 250 }}")).join(", ");
    let mut lines = vec![format!("home: maison\nradiators: {{ {radiators} }}\napps:")];

    for name in &names {
        lines.push(format!(
            "  {name}: {{ compose: ./{name}, size: {} }}",
            if apps == 1 { "4g" } else { "64m" }
        ));
        write_project_file(home, &format!("{name}/compose.yaml"), COMPOSE)?;
        for n in 0..files {
            write_project_file(home, &format!("{name}/data/{n}"), &format!("{n:1000}"))?;
        }
    }

    write_project_file(home, "home.yaml", &lines.join("\n"))?;
    Ok(names)
}
