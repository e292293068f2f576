//! Nothing is stopped for an image that is not there, a broken one is taken back, and a built image is handed on.

use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_lab::command::until;
use thermidor_lab::home::Status;
use thermidor_lab::home_images;
use thermidor_tests::homes::new_image::upgrade_without_mirror;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome};

#[test]
fn mail_goes_on_with_its_old_image_while_the_new_one_is_missing_or_broken() -> Result<()> {
    upgrade_without_mirror("new-image", &thermidor_tests::program("thermidor")?, &home_images(), &["run"])
}

/// A Dockerfile of which two builds have different ids.
const SITE: &str =
    "FROM thermidor/record:1\nRUN cp /proc/sys/kernel/random/uuid /id\nCMD [\"sleep\", \"infinity\"]\n";
const ENDLESS: &str = "FROM thermidor/record:1\nRUN sleep 3000\n";

#[test]
fn a_built_image_is_handed_on_and_a_service_that_is_down_waits_for_no_other_build() -> Result<()> {
    let mut home = RecordHome::form("built-images")?;
    let mut services = String::new();
    let mut declare = |home: &RecordHome, name: &str, dockerfile: &str| -> Result<()> {
        let folder = home.radiator("salon")?.dir().join(name);
        std::fs::create_dir(&folder)?;
        std::fs::write(folder.join("Dockerfile"), dockerfile)?;
        services.push_str(&format!("  {name}:\n    build: {name}\n    stop_grace_period: 1s\n"));
        home.declare(&services)
    };
    let inspect = |home: &RecordHome, radiator: &str, field: &str| -> Result<String> {
        let printed =
            home.radiator(radiator)?.run("docker", &["inspect", "-f", field, "thermidor.maison.site"])?;
        Ok(printed.trim().to_owned())
    };

    declare(&home, "site", SITE)?;
    let ids = until(Duration::from_secs(400), "a container on each radiator", || {
        std::thread::sleep(Duration::from_millis(500));
        Ok(RADIATORS
            .iter()
            .map(|name| inspect(&home, name, "{{.Image}}").ok())
            .collect::<Option<BTreeSet<_>>>())
    })?;
    ensure!(ids.len() == 1, "more than one radiator has built it: {ids:?}");

    declare(&home, "endless", ENDLESS)?;
    let status = home.home.wait(180, "every radiator to wait for that build", |s| {
        let reason = s.service("endless").map_or("", |service| service.reason.as_str());
        s.runs_on("site").is_some()
            && reason.contains("being downloaded or built")
            && RADIATORS.iter().all(|name| reason.contains(name))
    })?;

    let active = status.runs_on("site").context("the site runs")?;
    for standby in RADIATORS.into_iter().filter(|name| *name != active) {
        // The name goes first, or the daemon would create the container again at once.
        let image = inspect(&home, standby, "{{.Config.Image}}")?;
        home.radiator(standby)?.run("docker", &["rmi", "--force", &image])?;
        home.radiator(standby)?.run("docker", &["rm", "thermidor.maison.site"])?;
    }
    home.home.wait(120, "a warning", |s| {
        s.warnings.iter().any(|warning| warning.contains("no standby is ready to run site"))
    })?;

    home.run_commands_away_from(&[active])?;
    home.radiator(active)?.power_off()?;
    // The timeout is less than a radiator waits for another one's build.
    home.home.wait(400, "the site to run elsewhere", |s| s.runs_on("site").is_some_and(|on| on != active))?;
    Ok(())
}

#[test]
fn a_service_that_has_never_run_keeps_no_radiator_from_going_off() -> Result<()> {
    let mut home = RecordHome::form("never-ran")?;
    let service = "  late:\n    image: thermidor/late:1\n    volumes: [ \"late:/data\" ]\n";
    home.declare_with(service, "  late: { size: 64m, replicas: 3 }\n")?;

    let first_radiator = |status: &Status| {
        let volume = status.volumes.iter().find(|it| it.name == "late" && it.replicas.len() == 3)?;
        volume.replicas.iter().find(|it| it.in_sync).map(|it| it.radiator.clone())
    };
    let status = home.home.wait(120, "the empty replicas", |s| first_radiator(s).is_some())?;
    let first = first_radiator(&status).context("the first replica")?;

    home.run_commands_away_from(&[&first])?;
    home.home.run_here(&["off", &first, "--power-off", "--yes", "--no-wait"])?;

    for name in RADIATORS {
        home.radiator(name)?.run("docker", &["tag", "thermidor/record:1", "thermidor/late:1"])?;
    }
    home.home.wait(300, "it to start elsewhere", |s| s.runs_on("late").is_some_and(|on| on != first))?;
    home.home.run_here(&["on", &first])?;
    home.wait_until_healed().map(drop)
}
