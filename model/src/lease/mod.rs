//! Leases: the right to serve, as two state machines without a clock. [`Holder`] runs on each radiator, and
//! [`GrantedLeases`] on the leader. Times are CLOCK_BOOTTIME in nanoseconds, each on its own machine.
//!
//! Two radiators never hold the same right, as long as no clock runs more than 5 % faster than another. On the
//! radiator a lease begins when the request was *sent*; the leader counts it from when the request was *received*,
//! plus a margin of 5 %. The leader answers only after a quorum round that began after that. So a later leader is
//! elected at least `election_max_ms` after it, because a voter that just heard from a leader refuses others; and the
//! new leader waits for the rest of the lease.
//!
//! A lease that runs out is only paused. The leader grants the same epoch again unless it has begun to raise it.

mod blackout;
#[cfg(test)]
mod blackout_simulation;
mod extension;
mod grants;
mod holder;
#[cfg(test)]
mod pause_tests;
#[cfg(test)]
mod tests;

pub use blackout::{Blackouts, Connectivity, GRACE_MAX_MS, Outage, grace_after_blackout_ms, grace_ms};
pub use grants::{ADDRESS_DRAIN_MAX_MS, GrantedLeases, TermStart, may_drain_address};
pub use holder::{Holder, HolderAction, LeaseStatus};

use crate::name::ServiceName;
use std::fmt;
use std::time::Duration;

/// One millisecond, in nanoseconds.
pub(crate) const MS: u64 = 1_000_000;

/// How long a service stays frozen after its lease has run out, before it is killed. It is limited because a mount
/// that holds its I/O blocks every `sync` on the machine.
pub const PAUSE_MAX: Duration = Duration::from_secs(11 * 60);

/// Returns the latest time, by the reader's clock, that another machine may mean by `ago_ns` ago. The other clock may
/// run 5 % faster.
pub fn moment_ago(now_ns: u64, ago_ns: u64) -> u64 {
    now_ns.saturating_sub(ago_ns - ago_ns.div_ceil(20))
}

/// What a lease is for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LeaseScope {
    /// The right to run a service.
    Service(ServiceName),
    /// The right to hold the home's floating address.
    Address,
}

impl fmt::Display for LeaseScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LeaseScope::Service(name) => name.fmt(f),
            LeaseScope::Address => f.pad("the floating address"),
        }
    }
}
