//! A guard that waits for a page from the disk, or for the processor, loses its leases: it locks its memory, raises its
//! priority and is the last process to be killed when memory runs out. If one of these is refused, it logs a warning
//! and goes on.

use rustix::mm::{MlockAllFlags, mlockall};
use std::path::Path;
use std::time::Duration;
use thermidor_fence::{FenceError, FenceTarget};
use thermidor_host::priority;
use thermidor_host::threads::blocking;

/// Locks the memory, raises the priority and opts out of the OOM killer. Call it in the first thread before others
/// start, because they inherit the priority. The unit file may add real-time scheduling (`CPUSchedulingPolicy=rr`).
pub async fn raise() {
    let flags = MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT;
    if let Err(e) = mlockall(flags) {
        tracing::warn!(error = %e, "can't lock the guard's memory: on a busy machine it may lose its leases");
    }

    priority::raise(priority::GUARD);
    if let Err(e) = std::fs::write("/proc/self/oom_score_adj", "-1000") {
        tracing::warn!(error = %e, "can't protect the guard from being killed when memory runs out");
    }

    // Only pages that were used are locked, so the code for fencing runs once: a thread, a kill and a line in the log.
    match blocking(kill_nothing).await {
        Ok(()) => tracing::info!(pid = std::process::id(), "the guard is ready to fence"),
        Err(e) => tracing::warn!(error = %e, "can't read the control groups: fencing may fail"),
    }
}

fn kill_nothing() -> Result<(), FenceError> {
    thermidor_fence::kill(Path::new("/sys/fs/cgroup/thermidor/guard/none"), Duration::ZERO)?;
    FenceTarget::Container("0".repeat(64)).kill(Duration::ZERO)
}
