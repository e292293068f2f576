//! What all work needs of the daemon.

use thermidor_heat::shared::SharedHeat;
use thermidor_host::paths::Paths;
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::Node;
use thermidor_services::docker::Engine;

/// Cheap to clone.
#[derive(Clone)]
pub struct WorkParts {
    pub node: Node,
    pub paths: Paths,
    pub engine: Engine,
    pub shared: SharedObserved,
    pub heat: SharedHeat,
}
