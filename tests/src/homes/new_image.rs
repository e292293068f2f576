//! A home gets a program whose mail image differs, and can't build that: a lab reaches no archive of Debian. Then the
//! image arrives, and is broken.

use super::mail_clients::{MAIL_SERVICE, MAIL_VOLUME, MailClients, USER, set_password};
use super::packaged::outdated;
use crate::image_registry::stdout;
use anyhow::{Context, Result, bail, ensure};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use thermidor_api::updates::Begin;
use thermidor_api::{client, request};
use thermidor_lab::command::until;
use thermidor_lab::home::{Home, Status};
use thermidor_lab::images::Image;
use thermidor_lab::{Lab, Options};
use thermidor_model::update::{UpdateOptions, VersionChange, WHOLE_SERVICE};
use thermidor_model::{ProblemCode, ServiceName};
use thermidor_services::docker::ImageSource;
use thermidor_services::recipe::mail::mail_image;

const RADIATORS: [&str; 3] = ["salon", "bureau", "cave"];
/// The radiators that may run mail.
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

/// Begins with the program `old`, whose mail image must be among `images`. It is replaced by hand, and `units` restart.
pub fn upgrade_without_mirror(test: &str, old: &Path, images: &[Image], units: &[&str]) -> Result<()> {
    let options = crate::options(images)?;
    let folder = tempfile::tempdir_in(&options.base)?;
    let program = folder.path().join("thermidor");
    let new = folder.path().join("new");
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
        for name in units {
            radiator.unit(name, |unit| unit.down())??;
            radiator.unit(name, |unit| unit.up())?;
        }
    }
    wait_until_both_are_ready(&home)?;

    let clients = MailClients::start_sender(&home.lab)?;
    the_home_warns_of_the_missing_image(&home)?;
    let standby = the_old_container_stands_in(&home)?;

    let active = wait_until_both_are_ready(&home)?;
    let previous = inspect(&home, &active, "{{.Image}}")?;
    one_radiator_gets_a_broken_image_and_hands_it_on(&home, &standby, &image)?;
    mail_returns_to_its_previous_image(&home, &active, &previous)?;

    let report = clients.stop(&home.lab)?;
    ensure!(report.messages > 0, "{report:?}");
    the_next_daemon_keeps_the_previous_image(&home, &active)?;
    an_update_brings_a_sound_image(&home, &standby, &image)
}

