//! A home switches between packages as a whole, while mail arrives.

use anyhow::{Result, ensure};
use thermidor_api::upgrade::Phase;
use thermidor_tests::homes::packaged::{PackagedHome, RADIATORS};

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
    let (done, text) = home.upgrade(&[&home.package("broken")])?;
    ensure!(!done && text.contains("its program does not start"), "{text}");
    ensure!(text.matches("sending the package").count() == 1, "{text}");
    ensure!(home.processes() == processes, "a process was restarted");
    Ok(())
}

fn all_go_back_from_a_daemon_that_fails_on_trial(home: &PackagedHome) -> Result<()> {
    let (done, text) = home.upgrade(&[&home.package("sick")])?;
    ensure!(!done && text.contains("it did not come up on"), "{text}");
    ensure_runs(home, "1.0")
}

fn apt_on_one_machine_restarts_nothing(home: &PackagedHome) -> Result<()> {
    let processes = home.processes();
    home.apt_install("bureau", "2")?;
    let says_who_lacks_it =
        |warning: &String| warning.contains("version 2.0 waits, because it is not installed on");
    home.home.wait(120, "status to say who lacks it", |s| s.warnings.iter().any(says_who_lacks_it))?;
    ensure!(home.processes() == processes && home.versions()? == ["1.0"; 3], "a process was restarted");
    Ok(())
}

fn the_command_switches_the_whole_home(home: &PackagedHome) -> Result<()> {
    // As after a power cut during another run of apt.
    home.home.lab.radiators()[0].run("touch", &["/var/lib/dpkg/updates/0000"])?;
    let (done, text) = home.upgrade(&[&home.package("2")])?;
    ensure!(done && text.matches("sending the package").count() == 2, "{text}");
    ensure_runs(home, "2.0")?;

    let (done, text) = home.upgrade(&[&home.package("2")])?;
    ensure!(done && text.matches("up to date").count() == 3, "{text}");
    let (done, text) = home.upgrade(&[&home.package("1")])?;
    ensure!(!done && text.contains("which is newer than 1.0; nothing was changed"), "{text}");
    Ok(())
}

fn a_radiator_that_was_off_is_upgraded_by_the_others(home: &PackagedHome) -> Result<()> {
    home.home.run_here(&["off", "ballon", "--power-off", "--yes"])?;
    home.home.lab.radiator("ballon")?.power_off()?;
    let (done, text) = home.upgrade(&[&home.package("3")])?;
    ensure!(done && text.contains("Every member but ballon runs version 3.0"), "{text}");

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
    for told in ["version 1.5 failed on", "version 1.7 failed on", "ballon was upgraded to version 3.0"] {
        ensure!(events.contains(told), "{events}");
    }
    Ok(())
}

/// Cuts the power of these radiators when the first of them is in that phase, or as soon as it can after that.
fn cut_power_in(home: &PackagedHome, phase: &Phase, radiators: &[&str]) -> Result<()> {
    let package = if home.versions()?[0] == "2.0" { "3" } else { "2" };
    println!("switching to {package}, with a power cut on {radiators:?} in the phase {phase:?}");
    RADIATORS.iter().try_for_each(|radiator| home.apt_install(radiator, package))?;
    home.wait_for_phase(radiators[0], |now| now == phase || now.is_over())?;
    for radiator in radiators {
        home.home.lab.radiator(radiator)?.power_off()?;
    }

    if radiators.len() < RADIATORS.len() {
        home.wait_for_phase(home.home.current_radiator(), Phase::is_over)?;
        home.home.wait(120, "mail to run without that radiator", |s| s.runs_on("mail").is_some())?;
    }
    radiators.iter().try_for_each(|radiator| home.power_on(radiator))?;
    home.wait_for_phase(RADIATORS[0], Phase::is_over)?;
    ensure_runs(home, &home.versions()?[0])
}

#[test]
fn a_power_cut_at_any_step_ends_on_one_version() -> Result<()> {
    let home = PackagedHome::form("package-cuts")?;
    for phase in [Phase::Stopping, Phase::Trial, Phase::Starting] {
        home.under_mail(|| {
            cut_power_in(&home, &phase, &["ballon"])?;
            cut_power_in(&home, &phase, &RADIATORS)
        })?;
    }
    Ok(())
}
