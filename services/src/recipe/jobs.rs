//! The recipe for batch jobs: Debian's Work Queue, behind a server that keeps the jobs on a volume.

use super::config_files;
use super::image_context::{Asset, image};
use crate::docker::{ContainerSpec, ImageSource};
use crate::probe::Probe;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// The server's first line.
pub const GREETING: &str = "thermidor-jobs 1\n";

pub fn jobs_image() -> ImageSource {
    let asset = |path, bytes: &'static [u8]| Asset { path, bytes, executable: false };
    image(
        "jobs",
        &[
            asset("Dockerfile", include_bytes!("../../jobs/Dockerfile")),
            asset("jobs_manager.py", include_bytes!("../../jobs/jobs_manager.py")),
            asset("jobs_server.py", include_bytes!("../../jobs/jobs_server.py")),
            asset("jobs_store.py", include_bytes!("../../jobs/jobs_store.py")),
            asset("task.sh", include_bytes!("../../jobs/task.sh")),
            asset("worker.sh", include_bytes!("../../jobs/worker.sh")),
        ],
    )
}

/// Adds what the server needs to the plan of an ordinary service.
pub(super) fn complete(mut plan: ContainerSpec, config: &Path) -> ContainerSpec {
    config_files::mount(&mut plan, config);
    plan.read_only_root = true;
    plan.tmpfs = BTreeMap::from([("/tmp".to_owned(), "size=64m,mode=1777".to_owned())]);
    plan
}

/// Writes the token that the server requires from its clients.
pub fn write_token(folder: &Path, token: String) -> std::io::Result<()> {
    config_files::write(folder, &BTreeMap::from([("token", token)])).map(drop)
}

pub fn probe(port: u16) -> Probe {
    Probe::Greeting { port, prefix: GREETING.into(), timeout: Duration::from_secs(20) }
}
