//! Writes an app as one Compose file that needs no variables, and mounts the folders of its export.

use super::DATA;
use crate::apps::compose_project::project_socket;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use thermidor_model::spec::{
    AppNetwork, AppPort, AppSpec, Condition, EngineOptions, EnvValue, HealthSpec, Hook, MountSource,
    PartMount, PartNetwork, PartSpec, Restart,
};
use thermidor_services::docker::compose_project::ComposeNames;

/// The fields of [`EngineOptions`] that have another name in Compose.
const RENAMED: [(&str, &str); 5] = [
    ("cpus_max", "cpus"),
    ("memory_and_swap_bytes", "memswap_limit"),
    ("memory_max_bytes", "mem_limit"),
    ("memory_reserved_bytes", "mem_reservation"),
    ("shm_size_bytes", "shm_size"),
];

/// Returns the Compose file and the seccomp profiles that it names, as texts by file name.
pub fn files(project: &str, file_name: &str, mut app: AppSpec) -> BTreeMap<String, String> {
    let mut files = BTreeMap::new();
    let mut volumes = BTreeMap::new();
    for (name, part) in app.parts.iter_mut().chain(&mut app.on_demand) {
        for option in &mut part.options.security_opt {
            if let Some(profile) = option.strip_prefix("seccomp=").filter(|it| it.starts_with('{')) {
                files.insert(format!("{name}.seccomp.json"), profile.to_owned());
                *option = format!("seccomp=./{name}.seccomp.json");
            }
        }

        for mount in &mut part.mounts {
            // Mounts of one volume differ in their options if they have a `subpath`.
            if let MountSource::Remote { name, options } = &mut mount.source {
                *name = format!(
                    "remote-{}",
                    &blake3::hash(json!([name, options]).to_string().as_bytes()).to_hex()[..8]
                );
                volumes.insert(name.clone(), json!({ "driver_opts": options }));
            }
        }
    }

    let services =
        app.parts.iter().chain(&app.on_demand).map(|(name, part)| (name, service(&app, name, part)));
    let mut file = without_empty(json!({
        "name": project,
        "services": Value::from_iter(services),
        "networks": Value::from_iter(app.networks.iter().map(|(name, it)| (name, network(it)))),
        "volumes": volumes,
    }));
    escape(&mut file);

    let mut text =
        "# Written by `thermidor export`. It has passwords in clear, with each $ doubled.".to_owned();
    thermidor_app_store::append(&file, 0, &mut text);
    files.insert(file_name.into(), text + "\n");
    files
}

/// The export has another project name, so the host names that Compose derives from the old one become aliases.
pub fn keep_names(app: &mut AppSpec) {
    let names = ComposeNames::of(app);
    for (name, part) in app.parts.iter_mut().chain(&mut app.on_demand) {
        let PartNetwork::Joined(joined) = &mut part.network else { continue };
        for (key, attachment) in joined {
            attachment.names = names.all(&attachment.names, name, key);
        }
    }
}

/// Names the resources that Compose can't get on a radiator until the app has left the home.
pub fn held_by_home(app: &AppSpec) -> Option<&'static str> {
    let has_ports = !app.loopback_ports.is_empty() || app.parts.values().any(|part| !part.ports.is_empty());
    match (has_ports, app.networks.values().any(|it| !it.subnets.is_empty())) {
        (true, true) => Some("ports and subnets"),
        (true, false) => Some("ports"),
        (false, true) => Some("subnets"),
        (false, false) => None,
    }
}

/// Returns a warning for each thing that the app uses and the export lacks.
pub fn left_out(app: &AppSpec) -> BTreeSet<String> {
    let mounts = app.all_parts().flat_map(|part| &part.mounts).filter_map(|mount| match &mount.source {
        MountSource::Host { path, .. } => {
            Some(format!("{path} of the host is not copied, and is mounted as before"))
        }
        MountSource::Remote { name, .. } => {
            Some(format!("the volume {name} is not copied, and is mounted as before"))
        }
        _ => None,
    });
    let networks =
        app.shared_networks().map(|name| format!("the network {name} no longer leads to other apps"));
    mounts.chain(networks).collect()
}

/// Doubles each `$`. Compose expands variables in all values, and in no key.
fn escape(value: &mut Value) {
    match value {
        Value::String(text) => *text = text.replace('$', "$$"),
        Value::Array(items) => items.iter_mut().for_each(escape),
        Value::Object(entries) => entries.values_mut().for_each(escape),
        _ => {}
    }
}

/// Removes the keys that are null, false or empty. An empty command stays, because it replaces the image's.
fn without_empty(mut mapping: Value) -> Value {
    if let Value::Object(entries) = &mut mapping {
        entries.retain(|key, value| match value {
            Value::Null | Value::Bool(false) => false,
            Value::Array(items) => !items.is_empty() || key == "command" || key == "entrypoint",
            Value::Object(inner) => !inner.is_empty(),
            _ => true,
        });
    }
    mapping
}

