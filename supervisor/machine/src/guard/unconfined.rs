//! Ends the confined services of a radiator that has lost its firewall rules for good.

use super::fence_targets::FenceRegistry;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

/// The timeout of one attempt to empty a control group. The caller repeats the attempt.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);

/// Kills the `confined` services, and blocks meanwhile. The daemon takes this for a crash, and does not start them
/// again without rules.
pub(super) fn kill_confined(run_dir: &Path, confined: &BTreeSet<String>) {
    let registry = FenceRegistry::load(run_dir);
    for (service, registered) in &registry.services {
        if !confined.contains(service.as_str()) || registered.place.is_empty().unwrap_or(false) {
            continue;
        }
        match registered.place.kill(KILL_TIMEOUT) {
            Ok(()) => tracing::warn!(%service, "killed it, because its firewall rules are gone"),
            Err(e) => tracing::error!(%service, "its firewall rules are gone, and it can't be killed: {e}"),
        }
    }
}
