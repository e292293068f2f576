//! What moves and failovers do to jobs, and to the files that containers keep outside their volumes.

use anyhow::{Context as _, Result, ensure};
use std::time::Duration;
use thermidor_api::states::ServiceState;
use thermidor_lab::home::{Home, Member, Status};
use thermidor_tests::homes::apps::{
    APP_TIMEOUT_S, eventually, form_patient_with_examples, in_part, in_projects, move_app, radiator_of,
    wait_until_whole, write_project_file,
};
use thermidor_tests::homes::jobs::{hall, set_cold};

const RADIATORS: [&str; 3] = ["salon", "bureau", "cave"];

/// Files count as data from two minutes after a start.
const SETTLING_TIME: Duration = Duration::from_secs(125);

const SEEDED: &str = "services:
  seed:
    image: python:3.11-slim
    restart: 'no'
    command: sh -c 'echo $$EDITION >> /data/seeded'
    environment: { EDITION: first }
    volumes: [ 'data:/data' ]
  prepare:
    image: python:3.11-slim
    command: sh -c 'echo run >> /data/prepared'
    tmpfs: /work
    volumes: [ 'data:/data' ]
  web:
    image: python:3.11-slim
    init: true
    command: sleep infinity
    restart: always
    depends_on:
      seed: { condition: service_completed_successfully }
      prepare: { condition: service_completed_successfully }
    volumes:
      - data:/data
volumes: { data: }
";

/// A project whose parts write to their layers as the images of linuxserver.io, Python and nginx do.
const ORDINARY: &str = "services:
  s6:
    image: python:3.11-slim
    init: true
    command: sh -c 'usermod -u 911 www-data; mkdir -p /app; date > /app/settings; chown -R 911 /app /etc/skel;
      while sleep 5; do date > /run/state; date > /app/server.pid; date >> /var/log/app; done'
  python:
    image: python:3.11-slim
    init: true
    command: sh -c 'mkdir -p /srv/app; cd /srv/app; echo pass > tool.py;
      while sleep 5; do rm -rf __pycache__; python3 -c \"import tool\"; date > /tmp/upload; done'
  nginx:
    image: nginx:stable
";

const WRITE_ROW: &str = "mkdir -p /app/data; python3 -c \"import sqlite3; db = sqlite3.connect('/app/data/db'); \
                         db.execute('create table notes (text)'); db.execute('insert into notes values (42)'); db.commit()\"";
const READ_ROW: &str = "python3 -c \"import sqlite3; \
                        print(*sqlite3.connect('/app/data/db').execute('select * from notes').fetchone())\"";

/// `services` are further lines. Each app has a project of its name, and may have further keys.
fn declare(home: &Home, apps: &[(&str, &str)], services: &str) -> Result<()> {
    let rooms: String = RADIATORS.map(hall).concat();
    let apps =
        apps.iter().map(|(app, more)| format!("  {app}: {{ compose: ./apps/{app}, size: 64m{more} }}\n"));
    home.apply(&format!(
        "home: maison\naddress: {}/24\nplacement: {{ minimum_stay: 30s }}\nradiators:\n{rooms}apps:\n{}{services}",
        home.lab.floating(),
        apps.collect::<String>()
    ))
}

fn in_web(home: &Home, app: &str, script: &str) -> Result<String> {
    eventually(script, || in_part(home, app, "web", script))
}

fn seeded(home: &Home, app: &str) -> Result<String> {
    in_web(home, app, "echo $(cat /data/seeded)")
}

/// Waits until `status` has a problem that contains `needle`, and returns its text.
fn problem_with(home: &Home, needle: &str) -> Result<String> {
    let find = |status: &Status| {
        status.radiators.iter().flat_map(|it| &it.troubles).find(|text| text.contains(needle)).cloned()
    };
    find(&home.wait(APP_TIMEOUT_S, needle, |status| find(status).is_some())?).context("it has gone")
}

fn wait_for_no_problem_with(home: &Home, needle: &str) -> Result<()> {
    let has_problem = |it: &Member| it.troubles.iter().any(|text| text.contains(needle));
    home.wait(APP_TIMEOUT_S, &format!("the end of `{needle}`"), |s| !s.radiators.iter().any(has_problem))
        .map(drop)
}

