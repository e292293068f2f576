//! The facts of an app as Thermidor has read it.

use super::facts::{Facts, SOCKET, UNNAMED, absolute};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::Path;
use thermidor_model::spec::{
    AppSpec, Condition, EnvValue, MountSource, Origin, PartNetwork, PartSpec, Restart,
};

/// Returns the facts of an app. `beside` is the folder of home.yaml, and `home` is what `~` stands for.
pub fn facts(app: &AppSpec, beside: &Path, home: &Path) -> Facts {
    let resolve = |path: &str| {
        absolute(
            &path
                .strip_prefix('~')
                .map_or_else(|| beside.join(path), |below| home.join(below.trim_start_matches('/'))),
        )
    };

    let mut facts = Facts::default();
    facts.put("project", &app.project);
    for (name, network) in &app.networks {
        let subnets: Vec<_> =
            network.subnets.iter().map(|s| json!([s.subnet, s.gateway, s.ip_range])).collect();
        let network = json!({ "internal": network.internal, "ipv6": network.ipv6, "subnets": subnets });
        facts.put(&format!("network {name}"), network);
    }

    for (name, part) in &app.parts {
        let mut options = part.options.clone();
        // Docker Compose prints them sorted.
        options.extra_hosts.sort();
        // The container's name is compared among the names on its networks. Logging is not compared.
        options.container_name = None;
        options.logging = None;
        facts.put(name, options);
        put_process(&mut facts, name, part);
        put_network(&mut facts, name, part);

        if let Some(build) = &part.build {
            let context = resolve(&build.context);
            let target = &part.build_target;
            let build = json!({ "context": context, "dockerfile": build.dockerfile, "args": build.args, "target": target });
            facts.put(&format!("{name} build"), build);
        }

        for mount in &part.mounts {
            let source = match &mount.source {
                MountSource::Volume { at, .. } => match app.contents.get(at).map(|content| &content.origin) {
                    Some(Origin::Path(path)) => resolve(path),
                    Some(Origin::DockerVolume(volume)) => format!("volume {volume}"),
                    Some(Origin::Nothing) => below_a_volume(app, at).unwrap_or_else(|| UNNAMED.to_owned()),
                    Some(Origin::Text(text)) => format!("text {}", written(text)),
                    None => format!("{at}, which the app does not have"),
                },
                MountSource::Host { path, .. } | MountSource::HostIfThere(path) => resolve(path),
                MountSource::Shared { folder, at } => format!("{at} of {folder}"),
                MountSource::EngineSocket => SOCKET.to_owned(),
                MountSource::Remote { options, .. } => format!("remote {}", json!(options)),
            };
            let at = format!("{name} mount {}", mount.path);
            facts.put(&at, json!({ "source": source, "read_only": mount.read_only }));
        }
    }
    facts
}

/// The source of a mount with a `subpath:`.
fn below_a_volume(app: &AppSpec, at: &str) -> Option<String> {
    app.contents.iter().find_map(|(outer, content)| match &content.origin {
        Origin::DockerVolume(volume) => {
            Some(format!("volume {volume}/{}", at.strip_prefix(outer.as_str())?.strip_prefix('/')?))
        }
        _ => None,
    })
}

fn written(value: &EnvValue) -> String {
    match value {
        EnvValue::Plain(text) => text.clone(),
        EnvValue::Secret(name) => format!("secret:{}", name.0),
    }
}

fn put_process(facts: &mut Facts, name: &str, part: &PartSpec) {
    let restart = match part.restart {
        Restart::No => "no".to_owned(),
        Restart::OnFailure => "on-failure".to_owned(),
        Restart::OnFailureUpTo(times) => format!("on-failure:{times}"),
        Restart::Always => "always".to_owned(),
    };

    // An empty list is not the same as none here.
    let words = |words: &Option<Vec<String>>| words.as_ref().map(|words| json!(words).to_string());
    facts.put(
        name,
        json!({
            "image": part.image,
            "command": words(&part.command),
            "entrypoint": words(&part.entrypoint),
            "restart": restart,
            "stop_grace_s": part.stop_grace_s,
        }),
    );

    for (variable, value) in &part.environment {
        facts.put(&format!("{name} environment {variable}"), written(value));
    }

    if part.healthcheck.as_ref().is_some_and(|health| health.test == ["NONE"]) {
        facts.put(&format!("{name} healthcheck test"), ["NONE"]);
    } else if let Some(health) = &part.healthcheck {
        let given = |number: u64| (number > 0).then_some(number);
        let health = json!({
            "test": health.test,
            "interval": given(health.interval_ms),
            "timeout": given(health.timeout_ms),
            "start_period": given(health.start_period_ms),
            "retries": given(health.retries.into()),
        });
        facts.put(&format!("{name} healthcheck"), health);
    }

    for (other, dependency) in &part.depends_on {
        let condition = match dependency.condition {
            Condition::Started => "service_started",
            Condition::Healthy => "service_healthy",
            Condition::Completed => "service_completed_successfully",
        };
        let dependency = json!({ "condition": condition, "required": !dependency.is_optional, "restart": dependency.restarts });
        facts.put(&format!("{name} depends_on {other}"), dependency);
    }
}

fn put_network(facts: &mut Facts, name: &str, part: &PartSpec) {
    for port in &part.ports {
        let protocol = if port.udp { "udp" } else { "tcp" };
        facts.put(&format!("{name} port {}/{protocol}", port.published), port.target);
    }

    let is_published = |inner: &u16| part.ports.iter().any(|port| !port.udp && port.target == *inner);
    let inner: BTreeSet<u16> = part.inner_ports.iter().copied().filter(|port| !is_published(port)).collect();
    facts.put(&format!("{name} inner_ports"), inner);

    let mode = format!("{name} network_mode");
    match &part.network {
        PartNetwork::Joined(networks) => facts.put(&format!("{name} networks"), networks),
        PartNetwork::OfPart(other) => facts.put(&mode, format!("service:{other}")),
        PartNetwork::Host => facts.put(&mode, "host"),
        PartNetwork::Off => facts.put(&mode, "none"),
    }
}
