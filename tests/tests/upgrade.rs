//! A home is upgraded from a released version in the ways that its manual names, while mail arrives.
//! `make test TIER=upgrade` builds the released program.

use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::PathBuf;
use thermidor_api::upgrade::Phase;
use thermidor_lab::images::Image;
use thermidor_lab::{Options, home_images};
use thermidor_services::recipe::mail::mail_image;
use thermidor_tests::homes::agreement::{GreetedClient, Sight};
use thermidor_tests::homes::mail_clients::{MAIL_SERVICE, MAIL_VOLUME, MailClients, set_password};
use thermidor_tests::homes::new_image::upgrade_without_mirror;
use thermidor_tests::homes::packaged::PackagedHome;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome};
use thermidor_tests::image_registry::stdout;
use thermidor_tests::options;

/// The environment variable with the path of the released `thermidor`.
const RELEASED: &str = "THERMIDOR_RELEASED";

/// The environment variable with its commit.
const COMMIT: &str = "THERMIDOR_RELEASED_COMMIT";

/// The releases after which CHANGELOG.md leaves steps to a person.
const WITH_STEPS_BY_HAND: [&str; 2] = ["8816656", "1b6871b"];

fn released_program() -> Result<PathBuf> {
    std::env::var_os(RELEASED).map(PathBuf::from).context("run `make test TIER=upgrade`")
}

fn released_mail_image() -> Result<Image> {
    crate::released::mail_image_of(&std::env::var(COMMIT).context("run `make test TIER=upgrade`")?)
}

/// The images that a home needs before and after the upgrade.
fn images_of_both() -> Result<Vec<Image>> {
    Ok([home_images(), vec![released_mail_image()?]].concat())
}

fn home_from_released_package(test: &str) -> Result<PackagedHome> {
    let program = released_program()?;
    let files = fs::read_dir(program.with_file_name(""))?.map(|entry| Ok(entry?.path()));
    let files = files.collect::<Result<Vec<_>>>()?;
    let package = files.iter().find(|file| file.extension().is_some_and(|extension| extension == "deb"));
    let package = package.with_context(|| format!("remove {}: it has no package", program.display()))?;
    PackagedHome::form_from(test, Some(package), &images_of_both()?)
}

fn ensure_upgraded(home: &PackagedHome) -> Result<()> {
    for radiator in RADIATORS {
        let phase = home.wait_for_phase(radiator, Phase::is_over)?;
        ensure!(phase == Phase::Done, "{radiator} {phase}");
    }
    home.wait_until_whole()?;
    ensure!(home.versions()? == ["2.0"; 3] && home.outdated().is_empty(), "{:?}", home.outdated());
    Ok(())
}

/// The release's own command and installer stage the package, and must find nothing wrong.
#[test]
#[ignore = "needs a released package: make test TIER=upgrade"]
fn the_released_package_upgrades_itself_with_one_command() -> Result<()> {
    let home = home_from_released_package("released-command")?;
    let clients = home.under_mail(|| {
        let processes = home.processes();
        let (done, text) = home.upgrade(&[&home.package("broken")])?;
        ensure!(!done && text.contains("version 1.5 failed on"), "{text}");
        ensure!(home.processes() == processes, "a process was restarted");
        home.wait_until_whole()?;

        let (done, text) = home.upgrade(&[&home.package("2")])?;
        ensure!(done && text.matches("was upgraded").count() == 3, "{text}");
        ensure_upgraded(&home)?;
        let address = (home.home.lab.floating(), 25).into();
        let client = GreetedClient { home: &home.home, service: "mail", address, first_words: "" };
        client.agrees("an upgraded home", Sight::is_healthy).map(drop)
    })?;
    println!("{clients:?}");
    ensure!(clients.messages > 20, "{clients:?}");
    Ok(())
}

