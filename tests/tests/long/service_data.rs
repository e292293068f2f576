//! A service's data: the `VOLUME` of its image, `thermidor cp` and `thermidor run`.

use anyhow::{Context, Result, ensure};
use thermidor_lab::command::output;
use thermidor_lab::home::Home;
use thermidor_lab::{Lab, Options};
use thermidor_tests::homes::apps::{eventually, radiator_of, write_project_file};
use thermidor_tests::homes::places::UsbDisk;

const SEAT: &str = "salon";

/// The service runs as a user who can write only where the image lets it.
const DOCKERFILE: &str = "FROM debian:trixie-slim
RUN mkdir /db /files && echo seed > /db/rows && chown -R 1234 /db /files
VOLUME /db
USER 1234
CMD [\"sleep\", \"infinity\"]
";

fn declaration(mounts: &str) -> String {
    format!(
        "home: maison
backup: {{ every: 12h, to: [ disk ], drill: never }}
backup_places: {{ disk: {{ address: /run/backups }} }}
services:
  db:
    build: ./apps/db
    init: true
    volumes: [ {mounts} ]
volumes:
  files: {{ size: 64m }}
  rows: {{ size: 64m }}
"
    )
}

fn shell(home: &Home, script: &str) -> Result<String> {
    println!("  # {script}");
    let radiator = home.lab.radiator(SEAT)?;
    let mut command = radiator.command("timeout")?;
    command.args(["300", "sh", "-ec", script]).env("T", thermidor_tests::program("thermidor")?);
    Ok(output(command.env("D", radiator.dir()))?.trim().to_owned())
}

fn await_output(home: &Home, script: &str, wanted: &str) -> Result<()> {
    eventually(script, || {
        let printed = shell(home, script)?;
        ensure!(printed == wanted, "it prints {printed:?}");
        Ok(())
    })
}

fn wait_until_replicated(home: &Home, volumes: usize) -> Result<()> {
    let is_whole = |status: &thermidor_lab::home::Status| {
        let in_sync = status.volumes.iter().flat_map(|volume| &volume.replicas).filter(|it| it.in_sync);
        status.runs_on("db").is_some() && in_sync.count() == 3 * volumes
    };
    home.wait(180, "db to run, in sync everywhere", is_whole).map(drop)
}

#[test]
fn the_volume_of_a_services_image_outlives_its_radiator_and_takes_cp_and_run() -> Result<()> {
    let options = Options::beside(&thermidor_tests::program("thermidor")?)
        .with_images(&[], &|text| eprintln!("{text}"))?;
    let name = format!("service-data-{}", std::process::id());
    let home = Home::new(Lab::new(&name, &[SEAT, "bureau", "cave"], options)?, SEAT);
    home.form_with(&["--slow=3"])?;
    write_project_file(&home, "db/Dockerfile", DOCKERFILE)?;
    UsbDisk::formatted(&home, "usb", "ext4")?.plug(home.lab.radiator(SEAT)?, "/run/backups")?;

    let first = declaration("'files:/files'");
    home.apply(&first)?;
    wait_until_replicated(&home, 2)?;
    if radiator_of(&home, "db")?.name() == SEAT {
        eventually("the move", || shell(&home, "$T move db bureau"))?;
    }
    await_output(&home, "$T exec db -- sh -c 'cat /db/rows; echo one >> /db/rows; sync /db/rows'", "seed")?;

    files_are_copied_in_and_out(&home)?;
    commands_run_beside_the_service_and_while_it_is_stopped(&home)?;

    // The home's own volume is no difference to the file, and outlives a radiator.
    let started = "$T exec db -- stat -c %Y /proc/1";
    let before = shell(&home, started)?;
    home.apply(&first)?;
    assert_eq!(shell(&home, started)?, before);
    wait_until_replicated(&home, 2)?;
    if radiator_of(&home, "db")?.name() == SEAT {
        eventually("the move", || shell(&home, "$T move db bureau"))?;
    }
    let active = radiator_of(&home, "db")?;
    active.power_off()?;
    await_output(&home, "$T exec db -- cat /db/rows", "seed\none\ntwo")?;
    active.power_on()?;
    wait_until_replicated(&home, 2)?;

    shell(
        &home,
        "$T add backup --yes --file $D/home.yaml --to disk && $T backup run db && $T restore db --to $D/restored",
    )?;
    let restored = home.lab.radiator(SEAT)?.dir().join("restored/db-unnamed/db/rows");
    assert_eq!(std::fs::read_to_string(&restored).context("the backup has it")?, "seed\none\ntwo\n");

    // A volume that is declared there later gets the data.
    home.apply(&declaration("'files:/files', 'rows:/db'"))?;
    await_output(
        &home,
        "$T exec db -- cat /db/rows /.thermidor-old/db/rows",
        &["seed\none\ntwo"; 2].join("\n"),
    )?;

    an_earlier_backup_is_restored_as_its_hint_says(&home, &first)?;
    a_stopped_service_gets_a_volume_for_its_first_such_folder(&home, &first)
}

fn a_stopped_service_gets_a_volume_for_its_first_such_folder(home: &Home, declared: &str) -> Result<()> {
    let with_memo =
        declared.replace("services:\n", "services:\n  memo: { build: ./apps/memo, init: true }\n");
    write_project_file(home, "memo/Dockerfile", &DOCKERFILE.replace("VOLUME /db\n", ""))?;
    home.apply(&with_memo)?;
    await_output(home, "$T exec memo -- cat /db/rows", "seed")?;

    shell(home, "$T stop memo")?;
    write_project_file(home, "memo/Dockerfile", DOCKERFILE)?;
    home.apply(&with_memo)?;
    home.wait(180, "its volume", |status| status.volumes.iter().any(|volume| volume.name == "memo-unnamed"))?;
    shell(home, "$T run memo sh -c 'echo imported >> /db/rows' && $T start memo")?;
    await_output(home, "$T exec memo -- cat /db/rows", "seed\nimported")?;

    // The volume `rows` stays, although nothing mounts it any more.
    wait_until_replicated(home, 4)
}

fn an_earlier_backup_is_restored_as_its_hint_says(home: &Home, without_mount: &str) -> Result<()> {
    let refusal = home.expect_refusal_on(SEAT, &["restore", "db", "--yes"])?;
    ensure!(refusal.contains("from before db had the volume rows at /db"), "{refusal}");

    shell(home, "$T restore db --cancel --yes")?;
    home.apply(without_mount)?;
    await_output(home, "$T exec db -- sh -c 'test ! -e /.thermidor-old && echo later >> /db/rows'", "")?;
    shell(home, "$T restore db --yes")?;
    await_output(home, "$T exec db -- cat /db/rows", "seed\none\ntwo")
}

fn files_are_copied_in_and_out(home: &Home) -> Result<()> {
    shell(home, "mkdir -p $D/in/below && echo letter > $D/in/below/letter && echo logo > $D/logo")?;
    shell(home, "$T cp $D/in/. db:/files && $T cp $D/logo db:/files/ && $T cp $D/logo db:/db/logo")?;
    let listed = shell(
        home,
        "$T exec db -- sh -c 'ls -A /files | grep -v lost+found; stat -c %u /files/logo /db/logo'",
    )?;
    assert_eq!(listed, "below\nlogo\n1234\n1234");

    let copied =
        shell(home, "$T cp db:/files $D/out && $T cp db:/db/rows $D/out && cd $D/out && ls -A && cat rows")?;
    assert_eq!(copied, "below\nlogo\nrows\nseed\none");
    let refusal = home.expect_refusal_on(SEAT, &["cp", "db:/etc/passwd", "/run/passwd"])?;
    ensure!(refusal.contains("/db, /files"), "{refusal}");
    Ok(())
}

fn commands_run_beside_the_service_and_while_it_is_stopped(home: &Home) -> Result<()> {
    let hardening = "sh -c 'grep -E \"CapBnd|NoNewPrivs\" /proc/1/status; id -u'";
    assert_eq!(
        shell(home, &format!("$T run db {hardening}"))?,
        shell(home, &format!("$T exec db -- {hardening}"))?
    );
    assert_eq!(shell(home, "$T run db sh -c 'exit 7' || echo $?")?, "7");

    shell(home, "$T stop db")?;
    shell(home, "echo two | $T run db sh -c 'cat >> /db/rows; sync /db/rows; sleep 2'")?;
    ensure!(shell(home, "$T exec db -- true").is_err(), "the command has not started the service");
    assert_eq!(shell(home, "$T cp db:/db/rows $D/rows && tail -1 $D/rows")?, "two");

    shell(home, "$T start db")?;
    await_output(home, "$T exec db -- tail -1 /db/rows", "two")?;
    let events = home.run_here(&["events"])?;
    ensure!(!events.contains("crash") && !events.contains("ended with"), "{events}");
    Ok(())
}
