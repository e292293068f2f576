//! Two radiators and a witness. An app's password is on no witness's disk and in nothing that people read, and its files
//! outlive the radiator on which they were applied.

use anyhow::{Context, Result, ensure};
use std::fs;
use std::process::Command;
use thermidor_api::states::RadiatorState;
use thermidor_lab::command::output;
use thermidor_lab::home::{Home, Status};
use thermidor_lab::{Lab, Options};
use thermidor_tests::homes::apps::{
    APP_TIMEOUT_S, container_of, eventually, in_part, in_projects, radiator_of, write_project_file,
};
use thermidor_tests::homes::friends::files;

/// Every password in this test begins with this text.
const PASSWORD: &str = "hunter2";
const WITNESS: &str = "grenier";
const HOME: &str = "home: maison
radiators: { salon: { heats: room, power: 250 }, bureau: { heats: room, power: 250 } }
apps:
  wiki: { compose: ./apps/wiki, size: 64m, environment: { GIVEN: hunter2-given } }
";
const ENV: &str = "DB_PASSWORD=hunter2-db\n";
const WIKI: &str = r#"services:
  web:
    image: debian:trixie-slim
    command: [ sh, -c, "echo ${DB_PASSWORD} >/tmp/started; exec sleep infinity" ]
    stop_grace_period: 5s
    init: true
    environment: { A: "${DB_PASSWORD}", B: "${GIVEN}" }
    pre_stop: [ { command: [ sh, -c, "echo ${DB_PASSWORD} >/data/stopped; sync /data/stopped" ] } ]
    configs: [ c ]
    volumes: [ "data:/data", "./site.conf:/site.conf:ro" ]
configs: { c: { content: "${DB_PASSWORD}" } }
volumes: { data: }
"#;
/// The engine can't mount the first part's volume and repeats its options; the second part's test prints its password.
const BROKEN: &str = r#"services:
  nas: { image: debian:trixie-slim, command: sleep infinity, volumes: [ "nas:/nas" ] }
  db:
    image: debian:trixie-slim
    command: sleep infinity
    init: true
    healthcheck: { test: "echo no login with ${NASPW}; false", interval: 1s, retries: 1 }
volumes:
  nas: { driver_opts: { type: tmpfs, device: tmpfs, o: "password=hunter2-literal,credentials=${NASPW}" } }
"#;

#[test]
fn variables_stay_sealed_and_source_files_outlive_their_radiator() -> Result<()> {
    let program = thermidor_tests::program("thermidor")?;
    let options = Options::beside(&program).with_images(&[], &|text| eprintln!("{text}"))?;
    let lab = Lab::new(&format!("sources-{}", std::process::id()), &["salon", "bureau"], options)?;
    let mut home = Home::new(lab, "salon");
    home.form()?;

    home.lab.add_witness(WITNESS)?;
    home.join(WITNESS, &["--witness"])?;
    home.start_units(WITNESS, false)?;
    home.wait(APP_TIMEOUT_S, "three voters", |status| status.voters() == 3)?;

    for (path, text) in [("wiki/compose.yaml", WIKI), ("wiki/.env", ENV), ("wiki/site.conf", "listen 80;\n")]
    {
        write_project_file(&home, path, text)?;
    }
    home.apply(HOME)?;

    the_app_has_its_passwords(&home).context("the first start")?;
    a_missing_env_file_changes_nothing(&home).context("without .env")?;
    the_engines_words_are_masked(&home).context("a broken app")?;
    the_witness_has_no_password(&home).context("the witness")?;
    the_files_outlive_a_theft(&mut home).context("a theft")
}

fn the_app_has_its_passwords(home: &Home) -> Result<()> {
    eventually("the passwords in the part", || {
        let seen = in_part(home, "wiki", "web", "echo $A $B $(cat /tmp/started /c)")?;
        ensure!(seen == "hunter2-db hunter2-given hunter2-db hunter2-db", "{seen}");
        Ok(())
    })
}

fn a_missing_env_file_changes_nothing(home: &Home) -> Result<()> {
    fs::remove_file(in_projects(home, "wiki/.env")?)?;
    let file = home.lab.radiator("salon")?.dir().join("home.yaml");
    let printed = home.expect_refusal_on("salon", &["apply", &file.to_string_lossy(), "--yes"])?;
    ensure!(
        printed.contains("DB_PASSWORD of wiki had a value") && printed.contains("home-yaml --to"),
        "{printed}"
    );
    write_project_file(home, "wiki/.env", ENV)
}

fn the_engines_words_are_masked(home: &Home) -> Result<()> {
    write_project_file(home, "broken/compose.yaml", BROKEN)?;
    write_project_file(home, "broken/.env", "NASPW=hunter2-nas\n")?;
    home.apply(&format!("{HOME}  broken: {{ compose: ./apps/broken, size: 64m }}\n"))?;

    let commands = [&["status"][..], &["status", "-o", "json"], &["explain", "broken"], &["events"]];
    let shown = |command: &[&str]| -> Result<String> {
        let printed = home.lab.radiator("salon")?.thermidor(command, APP_TIMEOUT_S)?;
        let text = String::from_utf8([printed.stdout, printed.stderr].concat())?;
        assert!(!text.contains(PASSWORD), "{command:?}: {text}");
        Ok(text)
    };

    eventually("both troubles in the status, and one among the events", || {
        let [_, status, _, events] = commands.map(shown);
        let status = status?;
        let events = events?;
        ensure!(status.contains("credentials=***") && status.contains("no login with ***"), "{status}");
        ensure!(events.contains("***"), "{events}");
        Ok(())
    })?;
    home.apply(HOME)
}

