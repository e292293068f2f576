//! A home begins with a Compose project that runs on its only machine. Then its machines are replaced, by the commands of
//! docs/guides/replace.md, and home.yaml is never edited.

use super::remedies::household::{terminal, verdict};
use anyhow::{Context, Result, bail, ensure};
use std::fs;
use thermidor_lab::Lab;
use thermidor_lab::home::Home;
use thermidor_model::ProblemCode;
use thermidor_tests::homes::apps::{
    docker_compose, eventually, in_part, in_projects, options_with_stand_ins, wait_until_whole,
    write_project_file,
};

const GUIDE: &str = include_str!("../../../docs/guides/replace.md");

/// As the first process of its container, Python does not react to SIGTERM. The image of `cache` declares a volume.
const COMPOSE: &str = "services:
  web:
    image: python:3.11-slim
    restart: always
    command: python3 -m http.server 8000 -d /photos
    ports: [ 8080:8000 ]
    volumes: [ photos:/photos ]
  cache: { image: 'redis:7' }
volumes: { photos: {}, cache: {} }
";

#[test]
fn a_running_project_comes_in_with_one_command_and_outlives_its_machines() -> Result<()> {
    let lab =
        Lab::new(&format!("first-project-{}", std::process::id()), &["salon"], options_with_stand_ins()?)?;
    let mut home = Home::new(lab, "salon");
    home.form_with(&["--slow=3"])?;

    add_the_project(&home)?;
    nothing_is_said_about_heat(&home)?;
    the_plan_names_hidden_data(&home)?;
    it_returns_onto_kept_data_unless_docker_runs_it(&home)?;

    let planned = "The old one still works";
    let dead = "The old one is dead";
    let afterwards = "Afterwards";
    home.lab.add("bureau")?.engine_ready()?;
    follow(&home, planned, "bureau")?;
    home.lab.radiator("salon")?.power_off()?;
    home.switch_to("bureau");
    has_the_photo(&home)?;

    // A further machine joins as cave and dies, and a spare one takes its name.
    home.lab.add("cave")?.engine_ready()?;
    home.join("cave", &[])?;
    home.start_units("cave", true)?;
    wait_until_whole(&home, "photos")?;
    home.lab.radiator("cave")?.power_off()?;
    home.lab.add("spare")?.engine_ready()?;
    follow(&home, dead, "spare")?;
    eventually("both copies", || {
        let screen = follow(&home, afterwards, "spare")?;
        ensure!(screen.contains("2 of 2") && !screen.contains("not joined"), "{screen}");
        Ok(())
    })?;
    has_the_photo(&home)?;
    Ok(home.lab.ensure_no_panic()?)
}

fn add_the_project(home: &Home) -> Result<()> {
    let salon = home.lab.radiator("salon")?;
    let folder = in_projects(home, "photos")?;
    write_project_file(home, "photos/compose.yaml", COMPOSE)?;
    docker_compose(salon, &folder, &["up", "--detach"])?;
    salon.run("docker", &["exec", "photos-web-1", "sh", "-c", "echo beach > /photos/first"])?;

    let refused = terminal(salon, "! thermidor add ./apps", "")?;
    ensure!(refused.contains("has no compose.yaml") && !salon.dir().join("home.yaml").exists());

    // The person agrees to the plan, and puts the import off.
    let declined = terminal(salon, "! thermidor add ./apps/photos", "y\nn\n")?;
    ensure!(declined.contains("waits for `thermidor import photos`"), "{declined}");
    let between =
        verdict(home, "the app to wait", |it| it.text.contains("photos is waiting to be imported"))?;
    ensure!(!between.needs_a_person(), "{between:?}");
    ensure!(between.causes().iter().all(|it| it.code == ProblemCode::DataAwaited), "{between:?}");
    home.run_here(&["status"])?;

    let imported = terminal(salon, "thermidor add ./apps/photos", "y\n")?;
    for output in ["photos-web-1 has 10 s to stop", "photos is running on salon"] {
        ensure!(imported.contains(output), "{imported}");
    }

    ensure!(docker_compose(salon, &folder, &["ps", "--quiet"])?.trim().is_empty());
    ensure!(fs::read_to_string(salon.dir().join("home.yaml"))?.contains("compose: ./apps/photos"));
    has_the_photo(home)
}

fn has_the_photo(home: &Home) -> Result<()> {
    let photo = eventually("the photo", || in_part(home, "photos", "web", "cat /photos/first"))?;
    ensure!(photo == "beach", "{photo}");
    Ok(())
}

fn nothing_is_said_about_heat(home: &Home) -> Result<()> {
    for command in ["status", "status --wide", "top", "events", "explain photos", "service show photos"] {
        let args: Vec<_> = command.split(' ').collect();
        let output = home.run_here(&args)?;
        let is_of_heat = |word: &str| word == "W" || word.to_lowercase().starts_with("heat");
        ensure!(!output.split_whitespace().any(is_of_heat), "{command}: {output}");
    }
    Ok(())
}

fn the_plan_names_hidden_data(home: &Home) -> Result<()> {
    let mounted = COMPOSE.replace("'redis:7'", "'redis:7', volumes: [ 'cache:/data' ]");
    write_project_file(home, "photos/compose.yaml", &mounted)?;
    let plan = terminal(home.lab.radiator("salon")?, "thermidor apply --dry-run", "")?;
    ensure!(plan.contains("/data of cache") && plan.contains("stays at unnamed/cache/data"), "{plan}");
    write_project_file(home, "photos/compose.yaml", COMPOSE)
}

fn it_returns_onto_kept_data_unless_docker_runs_it(home: &Home) -> Result<()> {
    let salon = home.lab.radiator("salon")?;
    let folder = in_projects(home, "photos")?;
    home.apply("home: maison\n")?;
    home.wait(120, "the app to end", |status| status.service("photos").is_none())?;

    eventually("its port to be free", || docker_compose(salon, &folder, &["up", "--detach"]))?;
    let refused = terminal(salon, "! thermidor add ./apps/photos --yes", "")?;
    ensure!(refused.contains("is in use under Docker Compose"), "{refused}");

    docker_compose(salon, &folder, &["down", "--timeout", "1"])?;
    terminal(salon, "thermidor add ./apps/photos --yes", "")?;
    has_the_photo(home)
}

/// Types the commands of a section of the guide, of which `join` runs on the machine `new`. Returns the last output.
fn follow(home: &Home, section: &str, new: &str) -> Result<String> {
    let text =
        GUIDE.split("\n## ").find(|it| it.starts_with(section)).context("the guide lacks the section")?;

    let mut output = String::new();
    for (prompt, command) in text.lines().filter_map(|line| line.strip_prefix("    ")?.split_once('#')) {
        output = match command.trim() {
            // The lab's machines share a host name, and have no systemd.
            "thermidor join" => {
                let Some(token) = output.lines().find(|line| line.starts_with("thermidor-1")) else {
                    bail!("no invitation comes before `join`");
                };
                let flags = format!("--radiator {prompt} --listen {}", home.listener(new)?);
                let joined = terminal(
                    home.lab.radiator(new)?,
                    &format!("thermidor join {token} {flags} </dev/null"),
                    "",
                )?;
                home.start_units(new, true)?;
                // The guide tells the person to wait for this.
                home.wait(120, "the new radiator", |it| it.in_sync(prompt))?;
                joined
            }
            command => terminal(home.lab.radiator(prompt)?, command, "y\n")?,
        };
    }
    Ok(output)
}
