//! Sets the home's mode, for the command line and for Home Assistant.

use super::command_support::{ensure_clock_agrees, older_member, propose_command};
use crate::api::CommandError;
use serde_json::Value;
use thermidor_model::Command;
use thermidor_model::heat::ModeOverride;
use thermidor_model::state::HEATING_IS_KNOWN;
use thermidor_raft::Node;

pub(super) async fn set_mode(node: &Node, mode: ModeOverride) -> Result<Value, CommandError> {
    // An older member could not even read the command.
    let level = node.state().borrow().feature_level;
    if level < HEATING_IS_KNOWN {
        return Err(older_member());
    }
    if mode.until_ms.is_some() {
        ensure_clock_agrees(node, "--until").await?;
    }
    propose_command(node, Command::SetMode { mode }).await
}
