//! `thermidor boost` and `thermidor heat`.

use crate::arguments::moment_ms;
use crate::console::output::time_of_day;
use clap::{Args, ValueEnum};
use thermidor_api::{CommandError, client, request};
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_model::spec::Heats;
use thermidor_model::{RadiatorName, State};

#[derive(Debug, Args)]
pub struct BoostArgs {
    /// Name of the radiator.
    radiator: RadiatorName,
    /// When it ends: a duration like 30m, or a time like 18:00.
    #[arg(long, value_name = "TIME", default_value = "1h")]
    until: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum HeatSwitch {
    Off,
    On,
}

#[derive(Debug, Args)]
pub struct HeatArgs {
    /// While the heat is off, only frost protection remains. Services stay where they are.
    switch: HeatSwitch,
    /// Names of radiators; all that heat a room if omitted.
    radiators: Vec<RadiatorName>,
}

pub fn boost(paths: &Paths, BoostArgs { radiator, until }: BoostArgs) -> Result<(), CommandError> {
    let until_ms = moment_ms(&until)?;
    let celsius = client::call(paths, request::Boost { radiator: radiator.clone(), until_ms })?.celsius;
    eprintln!(
        "{radiator}: {celsius} °C until {}, then it follows home.yaml again.",
        time_of_day(until_ms, unix_ms())
    );
    Ok(())
}

pub fn heat(paths: &Paths, HeatArgs { switch, mut radiators }: HeatArgs) -> Result<(), CommandError> {
    let state: State = client::call(paths, request::State)?;
    if let Some(unknown) = radiators.iter().find(|name| state.node(name).is_none()) {
        return Err(state.unknown_radiator(unknown).into());
    }

    if radiators.is_empty() {
        let declared = state.spec().into_iter().flat_map(|home| &home.radiators);
        let rooms = declared.filter(|(name, spec)| spec.heats == Heats::Room && state.node(name).is_some());
        radiators = rooms.map(|(name, _)| name.clone()).collect();
    }
    if radiators.is_empty() {
        return Err(CommandError::new("no radiator heats a room").with_hint("name the radiator"));
    }

    for radiator in radiators {
        client::call(paths, request::SetHeat { radiator: radiator.clone(), on: switch == HeatSwitch::On })?;
        let is_off =
            state.node(&radiator).and_then(|id| state.members.get(&id)).is_some_and(|it| it.off.is_some());
        match switch {
            HeatSwitch::Off => {
                eprintln!("{radiator} heats only against frost until `thermidor heat on {radiator}`.")
            }
            HeatSwitch::On if is_off => {
                eprintln!("{radiator} is still off: it heats again after `thermidor on {radiator}`.")
            }
            HeatSwitch::On => eprintln!("The heat of {radiator} is on."),
        }
    }
    Ok(())
}
