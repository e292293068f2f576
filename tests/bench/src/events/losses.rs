//! The home loses radiators, and must stop something: its service without a majority, a thief's access after a theft.

use super::home::{EventHome, seconds_until};
use anyhow::{Result, ensure};
use std::time::{Duration, Instant};
use thermidor_api::states::RadiatorState;
use thermidor_host::paths::{HOME_PORT, TUNNEL_PORT};
use thermidor_tests::homes::thief::{TAKEN_AFTER, copied, taken_at};

/// How long the thief waits for a refusal before the next attempt. A slower refusal is seen by a later attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(100);

/// Measures from the loss of the second voter until the service's process stands still on the remaining radiator.
pub fn majority_lost(home: &EventHome) -> Result<f64> {
    let active = home.active()?;
    let lab = &home.record.home.lab;
    let is_record = |words: &[String]| words.iter().any(|word| word == "/usr/local/bin/record");
    lab.cut_all(home.standby()?.name())?;
    ensure!(active.runs_any(is_record)?, "the service stopped although a majority remained");

    let began = Instant::now();
    lab.cut_all(home.third()?.name())?;
    let seconds = seconds_until(began, "the service to stand still", || Ok(!active.runs_any(is_record)?))?;
    lab.heal()?;
    Ok(seconds)
}

/// Measures from the start of `thermidor leave --stolen` until both other radiators refuse the stolen one's keys.
pub fn radiator_stolen(home: &EventHome) -> Result<f64> {
    let stolen = home.standby()?;
    let rest = [home.active()?, home.third()?];
    let files = copied(&home.record, stolen.name())?;
    let is_let_in = |radiator: &str, port: u16, timeout: Duration| -> Result<bool> {
        Ok(taken_at(&home.record, files.path(), radiator, &[port], timeout)?.contains(&true))
    };

    stolen.power_off()?;
    home.wait("its silence", |s| s.member(stolen.name()).is_some_and(|m| m.state == RadiatorState::Silent))?;
    ensure!(is_let_in(rest[0].name(), HOME_PORT, TAKEN_AFTER)?, "its keys were refused before the command");

    let began = Instant::now();
    home.record.home.run_here(&["leave", stolen.name(), "--stolen"])?;
    seconds_until(began, "the thief to be refused", || {
        for radiator in rest {
            for port in [HOME_PORT, TUNNEL_PORT] {
                if is_let_in(radiator.name(), port, ATTEMPT_TIMEOUT)? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    })
}
