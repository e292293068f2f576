//! The parts of the daemon that restores use.

use super::counters::RestoreProgress;
use crate::daemon::node::observed::SharedObserved;
use crate::paths::Paths;
use thermidor_raft::Node;

/// The restores on this radiator. Cheap to clone.
#[derive(Clone)]
pub struct Restores {
    pub node: Node,
    pub paths: Paths,
    pub shared: SharedObserved,
    pub progress: RestoreProgress,
}
