//! An app with a disk under `host:`. One radiator has the disk, the others only its empty mount point.

use anyhow::{Result, ensure};
use std::path::Path;
use thermidor_lab::Radiator;
use thermidor_lab::home::{Home, Status};
use thermidor_tests::homes::apps::{
    APP_TIMEOUT_S, container_of, declare_apps, eventually, form_patient_with_examples, in_projects,
    radiator_of, wait_until_whole, write_project_file,
};
use thermidor_tests::homes::three_radiators::RADIATORS;

/// The lab's radiators do not share `/run`.
const USB: &str = "/run/media/usb";
const PHOTOS: &str = "photos: { compose: ./apps/photos, size: 64m, host: [ /run/media/usb ] }";
const UNMOUNTED: &str = "no file system mounted at /run/media/usb";
const WAY_OUT: &str = "`thermidor service accept-folders photos`";

/// Each start of `photos` leaves a file. `db` keeps the app running while `photos` does not.
const COMPOSE: &str = r#"services:
  photos:
    image: python:3.11-slim
    init: true
    command: sh -c 'mktemp -p /photos; exec sleep infinity'
    volumes: [ "/run/media/usb:/photos" ]
  db:
    image: python:3.11-slim
    init: true
    command: sleep infinity
"#;

#[test]
fn an_app_follows_its_disk_and_starts_on_an_empty_mount_point_only_by_command() -> Result<()> {
    let home = form_patient_with_examples("apps-disk", &RADIATORS)?;
    write_project_file(&home, "photos/compose.yaml", COMPOSE)?;
    let disk = in_projects(&home, "disk")?;
    std::fs::create_dir(&disk)?;
    for radiator in home.lab.radiators() {
        radiator.run("mkdir", &["-p", USB])?;
    }

    let salon = home.lab.radiator("salon")?;
    let bureau = home.lab.radiator("bureau")?;
    let ballon = home.lab.radiator("ballon")?;

    // Of radiators that are otherwise equal, ballon would be chosen.
    mount(bureau, &disk)?;
    declare_apps(&home, &[PHOTOS])?;
    wait_until_whole(&home, "photos")?;
    assert_eq!(radiator_of(&home, "photos")?.name(), "bureau");
    wait_for_files(bureau, 1)?;

    let refusal = home.expect_refusal_on("salon", &["move", "photos", "ballon"])?;
    assert!(refusal.contains(UNMOUNTED), "{refusal}");
    home.wait(APP_TIMEOUT_S, "the reason to stay", |status| {
        status.service("photos").is_some_and(|photos| photos.reason.contains("does not declare as shared"))
    })?;

    // One part starts again while the app runs.
    bureau.run("umount", &[USB])?;
    bureau.run("docker", &["kill", &container_of("photos", "photos")])?;
    wait_for_warning(&home, &["could not be started", UNMOUNTED])?;
    wait_for_warning(&home, &["photos can't work on bureau", UNMOUNTED, WAY_OUT])?;
    assert_no_files(&[salon, bureau, ballon])?;

    mount(ballon, &disk)?;
    home.wait(APP_TIMEOUT_S, "the app to follow its disk", |s| s.runs_on("photos") == Some("ballon"))?;
    wait_for_files(ballon, 2)?;
    wait_until_whole(&home, "photos")?;

    // Without its disk the app stays down.
    ballon.power_off()?;
    wait_for_warning(&home, &["photos is down", "ballon: no recent report", UNMOUNTED, WAY_OUT])?;
    assert_no_files(&[salon, bureau])?;

    home.run_on("salon", &["service", "accept-folders", "photos"])?;
    home.wait(APP_TIMEOUT_S, "the app to start by command", |s| s.runs_on("photos") == Some("salon"))?;
    wait_for_files(salon, 1)?;
    assert_no_files(&[bureau])?;

    // The home learns from the running app that the disk is back.
    eventually("bureau to lack only the files", || {
        let explanation = home.run_here(&["explain", "photos"])?;
        ensure!(explanation.contains("no files in") && !explanation.contains(UNMOUNTED), "{explanation}");
        Ok(())
    })?;

    mount(salon, &disk)?;
    eventually("bureau to lack the disk again", || {
        let explanation = home.run_here(&["explain", "photos"])?;
        ensure!(explanation.contains(UNMOUNTED), "{explanation}");
        Ok(())
    })
}

fn mount(radiator: &Radiator, disk: &Path) -> Result<()> {
    radiator.run("mount", &["--bind", &disk.to_string_lossy(), USB])?;
    Ok(())
}

fn file_count(radiator: &Radiator) -> Result<usize> {
    Ok(radiator.run("ls", &["-A", USB])?.lines().count())
}

fn wait_for_files(radiator: &Radiator, at_least: usize) -> Result<()> {
    eventually("the app to write", || {
        ensure!(file_count(radiator)? >= at_least, "{} has too few files", radiator.name());
        Ok(())
    })
}

fn assert_no_files(radiators: &[&Radiator]) -> Result<()> {
    for radiator in radiators {
        assert_eq!(
            file_count(radiator)?,
            0,
            "the app has written into the mount point of {}",
            radiator.name()
        );
    }
    Ok(())
}

fn wait_for_warning(home: &Home, texts: &[&str]) -> Result<()> {
    let has_all = |status: &Status| {
        status.warnings.iter().any(|warning| texts.iter().all(|text| warning.contains(text)))
    };
    home.wait(APP_TIMEOUT_S, &format!("a warning with {texts:?}"), has_all).map(drop)
}
