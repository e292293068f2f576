//! openraft's settings, derived from the home's timing.

use openraft::{Config, SnapshotPolicy};
use thermidor_model::timing::Timing;

/// The default number of log entries between two snapshots.
pub(crate) const SNAPSHOT_INTERVAL: u64 = 5000;

pub(crate) fn config(home: &str, timing: &Timing, snapshot_interval: u64) -> Result<Config, String> {
    timing.check().map_err(|e| e.to_string())?;

    Config {
        cluster_name: home.to_string(),
        heartbeat_interval: timing.heartbeat_ms,
        election_timeout_min: timing.election_min_ms,
        election_timeout_max: timing.election_max_ms.max(timing.election_min_ms + 1),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot_interval),
        max_in_snapshot_log_to_keep: snapshot_interval / 10,
        max_payload_entries: 1024,
        enable_pre_vote: Some(true),
        // The state machine starts from its snapshot, so a restarted leader must be elected again.
        enable_leader_restore: Some(false),
        // Elections are switched on once election_max_ms has passed since the start: see `Node::start`.
        enable_elect: false,
        // `leadership::heartbeats` sends them.
        enable_heartbeat: false,
        // `check_quorum` silences a leader without a quorum instead, and later than openraft would.
        quorum_loss_probe_interval: None,
        // A disk that was rolled back has lost a part of the log: the leader sends it again.
        allow_log_reversion: Some(true),
        backoff: Some("50ms".to_string()),
        ..Config::default()
    }
    .validate()
    .map_err(|e| e.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_times_and_scaled_ones_are_taken() {
        let timing = Timing::default();
        assert!(config("maison", &timing, SNAPSHOT_INTERVAL).is_ok());
        let unsound = Timing { election_min_ms: 60, ..timing };
        assert!(config("maison", &unsound, SNAPSHOT_INTERVAL).is_err());
    }
}
