//! What else happens to a home with a tie-breaker: unfit places, faults of the network and the place, planned
//! absences, and a third member.

use super::MOUNTED;
use super::mail::{MAIL, form, sender, under_load, wait_for_more_mail, yaml};
use anyhow::{Context, Result, bail, ensure};
use std::time::Duration;
use thermidor_lab::Radiator;
use thermidor_lab::home::{Home, Status};
use thermidor_lab::promise::ensure_kept;
use thermidor_tests::homes::apps::eventually;
use thermidor_tests::homes::friends::MAISON;
use thermidor_tests::homes::places::{BackupServer, LOGIN_PASSWORD, UsbDisk, expect, shell};
use thermidor_tests::homes::tie_breaker::{
    ARMING_TIMEOUT_S, PLACE, Pair, add_place, add_tie_breaker, serves_alone, wait_until_alone,
    wait_until_armed,
};

const SECOND: Duration = Duration::from_secs(1);
/// The host name of the place.
const HOST: &str = "nas.test";
const SERVED_FOLDER: &str = "/run/place";

pub fn start_rest_server(machine: &Radiator) -> Result<String> {
    shell(machine, &format!("mkdir -p {SERVED_FOLDER}"))?;
    BackupServer::Rest.start(machine, SERVED_FOLDER)
}

/// A script that makes a radiator know the place's name.
fn naming_script(home: &Home) -> Result<String> {
    Ok(format!("echo '{} {HOST}' >>/run/hosts", home.lab.radiator("nas")?.address()))
}

/// Returns the process id and start time of mail's container, which distinguish one run from another.
pub fn mail_process(home: &Home, radiator: &str) -> Result<String> {
    let inspect = ["inspect", "--format", "{{.State.Pid}} {{.State.StartedAt}}", "thermidor.maison.mail"];
    Ok(home.lab.radiator(radiator)?.run("docker", &inspect)?)
}

fn unfit_places_are_refused(home: &Home) -> Result<()> {
    for name in MAISON {
        UsbDisk::formatted(home, &format!("usb-{name}"), "ext4")?.plug(home.lab.radiator(name)?, MOUNTED)?;
        shell(home.lab.radiator(name)?, &format!("mkdir {MOUNTED}/thermidor"))?;
    }

    let on_bureau = start_rest_server(home.lab.radiator("bureau")?)?;
    let nas = home.lab.radiator("nas")?.address();
    home.set_secret("backup/login", LOGIN_PASSWORD)?;
    let password = "password: 'secret:backup/login'";
    let places = format!(
        "backup_places:\n  \
         box: {{ address: 'sftp:marie@{nas}:/backups', {password}, host_keys: [ 'ssh-ed25519 AAAAC3Nz' ] }}\n  \
         stick: {{ address: {MOUNTED} }}\n  \
         inside: {{ address: '{on_bureau}', {password} }}\n"
    );
    home.apply(&(yaml(home) + &places))?;

    for (name, reason) in [("box", "SFTP"), ("stick", "NFS"), ("inside", "on bureau, and would fail")] {
        expect(add_tie_breaker(home, name)?, false, reason)?;
    }

    let status = home.wait(60, "a majority", |status| status.quorum)?;
    ensure!(status.tie_breaker.is_none() && status.voters() == 1, "{status:?}");
    home.apply(&yaml(home))
}

/// The idle radiator reaches the place first, and so wins the round.
fn the_switch_reboots(home: &mut Home, pair: Pair) -> Result<()> {
    let before = mail_process(home, pair.active)?;
    home.lab.reboot_switch(5 * SECOND, &["nas", pair.idle, pair.active], SECOND)?;

    wait_for_more_mail(home)?;
    ensure!(wait_until_armed(home, MAIL)?.active == pair.active, "mail has moved");
    ensure!(mail_process(home, pair.active)? == before, "mail has restarted");
    Ok(())
}

/// Both radiators reach the place, and both claim the round.
fn the_two_lose_each_other(home: &mut Home, pair: Pair) -> Result<()> {
    home.lab.cut(pair.active, pair.idle)?;
    let (winner, loser) = eventually("one of them to win", || {
        for (one, other) in [(pair.active, pair.idle), (pair.idle, pair.active)] {
            if home.status_on(one)?.is_some_and(|status| serves_alone(&status, MAIL, one)) {
                return Ok((one, other));
            }
        }
        bail!("neither serves alone")
    })?;

    home.switch_to(winner);
    wait_for_more_mail(home)?;
    let status = home.status_on(loser)?.context("the loser has no status")?;
    Ok(ensure_kept(!status.quorum, || format!("{loser} has a majority beside {winner}: {status:?}"))?)
}

