//! `thermidor run` and `exec` from another radiator than the app's, and a changed variable.

use anyhow::{Context, Result, ensure};
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use thermidor_lab::command::output;
use thermidor_lab::home::Home;
use thermidor_lab::{Lab, Options, Radiator};
use thermidor_model::spec::APP_RECORDS;
use thermidor_tests::homes::apps::{
    APP_TIMEOUT_S, container_of, declare_apps, eventually, move_app, radiator_of, wait_until_whole,
    write_project_file,
};

const APP: &str = "notes: { compose: ./apps/notes, size: 128m, on_demand: setup, once: seed }";
const SEAT: &str = "salon";

/// `web` crashes until it has a key. If it finds the file `slow`, it renames that some seconds after SIGTERM.
const COMPOSE: &str = r#"services:
  web:
    image: debian:trixie-slim
    command: sh -c 'test -s /data/key || exit 1; trap "test -e /data/slow && sleep 4 && mv /data/slow /data/last; exit 0" TERM; sleep infinity & wait'
    environment: { COLOUR: red }
    volumes: [ "data:/data" ]
    depends_on: { db: { condition: service_healthy } }
  db:
    image: debian:trixie-slim
    command: sleep infinity
    environment: { PASSWORD: only-for-the-database }
    healthcheck: { test: "true" }
  seed:
    image: debian:trixie-slim
    command: sh -c 'echo red >> /data/seeded'
    volumes: [ "data:/data" ]
  setup:
    build: ./setup
    profiles: [ tools ]
    volumes: [ "data:/data", "./result:/result:ro" ]
  cli:
    image: debian:trixie-slim
    profiles: [ tools ]
    command: sh -c 'getent hosts db >&2 && cat /data/setup -'
    volumes: [ "data:/data" ]
    depends_on: { db: { condition: service_healthy }, setup: { condition: service_completed_successfully } }
volumes:
  data:
"#;

#[test]
fn commands_reach_an_app_from_another_radiator_and_end_with_its_lease() -> Result<()> {
    let options = Options::beside(&thermidor_tests::program("thermidor")?)
        .with_images(&[], &|text| eprintln!("{text}"))?;
    let home = Home::new(
        Lab::new(&format!("one-off-{}", std::process::id()), &[SEAT, "bureau", "cave"], options)?,
        SEAT,
    );
    home.form_with(&["--slow=3"])?;

    write_project_file(&home, "notes/compose.yaml", COMPOSE)?;
    write_project_file(
        &home,
        "notes/setup/Dockerfile",
        "FROM debian:trixie-slim\nCMD tee /data/setup < /result\n",
    )?;
    write_project_file(&home, "notes/result", "done\n")?;
    declare_apps(&home, &[APP])?;

    eventually("the advice to use `run`", || {
        let printed =
            home.expect_refusal_on(radiator_of(&home, "notes")?.name(), &["exec", "notes/web", "true"])?;
        ensure!(printed.contains("thermidor run notes/web"), "{printed}");
        Ok(())
    })?;
    shell(&home, "echo open | $T run --rm notes/web sh -c 'getent hosts db && cat > /data/key'")?;

    away_from_seat(&home)?;
    for verb in ["exec", "run"] {
        streams_and_codes_arrive(&home, verb)?;
    }
    assert_eq!(shell(&home, "echo typed | $T run notes/cli")?, "done\ntyped");

    let labels = r#"{{index .Config.Labels "com.docker.compose.project"}} {{index .Config.Labels "com.docker.compose.service"}}"#;
    let printed = radiator_of(&home, "notes")?
        .run("docker", &["inspect", "-f", labels, &container_of("notes", "db")])?;
    assert_eq!(printed.trim(), "notes db");
    shell(&home, "$T exec notes/web getent hosts notes-db-1 notes_db_1 db.notes_default")?;

    a_variable_restarts_only_its_part(&home)?;
    one_part_stops_and_restarts(&home)?;
    an_export_right_after_a_stop_has_the_last_write(&home)?;
    a_stopped_app_starts_only_dependencies(&home)?;
    no_command_is_left_behind(&home)?;

    let seeded =
        eventually("the job's file", || shell(&home, "$T run --no-deps notes/web cat /data/seeded"))?;
    assert_eq!(seeded, "red", "no move, change or restart repeats a job under `once:`");

    a_job_that_outlives_its_daemon_runs_once(&home)?;
    a_part_that_cant_be_created_ends_the_wait(&home)
}