/// Returns the first text between backticks that begins with `start`.
fn quoted<'a>(text: &'a str, start: &str) -> Result<&'a str> {
    text.split('`').skip(1).step_by(2).find(|words| words.starts_with(start)).with_context(|| text.to_owned())
}

fn wait_until_on(home: &Home, app: &str, radiator: &str) -> Result<()> {
    let what = format!("{app} to run on {radiator}");
    home.wait(APP_TIMEOUT_S, &what, |status| status.runs_on(app) == Some(radiator)).map(drop)
}

#[test]
fn a_move_repeats_no_job_and_brings_no_old_file_back() -> Result<()> {
    let home = form_patient_with_examples("layers-moves", &RADIATORS)?;
    write_project_file(&home, "notes/compose.yaml", SEEDED)?;
    declare(&home, &[("notes", "")], "")?;

    let first = radiator_of(&home, "notes")?;
    let second = RADIATORS.into_iter().find(|name| *name != first.name()).context("there are three")?;
    let settings = || in_web(&home, "notes", "cat /etc/app.conf 2>/dev/null || echo none");
    let prepared = || Ok::<usize, anyhow::Error>(in_web(&home, "notes", "wc -l < /data/prepared")?.parse()?);

    // A part that starts again in place keeps its layer.
    in_web(&home, "notes", "echo version 1 > /etc/app.conf")?;
    home.run_here(&["restart", "notes/web"])?;
    assert_eq!(settings()?, "version 1");

    move_app(&home, "notes", second)?;
    assert_eq!(settings()?, "none");
    in_web(&home, "notes", "echo version 2 > /etc/app.conf")?;
    move_app(&home, "notes", first.name())?;
    assert_eq!(settings()?, "none");
    let kept = format!("cat {}/layers/set-aside/notes/*/files/etc/app.conf", first.paths()?.data.display());
    assert_eq!(first.run("sh", &["-c", &kept])?.trim(), "version 1");

    move_app(&home, "notes", second)?;
    assert_eq!(settings()?, "none");
    assert_eq!(seeded(&home, "notes")?, "first");
    ensure!(prepared()? >= 4, "a job with a tmpfs runs at each start");

    // Neither a stop nor a change of another part makes the seed run, then or at the next move.
    home.run_here(&["stop", "notes"])?;
    home.run_here(&["start", "notes"])?;
    let changed =
        SEEDED.replace("    restart: always\n", "    restart: always\n    environment: { COLOUR: red }\n");
    write_project_file(&home, "notes/compose.yaml", &changed)?;
    declare(&home, &[("notes", "")], "")?;
    in_web(&home, "notes", "test $COLOUR = red")?;

    let active = radiator_of(&home, "notes")?.name();
    move_app(&home, "notes", if active == second { first.name() } else { second })?;
    assert_eq!(seeded(&home, "notes")?, "first");

    home.run_here(&["restart", "notes"])?;
    assert_eq!(seeded(&home, "notes")?, "first first");
    write_project_file(&home, "notes/compose.yaml", &changed.replace("EDITION: first", "EDITION: second"))?;
    declare(&home, &[("notes", "")], "")?;
    in_web(&home, "notes", "grep second /data/seeded")?;
    assert_eq!(seeded(&home, "notes")?, "first first second");

    // Another image may bring a migration, whichever part has it.
    let updated = changed
        .replace("EDITION: first", "EDITION: second")
        .replace("  web:\n    image: python:3.11-slim", "  web:\n    image: nginx:stable");
    write_project_file(&home, "notes/compose.yaml", &updated)?;
    declare(&home, &[("notes", "")], "")?;
    assert_eq!(seeded(&home, "notes")?, "first first second second");

    a_service_that_has_completed_moves_without_running_again(&home)
}

