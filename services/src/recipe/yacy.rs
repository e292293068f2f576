//! The recipe for YaCy, a search engine: the official image, its DATA on a replicated volume, enough time to stop for
//! its index, and a patient probe.

use super::image_context::{Asset, image};
use super::{RecipeError, ResolveInputs, compose, require_volume_at};
use crate::docker::{ContainerSpec, ImageSource};
use crate::probe::Probe;
use std::time::Duration;
use thermidor_model::ServiceName;
use thermidor_model::spec::{PortSpec, RecipeSpec, ServiceSpec, YacySpec};

/// YaCy builds this tag for amd64 and arm64, so a mixed home runs one version on its index. `aarch64-latest` is built
/// apart, and has lagged by years.
pub const IMAGE: &str = "yacy/yacy_search_server:latest";
/// The value of `image:` that selects the stand-in, for tests without a registry.
pub const STAND_IN: &str = "thermidor/yacy-standin";

/// The folder with all of YaCy's data.
pub const DATA: &str = "/opt/yacy_search_server/DATA";
/// YaCy's own hook waits up to 30 s for the index; Docker's default of 10 s would kill it.
pub const STOP_GRACE_S: u64 = 60;
/// A page that needs no login and answers as soon as YaCy is up.
pub const PROBE_PATH: &str = "/Status.html";

/// The port of its web pages.
pub const HTTP: u16 = 8090;
const HTTPS: u16 = 8443;
pub(crate) const PORT_VARIABLE: &str = "YACY_PORT";

/// Replaces the image's public administrator password and adjusts YaCy's settings, then starts the given command.
const ENTRYPOINT_SCRIPT: &str = include_str!("yacy.sh");
/// The command of the image.
const IMAGE_COMMAND: [&str; 3] = ["/bin/sh", "/opt/yacy_search_server/startYACY.sh", "-f"];

/// The image of the stand-in, which implements YaCy's documented endpoints.
pub fn stand_in() -> ImageSource {
    let asset = |path, bytes: &'static [u8]| Asset { path, bytes, executable: false };
    image(
        "yacy-standin",
        &[
            asset("Dockerfile", include_bytes!("../../yacy-standin/Dockerfile")),
            asset("standin.py", include_bytes!("../../yacy-standin/standin.py")),
            asset("yacy.init", include_bytes!("../../yacy-standin/yacy.init")),
        ],
    )
}

/// The port on which YaCy listens. It announces that port to other peers, so this is the published port where possible.
pub fn http_port(spec: &ServiceSpec) -> u16 {
    let published = spec.ports.iter().find(|port| port.target == HTTP).map(|port| port.published);
    let is_free = |port: &u16| *port >= 1024 && spec.ports.iter().all(|other| other.target != *port);
    let follows = matches!(&spec.recipe, Some(RecipeSpec::Yacy(yacy)) if yacy.follows_port);
    published
        .filter(|port| follows && is_free(port) && !spec.environment.contains_key(PORT_VARIABLE))
        .unwrap_or(HTTP)
}

/// The port of the container that home.yaml means by `declared`.
pub fn target(spec: &ServiceSpec, declared: u16) -> u16 {
    if declared == HTTP { http_port(spec) } else { declared }
}

pub(super) fn ports(spec: &ServiceSpec) -> Vec<PortSpec> {
    if !spec.ports.is_empty() {
        return spec
            .ports
            .iter()
            .map(|port| PortSpec { target: target(spec, port.target), ..*port })
            .collect();
    }
    [HTTP, HTTPS].map(|port| PortSpec { published: port, target: port, proxy_protocol: false }).to_vec()
}

pub(super) fn resolve(
    service: &ServiceName,
    spec: &ServiceSpec,
    settings: &YacySpec,
    inputs: &ResolveInputs<'_>,
) -> Result<ContainerSpec, RecipeError> {
    require_volume_at(service, spec, DATA)?;
    let source = match spec.image.as_deref() {
        Some(STAND_IN) => stand_in(),
        Some(other) => ImageSource::pull(other),
        None => ImageSource::pull(IMAGE),
    };
    let mut plan = compose::plan(service, spec, inputs, source)?;

    // YaCy maps YACY_FOO_BAR to its setting foo.bar, which its first start ignores for the heap. What is not named here
    // stays as a person has set it.
    let heap_mib = settings.declared_heap_mib();
    let has_https = plan.ports.iter().any(|port| port.target == HTTPS);
    let defaults = [
        (
            "YACY_NETWORK_UNIT_DEFINITION",
            settings.declared_network().map(|network| format!("defaults/yacy.network.{network}.unit")),
        ),
        ("YACY_JAVASTART_XMX", heap_mib.map(|mib| format!("Xmx{mib}m"))),
        ("_JAVA_OPTIONS", heap_mib.map(|mib| format!("-Xmx{mib}m"))),
        (PORT_VARIABLE, Some(http_port(spec).to_string())),
        ("YACY_SERVER_HTTPS", (!has_https).then(|| "false".to_owned())),
        ("CONTRIBUTE_PAUSE_MS", settings.contributes.map(|pages| (2 * 60_000 / pages.max(1)).to_string())),
    ];
    for (name, value) in defaults {
        if let Some(value) = value {
            plan.environment.entry(name.to_owned()).or_insert(value);
        }
    }

    if let Some(secret) = &settings.password {
        let password = (inputs.secret)(secret).ok_or_else(|| RecipeError::NoSecret(secret.0.clone()))?;
        plan.environment.insert("ADMIN_PASSWORD".into(), password);
    }

    // Our script runs first, and then starts what the container would have run.
    let wrapper = ["/bin/sh", "-c", ENTRYPOINT_SCRIPT, "yacy"].map(String::from).to_vec();
    let command_line = match (plan.entrypoint.replace(wrapper), plan.command.take()) {
        (None, None) => IMAGE_COMMAND.map(String::from).to_vec(),
        (entrypoint, command) => [entrypoint, command].into_iter().flatten().flatten().collect(),
    };
    plan.command = Some(command_line);
    Ok(plan)
}

/// Checks whether YaCy answers at a published port. After a crash it may rebuild its index for hours, so callers must
/// not restart a YaCy that has not answered since its start.
pub fn probe(port: u16) -> Probe {
    Probe::Http { port, path: PROBE_PATH.into(), timeout: Duration::from_secs(10) }
}
