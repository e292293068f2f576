//! The time for which is planned, and how long the planner waits for what.

use thermidor_model::name::UnixMs;

/// How long a new leader waits for reports of all radiators before it starts a service for the first time, ms: so that
/// the coldest room is chosen, and not the first that reported. It waits as long for an active that is getting ready.
pub const FIRST_START_WAIT_MS: u64 = 3_000;

/// How long a new active may take to ask for its lease, ms.
pub const START_GRACE_MS: u64 = 2_000;

/// After so long a service that is to stop, or whose replica is unusable, is recorded as stopped if no other radiator can
/// run it, ms.
pub const UNREACHABLE_MAX_MS: u64 = 10_000;

/// An active that loses its lease again within this time is replaced by another radiator, ms. It is long enough for a
/// volume that stalls again after the restart.
pub const REPEATED_LOSS_MS: u64 = 90_000;

/// After so long a service, or the floating address, leaves a radiator on which a port is not open, ms. A restart of the
/// ingress takes less, and must move nothing.
pub const PORT_BLOCKED_MAX_MS: u64 = 10_000;

/// How long a service avoids a radiator on which it kept crashing, ms.
pub const AVOID_MS: u64 = 10 * 60 * 1000;

/// Pause before a removed replica is created again on the same radiator, ms. Each further removal there within a day
/// makes it four times as long, because every copy takes the whole volume. Applying home.yaml ends the pause.
pub const REPLICA_RETRY_MS: u64 = 10_000;

/// The longest such pause, ms.
pub const REPLICA_RETRY_MAX_MS: u64 = 3_600_000;

/// A machine that shuts down hands nothing over earlier, ms: a UPS shuts all machines down at nearly the same time.
pub(super) const SHUTDOWN_GRACE_MS: u64 = 1_000;

pub(super) const DAY_MS: u64 = 24 * 3600 * 1000;

/// The time for which is planned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// The leader's wall clock, ms. It measures waits of minutes; safety never depends on it.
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
