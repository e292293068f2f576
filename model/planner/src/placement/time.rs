//! The time for which a plan is made, and the planner's timeouts.

use thermidor_model::name::UnixMs;

/// How long a new leader waits for reports of all radiators before it starts a service for the first time, so that
/// the coldest room is chosen, and not the first that reported. It waits as long for an active that is getting ready.
pub const FIRST_START_WAIT_MS: u64 = 3_000;

/// How long a new active may take to ask for its lease.
pub const START_GRACE_MS: u64 = 2_000;

/// After this time a service that is to stop, or whose replica is unusable, is recorded as stopped if no other
/// radiator can run it.
pub const UNREACHABLE_TIMEOUT_MS: u64 = 10_000;

/// An active that loses its lease again within this time is replaced by another radiator. The time is long enough
/// for a volume that stalls again after the restart.
pub const REPEATED_LOSS_MS: u64 = 90_000;

/// After this time a service, or the floating address, leaves a radiator on which a port is not open. A restart of
/// the ingress takes less, and must move nothing.
pub const PORT_BLOCKED_TIMEOUT_MS: u64 = 10_000;

/// How long a service avoids a radiator on which it kept crashing.
pub const AVOID_MS: u64 = 10 * 60 * 1000;

/// The delay before a removed replica is created again on the same radiator. Each further removal there within a day
/// makes it four times as long, because every copy takes the whole volume. Applying home.yaml ends the delay.
pub const REPLICA_RETRY_DELAY_MS: u64 = 10_000;

/// The longest delay before a removed replica is created again.
pub const REPLICA_RETRY_DELAY_MAX_MS: u64 = 3_600_000;

/// How long a machine that shuts down waits before it hands anything over. A UPS shuts all machines down at nearly
/// the same time.
pub(super) const SHUTDOWN_GRACE_MS: u64 = 1_000;

pub(super) const DAY_MS: u64 = 24 * 3600 * 1000;

/// The time for which a plan is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// The leader's wall clock. It measures waits of minutes; safety never depends on it.
    pub unix_ms: UnixMs,
    /// Minute of the local day, 0..1440, for comfort schedules.
    pub minute_of_day: u16,
    /// Monday is 0.
    pub weekday: u16,
}

impl Now {
    pub fn minute_of_week(self) -> u16 {
        self.weekday * thermidor_model::spec::DAY_MINUTES + self.minute_of_day
    }
}
