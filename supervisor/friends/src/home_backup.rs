//! Which radiator calls friends and places for the home as a whole, and how soon it tries again.

use thermidor_model::NodeId;
use thermidor_model::backup::RETRY_DELAY_DEFAULT_MS;
use thermidor_model::state::State;

/// The radiator that backs the home itself up, which is usually the leader. A witness holds no keys: while one leads,
/// the active radiator of the first service does it. That radiator is up, because it holds a lease.
pub fn home_backup_radiator(state: &State, leader: Option<NodeId>) -> Option<NodeId> {
    let is_radiator = |node: &NodeId| state.is_radiator(*node);
    leader.filter(is_radiator).or_else(|| state.services.values().find_map(|service| service.active))
}

/// How long the home waits before it retries its own backup after a transient failure. It waits no longer than any
/// service, because a lost home is recovered from this backup.
pub fn retry_ms(state: &State) -> u64 {
    let services = state.spec().into_iter().flat_map(|spec| spec.services.values());
    services
        .filter_map(|service| Some(service.backup.as_ref()?.retry_ms))
        .min()
        .unwrap_or(RETRY_DELAY_DEFAULT_MS)
}
