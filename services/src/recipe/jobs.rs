//! The recipe for batch jobs: Debian's Work Queue, behind a server that keeps the jobs on a volume.

use super::image_context::{Asset, image};
use super::{RecipeError, ResolveInputs, compose, config_files, demand_volume_at};
use crate::docker::{BindMount, ContainerSpec, ImageSource};
use crate::probe::Probe;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use thermidor_model::ServiceName;
use thermidor_model::spec::{JOBS_DATA, ServiceSpec};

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

pub(super) fn resolve(
    service: &ServiceName,
    spec: &ServiceSpec,
    inputs: &ResolveInputs<'_>,
) -> Result<ContainerSpec, RecipeError> {
    demand_volume_at(service, spec, JOBS_DATA)?;
    let source = spec.image.as_deref().map_or_else(jobs_image, ImageSource::pull);
    let mut plan = compose::plan(service, spec, inputs, source)?;
    plan.mounts.iter_mut().for_each(|mount| mount.seed = false);
    plan.mounts.push(BindMount {
        host: inputs.config.to_owned(),
        subpath: None,
        path: "/etc/thermidor".into(),
        read_only: true,
        mountpoint: None,
        seed: false,
    });
    plan.read_only_root = true;
    plan.tmpfs = BTreeMap::from([("/tmp".to_owned(), "size=64m,mode=1777".to_owned())]);
    Ok(plan)
}

/// The server serves only those who know the token.
pub fn write_token(folder: &Path, token: String) -> std::io::Result<()> {
    config_files::write(folder, &BTreeMap::from([("token", token)])).map(drop)
}

pub fn probe(port: u16) -> Probe {
    Probe::Greeting { port, begins: GREETING.into(), limit: Duration::from_secs(20) }
}
