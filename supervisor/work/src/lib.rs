//! Useful work: the tasks of jobs, at home and for friends, and YaCy's crawler.

#![forbid(unsafe_code)]

pub mod access;
mod crawl_plan;
mod crawler;
mod friends_door;
mod image;
mod job_run;
mod lane;
mod lending;
mod sandbox;
mod work_disk;
pub mod yacy_stop;

use thermidor_heat::shared::{Lane, SharedHeat};
use thermidor_host::paths::Paths;
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::Node;
use thermidor_services::docker::Engine;

/// What all work needs of the daemon. Cheap to clone.
#[derive(Clone)]
pub struct WorkParts {
    pub node: Node,
    pub paths: Paths,
    pub engine: Engine,
    pub shared: SharedObserved,
    pub heat: SharedHeat,
}

/// Runs for as long as the daemon lives.
pub async fn run(parts: WorkParts) {
    let troubles = lane::LaneTroubles::default();
    let lanes = [Lane::Home, Lane::Friends, Lane::Anyway].map(|lane| lane::run(&parts, lane, &troubles));
    tokio::join!(futures::future::join_all(lanes), friends_door::run(&parts), crawler::run(&parts));
}
