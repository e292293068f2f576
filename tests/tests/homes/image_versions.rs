//! No program meets data of another version unasked: an imported app starts on another radiator with the image that its
//! project ran, new parts inherit that, and a changed tag in `apply` has a snapshot and a way back.

use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::PathBuf;
use thermidor_lab::home::Home;
use thermidor_lab::home_images;
use thermidor_tests::homes::apps::{container_of, docker_compose, eventually};
use thermidor_tests::image_registry::{IMAGE, ImageRegistry};

/// The project is on the first radiator, and the app runs on the second.
const RADIATORS: [&str; 2] = ["salon", "bureau"];

const HOME_YAML: &str = "home: maison
radiators:
  salon: { heats: room, power: 250 }
  bureau: { heats: room, power: 250 }
apps:
  notes: { compose: ./notes/compose.yaml, size: 64m, replicas: 1, place: { only: [ bureau ] } }
";

/// Each start adds its part and its edition to the data. The edition `bad` then fails.
const START: &str =
    "echo $$0=$$EDITION >> /data/starts; test $$EDITION != bad && exec /bin/sleep infinity; exit 1";

#[test]
fn an_app_keeps_its_version_through_import_and_new_parts_and_goes_back_from_a_bad_tag() -> Result<()> {
    let home = Home::new(thermidor_tests::lab("versions", &RADIATORS, &home_images())?, "salon");
    let registry = ImageRegistry::default();
    for radiator in home.lab.radiators() {
        registry.serve(radiator)?;
    }
    home.form()?;

    it_is_imported_with_the_image_that_it_ran(&home, &registry).context("the import")?;
    new_and_renamed_parts_inherit_the_version(&home).context("new parts")?;
    for edition in ["bad", "2"] {
        registry.publish_as(edition, edition)?;
    }
    a_stopped_app_goes_back_by_command(&home).context("a stopped app")?;
    a_script_gets_the_way_of_update(&home).context("a script")
}

fn in_salon(home: &Home, path: &str) -> Result<PathBuf> {
    Ok(home.lab.radiator("salon")?.dir().join(path))
}

/// The file `motto`, which travels with `apply`, and a variable, which is sealed, have the tag too.
fn write_project(home: &Home, parts: &[&str], tag: &str) -> Result<()> {
    let part = |name: &&str| {
        format!(
            "  {name}:\n    image: {IMAGE}:{tag}\n    command: [ /bin/sh, -c, '{START}', {name} ]\n    restart: \"no\"\n    \
             environment: [ TAG={tag} ]\n    stop_grace_period: 1s\n    \
             volumes: [ \"data:/data\", \"./motto:/motto:ro\" ]\n"
        )
    };
    let parts: String = parts.iter().map(part).collect();

    fs::create_dir_all(in_salon(home, "notes")?)?;
    fs::write(in_salon(home, "notes/motto")?, tag)?;
    Ok(fs::write(in_salon(home, "notes/compose.yaml")?, format!("services:\n{parts}volumes:\n  data:\n"))?)
}

fn in_volume(home: &Home, path: &str) -> Result<String> {
    let script = format!("cat \"$THERMIDOR_DATA/volumes/notes/mnt/{path}\"");
    Ok(home.lab.radiator("bureau")?.run("sh", &["-c", &script])?)
}

/// Waits until the data records at least `count` starts, and returns the distinct ones, sorted.
fn starts(home: &Home, count: usize) -> Result<String> {
    eventually(&format!("{count} starts"), || {
        let all = in_volume(home, "volumes/data/starts")?;
        let mut lines: Vec<&str> = all.lines().collect();
        ensure!(lines.len() >= count, "it has {lines:?}");
        lines.sort_unstable();
        lines.dedup();
        Ok(lines.join(" "))
    })
}

fn start_count(home: &Home) -> Result<usize> {
    Ok(in_volume(home, "volumes/data/starts")?.lines().count())
}

fn it_is_imported_with_the_image_that_it_ran(home: &Home, registry: &ImageRegistry) -> Result<()> {
    let salon = home.lab.radiator("salon")?;
    let folder = in_salon(home, "notes")?;
    registry.publish("1")?;
    write_project(home, &["web"], "latest")?;
    let more = "services: { web: { volumes: [ \"uploads:/uploads\" ] } }\nvolumes: { uploads: {} }\n";
    fs::write(folder.join("more.yaml"), more)?;
    docker_compose(salon, &folder, &["-f", "compose.yaml", "-f", "more.yaml", "create"])?;

    // Only salon has the first edition from now on.
    registry.withdraw();
    registry.publish("3")?;
    home.apply(HOME_YAML)?;
    let refusal = home.expect_refusal_on("salon", &["import", "notes", "--yes"])?;
    assert!(refusal.contains("the volume notes_uploads at /uploads in notes-web-1"), "{refusal}");

    docker_compose(salon, &folder, &["up", "--detach"])?;
    let written = ["exec", "notes-web-1", "/bin/sh", "-c", "test -s /data/starts"];
    eventually("the project", || Ok(salon.run("docker", &written)?))?;

    let shown = home.run_here(&["import", "notes", "--yes"])?;
    assert!(shown.contains("as the project ran it"), "{shown}");
    assert_eq!(starts(home, 2)?, "web=1");
    Ok(())
}

