//! Sets the home's mode and switches a radiator on, for the command line and for Home Assistant.

use thermidor_api::{CommandError, Done};
use thermidor_model::heat::ModeOverride;
use thermidor_model::{Command, RadiatorName};
use thermidor_radiator::command_support::{ensure_clock_agrees, member, propose_command};
use thermidor_raft::Node;

pub async fn set_mode(node: &Node, mode: ModeOverride) -> Result<Done, CommandError> {
    if mode.until_ms.is_some() {
        ensure_clock_agrees(node, "--until").await?;
    }
    propose_command(node, Command::SetMode { mode }).await
}

/// Switches a radiator's heat on or off, for `thermidor heat`.
pub async fn set_heat(node: &Node, radiator: RadiatorName, on: bool) -> Result<Done, CommandError> {
    let state = node.state().borrow();
    member(&state, &radiator)?;
    propose_command(node, Command::SetHeat { radiator, on }).await
}

/// Carries out `thermidor on`: the radiator takes services again, and its heat is on.
pub async fn turn_on(node: &Node, radiator: RadiatorName) -> Result<Done, CommandError> {
    let state = node.state().borrow();
    let done = propose_command(node, Command::On { node: member(&state, &radiator)? }).await?;
    if !state.overrides.heat_off.contains(&radiator) {
        return Ok(done);
    }
    propose_command(node, Command::SetHeat { radiator, on: true }).await
}