fn the_name_stops_resolving(home: &mut Home, pair: Pair) -> Result<()> {
    // A restart of the server ends the connections that would spare the claim a look-up.
    let nas = home.lab.radiator("nas")?;
    shell(
        nas,
        "kill -KILL $(cat /run/server.pid); while ss -Hltn sport 8000 | grep -q .; do sleep 0.02; done",
    )?;
    start_rest_server(nas)?;
    wait_for_more_mail(home)?;
    wait_until_armed(home, MAIL)?;

    let forget =
        format!("sed '/{HOST}/d' /run/hosts >/run/fewer; cat /run/fewer >/run/hosts; ! getent hosts {HOST}");
    shell(home.lab.radiator(pair.idle)?, &forget)?;
    home.lab.radiator(pair.active)?.power_off()?;
    wait_until_alone(home, MAIL, pair.idle)?;
    shell(home.lab.radiator(pair.idle)?, &naming_script(home)?).map(drop)
}

fn partner_and_place_are_lost_together(home: &mut Home, pair: Pair) -> Result<()> {
    home.switch_to(pair.active);
    let before = mail_process(home, pair.active)?;
    home.lab.cut_all("nas")?;
    home.lab.radiator(pair.idle)?.power_off()?;

    home.wait(60, "the majority to be missed", |status| !status.quorum)?;
    sender(home).agrees("the pause", |sight| !sight.is_served)?;
    let sight = sender(home).sight()?;
    ensure_kept(!sight.is_served, || format!("mail is served without partner and place: {sight:?}"))?;

    home.lab.heal()?;
    wait_until_alone(home, MAIL, pair.active)?;
    ensure!(mail_process(home, pair.active)? == before, "mail has restarted");
    Ok(())
}

fn the_place_is_away(home: &mut Home, pair: Pair) -> Result<()> {
    home.switch_to(pair.active);
    home.lab.cut_all("nas")?;
    let is_disarmed = |status: &Status| !status.is_armed() && serves_alone(status, MAIL, pair.active);
    let status = home.wait(ARMING_TIMEOUT_S, "the tie-breaker to disarm", is_disarmed)?;
    ensure!(status.tie_breaker.is_some_and(|it| it.reason.is_some()), "`status` gives no reason");

    Ok(home.lab.radiator(pair.idle)?.power_off()?)
}

/// Without the place, only a home that has disarmed goes on.
fn the_active_is_switched_off(home: &mut Home, pair: Pair) -> Result<()> {
    home.switch_to(pair.idle);
    home.run_here(&["off", pair.active, "--power-off", "--yes"])?;
    home.lab.cut_all("nas")?;
    home.lab.radiator(pair.active)?.power_off()?;
    wait_until_alone(home, MAIL, pair.idle)?;
    wait_for_more_mail(home)?;

    home.lab.heal()?;
    home.lab.radiator(pair.active)?.power_on()?;
    home.run_here(&["on", pair.active]).map(drop)
}

fn the_active_shuts_down(home: &mut Home, pair: Pair) -> Result<()> {
    home.lab.cut_all("nas")?;
    home.lab.radiator(pair.active)?.shut_down()?;
    wait_until_alone(home, MAIL, pair.idle)
}

fn a_third_member_comes_and_goes(home: &mut Home, _: Pair) -> Result<()> {
    home.switch_to("salon");
    home.lab.add("ballon")?.engine_ready()?;
    home.join("ballon", &[])?;
    home.start_units("ballon", true)?;

    let declared = home.run_here(&["home-yaml"])?;
    home.apply(&declared.replacen("radiators:\n", "radiators:\n  ballon: { heats: room, power: 250 }\n", 1))?;
    let are_three = |status: &Status| status.voters() == 3 && !status.is_armed() && status.in_sync("ballon");
    home.wait(ARMING_TIMEOUT_S, "three voters", are_three)?;

    home.run_here(&["off", "ballon", "--power-off", "--yes"])?;
    home.lab.radiator("ballon")?.power_off()?;
    let pair = wait_until_armed(home, MAIL)?;
    home.lab.radiator(pair.active)?.power_off()?;
    wait_until_alone(home, MAIL, pair.idle)
}

#[test]
fn a_tie_breaker_arms_and_disarms_as_the_home_changes() -> Result<()> {
    let mut home = form("tie-life")?;
    home.lab.add_witness("nas")?;
    unfit_places_are_refused(&home)?;

    let own_hosts = "cp /etc/hosts /run/hosts; mount --bind /run/hosts /etc/hosts";
    for name in MAISON {
        home.lab.radiator(name)?.run_at_each_boot(format!("{own_hosts}\n{}", naming_script(&home)?))?;
    }

    let nas = home.lab.radiator("nas")?;
    add_place(&home, &start_rest_server(nas)?.replace(&nas.address().to_string(), HOST))?;
    expect(add_tie_breaker(&home, PLACE)?, true, PLACE)?;

    under_load(&mut home, "the switch reboots", the_switch_reboots)?;
    under_load(&mut home, "the two lose each other", the_two_lose_each_other)?;
    under_load(&mut home, "the place's name stops resolving", the_name_stops_resolving)?;
    under_load(&mut home, "partner and place are lost together", partner_and_place_are_lost_together)?;
    under_load(&mut home, "the place is away", the_place_is_away)?;
    under_load(&mut home, "the active is switched off", the_active_is_switched_off)?;
    under_load(&mut home, "the active shuts down", the_active_shuts_down)?;
    under_load(&mut home, "a third member comes and goes", a_third_member_comes_and_goes)
}