fn the_witness_has_no_password(home: &Home) -> Result<()> {
    eventually("the last revision on the witness", || {
        let events = home.run_on(WITNESS, &["events"])?;
        events.contains("version 3 of home.yaml was applied").then_some(()).context("it is not there")
    })?;

    let mut has_declaration = false;
    for (path, _) in files(&home.lab.radiator(WITNESS)?.dir().join("data/raft"))? {
        let text = String::from_utf8_lossy(&fs::read(&path)?).into_owned();
        ensure!(!text.contains(PASSWORD), "{} has a password", path.display());
        has_declaration |= text.contains("debian:trixie-slim");
    }
    ensure!(has_declaration, "the log was not found, or is not plain text");

    let printed = home.run_on(WITNESS, &["home-yaml"])?;
    ensure!(printed.contains("compose: ./apps/wiki") && !printed.contains(PASSWORD), "{printed}");

    let copy = home.lab.radiator(WITNESS)?.dir().to_owned();
    let salon = home.lab.radiator("salon")?.dir();
    output(Command::new("cp").arg("-a").args([salon.join("home.yaml"), salon.join("apps")]).arg(&copy))?;
    let file = copy.join("home.yaml");
    let shown = home.run_on(WITNESS, &["apply", &file.to_string_lossy(), "--dry-run"])?;
    ensure!(shown.trim() == "nothing changes", "{shown}");
    let refusal = home.expect_refusal_on(WITNESS, &["apply", &file.to_string_lossy(), "--yes"])?;
    ensure!(refusal.contains("a witness can't apply this"), "{refusal}");
    Ok(())
}

fn the_files_outlive_a_theft(home: &mut Home) -> Result<()> {
    let is_on_both = |status: &Status| {
        let replicas = status.volumes.iter().filter(|v| v.name == "wiki").flat_map(|v| &v.replicas);
        replicas.filter(|replica| replica.in_sync).count() == 2 && status.service("broken").is_none()
    };
    home.wait(APP_TIMEOUT_S, "wiki alone, on both radiators", is_on_both)?;
    home.run_here(&["volume", "rm", "broken", "--yes"])?;

    fs::remove_dir_all(in_projects(home, "")?)?;
    home.lab.radiator("salon")?.power_off()?;
    home.switch_to("bureau");
    let has_taken_over = |status: &Status| {
        status.runs_on("wiki") == Some("bureau")
            && status.member("salon").is_some_and(|it| it.state != RadiatorState::On)
    };
    home.wait(APP_TIMEOUT_S, "wiki on bureau", has_taken_over)?;
    the_app_has_its_passwords(home)?;

    let started = ["inspect", "--format", "{{.State.StartedAt}}", &container_of("wiki", "web")];
    let bureau = radiator_of(home, "wiki")?;
    let started_at = bureau.run("docker", &started)?;

    let done = bureau.thermidor(&["leave", "salon", "--stolen"], APP_TIMEOUT_S)?;
    let printed = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success() && printed.contains("has the variables of wiki."), "{printed}");

    let folder = bureau.dir().join("again");
    let file = home.run_here(&["home-yaml", "--to", &folder.to_string_lossy()])?;
    ensure!(fs::read_to_string(folder.join("apps/wiki/.env"))? == ENV);
    ensure!(home.run_here(&["apply", file.trim()])?.trim() == "nothing changes");
    ensure!(!home.run_here(&["events"])?.contains("version 4 of"), "the same files were stored again");

    // The home keeps a file of which only a comment has changed, and seals its values under the new key.
    let edited = format!("# for the wiki\n{ENV}");
    fs::write(folder.join("apps/wiki/.env"), &edited)?;
    ensure!(home.run_here(&["apply", file.trim()])?.trim() == "nothing changes");
    let later = bureau.dir().join("later");
    home.run_here(&["home-yaml", "--to", &later.to_string_lossy()])?;
    ensure!(fs::read_to_string(later.join("apps/wiki/.env"))? == edited);
    ensure!(bureau.run("docker", &started)? == started_at, "wiki has restarted");

    in_part(home, "wiki", "web", "rm -f /data/stopped")?;
    fs::write(folder.join("apps/wiki/site.conf"), "listen 81;\n")?;
    home.run_here(&["apply", file.trim(), "--yes"])?;
    eventually("the changed file, and what the hook has written", || {
        let seen = in_part(home, "wiki", "web", "cat /site.conf /data/stopped")?;
        ensure!(seen == "listen 81;\nhunter2-db", "{seen}");
        Ok(())
    })
}
