//! The parts of the daemon that the work for mail uses.

use crate::daemon::node::container_specs::ContainerSpecs;
use crate::daemon::node::observed::SharedObserved;
use crate::paths::Paths;
use thermidor_raft::Node;
use thermidor_services::docker::Engine;

#[derive(Clone)]
pub struct MailParts {
    pub node: Node,
    pub paths: Paths,
    pub engine: Engine,
    pub shared: SharedObserved,
    pub specs: ContainerSpecs,
}
