//! All durations on which a home's safety and speed depend.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Two clocks that differ by no more than this confirm each other's date, ms. One that is set to local time does no harm.
pub const CLOCKS_APART_MAX_MS: u64 = 24 * 3_600_000;

/// Times of consensus, leases and replication. Tests may scale the defaults; [`Timing::check`] finds unsafe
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

/// See [`Timing::blackout_min_ms`].
const BLACKOUT_MIN_MS: u64 = 2_000;

/// Lower limit of `forget_after_ms`: a member that only restarts must keep its vote.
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
    /// Returns why this combination is unsafe.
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

    /// For machines that are so many times slower: longer until a silent one counts as failed. What people wait for stays.
    pub fn slower(self, times: u64) -> Self {
        Self {
            heartbeat_ms: self.heartbeat_ms * times,
            election_min_ms: self.election_min_ms * times,
            election_max_ms: self.election_max_ms * times,
            lease_ms: self.lease_ms * times,
            margin_ms: self.margin_ms * times,
            renew_ms: self.renew_ms * times,
            fence_ms: self.fence_ms * times,
            replica_timeout_ms: self.replica_timeout_ms * times,
            daemon_absent_max_ms: self.daemon_absent_max_ms * times,
            ..self
        }
    }

    /// How many times [`slower`](Self::slower) than usual these times are; at least 1.
    pub fn slowness(&self) -> u32 {
        u32::try_from(self.lease_ms / Self::default().lease_ms).unwrap_or(u32::MAX).max(1)
    }

    /// A longer time without a working leader was a blackout, and no ordinary election, ms.
    pub fn blackout_min_ms(&self) -> u64 {
        (BLACKOUT_MIN_MS * u64::from(self.slowness())).max(self.election_max_ms * 6)
    }

    /// Length of a lease during a planned restart of the only voter, ms.
    pub fn extended_lease_ms(&self) -> u64 {
        self.daemon_absent_max_ms.max(self.lease_ms)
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
