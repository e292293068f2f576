//! Events that the home repairs in place, timed until it is whole again.

use super::home::{EventHome, is_whole_since, seconds_until};
use anyhow::{Result, ensure};
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Instant;
use thermidor_api::states::RadiatorState;
use thermidor_lab::Radiator;
use thermidor_lab::home::Status;
use thermidor_lab::switch::PREFIX;
use thermidor_machine::guard::{Call, GuardClient, GuardReply};
use thermidor_tests::homes::three_radiators::SERVICE;

/// Starts the daemon without an address, and measures from when the radiator gets the address.
pub fn address_late(home: &EventHome) -> Result<f64> {
    let radiator = home.standby()?;
    let address = format!("{}/{PREFIX}", radiator.address());
    radiator.run("ip", &["addr", "del", &address, "dev", "eth0"])?;
    kill_and_wait_for_start(radiator, "run")?;

    seconds_until(Instant::now(), "the daemon to miss its address", || {
        let status = home.record.home.status_on(radiator.name())?;
        Ok(status.is_some_and(|s| s.warnings.iter().any(|text| text.contains("waits for its address"))))
    })?;
    home.wait("its silence", |s| {
        s.member(radiator.name()).is_some_and(|m| m.state == RadiatorState::Silent)
    })?;

    let began = Instant::now();
    radiator.run("ip", &["addr", "add", &address, "dev", "eth0"])?;
    home.seconds_until_status(began, "the home to be whole", |s| is_whole_since(s, began))
}

pub fn one_address_changes(home: &EventHome) -> Result<f64> {
    addresses_change(home, std::slice::from_ref(home.standby()?))
}

pub fn all_addresses_change(home: &EventHome) -> Result<f64> {
    addresses_change(home, home.record.home.lab.radiators())
}

fn addresses_change(home: &EventHome, radiators: &[Radiator]) -> Result<f64> {
    let seconds = renumber(home, radiators, Radiator::address, Radiator::other_address)?;
    renumber(home, radiators, Radiator::other_address, Radiator::address)?;
    Ok(seconds)
}

/// Changes the radiators' addresses. Returns the time until the home knows them, is whole and greets a client.
fn renumber(
    home: &EventHome,
    radiators: &[Radiator],
    old: fn(&Radiator) -> Ipv4Addr,
    new: fn(&Radiator) -> Ipv4Addr,
) -> Result<f64> {
    let began = Instant::now();
    for radiator in radiators {
        radiator.change_address(old(radiator), new(radiator))?;
    }

    let is_known = |status: &Status, radiator: &Radiator| {
        let known = status.member(radiator.name()).and_then(|member| member.address.as_ref());
        known.is_some_and(|known| known.starts_with(&format!("{}:", new(radiator))))
    };
    home.seconds_until_status(began, "the home to be whole at its new addresses", |s| {
        is_whole_since(s, began) && radiators.iter().all(|radiator| is_known(s, radiator))
    })?;
    home.seconds_until_greeted(began)
}

/// Measures until the active's next daemon responds with a status from the leader.
pub fn daemon_killed(home: &EventHome) -> Result<f64> {
    let radiator = home.active()?;
    let began = Instant::now();
    kill_and_wait_for_start(radiator, "run")?;
    seconds_until(began, "the next daemon to answer", || {
        Ok(home.record.home.status_on(radiator.name())?.is_some_and(|s| s.quorum))
    })
}

/// Measures until the active's next guard has the service's lease and a response from the leader.
pub fn guard_killed(home: &EventHome) -> Result<f64> {
    let radiator = home.active()?;
    let run = radiator.paths()?.run;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;

    let began = Instant::now();
    kill_and_wait_for_start(radiator, "guard")?;
    seconds_until(began, "the next guard to hold the lease", || Ok(runtime.block_on(guard_holds_lease(&run))))
}

/// Measures from `thermidor apply` until the service runs under its new name and greets a client.
pub fn service_renamed(home: &EventHome) -> Result<f64> {
    let began = Instant::now();
    home.record.declare_changed(&format!("services:\n  {SERVICE}:"), "services:\n  diary:")?;
    home.seconds_until_status(began, "the service under its new name", |s| s.runs_on("diary").is_some())?;
    let seconds = home.seconds_until_greeted(began)?;

    home.record.declare("")?;
    home.wait("its old name", |s| s.runs_on(SERVICE).is_some() && s.service("diary").is_none())?;
    Ok(seconds)
}

fn kill_and_wait_for_start(radiator: &Radiator, name: &str) -> Result<()> {
    let starts = || radiator.unit(name, |unit| unit.starts());
    let before = starts()?;
    ensure!(radiator.unit(name, |unit| unit.kill9())?, "{name} did not run");
    seconds_until(Instant::now(), &format!("{name} to start again"), || Ok(starts()? > before)).map(drop)
}

async fn guard_holds_lease(run: &Path) -> bool {
    let Ok(mut guard) = GuardClient::connect(run).await else { return false };
    let Ok(GuardReply::Status(status)) = guard.call(&Call::Status).await else { return false };
    status.answered_ago_ms.is_some()
        && status.leases.iter().any(|lease| lease.name == SERVICE && lease.remaining_ms > 0)
}