fn service(app: &AppSpec, name: &str, part: &PartSpec) -> Value {
    let mut keys = options(&part.options);
    keys["image"] = json!(part.image);
    keys["command"] = json!(part.command);
    keys["entrypoint"] = json!(part.entrypoint);
    for (variable, value) in &part.environment {
        if let EnvValue::Plain(text) = value {
            keys["environment"][variable] = json!(text);
        }
    }

    let loopback =
        app.loopback_ports.iter().filter(|(of, _)| of == name).map(|(_, it)| port("127.0.0.1:", it));
    keys["ports"] = part.ports.iter().map(|it| port("", it)).chain(loopback).collect();
    keys["volumes"] = part.mounts.iter().filter_map(mount).collect();
    let volumes_from_entry =
        |(lender, read_only): &(String, bool)| format!("{lender}:{}", if *read_only { "ro" } else { "rw" });
    keys["volumes_from"] = part.volumes_from.iter().map(volumes_from_entry).collect();

    keys["healthcheck"] = json!(part.healthcheck.as_ref().map(healthcheck));
    keys["stop_grace_period"] = json!(format!("{}s", part.stop_grace_s));
    let hooks = |hooks: &[Hook]| Value::from_iter(hooks.iter().map(|hook| without_empty(json!(hook))));
    keys["post_start"] = hooks(&part.post_start);
    keys["pre_stop"] = hooks(&part.pre_stop);
    keys["restart"] = match part.restart {
        Restart::No => json!("no"),
        Restart::OnFailure => json!("on-failure"),
        Restart::OnFailureUpTo(times) => json!(format!("on-failure:{times}")),
        Restart::Always => json!("unless-stopped"),
    };

    // `up` must not repeat a job that would reset the data.
    if app.once.contains(name) || app.on_demand.contains_key(name) {
        keys["profiles"] = json!(["manual"]);
    }
    for (other, need) in part.depends_on.iter().filter(|(other, _)| !app.once.contains(*other)) {
        let condition = match need.condition {
            Condition::Started => "service_started",
            Condition::Healthy => "service_healthy",
            Condition::Completed => "service_completed_successfully",
        };
        keys["depends_on"][other] =
            json!({ "condition": condition, "required": !need.is_optional, "restart": need.restarts });
    }

    match &part.network {
        PartNetwork::Joined(joined) => {
            keys["expose"] = json!(part.inner_ports);
            for (network, it) in joined {
                let all = json!({ "aliases": it.names, "ipv4_address": it.ipv4_address, "ipv6_address": it.ipv6_address });
                keys["networks"][network] = without_empty(all);
            }
        }
        PartNetwork::OfPart(owner) => keys["network_mode"] = json!(format!("service:{owner}")),
        PartNetwork::Host => keys["network_mode"] = json!("host"),
        PartNetwork::Off => keys["network_mode"] = json!("none"),
    }
    without_empty(keys)
}

fn options(options: &EngineOptions) -> Value {
    // An old container may still have the name, which stays an alias on the networks.
    let mut keys =
        json!(EngineOptions { container_name: None, device_requests: Vec::new(), ..options.clone() });
    for (ours, theirs) in RENAMED {
        keys[theirs] = keys[ours].take();
    }

    keys["devices"] =
        options.devices.iter().map(|it| format!("{}:{}:{}", it.host, it.path, it.permissions)).collect();
    keys["tmpfs"] = options
        .tmpfs
        .iter()
        .map(|(path, how)| format!("{path}:{how}").trim_end_matches(':').to_owned())
        .collect();
    for (name, (soft, hard)) in &options.ulimits {
        keys["ulimits"][name] = json!({ "soft": soft, "hard": hard });
    }

    if !options.device_requests.is_empty() {
        let devices = options.device_requests.iter().cloned().map(|mut request| {
            request.count = request.count.or(request.device_ids.is_empty().then_some(-1));
            if request.capabilities.is_empty() {
                request.capabilities.push("gpu".into());
            }
            without_empty(json!(request))
        });
        // Compose refuses reservations that disagree with `mem_reservation`.
        let memory = options.memory_reserved_bytes.map(|bytes| bytes.to_string());
        keys["deploy"]["resources"]["reservations"] =
            without_empty(json!({ "devices": Value::from_iter(devices), "memory": memory }));
    }
    keys
}

fn port(address: &str, port: &AppPort) -> String {
    format!("{address}{}:{}{}", port.published, port.target, if port.udp { "/udp" } else { "" })
}

