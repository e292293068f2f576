//! All durations on which a home's safety and speed depend.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Two clocks that differ by no more than this confirm each other's date. A clock set to local time does no harm.
pub const CLOCKS_APART_MAX_MS: u64 = 24 * 3_600_000;

/// Times of consensus, leases and replication. Tests may scale the defaults; [`Timing::check`] finds unsafe
/// combinations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    /// The interval of Raft's heartbeats.
    pub heartbeat_ms: u64,
    /// The shortest election timeout.
    pub election_min_ms: u64,
    /// The longest election timeout. A follower does not vote for this long after a message from a leader.
    pub election_max_ms: u64,
    /// The length of a lease, counted from when the radiator *sent* its request.
    pub lease_ms: u64,
    /// The extra time that the leader waits after a lease before it raises the epoch, to allow for clock drift.
    pub margin_ms: u64,
    /// The interval at which the guard renews its leases.
    pub renew_ms: u64,
    /// How long before the end of a lease the guard begins to fence.
    pub fence_ms: u64,
    /// How long a replica may fail to respond before it is dropped from the in-sync set.
    pub replica_timeout_ms: u64,
    /// How long the ingress holds a new connection while its service is down.
    #[serde(rename = "park_max_ms")]
    pub park_timeout_ms: u64,
    /// How long a service may run without its radiator's daemon.
    #[serde(rename = "daemon_absent_max_ms")]
    pub daemon_absent_timeout_ms: u64,
    /// How long a voter may fail to respond before it loses its vote.
    pub forget_after_ms: u64,
    /// The interval of a radiator's reports to the leader.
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
            park_timeout_ms: 10_000,
            daemon_absent_timeout_ms: 60_000,
            forget_after_ms: 600_000,
            report_ms: 500,
        }
    }
}

/// See [`Timing::blackout_min_ms`].
const BLACKOUT_MIN_MS: u64 = 2_000;

/// The lower limit of `forget_after_ms`, because a member that only restarts must keep its vote.
const FORGET_AFTER_MIN_MS: u64 = 5_000;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnsafeTiming {
    #[error("margin_ms {margin_ms} is less than 5 % of lease_ms {lease_ms}: clocks may drift that far")]
    Margin { margin_ms: u64, lease_ms: u64 },
    #[error(
        "lease_ms {lease_ms} is too short for three renewals of {renew_ms} ms and fencing of {fence_ms} ms"
    )]
    Lease { lease_ms: u64, renew_ms: u64, fence_ms: u64 },
    #[error("heartbeat_ms must be at most half of election_min_ms, and that at most election_max_ms")]
    Election,
    #[error(
        "forget_after_ms {0} is too short: a member that restarts would lose its vote. At least {FORGET_AFTER_MIN_MS}"
    )]
    ForgetAfter(u64),
}

impl Timing {
    /// Checks that this combination of times is safe.
    pub fn check(&self) -> Result<(), UnsafeTiming> {
        let Self { margin_ms, lease_ms, renew_ms, fence_ms, forget_after_ms, .. } = *self;
        if margin_ms * 20 < lease_ms {
            return Err(UnsafeTiming::Margin { margin_ms, lease_ms });
        }
        if renew_ms * 3 + fence_ms > lease_ms {
            return Err(UnsafeTiming::Lease { lease_ms, renew_ms, fence_ms });
        }
        if self.heartbeat_ms * 2 > self.election_min_ms || self.election_min_ms > self.election_max_ms {
            return Err(UnsafeTiming::Election);
        }
        if forget_after_ms < FORGET_AFTER_MIN_MS {
            return Err(UnsafeTiming::ForgetAfter(forget_after_ms));
        }
        Ok(())
    }

    /// Returns the timing for machines that are `factor` times slower, so that it takes longer until a silent machine
    /// counts as failed. The times that people wait for stay as they are.
    pub fn slower(self, factor: u64) -> Self {
        Self {
            heartbeat_ms: self.heartbeat_ms * factor,
            election_min_ms: self.election_min_ms * factor,
            election_max_ms: self.election_max_ms * factor,
            lease_ms: self.lease_ms * factor,
            margin_ms: self.margin_ms * factor,
            renew_ms: self.renew_ms * factor,
            fence_ms: self.fence_ms * factor,
            replica_timeout_ms: self.replica_timeout_ms * factor,
            daemon_absent_timeout_ms: self.daemon_absent_timeout_ms * factor,
            ..self
        }
    }

    /// How many times [`slower`](Self::slower) than usual these times are; at least 1.
    pub fn slowness(&self) -> u32 {
        u32::try_from(self.lease_ms / Self::default().lease_ms).unwrap_or(u32::MAX).max(1)
    }

    /// Returns the limit above which a time without a working leader was a blackout, and no ordinary election.
    pub fn blackout_min_ms(&self) -> u64 {
        (BLACKOUT_MIN_MS * u64::from(self.slowness())).max(self.election_max_ms * 6)
    }

    /// Returns the length of a lease during a planned restart of the only voter.
    pub fn extended_lease_ms(&self) -> u64 {
        self.daemon_absent_timeout_ms.max(self.lease_ms)
    }

    pub const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_timing_is_valid_and_a_small_margin_is_refused() {
        assert_eq!(Timing::default().check(), Ok(()));
        let thin = Timing { margin_ms: 10, ..Timing::default() };
        assert!(thin.check().unwrap_err().to_string().contains("5 %"));

        assert_eq!(Timing::default().slower(100).check(), Ok(()));
        assert_eq!((Timing::default().slowness(), Timing::default().slower(20).slowness()), (1, 20));

        let hasty = Timing { forget_after_ms: 1_000, ..Timing::default() };
        assert!(hasty.check().unwrap_err().to_string().contains("restarts"));
    }
}