fn a_service_that_has_completed_moves_without_running_again(home: &Home) -> Result<()> {
    const TASK: &str = "services:
  task:
    image: python:3.11-slim
    restart: 'no'
    command: [ sh, -c, 'echo run >> /data/runs' ]
    volumes: [ 'tally:/data' ]
volumes: { tally: { size: 64m } }
";
    let ended_on = |status: &Status| {
        status
            .service("task")
            .filter(|task| task.state == ServiceState::Down)
            .and_then(|task| task.active.clone())
    };
    let has_run = |times: usize| {
        eventually("the task's runs", || {
            let status = home.wait(APP_TIMEOUT_S, "the task to end", |s| ended_on(s).is_some())?;
            let active = home.lab.radiator(&ended_on(&status).context("it has ended")?)?;
            let volume = active.paths()?.data.join("volumes/tally/mnt");
            let runs =
                active.run("sh", &["-c", &format!("find {} -name runs | xargs -r cat", volume.display())])?;
            ensure!(runs.lines().count() == times, "{runs}");
            Ok(active.name().to_owned())
        })
    };

    declare(home, &[("notes", "")], TASK)?;
    let first = has_run(1)?;

    let second = RADIATORS.into_iter().find(|name| *name != first).context("there are three")?;
    eventually("the task to move", || {
        home.run_here(&["move", "task", second])?;
        home.wait(20, "the task to have moved", |s| ended_on(s).as_deref() == Some(second))
    })?;
    // The wait is long enough for a start that must not come.
    std::thread::sleep(Duration::from_secs(5));
    assert_eq!(has_run(1)?, second);

    home.run_here(&["restart", "task"])?;
    has_run(2).map(drop)
}

#[test]
fn data_outside_the_volumes_stays_until_it_has_one_and_outlives_a_failover() -> Result<()> {
    const CACHE: &str = "services:\n  cache: { image: 'redis:7' }\n";
    let mut home = form_patient_with_examples("layers-data", &RADIATORS)?;
    for (app, project) in [("wiki", SEEDED), ("diary", SEEDED), ("plain", ORDINARY)] {
        write_project_file(&home, &format!("{app}/compose.yaml"), project)?;
    }
    let apps = [("wiki", ""), ("diary", ""), ("plain", "")];
    declare(&home, &apps, CACHE)?;
    set_cold(&home, "salon", true)?;

    for (app, _) in apps {
        move_app(&home, app, "salon")?;
    }
    radiator_of(&home, "cache")?;
    home.run_here(&["move", "cache", "salon", "--yes"])?;
    wait_until_on(&home, "cache", "salon")?;

    std::thread::sleep(SETTLING_TIME);
    in_web(&home, "diary", WRITE_ROW)?;
    // A move does not wait for the periodic check to find the data.
    let refusal = home.expect_refusal_on("salon", &["move", "diary", "cave"])?;
    ensure!(refusal.contains("/app/data/db"), "{refusal}");
    in_web(&home, "wiki", &format!("{WRITE_ROW}; echo mine > /etc/app.conf"))?;
    problem_with(&home, "diary stays on salon: /app/data/db of web is in no volume and no backup")?;
    problem_with(&home, "wiki stays on salon: /etc/app.conf")?;

    // Only the app without such data follows the heat.
    set_cold(&home, "salon", false)?;
    set_cold(&home, "bureau", true)?;
    // What an image declares as `VOLUME` moves with its service.
    for service in ["plain", "cache"] {
        wait_until_on(&home, service, "bureau")?;
    }
    let status = home.wait(APP_TIMEOUT_S, "the status", |status| status.quorum)?;
    for (service, path) in [("wiki", "/app/data/db"), ("diary", "/app/data/db")] {
        let reason = &status.service(service).context("it is declared")?.reason;
        ensure!(reason.contains(&format!("stays on salon: it keeps data in {path}")), "{reason}");
        let refusal = home.expect_refusal_on("salon", &["move", service, "cave"])?;
        ensure!(refusal.contains(path) && refusal.contains("--yes"), "{refusal}");
    }

    // The wiki starts again where its data is, although only bureau wants heat.
    home.run_here(&["restart", "wiki"])?;
    assert_eq!(radiator_of(&home, "wiki")?.name(), "salon");
    follow_the_hints(&home)?;
    declare(&home, &apps, CACHE)?;
    in_web(&home, "wiki", "grep /etc/app.conf /proc/mounts")?;
    wait_for_no_problem_with(&home, "wiki ")?;

    wait_until_on(&home, "wiki", "bureau")?;
    assert_eq!(in_web(&home, "wiki", READ_ROW)?, "42");
    assert_eq!(in_web(&home, "wiki", "cat /etc/app.conf")?, "mine");

    home.switch_to("bureau");
    a_failover_sets_the_files_aside(&home)
}

