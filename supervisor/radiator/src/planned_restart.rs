//! Restarts a service in place, so that its volumes are attached again.

use thermidor_model::state::Phase;
use thermidor_model::{Command, NodeId, ServiceName, State};

/// `None`: the service does not run here, or is stopping already.
pub fn restart_here(state: &State, here: NodeId, service: &ServiceName, why: &str) -> Option<Command> {
    let placed =
        state.services.get(service).filter(|it| it.active == Some(here) && it.phase == Phase::Run)?;
    let reason = format!("{service} restarts on {}, {why}", state.name_of(here));
    Some(Command::Stop { service: service.clone(), epoch_was: placed.epoch, next: Some(here), reason })
}