fn a_job_that_outlives_its_daemon_runs_once(home: &Home) -> Result<()> {
    let compose = "services:
  seed:
    image: debian:trixie-slim
    command: sh -c 'until test -e /data/go; do sleep 0.2; done; sleep 2; echo once >> /data/seeded'
    volumes: [ 'data:/data' ]
  web:
    image: debian:trixie-slim
    command: sleep infinity
    init: true
    volumes: [ 'data:/data' ]
    depends_on: { seed: { condition: service_completed_successfully } }
volumes: { data: }
";
    write_project_file(home, "slow/compose.yaml", compose)?;
    eventually("the new app", || {
        declare_apps(home, &[APP, "slow: { compose: ./apps/slow, size: 64m, once: seed }"])
    })?;

    // The app does not count as running yet, so only the engine reaches the job.
    let job = container_of("slow", "seed");
    let active = eventually("the job to run", || {
        let runs_job = |radiator: &&Radiator| radiator.run("docker", &["exec", &job, "true"]).is_ok();
        home.lab.radiators().iter().find(runs_job).context("no engine runs it")
    })?;

    ensure!(active.unit("run", |unit| unit.kill9())?, "the daemon did not run");
    active.run("docker", &["exec", &job, "touch", "/data/go"])?;
    eventually("the job's record", || {
        let volume = radiator_of(home, "slow")?.paths()?.volume("slow");
        let records = volume.join("mnt").join(APP_RECORDS);
        Ok(radiator_of(home, "slow")?
            .run("sh", &["-c", "ls \"$0\" | grep seed", &records.to_string_lossy()])?)
    })?;

    shell(home, "$T restart slow")?;
    assert_eq!(eventually("the app", || shell(home, "$T exec slow/web cat /data/seeded"))?, "once");
    Ok(())
}

fn a_part_that_cant_be_created_ends_the_wait(home: &Home) -> Result<()> {
    let compose = "services:
  web: { image: 'debian:trixie-slim' }
  bare: { image: 'debian:trixie-slim', entrypoint: [ '' ] }
";
    write_project_file(home, "broken/compose.yaml", compose)?;
    eventually("the new app", || {
        declare_apps(home, &[APP, "broken: { compose: ./apps/broken, size: 64m }"])
    })?;

    let printed = shell(home, "! $T run --no-deps broken/web true 2>&1")?;
    ensure!(printed.to_lowercase().contains("no command specified"), "{printed}");
    Ok(())
}

/// Runs a script in which `$T` is `thermidor`.
fn shell(home: &Home, script: &str) -> Result<String> {
    println!("  # {script}");
    let mut command = home.lab.radiator(SEAT)?.command("timeout")?;
    command.args(["300", "sh", "-c", script]).env("T", thermidor_tests::program("thermidor")?);
    Ok(output(&mut command)?.trim().to_owned())
}

fn away_from_seat(home: &Home) -> Result<&Radiator> {
    eventually("the move", || move_app(home, "notes", "bureau"))?;
    // The app counts as running while a part is still waiting for its next start.
    eventually("web to run", || shell(home, "$T exec notes/web sleep 1"))?;
    radiator_of(home, "notes")
}

fn streams_and_codes_arrive(home: &Home, verb: &str) -> Result<()> {
    let web = format!("$T {verb} notes/web");
    let sum = shell(home, "head -c 20000000 $T | cksum")?;
    for (script, expected) in [
        (format!("head -c 20000000 $T | {web} cat | cksum"), sum.as_str()),
        (format!("{web} sh -c 'echo out; echo err >&2; exit 7' 2>&1 >/dev/null; echo $?"), "err\n7"),
        (format!("yes | {web} head -1; echo $?"), "y\n0"),
        (format!("{web} yes | head -1"), "y"),
        (format!("{web} no-such-program >/dev/null || echo failed"), "failed"),
        (
            format!(
                "B=b $T {verb} -u 33 -w /data -e A=a -e B notes/web sh -c 'echo $(id -u) $A$B $COLOUR $(cat key)'"
            ),
            "33 ab red open",
        ),
    ] {
        assert_eq!(shell(home, &script)?, expected, "{script}");
    }

    let typed = r#"until [ "$(stty size)" = "31 97" ]; do sleep 0.1; done; exit 9"#;
    let script =
        format!("echo '{typed}' | script -qec 'stty rows 31 cols 97; {web} sh' /dev/null >&2; echo $?");
    assert_eq!(shell(home, &script)?, "9");
    Ok(())
}

fn one_part_stops_and_restarts(home: &Home) -> Result<()> {
    let active = radiator_of(home, "notes")?;
    let started = |part: &str| {
        active.run("docker", &["inspect", "-f", "{{.State.StartedAt}}", &container_of("notes", part)])
    };
    let db = started("db")?;
    shell(home, "$T stop notes/web")?;
    eventually("the stop to show", || shell(home, "$T status | grep 'web is stopped'"))?;

    for verb in ["start", "restart"] {
        let before = started("web")?;
        shell(home, &format!("$T {verb} notes/web"))?;
        eventually("web to run again", || {
            shell(home, "$T exec notes/web true && ! $T status | grep 'web is stopped'")
        })?;
        assert_ne!(started("web")?, before);
    }
    assert_eq!(started("db")?, db);
    Ok(())
}

