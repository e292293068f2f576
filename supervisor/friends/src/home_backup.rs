//! Which radiator calls friends and places for the home as a whole, and how soon it tries again.

use thermidor_model::NodeId;
use thermidor_model::backup::RETRY_DEFAULT_MS;
use thermidor_model::state::State;

/// The leader backs the home itself up. A witness holds no keys: while one leads, the active radiator of the first
/// service does it. That one is up, because it holds a lease.
pub fn home_backup_radiator(state: &State, leader: Option<NodeId>) -> Option<NodeId> {
    let is_radiator = |node: &NodeId| state.is_radiator(*node);
    leader.filter(is_radiator).or_else(|| state.services.values().find_map(|service| service.active))
}

/// How long the home itself waits before it retries after a failure that may pass automatically, ms: no longer than any
/// service, because a lost home is recovered from this backup.
pub fn retry_ms(state: &State) -> u64 {
    let services = state.spec().into_iter().flat_map(|spec| spec.services.values());
    services.filter_map(|service| Some(service.backup.as_ref()?.retry_ms)).min().unwrap_or(RETRY_DEFAULT_MS)
}
