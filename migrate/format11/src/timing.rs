//! All durations on which a home's safety and speed depend.

use serde::{Deserialize, Serialize};

/// Times of consensus, leases and replication. Tests may scale the defaults; `Timing::check` finds unsafe
/// combinations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    /// Raft heartbeat, ms.
    pub heartbeat_ms: u64,
    /// Shortest election timeout, ms.
    pub election_min_ms: u64,
    /// Longest election timeout, ms. For so long a follower does not vote after it heard from a leader.
    pub election_max_ms: u64,
    /// Length of a lease, counted from when the radiator *sent* its request, ms.
    pub lease_ms: u64,
    /// Extra time that the leader waits after a lease before it raises the epoch, for clock drift, ms.
    pub margin_ms: u64,
    /// Interval at which the guard renews its leases, ms.
    pub renew_ms: u64,
    /// The guard begins to fence so long before the lease ends, ms.
    pub fence_ms: u64,
    /// A replica that does not answer for so long is dropped from the in-sync set, ms.
    pub replica_timeout_ms: u64,
    /// How long the ingress holds a new connection while its service is down, ms.
    pub park_max_ms: u64,
    /// How long a service may run without its radiator's daemon, ms.
    pub daemon_absent_max_ms: u64,
    /// A voter that does not answer for so long loses its vote, ms.
    pub forget_after_ms: u64,
    /// Interval of a radiator's reports to the leader, ms.
    pub report_ms: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat_ms: 50,
            election_min_ms: 150,
            election_max_ms: 300,
            lease_ms: 900,
            margin_ms: 50,
            renew_ms: 100,
            fence_ms: 100,
            replica_timeout_ms: 500,
            park_max_ms: 10_000,
            daemon_absent_max_ms: 60_000,
            forget_after_ms: 600_000,
            report_ms: 500,
        }
    }
}
