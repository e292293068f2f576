//! One radiator of an armed home keeps its power and its cable, while its daemon is stopped or its disk hangs.

use super::life::{mail_process, start_rest_server};
use super::mail::{MAIL, form_on, under_load, wait_for_more_mail};
use anyhow::{Result, ensure};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use thermidor_lab::home::Home;
use thermidor_tests::homes::apps::eventually;
use thermidor_tests::homes::places::{expect, shell, typed};
use thermidor_tests::homes::tie_breaker::{
    PLACE, Pair, add_place, add_tie_breaker, serves_alone, wait_until_alone, wait_until_armed,
};

const DISK_MIB: u64 = 1024;
/// A radiator that can't stop its services keeps them for about a minute.
const HUNG_DISK_TIMEOUT_S: u64 = 180;
const REST_SERVER_PORT: u16 = 8000;

fn the_daemon_restarts(home: &mut Home, pair: Pair) -> Result<()> {
    home.switch_to(pair.active);
    let before = mail_process(home, pair.active)?;
    let active = home.lab.radiator(pair.active)?;
    active.unit("run", |unit| unit.down())??;
    active.unit("run", |unit| unit.up())?;

    ensure!(wait_until_armed(home, MAIL)?.active == pair.active, "mail has moved");
    ensure!(mail_process(home, pair.active)? == before, "mail has restarted");
    Ok(())
}

/// `under_load` then finds the same generation and UIDVALIDITY.
fn rescue_wins_the_round(home: &mut Home, pair: Pair) -> Result<()> {
    home.switch_to(pair.idle);
    home.lab.cut_all("nas")?;
    home.lab.radiator(pair.active)?.power_off()?;
    home.wait(60, "the majority to be missed", |status| !status.quorum)?;
    for name in ["run", "ingress", "guard"] {
        home.lab.radiator(pair.idle)?.unit(name, |unit| unit.down())??;
    }

    home.lab.heal()?;
    let survivor = home.lab.radiator(pair.idle)?;
    let place = SocketAddr::from((home.lab.radiator("nas")?.address(), REST_SERVER_PORT));
    eventually("the place to answer", || {
        survivor.on_network(|| TcpStream::connect_timeout(&place, Duration::from_secs(1)))??;
        Ok(())
    })?;
    expect(typed(survivor, &["rescue", "--others-are-unplugged"], "")?, true, "has won the tie-breaker")?;

    for name in ["guard", "ingress", "run"] {
        survivor.unit(name, |unit| unit.up())?;
    }
    wait_until_alone(home, MAIL, pair.idle)
}

/// Returns the leader and the follower.
fn roles(home: &Home, pair: Pair) -> Result<(&'static str, &'static str)> {
    let status = home.wait(60, "a leader", |status| status.leader.is_some())?;
    let active_leads = status.leader.as_deref() == Some(pair.active);
    Ok(if active_leads { (pair.active, pair.idle) } else { (pair.idle, pair.active) })
}

fn a_disk_hangs(home: &mut Home, hung: &str, survivor: &str) -> Result<()> {
    shell(home.lab.radiator(hung)?, "fsfreeze --freeze $THERMIDOR_DATA")?;
    home.switch_to(survivor);
    let alone = home.wait(HUNG_DISK_TIMEOUT_S, "the survivor to serve alone", |status| {
        serves_alone(status, MAIL, survivor)
    });
    let served = alone.and_then(|_| wait_for_more_mail(home));
    shell(home.lab.radiator(hung)?, "fsfreeze --unfreeze $THERMIDOR_DATA")?;
    served
}

fn the_followers_disk_hangs(home: &mut Home, pair: Pair) -> Result<()> {
    let (leader, follower) = roles(home, pair)?;
    a_disk_hangs(home, follower, leader)
}

fn the_leaders_disk_hangs(home: &mut Home, pair: Pair) -> Result<()> {
    let (leader, follower) = roles(home, pair)?;
    a_disk_hangs(home, leader, follower)
}

#[test]
fn an_armed_home_outlasts_a_restart_a_rescue_and_a_hung_disk() -> Result<()> {
    let mut home = form_on("tie-one", Some(DISK_MIB))?;
    home.lab.add_witness("nas")?;
    add_place(&home, &start_rest_server(home.lab.radiator("nas")?)?)?;
    expect(add_tie_breaker(&home, PLACE)?, true, PLACE)?;

    under_load(&mut home, "the active's daemon restarts", the_daemon_restarts)?;
    under_load(&mut home, "`rescue` wins the round", rescue_wins_the_round)?;
    under_load(&mut home, "the follower's disk hangs", the_followers_disk_hangs)?;
    under_load(&mut home, "the leader's disk hangs", the_leaders_disk_hangs)
}
