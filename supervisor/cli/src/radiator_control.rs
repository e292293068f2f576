//! `thermidor off`, `on`, `target` and `radiator readdress`.

use crate::arguments::{MemberAddress, moment_ms};
use crate::output::local_time;
use std::net::SocketAddr;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::RadiatorName;

pub fn off(
    paths: &Paths,
    radiator: RadiatorName,
    until: Option<&str>,
    power_off: bool,
) -> Result<(), CommandError> {
    let until_ms = until.map(moment_ms).transpose()?;
    client::ask(paths, request::Off { radiator: radiator.clone(), until_ms, power_off })?;
    match power_off {
        true => {
            eprintln!(
                "{radiator} is going off; cut its power once `thermidor status` shows no service active on it."
            )
        }
        false => {
            eprintln!("{radiator} is going off: its services move away, and its computer keeps running.")
        }
    }
    if let Some(until_ms) = until_ms {
        eprintln!("It counts as on again from {}.", local_time(until_ms));
    }
    Ok(())
}

pub fn on(paths: &Paths, radiator: RadiatorName) -> Result<(), CommandError> {
    client::ask(paths, request::On { radiator: radiator.clone() })?;
    eprintln!("{radiator} is on.");
    Ok(())
}

pub fn target(paths: &Paths, radiator: RadiatorName, text: &str) -> Result<(), CommandError> {
    let celsius = match text {
        "yaml" => None,
        text => Some(
            text.trim_end_matches("°C").trim().parse::<f64>().ok().filter(|c| c.is_finite()).ok_or_else(
                || {
                    CommandError::new(format!("invalid temperature `{text}`"))
                        .with_hint("give °C such as 20.5, or `yaml` to remove the override")
                },
            )?,
        ),
    };
    client::ask(paths, request::Target { radiator: radiator.clone(), celsius })?;
    match celsius {
        Some(c) => eprintln!("Target temperature of {radiator} set to {c} °C (overrides home.yaml)."),
        None => eprintln!("Target temperature of {radiator} is again the one in home.yaml."),
    }
    Ok(())
}

pub fn readdress(paths: &Paths, radiator: RadiatorName, address: MemberAddress) -> Result<(), CommandError> {
    let MemberAddress { ip, port } = address;
    client::ask(paths, request::TryAddress { radiator: radiator.clone(), ip, port })?;
    let there = port.map_or_else(|| ip.to_string(), |port| SocketAddr::new(ip, port).to_string());
    eprintln!(
        "This machine now also looks for {radiator} at {there}. `thermidor status` shows when it answers."
    );
    Ok(())
}
