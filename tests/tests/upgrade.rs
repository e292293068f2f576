//! A home is upgraded from a released version in the ways that its manual names, while mail arrives.
//! `make test TIER=upgrade` builds the released program.

mod image_volumes;
mod layers;

use crate::released::EARLY_RELEASES;
use anyhow::{Context, Result, ensure};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use thermidor_api::upgrade::Phase;
use thermidor_api::{client, request};
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::images::Image;
use thermidor_lab::{CLIENT, Options, Radiator, home_images, switch};
use thermidor_services::recipe::mail::mail_image;
use thermidor_testing::mosquitto::Mosquitto;
use thermidor_tests::homes::agreement::{GreetedClient, Observation};
use thermidor_tests::homes::mail_clients::{MAIL_SERVICE, MAIL_VOLUME, MailClients, set_password};
use thermidor_tests::homes::new_image::upgrade_without_mirror;
use thermidor_tests::homes::packaged::{PackagedHome, SwitchStep, WITNESS};
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome};
use thermidor_tests::image_registry::stdout;
use thermidor_tests::options;

/// The environment variable with the path of the released `thermidor`.
const RELEASED: &str = "THERMIDOR_RELEASED";

/// The environment variable with its commit.
const COMMIT: &str = "THERMIDOR_RELEASED_COMMIT";

/// The releases after which CHANGELOG.md leaves steps to a person.
const WITH_STEPS_BY_HAND: [&str; 2] = ["8816656", "1b6871b"];

/// Three times as long as a radiator waits before it switches off the heater of a silent one.
const HEATER_WATCH_TIME: Duration = Duration::from_secs(30);

/// How long a person takes from one machine to the next.
const WALK_TIME: Duration = Duration::from_secs(10);

/// How long a home may take to show an effect.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The password in the URLs of a plug.
const PLUG_PASSWORD: &str = "sesame-ouvre-toi";

fn released_program() -> Result<PathBuf> {
    std::env::var_os(RELEASED).map(PathBuf::from).context("run `make test TIER=upgrade`")
}

/// Returns the first seven digits of the release's commit.
fn release() -> Result<String> {
    let commit = std::env::var(COMMIT).context("run `make test TIER=upgrade`")?;
    Ok(commit.get(..7).context("FROM needs seven digits")?.to_owned())
}

