//! The recipe for the web server: our own image with Debian's Caddy. The daemon passes the sites to it in files.

use super::image_context::{Asset, image};
use super::{RecipeError, ResolveInputs, compose, config_files, require_volume_at};
use crate::docker::{ContainerSpec, ImageSource};
use std::collections::BTreeMap;
use thermidor_model::ServiceName;
use thermidor_model::spec::{ServiceSpec, WEB_DATA};

pub fn web_image() -> ImageSource {
    let file = |path, bytes, executable| Asset { path, bytes, executable };
    image(
        "web",
        &[
            file("Dockerfile", include_bytes!("../../web/Dockerfile"), false),
            file("entrypoint", include_bytes!("../../web/entrypoint"), true),
        ],
    )
}

pub(super) fn resolve(
    service: &ServiceName,
    spec: &ServiceSpec,
    inputs: &ResolveInputs<'_>,
) -> Result<ContainerSpec, RecipeError> {
    require_volume_at(service, spec, WEB_DATA)?;
    let mut plan = compose::plan(service, spec, inputs, web_image())?;
    config_files::mount(&mut plan, inputs.config);

    plan.tmpfs = BTreeMap::from([("/run".to_owned(), "rw,nosuid,nodev,noexec,mode=755,size=16m".to_owned())]);
    // Caddy runs as root, because only root can read the daemon's files.
    plan.capabilities = vec!["NET_BIND_SERVICE".to_owned()];
    plan.read_only_root = true;
    Ok(plan)
}
