//! The recipe for YaCy, a search engine: the official image, its DATA on a replicated volume, enough time to stop for
//! its index, and a patient probe.

use super::image_context::{Asset, image};
use super::{RecipeError, ResolveInputs, compose, demand_volume_at};
use crate::docker::{ContainerSpec, ImageSource};
use crate::probe::Probe;
use std::time::Duration;
use thermidor_model::ServiceName;
use thermidor_model::spec::{PortSpec, ServiceSpec, YacySpec};

pub const IMAGE: &str = "yacy/yacy_search_server:latest";
/// The value of `image:` that selects the stand-in, for tests without a registry.
pub const STAND_IN: &str = "thermidor/yacy-standin";
/// The folder with all of YaCy's data.
pub const DATA: &str = "/opt/yacy_search_server/DATA";
/// YaCy's own hook waits up to 30 s for the index; Docker's default of 10 s would kill it.
pub const STOP_GRACE_S: u64 = 60;
/// A page that needs no login and answers as soon as YaCy is up.
pub const ALIVE: &str = "/Status.html";
/// The port of its web pages.
pub const HTTP: u16 = 8090;
const HTTPS: u16 = 8443;
/// Replaces the image's public administrator password, then starts the given command.
const LOCK: &str = include_str!("yacy.sh");
/// The command of the image.
const START: [&str; 3] = ["/bin/sh", "/opt/yacy_search_server/startYACY.sh", "-f"];

/// The image of the stand-in, which implements YaCy's documented endpoints.
pub fn stand_in() -> ImageSource {
    image(
        "yacy-standin",
        &[
            Asset {
                path: "Dockerfile",
                bytes: include_bytes!("../../yacy-standin/Dockerfile"),
                executable: false,
            },
            Asset {
                path: "standin.py",
                bytes: include_bytes!("../../yacy-standin/standin.py"),
                executable: false,
            },
            Asset {
                path: "yacy.init",
                bytes: include_bytes!("../../yacy-standin/yacy.init"),
                executable: false,
            },
        ],
    )
}

pub(super) fn ports(declared: &[PortSpec]) -> Vec<PortSpec> {
    if !declared.is_empty() {
        return declared.to_vec();
    }
    [HTTP, HTTPS].map(|port| PortSpec { published: port, target: port, proxy_protocol: false }).to_vec()
}

pub(super) fn resolve(
    service: &ServiceName,
    spec: &ServiceSpec,
    settings: &YacySpec,
    inputs: &ResolveInputs<'_>,
) -> Result<ContainerSpec, RecipeError> {
    demand_volume_at(service, spec, DATA)?;
    let source = match spec.image.as_deref() {
        Some(STAND_IN) => stand_in(),
        Some(other) => ImageSource::pull(other),
        None => ImageSource::pull(IMAGE),
    };
    let mut plan = compose::plan(service, spec, inputs, source)?;
    // YaCy maps YACY_FOO_BAR to its setting foo.bar. The heap size applies from the second start on; the first one
    // always takes 600 MB.
    let defaults = [
        ("YACY_NETWORK_UNIT_DEFINITION", format!("defaults/yacy.network.{}.unit", settings.network)),
        ("YACY_JAVASTART_XMX", format!("Xmx{}m", settings.heap_mib)),
    ];
    for (name, value) in defaults {
        plan.environment.entry(name.to_owned()).or_insert(value);
    }
    if let Some(secret) = &settings.password {
        let password = (inputs.secret)(secret).ok_or_else(|| RecipeError::NoSecret(secret.0.clone()))?;
        plan.environment.insert("ADMIN_PASSWORD".into(), password);
    }
    let lock = ["/bin/sh", "-c", LOCK, "yacy"].map(String::from).to_vec();
    let started = match (plan.entrypoint.replace(lock), plan.command.take()) {
        (None, None) => START.map(String::from).to_vec(),
        (entrypoint, command) => [entrypoint, command].into_iter().flatten().flatten().collect(),
    };
    plan.command = Some(started);
    Ok(plan)
}

/// Checks whether YaCy answers at a published port. After a crash it may rebuild its index for hours, so callers must
/// not restart a YaCy that has not answered since its start.
pub fn probe(port: u16) -> Probe {
    Probe::Http { port, path: ALIVE.into(), limit: Duration::from_secs(10) }
}
