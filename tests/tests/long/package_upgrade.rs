//! `thermidor upgrade` installs packages on a whole home while mail arrives.

use anyhow::{Result, ensure};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use thermidor_lab::Radiator;
use thermidor_machine::replaced_program::runs_replaced_program;
use thermidor_tests::homes::packaged::PackagedHome;

fn a_broken_version_is_put_back_and_reaches_no_other_member(home: &PackagedHome) -> Result<()> {
    let (done, text) = home.upgrade(&[&home.package("broken"), "--timeout", "15s"])?;
    ensure!(
        !done && text.contains("(its daemon does not work: ") && text.contains("it runs 1.0 again"),
        "{text}"
    );
    ensure!(text.matches("sending the package").count() == 1, "{text}");
    ensure!(home.versions()? == ["1.0"; 3]);
    Ok(())
}

/// Kills each volume process of the new program, so guard and ingress have changed by the time that it fails.
fn a_version_that_fails_late_is_put_back_everywhere(home: &PackagedHome) -> Result<()> {
    let is_over = AtomicBool::new(false);
    let (done, text) = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                let versions = home.versions().unwrap_or_default();
                let on_trial = home.home.lab.radiators().iter().zip(versions).filter(|(_, v)| v == "3.0");
                let has_changed = |radiator: &&Radiator| {
                    ["guard", "ingress"].iter().flat_map(|verb| radiator.pids_of(verb)).all(is_new)
                };
                for radiator in on_trial.map(|(radiator, _)| radiator).filter(has_changed) {
                    for pid in radiator.pids_of("volume-process").into_iter().filter(|pid| is_new(*pid)) {
                        let _it_may_have_ended = radiator.run("kill", &["-9", &pid.to_string()]);
                    }
                }
                std::thread::sleep(Duration::from_millis(300));
            }
        });
        let upgraded = home.upgrade(&[&home.package("3"), "--timeout", "15s"]);
        is_over.store(true, Ordering::Relaxed);
        upgraded
    })?;
    ensure!(!done && text.contains("it runs 1.0 again"), "{text}");
    ensure!(home.versions()? == ["1.0"; 3] && home.outdated().is_empty(), "{:?}", home.outdated());
    Ok(())
}

fn is_new(pid: u32) -> bool {
    !runs_replaced_program(&pid.to_string())
}

fn a_good_version_reaches_every_process(home: &PackagedHome) -> Result<()> {
    // As after a power cut during another run of apt.
    home.home.lab.radiators()[0].run("touch", &["/var/lib/dpkg/updates/0000"])?;
    let (done, text) = home.upgrade(&[&home.package("2")])?;
    ensure!(done && text.matches("was upgraded from version 1.0 to 2.0").count() == 3, "{text}");
    ensure!(home.versions()? == ["2.0"; 3] && home.outdated().is_empty(), "{:?}", home.outdated());
    let (done, text) = home.upgrade(&[&home.package("2")])?;
    ensure!(done && text.matches("up to date").count() == 3, "{text}");
    let (done, text) = home.upgrade(&[&home.package("1")])?;
    ensure!(!done && text.contains("which is newer than 1.0; nothing was changed"), "{text}");
    Ok(())
}

fn what_apt_left_running_is_restarted(home: &PackagedHome) -> Result<()> {
    let status = home.home.wait(60, "mail to run", |s| s.runs_on("mail").is_some())?;
    let active = status.runs_on("mail").unwrap_or_default();
    home.home.lab.radiator(active)?.run("dpkg", &["--install", &home.package("3")])?;
    ensure!(home.outdated().contains(&format!("{active} volume-process")), "{:?}", home.outdated());
    let (done, text) = home.upgrade(&[])?;
    ensure!(done && home.outdated().is_empty(), "{text}{:?}", home.outdated());
    Ok(())
}

#[test]
fn a_home_is_upgraded_under_mail_without_a_refused_connection() {
    let home = PackagedHome::form("package").unwrap();
    let clients = home
        .under_mail(|| {
            a_broken_version_is_put_back_and_reaches_no_other_member(&home)?;
            a_version_that_fails_late_is_put_back_everywhere(&home)?;
            a_good_version_reaches_every_process(&home)?;
            what_apt_left_running_is_restarted(&home)
        })
        .unwrap();
    println!("{clients:?}");
    assert!(clients.connections > 100 && clients.messages > 20, "{clients:?}");
    assert_eq!(clients.refused, 0, "{clients:?}");
    let events = home.home.run_here(&["events"]).unwrap();
    assert!(events.contains("version 1.5 failed on") && events.contains("was upgraded from"), "{events}");
}

#[test]
fn a_radiator_that_is_off_gets_the_upgrade_when_it_returns() -> Result<()> {
    let home = PackagedHome::form("package-summer")?;
    let away = home.home.lab.radiator("ballon")?;
    home.home.run_here(&["off", "ballon", "--power-off", "--yes"])?;
    // Its installed system would not outlive a power cut.
    away.freeze()?;
    home.home.wait(60, "it to be missed", |s| !s.in_sync("ballon"))?;
    let (done, text) = home.upgrade(&[&home.package("2")])?;
    ensure!(
        !done && text.matches("was upgraded").count() == 2 && text.contains("not upgraded: ballon"),
        "{text}"
    );
    away.thaw()?;
    home.home.run_here(&["on", "ballon"])?;
    home.home.wait(120, "its return", |s| s.in_sync("ballon") && s.voters() == 3)?;
    let (done, text) = home.upgrade(&[&home.package("2")])?;
    ensure!(done && home.versions()? == ["2.0"; 3], "{text}");
    Ok(())
}
