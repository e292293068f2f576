//! The two ways in which a home can run twice: after `rescue`, and after a disk was put back. No message is lost.

use anyhow::{Context, Result, ensure};
use std::process::Command;
use thermidor_lab::command::output;
use thermidor_lab::home::Home;
use thermidor_lab::{Lab, home_images};
use thermidor_tests::homes::mail_clients::{MAIL_SERVICE, MAIL_VOLUME, set_password};
use thermidor_tests::homes::mail_with_friend::{deliver, imap, output_of};
use thermidor_tests::homes::output::await_output;
use thermidor_tests::options;

/// Returns the home and its radiators, the one with mail first.
fn form<const N: usize>(test: &str, mut names: [&'static str; N]) -> Result<(Home, [&'static str; N])> {
    let mut options = options(&home_images())?;
    options.disk_mib = Some(600);
    let mut home = Home::new(Lab::new(&format!("{test}-{}", std::process::id()), &names, options)?, names[0]);
    home.form_with(&["--slow=2"])?;
    set_password(&home)?;
    let radiators = names.map(|name| format!("  {name}: {{ heats: room, power: 250 }}\n")).concat();
    home.apply(&format!(
        "home: maison\nradiators:\n{radiators}services:\n{MAIL_SERVICE}volumes:\n{MAIL_VOLUME}"
    ))?;

    deliver(&home, "before", "")?;
    let status = home.wait(180, "mail on a voter", |s| {
        s.runs_on("mail").and_then(|name| s.member(name)).is_some_and(|it| it.votes)
            && names.iter().all(|name| s.in_sync(name))
    })?;
    names.sort_by_key(|name| status.runs_on("mail") != Some(name));
    home.switch_to(names[0]);
    Ok((home, names))
}

fn rescue(home: &Home) -> Result<()> {
    let radiator = home.lab.radiator(home.current_radiator())?;
    radiator.unit("run", |unit| unit.down())??;
    output_of(home, &["rescue", "--others-are-unplugged"])?;
    radiator.unit("run", |unit| unit.up())?;
    home.wait(120, "mail in the rescued home", |s| s.generation == 2 && s.runs_on("mail").is_some()).map(drop)
}

/// Follows the manual on a machine that has returned, and gives the subjects in the inbox.
fn bring_back(home: &Home, name: &str) -> Result<Vec<String>> {
    let radiator = home.lab.radiator(name)?;
    let here = home.current_radiator();
    let notice = format!("without the machine at {}, which is on again", radiator.address());
    await_output(home, here, &["status"], &notice)?;
    await_output(home, here, &["events"], &notice)?;

    radiator.engine_ready()?;
    home.run_on(name, &["join", home.run_here(&["invite"])?.trim()])?;
    let status = await_output(home, here, &["status"], "former.1/mail may have data that the home lacks")?;
    ensure!(!status.contains(&notice), "{status}");

    // The commands come from the manual itself.
    let manual = include_str!("../../../docs/guides/troubleshooting.md");
    let section = manual
        .split("## ")
        .find(|it| it.starts_with("A machine returns after a rescue"))
        .context("recipe")?;
    let recipe: Vec<&str> = section.lines().filter_map(|line| line.strip_prefix("       ")).collect();
    let script = recipe.join("\n").replace("/var/lib/thermidor", "$THERMIDOR_DATA");
    let program = options(&[])?.binary;
    radiator.run("sh", &["-ec", &format!("thermidor() {{ {} \"$@\"; }}\n{script}", program.display())])?;
    home.wait(60, "the reminder to end", |s| {
        s.member(name).is_some_and(|it| !it.troubles.concat().contains("former.1"))
    })?;

    let inbox = imap(home, &["SELECT INBOX", "FETCH 1:* BODY.PEEK[HEADER]"])?;
    Ok(inbox.lines().filter_map(|line| Some(line.strip_prefix("Subject: ")?.to_owned())).collect())
}

#[test]
fn mail_that_the_old_voter_accepts_after_a_rescue_is_brought_back() -> Result<()> {
    let (mut home, [voter, other]) = form("returned", ["salon", "bureau"])?;
    home.lab.radiator(voter)?.power_off()?;
    home.switch_to(other);
    rescue(&home)?;
    deliver(&home, "rescued", "")?;

    home.lab.radiator(other)?.power_off()?;
    home.lab.radiator(voter)?.power_on()?;
    home.switch_to(voter);
    deliver(&home, "hidden", "")?;

    home.lab.radiator(other)?.power_on()?;
    home.switch_to(other);
    assert_eq!(bring_back(&home, voter)?, ["before", "rescued", "hidden"]);
    Ok(())
}

#[test]
fn a_disk_that_is_put_back_while_the_only_voter_is_away_costs_neither_half_its_mail() -> Result<()> {
    let (mut home, [voter, restored, outdated]) = form("halves", ["salon", "bureau", "ballon"])?;
    // Keep a copy of one radiator's disk.
    let disk = home.lab.radiator(restored)?.dir().join("disk");
    let spring = disk.with_extension("spring");
    home.lab.radiator(outdated)?.power_off()?;
    home.lab.radiator(restored)?.power_off()?;
    output(Command::new("cp").arg("--sparse=always").args([&disk, &spring]))?;
    home.lab.radiator(restored)?.power_on()?;
    home.wait(120, "a majority", |s| s.quorum && s.runs_on("mail").is_some())?;

    for name in [outdated, restored] {
        home.run_here(&["off", name, "--power-off", "--yes"])?;
    }
    home.wait(60, "one voter", |s| {
        s.voters() == 1 && s.leader.as_deref() == Some(voter) && s.runs_on("mail") == Some(voter)
    })?;
    home.lab.radiator(restored)?.power_off()?;
    deliver(&home, "summer", "")?;

    // With a higher epoch than the other half's, its replica looks like the later one.
    for _ in 0..3 {
        home.lab.radiator(voter)?.power_off()?;
        home.lab.radiator(voter)?.power_on()?;
        imap(&home, &[])?;
    }

    // The old disk is put back, and the other two run as a home of their own.
    home.lab.cut_all(voter)?;
    std::fs::rename(&spring, &disk)?;
    [restored, outdated].iter().try_for_each(|name| home.lab.radiator(name)?.power_on())?;
    home.switch_to(restored);
    deliver(&home, "hidden", "")?;
    home.wait(120, "its replica", |s| s.in_sync(restored))?;

    home.lab.heal()?;
    for name in [voter, restored, outdated] {
        await_output(&home, name, &["status"], "the home has run as two halves")?;
    }

    // A resync would have begun by then.
    std::thread::sleep(std::time::Duration::from_secs(10));
    home.switch_to(voter);
    rescue(&home)?;
    assert_eq!(bring_back(&home, restored)?, ["before", "summer", "hidden"]);
    Ok(())
}
