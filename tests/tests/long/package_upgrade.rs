//! A home switches between packages as a whole, while mail arrives.

use anyhow::{Result, ensure};
use thermidor_api::upgrade::Phase;
use thermidor_lab::images::BASE;
use thermidor_tests::homes::apps::{eventually, in_part, write_project_file};
use thermidor_tests::homes::packaged::{PackagedHome, RADIATORS, SwitchStep, WITNESS};

fn ensure_runs(home: &PackagedHome, version: &str) -> Result<()> {
    for radiator in RADIATORS {
        home.wait_for_phase(radiator, Phase::is_over)?;
    }
    home.wait_until_whole()?;
    ensure!(home.versions()? == [version; 3], "{:?}", home.versions());
    ensure!(home.outdated().is_empty(), "{:?}", home.outdated());
    Ok(())
}

fn a_program_that_does_not_start_stops_nothing(home: &PackagedHome) -> Result<()> {
    let processes = home.processes();
    let (has_succeeded, text) = home.upgrade(&[&home.package("broken")])?;
    ensure!(!has_succeeded && text.contains("its program does not start"), "{text}");
    ensure!(text.matches("sending the package").count() == 1, "{text}");
    ensure!(home.processes() == processes, "a process was restarted");
    Ok(())
}

fn all_go_back_from_a_daemon_that_fails_on_trial(home: &PackagedHome) -> Result<()> {
    let (has_succeeded, text) = home.upgrade(&[&home.package("sick")])?;
    ensure!(!has_succeeded && text.contains("it did not come up on"), "{text}");
    ensure_runs(home, "1.0")
}

fn apt_on_one_machine_restarts_nothing(home: &PackagedHome) -> Result<()> {
    let processes = home.processes();
    home.apt_install("bureau", "2")?;
    home.wait_for_warning("version 2.0 waits, because it is not installed on")?;
    ensure!(home.processes() == processes && home.versions()? == ["1.0"; 3], "a process was restarted");
    Ok(())
}

fn the_command_switches_the_whole_home(home: &PackagedHome) -> Result<()> {
    // This file is what a power cut during another run of apt leaves.
    home.home.lab.radiators()[0].run("touch", &["/var/lib/dpkg/updates/0000"])?;
    let (has_succeeded, text) = home.upgrade(&[&home.package("2")])?;
    ensure!(has_succeeded && text.matches("sending the package").count() == 2, "{text}");
    ensure_runs(home, "2.0")?;

    let (has_succeeded, text) = home.upgrade(&[&home.package("2")])?;
    ensure!(has_succeeded && text.matches("up to date").count() == 3, "{text}");
    let (has_succeeded, text) = home.upgrade(&[&home.package("1")])?;
    ensure!(!has_succeeded && text.contains("which is newer than 1.0; nothing was changed"), "{text}");
    Ok(())
}

fn a_radiator_that_was_off_is_upgraded_by_the_others(home: &PackagedHome) -> Result<()> {
    home.home.run_here(&["off", "ballon", "--power-off", "--yes"])?;
    home.home.lab.radiator("ballon")?.power_off()?;
    let (has_succeeded, text) = home.upgrade(&[&home.package("3")])?;
    ensure!(has_succeeded && text.contains("Every member but ballon runs version 3.0"), "{text}");

    home.power_on("ballon")?;
    home.wait_for_phase("ballon", |phase| !phase.is_over())?;
    home.wait_for_phase("ballon", Phase::is_over)?;
    home.home.run_here(&["on", "ballon"])?;
    ensure_runs(home, "3.0")
}

#[test]
fn a_home_switches_as_a_whole_or_not_at_all() -> Result<()> {
    let home = PackagedHome::form("package")?;
    let clients = home.under_mail(|| {
        a_program_that_does_not_start_stops_nothing(&home)?;
        all_go_back_from_a_daemon_that_fails_on_trial(&home)
    })?;
    println!("going back paused mail for {} ms", clients.longest_pause_ms);

    let clients = home.under_mail(|| {
        apt_on_one_machine_restarts_nothing(&home)?;
        the_command_switches_the_whole_home(&home)
    })?;
    println!("the switch paused mail for {} ms", clients.longest_pause_ms);
    ensure!(clients.messages > 20, "{clients:?}");

    home.under_mail(|| a_radiator_that_was_off_is_upgraded_by_the_others(&home))?;

    let events = home.home.run_here(&["events"])?;
    for expected in ["version 1.5 failed on", "version 1.7 failed on", "ballon was upgraded to version 3.0"] {
        ensure!(events.contains(expected), "{events}");
    }
    Ok(())
}

/// Adds the apps `wiki` and `shop`, and stops the shop and the wiki's part `search`.
fn add_stopped_apps(home: &PackagedHome) -> Result<()> {
    let part = format!("{{ image: \"{BASE}\", command: [ sleep, infinity ], stop_grace_period: 1s }}");
    write_project_file(
        &home.home,
        "two/compose.yaml",
        &format!("services:\n  site: {part}\n  search: {part}\n"),
    )?;
    let app = "{ compose: ./apps/two, size: 64m }";
    home.home.apply(&format!("{}apps:\n  wiki: {app}\n  shop: {app}\n", home.yaml()))?;

    for app in ["wiki", "shop"] {
        eventually("the app to run", || in_part(&home.home, app, "search", "true"))?;
    }
    home.home.run_here(&["stop", "shop"])?;
    home.home.run_here(&["stop", "wiki/search"]).map(drop)
}

#[test]
fn force_leaves_a_held_witness_behind_and_what_a_person_has_stopped_stays_so() -> Result<()> {
    let mut home = PackagedHome::form("package-force")?;
    home.add_witness()?;
    add_stopped_apps(&home)?;
    home.apt_mark(WITNESS, "hold")?;

    let (has_succeeded, text) = home.upgrade(&[&home.package("2")])?;
    ensure!(!has_succeeded && text.contains("because of router; nothing was changed"), "{text}");
    home.under_mail(|| {
        let (has_succeeded, text) = home.upgrade(&[&home.package("2"), "--force"])?;
        ensure!(has_succeeded && text.contains("Every member but router runs version 2.0"), "{text}");
        home.wait_until_whole()
    })?;
    ensure!(home.versions()? == ["2.0", "2.0", "2.0", "1.0"], "{:?}", home.versions());
    home.wait_for_warning("router runs an older version")?;

    home.apt_mark(WITNESS, "unhold")?;
    home.apt_install(WITNESS, "2")?;
    home.wait_for_phase(WITNESS, |phase| *phase == Phase::Done)?;
    home.wait_until_on(WITNESS)?;
    ensure!(home.versions()? == ["2.0"; 4], "{:?}", home.versions());

    eventually("the wiki to run", || in_part(&home.home, "wiki", "site", "true"))?;
    ensure!(in_part(&home.home, "wiki", "search", "true").is_err(), "the stopped part runs");
    home.home.wait(10, "the shop to be stopped", |s| s.runs_on("shop").is_none()).map(drop)
}

#[test]
fn a_power_cut_at_any_step_ends_on_one_version() -> Result<()> {
    let home = PackagedHome::form("package-cuts")?;
    for step in [SwitchStep::Stopping, SwitchStep::Trial, SwitchStep::Starting] {
        for radiators in [&["ballon"][..], &RADIATORS] {
            let package = if home.versions()?[0] == "2.0" { "3" } else { "2" };
            home.survives_power_cut(package, step, radiators)?;
        }
    }
    Ok(())
}