fn mount(mount: &PartMount) -> Option<Value> {
    let copied = |at: &str| json!({ "type": "bind", "source": format!("./{DATA}/{at}"), "bind": { "create_host_path": true } });
    let mut keys = match &mount.source {
        MountSource::Volume { at, .. } => copied(at),
        MountSource::Shared { folder, at } => copied(&format!("{folder}/{at}")),
        MountSource::Host { path, propagation } => {
            json!({ "type": "bind", "source": path, "bind": without_empty(json!({ "propagation": propagation })) })
        }
        MountSource::HostIfThere(path) if !Path::new(path).exists() => return None,
        MountSource::HostIfThere(path) => json!({ "type": "bind", "source": path }),
        MountSource::EngineSocket => json!({ "type": "bind", "source": project_socket().to_string_lossy() }),
        MountSource::Remote { name, .. } => {
            json!({ "type": "volume", "source": name, "volume": { "nocopy": true } })
        }
    };

    keys["target"] = json!(mount.path);
    keys["read_only"] = json!(mount.read_only);
    Some(without_empty(keys))
}

/// Converts a health check. A value of zero is left out, so that the image's own applies.
fn healthcheck(health: &HealthSpec) -> Value {
    without_empty(json!({
        "test": health.test,
        "interval": (health.interval_ms > 0).then(|| format!("{}ms", health.interval_ms)),
        "timeout": (health.timeout_ms > 0).then(|| format!("{}ms", health.timeout_ms)),
        "start_period": (health.start_period_ms > 0).then(|| format!("{}ms", health.start_period_ms)),
        "retries": (health.retries > 0).then_some(health.retries),
    }))
}

fn network(network: &AppNetwork) -> Value {
    let subnets = Value::from_iter(network.subnets.iter().map(|subnet| without_empty(json!(subnet))));
    without_empty(json!({
        "internal": network.internal,
        "enable_ipv6": network.ipv6,
        "ipam": without_empty(json!({ "config": subnets })),
        "driver_opts": without_empty(json!({ "com.docker.network.driver.mtu": network.mtu })),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROJECT: &str = r#"
services:
  web:
    image: web:1
    entrypoint: []
    command: [ sh, -c, "echo $$HOME" ]
    environment: { PASSWORD: "a$$b $${c} \"d\"\n", EMPTY: "", UMASK: "022" }
    ports: [ "8080:80", "5300:53/udp", "127.0.0.1:8081:81" ]
    depends_on: { db: { condition: service_healthy } }
    volumes: [ "/dev/bus/usb:/usb:ro" ]
    devices: [ /dev/null ]
    tmpfs: [ /run, "/tmp:size=1m" ]
    ulimits: { nofile: { soft: 100, hard: 200 } }
    cpus: 0.5
    mem_limit: 64m
    mem_reservation: 32m
    shm_size: 1m
    restart: always
  db:
    image: db:1
    healthcheck: { test: "true", interval: 2s }
    networks: { default: { aliases: [ sql ], ipv4_address: 172.30.0.9 } }
networks:
  default: { ipam: { config: [ { subnet: 172.30.0.0/24 } ] } }
"#;

    fn read(compose: &str) -> AppSpec {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("compose.yaml"), compose).unwrap();
        let home = "home: maison\nradiators: { salon: { heats: room, power: 250 } }\napps: { wiki: ./compose.yaml }\n";
        let (mut home, _) = crate::change::apply::validate(&folder.path().join("home.yaml"), home).unwrap();
        *home.services.remove("wiki").unwrap().app.unwrap()
    }

    #[test]
    fn a_part_keeps_the_names_that_it_had_in_the_old_project() {
        let mut app = read(&format!("name: wiki{PROJECT}"));
        keep_names(&mut app);
        let text = files("new", "compose.yaml", app).remove("compose.yaml").unwrap();
        for name in ["wiki-db-1", "wiki_web_1", "sql.wiki_default"] {
            assert!(text.contains(name), "{text}");
        }
    }

    #[test]
    fn only_ports_and_fixed_subnets_are_held_by_the_home() {
        assert_eq!(held_by_home(&read(&format!("name: wiki{PROJECT}"))), Some("ports and subnets"));
        assert_eq!(held_by_home(&read("name: wiki\nservices: { web: { image: a } }\n")), None);
    }

    #[test]
    fn the_file_means_what_the_app_did() {
        let app = read(&format!("name: wiki{PROJECT}"));
        assert_eq!(read(&files("wiki", "compose.yaml", app.clone())["compose.yaml"]), app);
        assert_eq!(
            Vec::from_iter(left_out(&app)),
            ["/dev/bus/usb of the host is not copied, and is mounted as before"]
        );
    }

    #[test]
    fn it_takes_nothing_of_the_old_project_and_repeats_no_job() {
        let mut app = read(
            "volumes: { db: { name: old } }\nservices:\n  seed: { image: a }\n  \
             web: { image: a, container_name: old, volumes: [ 'db:/db' ], depends_on: [ seed ] }\n",
        );
        app.once.insert("seed".into());
        let again = read(&files("new", "compose.yaml", app)["compose.yaml"]);
        assert_eq!((again.project.as_str(), again.parts.len()), ("new", 1));
        assert_eq!(again.parts["web"].options.container_name, None);
        assert!(again.contents.keys().all(|at| at.starts_with("folder/data/volumes/")));
    }
}