#[test]
#[ignore = "needs a released package: make test TIER=upgrade"]
fn the_released_package_comes_back_and_is_then_upgraded_by_apt_while_a_radiator_is_off() -> Result<()> {
    let home = home_from_released_package("released-apt")?;
    let [first, second, away] = RADIATORS;
    let clients = home.under_mail(|| {
        RADIATORS.iter().try_for_each(|radiator| home.apt_install(radiator, "sick"))?;
        for radiator in RADIATORS {
            ensure!(home.wait_for_phase(radiator, Phase::is_over)? != Phase::Done);
        }
        home.wait_until_whole()?;
        ensure!(home.home.run_here(&["events"])?.contains("version 1.7 failed on"));

        let processes = home.processes();
        home.apt_install(first, "2")?;
        home.wait_for_phase(first, |phase| *phase == Phase::Ready)?;
        ensure!(home.processes() == processes, "apt has restarted a process");

        home.home.run_here(&["off", away, "--power-off", "--yes"])?;
        home.home.lab.radiator(away)?.power_off()?;
        home.apt_install(second, "2")?;
        ensure!(home.wait_for_phase(first, Phase::is_over)? == Phase::Done);

        home.power_on(away)?;
        home.wait_for_phase(away, |phase| *phase == Phase::Done)?;
        home.home.run_here(&["on", away])?;
        ensure_upgraded(&home)
    })?;
    println!("{clients:?}");
    Ok(())
}

/// The only way from the first release.
#[test]
#[ignore = "needs a released program: make test TIER=upgrade"]
fn stopped_machines_whose_program_was_replaced_by_hand_arrive_with_their_data() -> Result<()> {
    let (old, new) = (released_program()?, options(&images_of_both()?)?);
    let released = |options: &mut Options| *options = Options { binary: old.clone(), ..new.clone() };
    let mut home = RecordHome::form_on("released-by-hand", &released, &[])?;
    set_password(&home.home)?;
    home.declare_with(MAIL_SERVICE, MAIL_VOLUME)?;
    home.home.wait(180, "mail to run", |s| s.runs_on("mail").is_some())?;
    home.wait_until_healed()?;

    let clients = MailClients::start_sender(&home.home.lab)?;
    home.audit_during(|home| {
        home.home.lab.radiators().iter().try_for_each(|radiator| radiator.power_off())?;
        for radiator in home.home.lab.radiators() {
            radiator.install(&new.binary);
            radiator.power_on()?;
        }
        Ok(())
    })?;
    home.home.wait(180, "mail to run", |s| s.runs_on("mail").is_some())?;
    println!("{:?}", clients.stop(&home.home.lab)?);

    let commit = std::env::var(COMMIT)?;
    if !WITH_STEPS_BY_HAND.iter().any(|release| commit.starts_with(release)) {
        home.agrees("an upgrade that leaves nothing to a person", Sight::is_healthy)?;
    }
    home.check_replicas()
}

#[test]
#[ignore = "needs a released program: make test TIER=upgrade"]
fn the_released_mail_image_stands_in_until_the_new_one_is_there() -> Result<()> {
    upgrade_without_mirror(
        "released-image",
        &released_program()?,
        &images_of_both()?,
        &["guard", "ingress", "run"],
    )
}

#[test]
#[ignore = "needs a released program: make test TIER=upgrade"]
fn a_script_for_the_release_still_works() -> Result<()> {
    let old = released_program()?;
    let commit = std::env::var(COMMIT)?;
    crate::released::script_runs_with_both(commit.get(..7).context("FROM needs seven digits")?, &old)
}

#[test]
#[ignore = "needs a released commit: make test TIER=upgrade"]
fn the_released_and_the_new_mail_image_take_turns_on_one_volume() -> Result<()> {
    let released = released_mail_image()?;
    let tags = [released.tag.clone(), mail_image().reference()];
    let lab = thermidor_tests::lab("two-images", &["salon"], &[home_images(), vec![released]].concat())?;
    let mut python = lab.radiator("salon")?.command("/usr/bin/python3")?;
    stdout(python.args(["-c", include_str!("../mail/two_images.py")]).args(tags)).map(drop)
}
