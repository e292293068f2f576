//! A home gets a program whose mail image differs, and can't build that: a lab reaches no archive of Debian.

use super::mail_clients::{MAIL_SERVICE, MAIL_VOLUME, MailClients, set_password};
use super::packaged::outdated;
use crate::image_registry::stdout;
use anyhow::{Context, Result, bail, ensure};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use thermidor_api::upgrade::RestartOutdated;
use thermidor_api::{client, request};
use thermidor_lab::command::until;
use thermidor_lab::home::{Home, Status};
use thermidor_lab::images::Image;
use thermidor_lab::{Lab, Options};
use thermidor_services::docker::ImageSource;
use thermidor_services::recipe::mail::mail_image;

const RADIATORS: [&str; 3] = ["salon", "bureau", "cave"];
/// Those that may run mail.
const PLACES: [&str; 2] = ["salon", "bureau"];
const CONTAINER: &str = "thermidor.maison.mail";

/// Moves a space in the step that installs the packages, so that no cached layer fits and no length changes.
const OTHER_DOCKERFILE: &str = r"s/^RUN apt-get update \\$/RUN apt-get  update\\/";

fn change_dockerfiles(file: &Path) -> Result<()> {
    stdout(Command::new("sed").env("LC_ALL", "C").args(["-i", OTHER_DOCKERFILE]).arg(file)).map(drop)
}

/// The name of mail's image in a program that [`change_dockerfiles`] has changed.
fn changed_image(folder: &Path) -> Result<String> {
    let ImageSource::Build { context, .. } = mail_image() else { bail!("mail is not built") };
    let file = folder.join("context");
    fs::write(&file, &context)?;
    change_dockerfiles(&file)?;
    let changed = fs::read(&file)?;
    ensure!(changed != context, "mail's Dockerfile no longer has the line that this test changes");
    Ok(format!("thermidor/mail:{}", &blake3::hash(&changed).to_hex()[..16]))
}

/// Begins with the program `old`, whose mail image must be among `images`.
pub fn upgrade_without_mirror(test: &str, old: &Path, images: &[Image]) -> Result<()> {
    let options = crate::options(images)?;
    let folder = tempfile::tempdir_in(&options.base)?;
    let (program, new) = (folder.path().join("thermidor"), folder.path().join("new"));
    stdout(Command::new("cp").arg(old).arg(&program))?;
    stdout(Command::new("cp").arg(&options.binary).arg(&new))?;
    change_dockerfiles(&new)?;
    let image = changed_image(folder.path())?;

    let options = Options { binary: program.clone(), ..options };
    let lab = Lab::new(&format!("{test}-{}", std::process::id()), &RADIATORS, options)?;
    let home = Home::new(lab, RADIATORS[0]);
    home.form()?;
    set_password(&home)?;
    let radiators = RADIATORS.map(|name| format!("  {name}: {{ heats: room, power: 250 }}\n")).concat();
    home.apply(&format!(
        "home: maison\naddress: {}/24\nradiators:\n{radiators}services:\n{MAIL_SERVICE}    \
         place: {{ only: [ {} ] }}\nvolumes:\n{MAIL_VOLUME}",
        home.lab.floating(),
        PLACES.join(", ")
    ))?;
    wait_until_both_are_ready(&home)?;

    fs::rename(&new, &program)?;
    for radiator in home.lab.radiators() {
        radiator.unit("run", |unit| unit.down())??;
        radiator.unit("run", |unit| unit.up())?;
        wait_until_both_are_ready(&home)?;
    }
    let clients = MailClients::start(&home.lab)?;
    mail_is_not_stopped(&home)?;
    let standby = the_old_container_stands_in(&home)?;
    one_radiator_gets_the_image_and_hands_it_on(&home, &standby, &image)?;
    let report = clients.stop(&home.lab)?;
    ensure!(report.messages > 0, "{report:?}");
    Ok(())
}

/// Returns the radiator that runs mail.
fn wait_until_both_are_ready(home: &Home) -> Result<String> {
    let paths = home.lab.radiator(home.current_radiator())?.paths()?;
    let are_ready = || {
        let status = client::ask(&paths, request::Status);
        status.is_ok_and(|status| status.services.iter().any(|mail| mail.ready.len() == PLACES.len()))
    };
    let status = home.wait(240, "mail to run, and to be ready on its standby", |s| {
        s.runs_on("mail").is_some() && PLACES.iter().all(|name| s.in_sync(name)) && are_ready()
    })?;
    Ok(status.runs_on("mail").context("mail runs")?.to_owned())
}

fn keeps_previous_image(status: &Status) -> Option<&String> {
    status.warnings.iter().find(|warning| warning.contains("mail keeps its previous image"))
}

fn mail_is_not_stopped(home: &Home) -> Result<()> {
    home.wait(120, "a warning that names both radiators", |s| {
        keeps_previous_image(s).is_some_and(|warning| PLACES.iter().all(|name| warning.contains(name)))
    })?;
    let done = home.lab.radiator(home.current_radiator())?.thermidor(&["upgrade", "-y"], 900)?;
    let said = String::from_utf8([done.stdout, done.stderr].concat())?;
    println!("{said}");
    ensure!(!done.status.success(), "{said}");
    for name in PLACES {
        ensure!(said.contains(&format!("{name}: left out: mail stays as it is")), "{said}");
    }
    // The night's restart does the same, and so does the installer of an earlier version.
    let active = wait_until_both_are_ready(home)?;
    let restart = request::Upgrade { radiator: None, step: RestartOutdated };
    client::ask(&home.lab.radiator(&active)?.paths()?, restart)?;
    let events = home.run_here(&["events"])?;
    ensure!(!events.contains("for the new version of Thermidor"), "{events}");
    println!("still outdated: {:?}", outdated(&home.lab));
    Ok(())
}

/// Returns the radiator that stands by afterwards.
fn the_old_container_stands_in(home: &Home) -> Result<String> {
    let active = wait_until_both_are_ready(home)?;
    let standby = PLACES.into_iter().find(|name| *name != active).context("a standby")?;
    home.run_here(&["move", "mail", standby])?;
    home.wait(120, "mail to run on its standby", |s| s.runs_on("mail") == Some(standby))?;
    Ok(active)
}

fn one_radiator_gets_the_image_and_hands_it_on(home: &Home, first: &str, image: &str) -> Result<()> {
    // As if its build had succeeded.
    home.lab.radiator(first)?.run("docker", &["tag", &mail_image().reference(), image])?;
    let has_it = |name: &&str| {
        let inspect = ["inspect", "-f", "{{.Config.Image}}", CONTAINER];
        home.lab.radiator(name).and_then(|r| r.run("docker", &inspect)).is_ok_and(|own| own.trim() == image)
    };
    let changed = until(Duration::from_secs(600), "both containers to have the new image", || {
        std::thread::sleep(Duration::from_secs(1));
        Ok(PLACES.iter().all(has_it).then_some(()))
    });
    changed.with_context(|| format!("{:?}", home.status()))?;
    wait_until_both_are_ready(home)?;
    home.wait(120, "the warning to end", |s| keeps_previous_image(s).is_none())?;
    let done = home.lab.radiator(home.current_radiator())?.thermidor(&["upgrade", "-y"], 900)?;
    ensure!(done.status.success() && outdated(&home.lab).is_empty(), "{done:?} {:?}", outdated(&home.lab));
    Ok(())
}
