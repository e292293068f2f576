//! Tells whether clients may have written to a new version, so that no rollback takes their writes away unasked.

use super::held_replies::has_unseen_clients;
use std::io;
use thermidor_host::paths::Paths;
use thermidor_ingress::ReplyLock;
use thermidor_model::{ServiceName, State};
use thermidor_services::recipe::publications::publications;

/// Forgets the earlier writes of a service's clients. Call this before the new version gets its clients.
pub fn forget(state: &State, paths: &Paths, service: &ServiceName) -> io::Result<()> {
    state.volumes_of(service).try_for_each(|(volume, _)| ReplyLock::forget(&paths.run, volume.as_str()))
}

/// Whether a client may have sent more than a plain download request since the epoch in which clients were let in. The
/// ingress of another epoch can't be asked.
pub fn are_possible(state: &State, paths: &Paths, service: &ServiceName, opened_in: u64) -> io::Result<bool> {
    let Some(spec) = state.declared_service(service) else { return Ok(true) };
    if has_unseen_clients(spec) {
        return Ok(true);
    }

    if publications(spec).is_empty() {
        return Ok(false);
    }
    if state.services.get(service).is_none_or(|placed| placed.epoch != opened_in) {
        return Ok(true);
    }

    for (volume, _) in state.volumes_of(service) {
        if ReplyLock::was_taken(&paths.run, volume.as_str())? {
            return Ok(true);
        }
    }
    Ok(false)
}
