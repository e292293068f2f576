//! Maison's two radiators with a tie-breaker, and the states that they pass through when one is lost.

use super::friends::{MAISON, radiators_yaml};
use super::places::{LOGIN_PASSWORD, add_backup, expect, typed};
use anyhow::Result;
use thermidor_lab::home::{Home, Status};

/// The name of the backup place that breaks the tie.
pub const PLACE: &str = "nas";
/// How long arming or disarming may take. Radiators probe the place once a minute.
pub const ARMING_TIMEOUT_S: u64 = 180;
/// This is far longer than a takeover needs.
const TAKEOVER_TIMEOUT_S: u64 = 60;

/// Which of the two radiators runs the service.
#[derive(Debug, Clone, Copy)]
pub struct Pair {
    pub active: &'static str,
    pub idle: &'static str,
}

/// A home.yaml with the floating address, and these lines for `services:` and `volumes:`.
pub fn pair_yaml(home: &Home, services: &str, volumes: &str) -> String {
    let radiators = radiators_yaml();
    let floating = home.lab.floating();
    format!("{radiators}address: {floating}/24\nservices:\n{services}volumes:\n{volumes}")
}

/// Backs the home up to the server at this address, which becomes [`PLACE`].
pub fn add_place(home: &Home, address: &str) -> Result<()> {
    let added = add_backup(home.lab.radiator(MAISON[0])?, &[address, "--name", PLACE], LOGIN_PASSWORD)?;
    expect(added, true, &format!("at {PLACE}: done"))
}

/// Returns whether the command has succeeded, and all that it has printed.
pub fn add_tie_breaker(home: &Home, name: &str) -> Result<(bool, String)> {
    let salon = home.lab.radiator(MAISON[0])?;
    let file = salon.dir().join("home.yaml").display().to_string();
    typed(salon, &["add", "tie-breaker", name, "--yes", "--file", &file], "")
}

/// Waits until either radiator may be lost, and the address is with the service.
pub fn wait_until_armed(home: &Home, service: &str) -> Result<Pair> {
    let is_ready = |status: &Status| {
        status.is_armed()
            && status.voters() == 2
            && MAISON.iter().all(|name| status.in_sync(name))
            && status.runs_on(service).is_some_and(|on| status.address_holder() == Some(on))
    };
    let status = home.wait(ARMING_TIMEOUT_S, "the tie-breaker to be armed", is_ready)?;

    let [active, idle] = MAISON;
    if status.runs_on(service) == Some(active) {
        Ok(Pair { active, idle })
    } else {
        Ok(Pair { active: idle, idle: active })
    }
}

/// Whether this radiator has the only vote, the service and the address.
pub fn serves_alone(status: &Status, service: &str, radiator: &str) -> bool {
    status.quorum
        && status.voters() == 1
        && status.member(radiator).is_some_and(|it| it.votes)
        && status.runs_on(service) == Some(radiator)
        && status.address_holder() == Some(radiator)
}

/// Waits until the survivor serves alone. Commands are run there from now on.
pub fn wait_until_alone(home: &mut Home, service: &str, survivor: &str) -> Result<()> {
    home.switch_to(survivor);
    let what = format!("{survivor} to serve alone");
    home.wait(TAKEOVER_TIMEOUT_S, &what, |status| serves_alone(status, service, survivor)).map(drop)
}