fn a_variable_restarts_only_its_part(home: &Home) -> Result<()> {
    let active = radiator_of(home, "notes")?;
    let started =
        || active.run("docker", &["inspect", "-f", "{{.State.StartedAt}}", &container_of("notes", "db")]);
    let before = started()?;
    write_project_file(home, "notes/compose.yaml", &COMPOSE.replace("red", "blue"))?;
    declare_apps(home, &[APP])?;
    eventually("the variable", || shell(home, "$T exec notes/web printenv COLOUR | grep blue"))?;
    wait_until_whole(home, "notes")?;
    assert_eq!(started()?, before);
    Ok(())
}

fn an_export_right_after_a_stop_has_the_last_write(home: &Home) -> Result<()> {
    let folder = home.lab.radiator(SEAT)?.dir().join("export").display().to_string();
    shell(home, "$T exec notes/web sh -c 'echo goodbye > /data/slow'")?;
    shell(home, &format!("$T stop notes && $T export notes {folder}"))?;
    assert_eq!(shell(home, &format!("cat {folder}/data/notes/volumes/*/last"))?, "goodbye");
    shell(home, &format!("grep notes-db-1 {folder}/compose.yaml")).map(drop)
}

fn a_stopped_app_starts_only_dependencies(home: &Home) -> Result<()> {
    let stopped =
        || home.wait(APP_TIMEOUT_S, "the stop", |s| s.service("notes").is_some_and(|it| it.active.is_none()));
    stopped()?;
    assert!(
        home.expect_refusal_on(SEAT, &["exec", "notes/web", "true"])?.contains("thermidor run notes/web")
    );

    for (options, expected) in [(&[][..], &["db"][..]), (&["--no-deps"], &[])] {
        let mut command = start_command(home, options)?;
        let mut running = containers(home.lab.radiators(), "--all=false")?;
        running.retain(|name| !name.contains("-run-"));
        assert_eq!(running, Vec::from_iter(expected.iter().map(|part| container_of("notes", part))));
        drop(command.stdin.take());
        assert!(command.wait()?.success());
        stopped()?;
    }

    shell(home, "$T run notes/web sh -c 'echo stopped > /data/key' && $T start notes")?;
    away_from_seat(home)?;
    assert_eq!(shell(home, "$T exec notes/web cat /data/key")?, "stopped");
    Ok(())
}

/// Starts a command that succeeds at the end of its input, and at SIGTERM.
fn start_command(home: &Home, options: &[&str]) -> Result<Child> {
    let mut command =
        home.lab.radiator(SEAT)?.command(&thermidor_tests::program("thermidor")?.to_string_lossy())?;
    command.arg("run").args(options).args([
        "notes/web",
        "sh",
        "-c",
        "trap 'exit 0' TERM; echo begun; read line; true",
    ]);

    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let line = BufReader::new(child.stdout.as_mut().context("its output")?).lines().next().transpose()?;
    ensure!(line.as_deref() == Some("begun"), "{line:?}");
    Ok(child)
}

fn containers<'a>(radiators: impl IntoIterator<Item = &'a Radiator>, option: &str) -> Result<Vec<String>> {
    let mut all = Vec::new();
    for radiator in radiators {
        all.extend(
            radiator
                .run("docker", &["ps", option, "--filter", "label=thermidor.home", "--format", "{{.Names}}"])?
                .lines()
                .map(String::from),
        );
    }
    Ok(all)
}

fn no_command_is_left_behind(home: &Home) -> Result<()> {
    let wait_for_no_command = |option| {
        eventually("the command's end", || {
            let names = containers(home.lab.radiators(), option)?;
            ensure!(!names.iter().any(|name| name.contains("-run-")), "{names:?}");
            Ok(())
        })
    };
    let fails = |mut command: Child| {
        eventually("its exit", || command.try_wait()?.context("it runs")).map(|it| !it.success())
    };

    let command = start_command(home, &[])?;
    move_app(home, "notes", "cave")?;
    assert!(fails(command)?, "an interrupted command is no success");
    wait_for_no_command("--all")?;

    // Only the guard can end this command.
    let command = start_command(home, &[])?;
    let active = radiator_of(home, "notes")?;
    ensure!(active.unit("run", |daemon| daemon.signal(rustix::process::Signal::STOP))?);
    home.lab.cut_all(active.name())?;
    home.wait(120, "a failover", |s| s.runs_on("notes").is_some_and(|on| on != active.name()))?;

    home.lab.heal()?;
    wait_for_no_command("--all=false")?;
    assert!(fails(command)?);
    active.unit("run", |daemon| daemon.kill9())?;
    wait_for_no_command("--all")
}