fn new_and_renamed_parts_inherit_the_version(home: &Home) -> Result<()> {
    let before = start_count(home)?;
    write_project(home, &["app", "cron"], "latest")?;
    home.apply(HOME_YAML)?;
    assert_eq!(starts(home, before + 2)?, "app=1 cron=1 web=1");
    Ok(())
}

/// After going back both parts start once more, on the data and the files from before.
fn check_that_it_went_back(home: &Home, starts_before: usize) -> Result<()> {
    assert_eq!(starts(home, starts_before + 2)?, "app=1 cron=1 web=1");
    assert_eq!(in_volume(home, "folder/motto")?, "latest");

    let bureau = home.lab.radiator("bureau")?;
    let app = container_of("notes", "app");
    let variables = bureau.run("docker", &["inspect", "--format", "{{.Config.Env}}", &app])?;
    assert!(variables.contains("TAG=latest"), "{variables}");
    let set_aside = in_volume(home, ".thermidor-before/volumes/data/starts")?;
    assert!(set_aside.contains("=bad"), "{set_aside}");
    assert!(!home.run_here(&["volume", "snapshots", "notes"])?.contains("update-"));

    let folder = in_salon(home, &format!("written-{starts_before}"))?;
    let file = home.run_here(&["home-yaml", "--to", &folder.to_string_lossy()])?;
    assert!(fs::read_to_string(folder.join("notes/compose.yaml"))?.contains("TAG=latest"));
    assert_eq!(home.run_here(&["apply", file.trim(), "--dry-run"])?.trim(), "nothing changes");
    Ok(())
}

fn a_stopped_app_goes_back_by_command(home: &Home) -> Result<()> {
    let before = start_count(home)?;
    home.run_here(&["stop", "notes"])?;
    let running =
        home.lab.radiator("bureau")?.run("docker", &["ps", "--quiet", "--filter", "label=thermidor.home"])?;
    assert_eq!(running, "", "`stop` has returned too early");

    write_project(home, &["app", "cron"], "bad")?;
    home.apply(HOME_YAML)?;
    home.run_here(&["start", "notes"])?;

    eventually("the new version to fail", || {
        ensure!(
            home.run_here(&["status"])?.contains("For up to a day, `thermidor update notes --undo`"),
            "not yet"
        );
        Ok(())
    })?;
    assert!(starts(home, before + 1)?.contains("=bad"));
    assert_eq!(in_volume(home, "folder/motto")?, "bad");

    home.run_here(&["update", "notes", "--undo", "--yes"])?;
    check_that_it_went_back(home, before)
}

fn a_script_gets_the_way_of_update(home: &Home) -> Result<()> {
    let file = in_salon(home, "home.yaml")?.display().to_string();
    let apply = ["apply", file.as_str(), "--yes", "--wait", "2s"];
    let running = || {
        Ok::<_, anyhow::Error>(
            home.lab
                .radiator("bureau")?
                .run("docker", &["ps", "--quiet", "--filter", "label=thermidor.home"])?,
        )
    };
    let containers = running()?;
    let before = start_count(home)?;

    write_project(home, &["app", "cron"], "mistyped")?;
    let refusal = home.expect_refusal_on("salon", &apply)?;
    assert!(refusal.contains("notes was not updated, and is as before"), "{refusal}");
    assert_eq!((&running()?, start_count(home)?), (&containers, before));

    write_project(home, &["app", "cron"], "bad")?;
    let refusal = home.expect_refusal_on("salon", &apply)?;
    assert!(refusal.contains("notes went back"), "{refusal}");
    check_that_it_went_back(home, before)?;

    write_project(home, &["app", "cron"], "2")?;
    home.run_here(&apply)?;
    assert_eq!(starts(home, before + 4)?, "app=1 app=2 cron=1 cron=2 web=1");
    assert!(home.run_here(&["volume", "snapshots", "notes"])?.contains("update-"), "it stays for `--undo`");
    assert!(home.run_here(&apply)?.contains("nothing changes"));

    // The image is there, but the new containers can't be created.
    write_project(home, &["app", "cron"], "bad")?;
    let compose = in_salon(home, "notes/compose.yaml")?;
    let with_device = "    devices: [ /dev/ttyUSB77 ]\n    restart:";
    fs::write(&compose, fs::read_to_string(&compose)?.replace("    restart:", with_device))?;
    let refusal = home.expect_refusal_on("salon", &[&apply[..], &["--timeout", "5s"]].concat())?;
    assert!(
        refusal.contains("notes was not updated, and is as before") && refusal.contains("ttyUSB77"),
        "{refusal}"
    );
    eventually("both parts to run", || {
        ensure!(running()?.lines().count() == 2, "they do not");
        Ok(())
    })?;
    assert!(!starts(home, before + 4)?.contains("=bad"));
    Ok(())
}
