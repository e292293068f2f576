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
mod parts;
mod sandbox;
mod work_disk;
pub mod yacy_stop;

pub use parts::WorkParts;
use thermidor_heat::shared::Lane;

/// Runs for as long as the daemon lives.
pub async fn run(parts: WorkParts) {
    let troubles = lane::LaneTroubles::default();
    let lanes = [Lane::Home, Lane::Friends, Lane::Anyway].map(|lane| lane::run(&parts, lane, &troubles));
    tokio::join!(futures::future::join_all(lanes), friends_door::run(&parts), crawler::run(&parts));
}