fn follow_the_hints(home: &Home) -> Result<()> {
    let of_folder = problem_with(home, "wiki stays on salon: /app/data/db")?;
    let of_file = problem_with(home, "wiki stays on salon: /etc/app.conf")?;
    let salon = home.lab.radiator("salon")?;
    let (command, file) = quoted(&of_file, "thermidor exec")?.split_once(" > ").context("it has no file")?;
    let words: Vec<&str> = command.split(' ').skip(1).collect();
    let contents = eventually("the file", || home.run_on(salon.name(), &words))?;
    std::fs::write(in_projects(home, &format!("wiki/{file}"))?, contents)?;

    let lines = format!(
        "      - data:/data\n      {}\n      {}\n",
        quoted(&of_folder, "- ")?,
        quoted(&of_file, "- ")?
    );
    write_project_file(home, "wiki/compose.yaml", &SEEDED.replace("      - data:/data\n", &lines))
}

fn a_failover_sets_the_files_aside(home: &Home) -> Result<()> {
    let salon = home.lab.radiator("salon")?;
    let before = seeded(home, "diary")?;
    wait_until_whole(home, "diary")?;

    salon.power_off()?;
    home.wait(APP_TIMEOUT_S, "the failover", |s| s.runs_on("diary").is_some_and(|on| on != "salon"))?;
    assert_eq!(seeded(home, "diary")?, before);
    salon.power_on()?;

    let problem = problem_with(home, "diary no longer has /app/data/db")?;
    move_app(home, "diary", "salon")?;
    in_web(home, "diary", "test ! -e /app/data/db")?;

    let (_, rest) = problem.split_once("see ").context("it names no folder")?;
    let file = format!("{}/db", rest.split(' ').next().context("it names no folder")?);
    home.run_on("salon", &["cp", "--archive", &file, "diary/web:/data/db"])?;
    assert_eq!(in_web(home, "diary", &READ_ROW.replace("/app/data/db", "/data/db"))?, "42");

    salon.run("sh", &["-c", quoted(&problem, "rm -r")?])?;
    wait_for_no_problem_with(home, "diary no longer has")
}

/// Like PostgreSQL, `db` listens while it recovers, and its `pg_isready` says so.
const WAITING: &str = "services:
  db:
    image: python:3.11-slim
    init: true
    command: sh -c 'rm -f /data/ready; echo test -e /data/ready > /tmp/test; sed \"1i#!/bin/sh\" /tmp/test > /tmp/pg_isready;
      chmod +x /tmp/pg_isready; python3 -m http.server 5432 & sleep 8; touch /data/ready; wait'
    environment: { PATH: '/tmp:/usr/local/bin:/usr/bin:/bin' }
    ports: [ '5432:5432' ]
    volumes: [ 'data:/data' ]
  wait-db:
    image: python:3.11-slim
    command: sh -c 'until test -e /data/ready; do sleep 1; done; echo waited >> /data/log'
    depends_on: [ db ]
    volumes: [ 'data:/data' ]
  web:
    image: python:3.11-slim
    init: true
    command: sh -c 'sleep 1; (cd /data; ls ready || echo early) >> /data/log; touch /tmp/started; exec sleep infinity'
    depends_on: { wait-db: { condition: service_completed_successfully } }
    volumes: [ 'data:/data' ]
volumes: { data: }
";

#[test]
fn a_skipped_job_still_keeps_a_web_server_waiting_for_its_database() -> Result<()> {
    let home = form_patient_with_examples("layers-waits", &RADIATORS)?;
    write_project_file(&home, "notes/compose.yaml", WAITING)?;
    declare(&home, &[("notes", "")], "")?;
    let log = || in_web(&home, "notes", "test -e /tmp/started && echo $(cat /data/log)");
    assert_eq!(log()?, "waited ready");

    let first = radiator_of(&home, "notes")?.name();
    move_app(&home, "notes", if first == "bureau" { "cave" } else { "bureau" })?;
    assert_eq!(log()?, "waited ready ready");
    Ok(())
}