/// Waits until mail runs and is ready on its standby. Returns the radiator that runs mail.
fn wait_until_both_are_ready(home: &Home) -> Result<String> {
    let paths = home.lab.radiator(home.current_radiator())?.paths()?;
    let are_ready = || {
        let status = client::call(&paths, request::Status);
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

fn the_home_warns_of_the_missing_image(home: &Home) -> Result<()> {
    home.wait(120, "a warning that names both radiators", |s| {
        keeps_previous_image(s).is_some_and(|warning| PLACES.iter().all(|name| warning.contains(name)))
    })?;
    Ok(())
}

/// Moves mail to its standby, which has only the old container. Returns the radiator that stands by afterwards.
fn the_old_container_stands_in(home: &Home) -> Result<String> {
    let active = wait_until_both_are_ready(home)?;
    let standby = PLACES.into_iter().find(|name| *name != active).context("a standby")?;
    home.run_here(&["move", "mail", standby])?;
    home.wait(120, "mail to run on its standby", |s| s.runs_on("mail") == Some(standby))?;
    Ok(active)
}

fn inspect(home: &Home, radiator: &str, field: &str) -> Result<String> {
    Ok(home.lab.radiator(radiator)?.run("docker", &["inspect", "-f", field, CONTAINER])?.trim().to_owned())
}

fn wait_until(home: &Home, what: &str, condition: impl Fn() -> bool) -> Result<()> {
    let waited = until(Duration::from_secs(600), what, || {
        std::thread::sleep(Duration::from_secs(1));
        Ok(condition().then_some(()))
    });
    waited.with_context(|| format!("{:?}\n{:?}", home.status(), home.run_here(&["events"])))
}

fn wait_until_both_have(home: &Home, image: &str) -> Result<()> {
    wait_until(home, &format!("both containers to have {image}"), || {
        PLACES.iter().all(|name| inspect(home, name, "{{.Config.Image}}").is_ok_and(|own| own == image))
    })
}

/// Waits until mail passes its probe, with or without a warning that its new image has failed.
fn wait_until_healthy(home: &Home, is_warned: bool) -> Result<()> {
    let paths = home.lab.radiator(home.current_radiator())?.paths()?;
    wait_until(home, &format!("mail to pass its probe (with a warning: {is_warned})"), || {
        let Ok(status) = client::call(&paths, request::Status) else { return false };
        let mut problems = status.radiators.iter().flat_map(|radiator| &radiator.problems);
        let mut probes = status.services.iter().filter_map(|mail| mail.probe.as_ref());
        problems.any(|problem| problem.code == ProblemCode::ImageFailed) == is_warned
            && probes.any(|probe| probe.healthy == Some(true))
    })
}

/// Gives `first` an image as if its build had succeeded. That image accepts and delivers mail, but nobody can read it.
fn one_radiator_gets_a_broken_image_and_hands_it_on(home: &Home, first: &str, image: &str) -> Result<()> {
    let first = home.lab.radiator(first)?;
    first.run("docker", &["create", "--name", "broken", &mail_image().reference()])?;
    first.run("docker", &["cp", "-L", "/bin/false", "broken:/usr/lib/dovecot/imap"])?;
    first.run("docker", &["commit", "broken", image])?;
    first.run("docker", &["rm", "broken"])?;

    wait_until_both_have(home, image)?;
    home.wait(120, "the warning to end", |s| keeps_previous_image(s).is_none())?;
    Ok(())
}

fn mail_returns_to_its_previous_image(home: &Home, active: &str, previous: &str) -> Result<()> {
    let radiator = home.lab.radiator(active)?;
    wait_until(home, "the broken image to deliver a client's message", || {
        let logs = radiator.run("sh", &["-c", &format!("docker logs {CONTAINER} 2>&1")]);
        let is_delivery = |line: &str| line.contains(USER) && line.contains("status=sent");
        logs.is_ok_and(|logs| logs.lines().any(is_delivery))
    })?;
    ensure!(inspect(home, active, "{{.Image}}")? != previous, "the broken image has accepted no mail");

    wait_until_healthy(home, true)?;
    ensure!(inspect(home, active, "{{.Image}}")? == previous, "{:?}", home.status());
    wait_until(home, "an event that says how to try again", || {
        home.run_here(&["events"]).is_ok_and(|events| events.contains("`thermidor update mail` builds"))
    })
}

fn the_next_daemon_keeps_the_previous_image(home: &Home, active: &str) -> Result<()> {
    let radiator = home.lab.radiator(active)?;
    let container = inspect(home, active, "{{.Id}}")?;
    radiator.unit("run", |unit| unit.down())??;
    radiator.unit("run", |unit| unit.up())?;

    // The leader has the last daemon's report until the next one has sent its own.
    std::thread::sleep(Duration::from_secs(10));
    wait_until_both_are_ready(home)?;
    wait_until_healthy(home, true)?;
    ensure!(inspect(home, active, "{{.Id}}")? == container, "its container was replaced");
    Ok(())
}

/// Sends the request of `thermidor update mail`, with a version that needs no build.
fn an_update_brings_a_sound_image(home: &Home, first: &str, image: &str) -> Result<()> {
    let first = home.lab.radiator(first)?;
    let rebuilt = format!("{image}-7");
    first.run("docker", &["tag", &mail_image().reference(), &rebuilt])?;

    let change = VersionChange { image: image.to_owned(), old: None, new: "7".into() };
    let options =
        UpdateOptions { changes: [(WHOLE_SERVICE.to_owned(), change)].into(), wait_s: 1, timeout_s: 300 };
    let paths = first.paths()?;
    let service = ServiceName::new("mail")?;
    client::call(&paths, request::Update(Begin { service: service.clone(), options }))?;
    wait_until(home, "the update to be over", || {
        client::call(&paths, request::State).is_ok_and(|state| state.open_update(&service).is_none())
    })?;

    wait_until_both_have(home, &rebuilt)?;
    wait_until_both_are_ready(home)?;
    wait_until_healthy(home, false)?;
    ensure!(outdated(&home.lab).is_empty(), "{:?}", outdated(&home.lab));
    Ok(())
}
