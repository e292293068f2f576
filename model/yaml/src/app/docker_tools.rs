//! Apps that manage or watch Docker. They expect one engine, and the names that Compose gives to containers.

use super::entry::{AppEntry, SOCKET_CONSENT};
use crate::diagnostics::Findings;
use crate::service::Draft;
use std::collections::BTreeMap;
use thermidor_model::ServiceName;
use thermidor_model::spec::PlaceSpec;

/// Whether an image is this program, from any publisher.
pub(super) fn is_image_of(image: Option<&str>, program: &str) -> bool {
    image.and_then(|image| image.rsplit('/').next()?.split([':', '@']).next()) == Some(program)
}

/// Returns the advice for a service that mounts Docker's socket without consent.
pub(super) fn socket_help(image: Option<&str>) -> String {
    let instead = if is_image_of(image, "watchtower") {
        ". Watchtower skips the home's apps: give them `auto_update: true` instead, which needs no socket"
    } else {
        ""
    };
    format!(
        "that makes it root on every radiator on which it runs; to allow it write `docker_socket: {SOCKET_CONSENT}` at \
         the app in home.yaml, or `docker_socket: {{ root_on: RADIATOR }}` if it manages or watches the containers of \
         one machine{instead}"
    )
}

/// Keeps an app on the radiator that its `docker_socket:` names.
pub(super) fn tie_to_engine(entry: &AppEntry, place: &mut PlaceSpec, findings: &mut Findings) {
    let Some((radiator, at)) = &entry.engine_of else { return };
    let app = &entry.name;
    if !place.allows(radiator) || place.only.len() > 1 {
        findings
            .error(*at, format!("`apps.{app}.place` contradicts `root_on: {radiator}`"))
            .help("leave `place:` out: `root_on` keeps the app on that radiator");
    }

    place.only = [radiator.clone()].into();
    let message = format!(
        "{app}: it runs only on {radiator}, and does not fail over; nor do apps that share a network or folder with it. \
         The containers and Docker volumes that it creates are not replicated or backed up"
    );
    findings.notice(*at, message);
}

/// Names each part without a `container_name:` as Compose would, unless another part claims that name too.
pub(super) fn name_as_compose(services: &mut BTreeMap<ServiceName, Draft>) {
    let compose_name = |project: &str, part: &str| format!("{project}-{part}-1");
    let mut claims: BTreeMap<String, u32> = BTreeMap::new();
    for app in services.values().filter_map(|draft| draft.spec.app.as_deref()) {
        for (name, part) in &app.parts {
            let wanted =
                part.options.container_name.clone().unwrap_or_else(|| compose_name(&app.project, name));
            *claims.entry(wanted).or_default() += 1;
        }
    }

    for app in services.values_mut().filter_map(|draft| draft.spec.app.as_deref_mut()) {
        for (name, part) in &mut app.parts {
            let wanted = compose_name(&app.project, name);
            // The home finds its other containers by that prefix.
            if claims.get(&wanted) == Some(&1) && !wanted.starts_with("thermidor") {
                part.options.container_name.get_or_insert(wanted);
            }
        }
    }
}
