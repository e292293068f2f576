//! Finds useful work for the heat: the tasks of jobs, at home and for friends, and the crawls of YaCy.
//!
//! Each `lane` takes one job at a time from a server of jobs ([`access`]), and runs its tasks in sandboxes.
//! `friends_listener` lets friends work on this home's jobs. `crawler` steers YaCy, and [`yacy_stop`] shuts it down.
//!
//! ```no_run
//! use thermidor_work::{WorkParts, spawn_workers};
//! use thermidor_worker::Workers;
//!
//! # async fn daemon(parts: WorkParts) {
//! let workers = Workers::default();
//! spawn_workers(&workers, parts);
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod access;
mod crawl_plan;
mod crawler;
mod friends_listener;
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
use thermidor_worker::Workers;

/// What all work needs of the daemon. Cheap to clone.
#[derive(Clone)]
pub struct WorkParts {
    pub node: Node,
    pub paths: Paths,
    pub engine: Engine,
    pub shared: SharedObserved,
    pub heat: SharedHeat,
}

/// Starts a worker for each lane, one for the requests of friends, and one for the crawlers.
pub fn spawn_workers(workers: &Workers, parts: WorkParts) {
    let problems = lane::LaneProblems::default();
    for lane in [Lane::Home, Lane::Friends, Lane::Anyway] {
        workers.spawn(lane::LaneRunner::new(parts.clone(), lane, problems.clone()));
    }
    workers.spawn(friends_listener::FriendsListener::new(parts.clone()));
    workers.spawn(crawler::CrawlerController::new(parts));
}
