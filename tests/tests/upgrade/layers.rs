//! The upgrade stops and starts every app. That must lose no file of a container, and repeat no job.

use super::{ensure_upgraded, home_from_released_package};
use anyhow::{Result, ensure};
use thermidor_tests::homes::apps::{eventually, in_part, move_app, radiator_of, write_project_file};
use thermidor_tests::homes::jobs::{hall, set_cold};
use thermidor_tests::homes::packaged::RADIATORS;

const COMPOSE: &str = "services:
  seed:
    image: debian:trixie-slim
    restart: 'no'
    command: sh -c 'echo seeded >> /data/log'
    volumes: [ 'data:/data' ]
  web:
    image: debian:trixie-slim
    init: true
    command: sleep infinity
    volumes: [ 'data:/data' ]
    depends_on: { seed: { condition: service_completed_successfully } }
volumes: { data: }
";

#[test]
#[ignore = "needs a released package: make test TIER=upgrade"]
fn the_released_package_hands_over_layers_and_completed_jobs() -> Result<()> {
    let packaged = home_from_released_package("released-layers")?;
    let home = &packaged.home;
    let in_web = |script: &str| eventually(script, || in_part(home, "notes", "web", script));

    let with_sensor = |yaml: String, name: &&str| {
        yaml.replace(&format!("  {name}: {{ heats: room, power: 250 }}\n"), &hall(name))
    };
    let yaml = RADIATORS.iter().fold(packaged.yaml(), with_sensor);
    write_project_file(home, "notes/compose.yaml", COMPOSE)?;
    home.apply(&format!("{yaml}apps:\n  notes: {{ compose: ./apps/notes, size: 64m }}\n"))?;

    // The radiator with the outdated layer is the one that wants heat.
    for (radiator, version) in [("bureau", 1), ("salon", 2)] {
        move_app(home, "notes", radiator)?;
        in_web(&format!("echo version {version} > /etc/app.conf"))?;
    }
    set_cold(home, "bureau", true)?;
    let runs = in_web("cat /data/log")?;

    let (has_succeeded, text) = packaged.upgrade(&[&packaged.package("2")])?;
    ensure!(has_succeeded, "{text}");
    ensure_upgraded(&packaged)?;
    assert_eq!(radiator_of(home, "notes")?.name(), "salon");
    assert_eq!(in_web("cat /etc/app.conf")?, "version 2");

    move_app(home, "notes", "bureau")?;
    assert_eq!(in_web("cat /etc/app.conf 2>/dev/null || echo none")?, "none");
    assert_eq!(in_web("cat /data/log")?, runs);
    Ok(())
}