fn released_mail_image() -> Result<Image> {
    crate::released::mail_image_of(&release()?)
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
        let (has_succeeded, text) = home.upgrade(&[&home.package("broken")])?;
        ensure!(!has_succeeded && text.contains("version 1.5 failed on"), "{text}");
        ensure!(home.processes() == processes, "a process was restarted");
        home.wait_until_whole()?;

        // Before 0.2.0 the installer can't repack a package that it has put back, so the changelog says to use apt
        // there.
        let mut remaining = RADIATORS.len();
        if EARLY_RELEASES.contains(&release()?.as_str()) {
            let failed = RADIATORS.into_iter().find(|name| text.contains(&format!("failed on {name}")));
            home.apt_install(failed.context("no radiator is named")?, "2")?;
            remaining -= 1;
        }

        let (has_succeeded, text) = home.upgrade(&[&home.package("2")])?;
        ensure!(has_succeeded && text.matches("was upgraded").count() == remaining, "{text}");

        let salon = home.home.lab.radiator(home.home.current_radiator())?;
        salon.run("/usr/lib/thermidor/thermidor", &["upgrade"])?;
        ensure!(home.versions()? == ["2.0"; 3], "the new command has not followed the switch to its end");
        ensure_upgraded(&home)?;

        let address = (home.home.lab.floating(), 25).into();
        let client = GreetedClient { home: &home.home, service: "mail", address, first_words: "" };
        client.agrees("an upgraded home", Observation::is_healthy).map(drop)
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

        home.home.run_here(&["off", away, "--power-off"])?;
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

/// A home migrates only once, so the earlier cuts hit a version that fails.
#[test]
#[ignore = "needs a released package: make test TIER=upgrade"]
fn the_released_package_survives_power_cuts_while_it_goes_back_and_on_trial() -> Result<()> {
    let home = home_from_released_package("released-cuts-trial")?;
    home.survives_power_cut("sick", SwitchStep::Staged, &["ballon", "bureau", "salon"])?;
    home.survives_power_cut("sick", SwitchStep::Returning, &RADIATORS)?;
    home.survives_power_cut("2", SwitchStep::Trial, &RADIATORS)
}

#[test]
#[ignore = "needs a released package: make test TIER=upgrade"]
fn the_released_package_survives_power_cuts_while_it_stops_and_after_the_migration() -> Result<()> {
    let home = home_from_released_package("released-cuts-start")?;
    home.survives_power_cut("sick", SwitchStep::Stopping, &["ballon"])?;
    home.survives_power_cut("2", SwitchStep::Starting, &RADIATORS)?;
    ensure_upgraded(&home)
}

struct PlugRequest {
    sender: IpAddr,
    /// Such as `GET /on HTTP/1.1`.
    line: String,
}

/// A plug on the client's machine, which records its requests.
fn plug(home: &Home) -> Result<(SocketAddr, Receiver<PlugRequest>)> {
    let listener = home.lab.as_client(|| TcpListener::bind((switch::address(CLIENT), 0)))??;
    let address = listener.local_addr()?;
    let (requests, received) = channel();
    std::thread::spawn(move || {
        while let Ok((mut stream, peer)) = listener.accept() {
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let line = lines.next().unwrap_or_default();
            lines.find(String::is_empty);
            drop(lines);

            let responded =
                stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
            if responded.is_ok() && requests.send(PlugRequest { sender: peer.ip(), line }).is_err() {
                return;
            }
        }
    });
    Ok((address, received))
}

/// Waits for the next `on` that has the plug's password.
fn await_heat(requests: &Receiver<PlugRequest>) -> Result<()> {
    let on = format!("GET /on?password={PLUG_PASSWORD} ");
    requests.try_iter().for_each(drop);
    Ok(until(TIMEOUT, "the plug's `on`", || {
        Ok(requests.try_iter().find(|it| it.line.starts_with(&on)).map(drop))
    })?)
}

fn witness_reads_password(home: &Home) -> Result<bool> {
    let state: thermidor_model::State = client::call(&home.lab.radiator(WITNESS)?.paths()?, request::State)?;
    ensure!(state.spec().is_some(), "the witness has no declaration");
    Ok(serde_json::to_string(&state)?.contains(PLUG_PASSWORD))
}

/// The broker forgets what is retained, so only a home that still serves Home Assistant is discovered again.
fn serves_home_assistant(home: &Home, broker: &mut Mosquitto, target_c: f64) -> Result<()> {
    broker.restart()?;
    let discovery =
        broker.client("mosquitto_sub").args(["-t", "homeassistant/#", "-C", "1", "-W", "120"]).output()?;
    ensure!(String::from_utf8_lossy(&discovery.stdout).contains("thermidor/maison"), "{discovery:?}");

    let heated = RADIATORS[0];
    until(TIMEOUT, "the target from Home Assistant", || {
        let sent =
            broker.publish(&format!("thermidor/maison/{heated}/target/set"), &target_c.to_string(), false);
        std::thread::sleep(Duration::from_secs(1));
        let reported_c = home.status()?.and_then(|status| status.member(heated)?.target_c);
        Ok((sent.is_ok() && reported_c == Some(target_c)).then_some(()))
    })?;
    Ok(())
}

/// The file lacks the plug's timer, and says nothing of Home Assistant.
fn has_heating_to_do(home: &Home) -> Result<()> {
    let status: serde_json::Value = serde_json::from_str(&home.run_here(&["status", "-o", "json"])?)?;
    let items = status["verdict"]["to_do"].as_array().context("the status has no to-dos")?;
    let item = items.iter().find(|item| item["code"] == "heating-incomplete");
    let text = item.and_then(|item| item["text"].as_str()).unwrap_or_default();
    ensure!(text.contains("has no timer") && text.contains("can control the heating"), "{items:?}");
    Ok(())
}

/// Checks that a home keeps its heating, although its file has entries that would be refused if they were new.
fn keeps_its_heating(home: &Home, requests: &Receiver<PlugRequest>, broker: &mut Mosquitto) -> Result<()> {
    let is_sealed = || Ok(matches!(witness_reads_password(home), Ok(false)).then_some(()));
    until(TIMEOUT, "the URLs to be sealed", is_sealed)?;
    await_heat(requests)?;
    serves_home_assistant(home, broker, 22.0)?;
    has_heating_to_do(home)?;

    let file = home.lab.radiator(home.current_radiator())?.dir().join("home.yaml");
    home.run_here(&["apply", &file.to_string_lossy(), "--yes"])?;
    await_heat(requests)?;
    serves_home_assistant(home, broker, 23.0)?;
    has_heating_to_do(home)?;
    ensure!(!witness_reads_password(home)?, "`apply` has stored the password in the clear");
    Ok(())
}

#[test]
#[ignore = "needs a released package: make test TIER=upgrade"]
fn the_released_package_keeps_its_heating_with_a_witness_and_switches_no_heater_when_it_returns() -> Result<()>
{
    let mut home = home_from_released_package("released-heater")?;
    home.add_witness()?;
    let home = Arc::new(home);

    let [heated, second, away] = RADIATORS;
    let (plug, requests) = plug(&home.home)?;
    let for_broker = home.clone();
    let host = switch::address(CLIENT);
    let launch = Box::new(move |program: &str| for_broker.home.lab.client(program));
    let mut broker = Mosquitto::start((host, 1883).into(), None, launch)?;

    // The reading moves, or the heater would be held back after some minutes.
    let heater = format!(
        "sensor: {{ command: [date, \"+12.0%S\"] }}, comfort: {{ target: 20 }}, element: {{ power: 2000, http: {{ \
         on: \"http://{plug}/on?password={PLUG_PASSWORD}\", off: \"http://{plug}/off?password={PLUG_PASSWORD}\" }} }}, heats"
    );
    home.home.apply(&format!("mqtt: {host}\n{}", home.yaml().replacen("heats", &heater, 1)))?;
    await_heat(&requests)?;
    ensure!(home.home.run_on(WITNESS, &["home-yaml"])?.contains(PLUG_PASSWORD), "the release has sealed it");

    // The hold keeps that radiator on the old program for longer than it would bear with a silent radiator.
    home.apt_mark(away, "hold")?;
    home.home.run_here(&["off", away, "--power-off"])?;
    home.home.lab.radiator(away)?.power_off()?;
    home.under_mail(|| {
        let members = [heated, second, WITNESS];
        members.iter().try_for_each(|member| home.apt_install(member, "2"))?;
        for member in members {
            ensure!(home.wait_for_phase(member, Phase::is_over)? == Phase::Done, "{member} has failed");
        }
        home.wait_until_on(WITNESS)?;
        keeps_its_heating(&home.home, &requests, &mut broker)?;

        requests.try_iter().for_each(drop);
        home.power_on(away)?;
        home.wait_for_warning(&format!("{away} runs an older version"))?;
        std::thread::sleep(HEATER_WATCH_TIME);
        let returned = IpAddr::from(home.home.lab.radiator(away)?.address());
        ensure!(requests.try_iter().all(|it| it.sender != returned), "{away} has switched the heater");

        home.apt_mark(away, "unhold")?;
        home.apt_install(away, "2")?;
        home.wait_for_phase(away, |phase| *phase == Phase::Done)?;
        home.home.run_here(&["on", away])?;
        home.wait_until_whole()
    })?;

    ensure!(home.versions()? == ["2.0"; 4], "{:?}", home.versions());
    Ok(())
}

#[test]
#[ignore = "needs a released program: make test TIER=upgrade"]
fn a_friend_may_still_run_the_release() -> Result<()> {
    crate::released::friends_back_up_and_restore(&released_program()?)
}

#[test]
#[ignore = "needs a released program: make test TIER=upgrade"]
fn backups_at_places_of_the_release_are_recovered_and_continued() -> Result<()> {
    crate::released::places_are_recovered(&released_program()?)
}

/// `system install` on a member with the first release. It refuses before it would need systemd.
fn demands_a_backup(member: &Radiator, old: &Path, new: &Path) -> Result<()> {
    let script = r#"mount -t tmpfs none /usr/local/bin; cp "$1" /usr/local/bin/thermidor
        mkdir -p /run/systemd/system; trap 'rmdir /run/systemd/system' EXIT
        if "$2" system install 2>&1; then exit 1; fi
        cmp "$1" /usr/local/bin/thermidor"#;
    let old = old.to_string_lossy();
    let new = new.to_string_lossy();
    let refusal = member.run("unshare", &["--mount", "sh", "-ec", script, "sh", &old, &new])?;
    ensure!(refusal.contains("back up every service") && refusal.contains("--no-way-back"), "{refusal}");
    Ok(())
}

#[test]
#[ignore = "needs a released program: make test TIER=upgrade"]
fn stopped_machines_whose_program_was_replaced_by_hand_arrive_with_their_data() -> Result<()> {
    arrives_with_its_data("released-by-hand", |radiators, new| {
        radiators.iter().try_for_each(|radiator| radiator.power_off())?;
        for radiator in radiators {
            radiator.install(new);
            radiator.power_on()?;
        }
        Ok(())
    })
}

/// This is what `system install --no-way-back` does, and the documented way from the first release.
#[test]
#[ignore = "needs a released program: make test TIER=upgrade"]
fn running_members_whose_program_is_replaced_in_turn_arrive_with_their_data() -> Result<()> {
    arrives_with_its_data("released-in-turn", |radiators, new| {
        for radiator in radiators {
            radiator.install(new);
            for name in ["guard", "ingress", "run"] {
                radiator.unit(name, |unit| unit.down())??;
                radiator.unit(name, |unit| unit.up())?;
            }
            std::thread::sleep(WALK_TIME);
        }
        Ok(())
    })
}

/// `replace` gives the radiators of a released home the current program, while records and mail are written.
fn arrives_with_its_data(test: &str, replace: fn(&[Radiator], &Path) -> Result<()>) -> Result<()> {
    let old = released_program()?;
    let new = options(&images_of_both()?)?;
    let released = |options: &mut Options| *options = Options { binary: old.clone(), ..new.clone() };

    let mut home = RecordHome::form_on(test, &released, &[])?;
    set_password(&home.home)?;
    home.declare_with(MAIL_SERVICE, MAIL_VOLUME)?;
    home.home.wait(180, "mail to run", |s| s.runs_on("mail").is_some())?;
    home.wait_until_healed()?;

    if release()? == "8816656" {
        demands_a_backup(&home.home.lab.radiators()[0], &old, &new.binary)?;
    }

    let clients = MailClients::start_sender(&home.home.lab)?;
    home.audit_during(|home| replace(home.home.lab.radiators(), &new.binary))?;
    home.home.wait(180, "mail to run", |s| s.runs_on("mail").is_some())?;
    println!("{:?}", clients.stop(&home.home.lab)?);

    if !WITH_STEPS_BY_HAND.contains(&release()?.as_str()) {
        home.agrees("an upgrade that leaves nothing to a person", Observation::is_healthy)?;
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
    crate::released::script_runs_with_both(&release()?, &released_program()?)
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
