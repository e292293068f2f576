//! The parts of the daemon that restores use.

use super::counters::RestoreProgress;
use thermidor_host::paths::Paths;
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::Node;

/// The restores on this radiator. Cheap to clone.
#[derive(Clone)]
pub struct Restores {
    pub node: Node,
    pub paths: Paths,
    pub shared: SharedObserved,
    pub progress: RestoreProgress,
}
