//! The guard: `thermidor guard` holds this radiator's leases, pauses services whose leases run out, and fences those
//! that have lost theirs. It keeps its memory locked and touches no disk after its start (the run folder is on a memory
//! file system), so that it keeps its leases on a busy machine. A separate thread keeps the services' firewall rules.

mod fence_targets;
mod mute_keeper;
mod pause_rules;
mod protocol;
mod realtime;
mod run;
mod socket;
#[cfg(test)]
mod tests;
mod unconfined;
mod unguarded;

pub use fence_targets::FenceRegistry;
pub use pause_rules::{PAUSE_GRACE_PERIOD, PauseRules};
pub use protocol::{Call, GuardClient, GuardReply, StatusLease, StatusReply};
pub use realtime::raise;
pub use run::{GuardError, run};
pub use unguarded::{end_pauses, end_unguarded};

use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_model::NodeId;
use thermidor_model::timing::Timing;

/// The guard's socket in the run folder.
pub const SOCKET_FILE: &str = "guard.sock";
/// The lease page in the run folder.
pub const PAGE_FILE: &str = thermidor_fence::lease_page::FILE;
/// The registrations of the daemon, stored in the run folder for the next guard.
pub const REGISTRY_FILE: &str = "guard.json";

/// How a guard runs.
#[derive(Debug, Clone)]
pub struct GuardOptions {
    /// The id of this radiator.
    pub node: NodeId,
    /// The run folder, on a memory file system that does not survive a reboot.
    pub run_dir: PathBuf,
    pub timing: Timing,
    /// Whether to lock memory and raise the priority. Tests turn this off.
    pub raise: bool,
}

impl GuardOptions {
    /// Returns the path of the page that volume processes and the ingress read.
    pub fn lease_page(run_dir: &Path) -> PathBuf {
        run_dir.join(PAGE_FILE)
    }

    /// Returns the timeout of a request to the leader. It is long enough for a quorum round under load, and short
    /// enough that several requests fit into a lease.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_millis((self.timing.lease_ms - self.timing.fence_ms) / 2)
    }
}
