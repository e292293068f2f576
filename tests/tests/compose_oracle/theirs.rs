//! The facts of a project in the output of `docker-compose config`, under the names that Thermidor has for them.

use super::facts::{Facts, SOCKET, UNNAMED, absolute, text};
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The keys that both readers keep in the same form.
const SAME: &str = "image user working_dir hostname domainname init tty stdin_open read_only privileged stop_signal \
    platform runtime mac_address labels cap_add cap_drop security_opt group_add device_cgroup_rules sysctls dns \
    dns_search dns_opt pid ipc uts userns_mode cgroup mem_swappiness oom_score_adj oom_kill_disable cpu_shares cpuset \
    environment depends_on";
/// Thermidor's name for each number, and the places where a service may have it. The first place counts.
const NUMBERS: [(&str, &[&str]); 6] = [
    ("memory_max_bytes", &["/deploy/resources/limits/memory", "/mem_limit"]),
    ("memory_reserved_bytes", &["/deploy/resources/reservations/memory", "/mem_reservation"]),
    ("memory_and_swap_bytes", &["/memswap_limit"]),
    ("cpus_max", &["/deploy/resources/limits/cpus", "/cpus"]),
    ("pids_limit", &["/deploy/resources/limits/pids", "/pids_limit"]),
    ("shm_size_bytes", &["/shm_size"]),
];
/// The other keys that are compared. Thermidor must report any further key as having no effect.
const CONVERTED: &str = "deploy mem_limit mem_reservation memswap_limit cpus pids_limit shm_size command entrypoint \
    restart stop_grace_period healthcheck build ulimits extra_hosts devices tmpfs volumes volumes_from secrets configs \
    ports expose networks network_mode links container_name profiles";
/// Docker's default grace period for stopping a container.
const STOP_GRACE_MS: u64 = 10_000;

/// Returns the facts of `config`, which has the project's variables in `variables`. `has_notice` returns whether
/// a notice of Thermidor names a key.
pub fn facts(config: &Value, has_notice: &dyn Fn(&str) -> bool) -> Result<Facts> {
    let mut facts = Facts::default();
    facts.put("project", &config["name"]);
    for (name, service) in entries(&config["services"]) {
        for (key, value) in entries(service) {
            let is_among = |keys: &str| keys.split_whitespace().any(|known| known == key);
            if is_among(SAME) || !(is_among(CONVERTED) || key.starts_with("x-") || has_notice(key)) {
                facts.put(&format!("{name} {key}"), value);
            }
        }

        for (ours, places) in NUMBERS {
            facts.put(&format!("{name} {ours}"), places.iter().find_map(|place| service.pointer(place)));
        }

        put_process(&mut facts, name, service)?;
        put_options(&mut facts, name, service);
        put_ports(&mut facts, name, service)?;
        put_networks(&mut facts, config, name, service);
        facts.put(&format!("{name} mount"), mounts(config, service));
    }
    Ok(facts)
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn strings(value: &Value) -> impl Iterator<Item = &str> {
    items(value).filter_map(Value::as_str)
}

fn milliseconds(value: &Value) -> Result<Option<u64>> {
    let Some(written) = value.as_str() else { return Ok(None) };
    let duration: jiff::SignedDuration =
        written.parse().with_context(|| format!("the duration {written}"))?;
    Ok(Some(u64::try_from(duration.as_millis())?))
}

fn put_process(facts: &mut Facts, name: &str, service: &Value) -> Result<()> {
    let policy = &service["deploy"]["restart_policy"];
    // A part without a policy is restarted after a failure; see docs/reference/compose.md.
    let restart = match policy["condition"].as_str().or(service["restart"].as_str()).unwrap_or("on-failure") {
        "any" | "unless-stopped" => "always".to_owned(),
        "none" => "no".to_owned(),
        "on-failure" if policy["max_attempts"].is_u64() => format!("on-failure:{}", policy["max_attempts"]),
        other => other.to_owned(),
    };
    let list = |key: &str| service[key].is_array().then(|| service[key].to_string());
    let grace_s = milliseconds(&service["stop_grace_period"])?.unwrap_or(STOP_GRACE_MS).div_ceil(1000);
    facts.put(
        name,
        json!({ "command": list("command"), "entrypoint": list("entrypoint"), "restart": restart, "stop_grace_s": grace_s }),
    );

    let health = &service["healthcheck"];
    let at = format!("{name} healthcheck");
    let test = if health["disable"] == true { json!(["NONE"]) } else { health["test"].clone() };
    let is_off = test == json!(["NONE"]);
    facts.put(&format!("{at} test"), test);
    if !is_off {
        facts.put(&format!("{at} retries"), health["retries"].as_u64().filter(|retries| *retries > 0));
        for key in ["interval", "timeout", "start_period"] {
            facts.put(&format!("{at} {key}"), milliseconds(&health[key])?.filter(|ms| *ms > 0));
        }
    }

    for key in ["context", "dockerfile", "args", "target"] {
        facts.put(&format!("{name} build {key}"), &service["build"][key]);
    }
    Ok(())
}

fn put_options(facts: &mut Facts, name: &str, service: &Value) {
    for (limit, value) in entries(&service["ulimits"]) {
        let both = if value.is_object() { [&value["soft"], &value["hard"]] } else { [value, value] };
        facts.put(&format!("{name} ulimits {limit}"), both.map(|number| number.as_i64().unwrap_or(0)));
    }

    let hosts: BTreeSet<_> =
        strings(&service["extra_hosts"]).map(|host| host.replacen('=', ":", 1)).collect();
    facts.put(&format!("{name} extra_hosts"), hosts);

    let devices = items(&service["devices"])
        .map(|d| json!({ "host": d["source"], "path": d["target"], "permissions": d["permissions"] }));
    facts.put(&format!("{name} devices"), devices.collect::<Vec<_>>());

    let requests = items(&service["deploy"]["resources"]["reservations"]["devices"]).map(|request| {
        let list = |key: &str| strings(&request[key]).map(str::to_owned).collect::<Vec<_>>();
        json!({
            "driver": request["driver"],
            "count": request["count"],
            "device_ids": list("device_ids"),
            "capabilities": list("capabilities"),
        })
    });
    facts.put(&format!("{name} device_requests"), requests.collect::<Vec<_>>());

    for entry in strings(&service["tmpfs"]) {
        let (path, options) = entry.split_once(':').unwrap_or((entry, ""));
        facts.put(&format!("{name} tmpfs {path}"), options);
    }
    for mount in items(&service["volumes"]).filter(|mount| mount["type"] == "tmpfs") {
        let size = mount["tmpfs"].get("size").map(|size| format!("size={}", text(size)));
        let mode = mount["tmpfs"]["mode"].as_u64().map(|mode| format!("mode={mode:o}"));
        let options: Vec<String> = size.into_iter().chain(mode).collect();
        facts.put(&format!("{name} tmpfs {}", text(&mount["target"])), options.join(","));
    }
}

fn put_ports(facts: &mut Facts, name: &str, service: &Value) -> Result<()> {
    let mut inner = BTreeSet::new();
    let mut published_targets = BTreeSet::new();
    for port in items(&service["ports"]) {
        let target = port["target"].as_u64().context("a port's target")?;
        let protocol = port["protocol"].as_str().unwrap_or("tcp");
        let is_local = port["host_ip"].as_str().is_some_and(|ip| ip.starts_with("127.") || ip == "::1");

        // Of a range for one port, Docker takes the first free one.
        let first = port["published"].as_str().and_then(|range| range.split('-').next());
        let published = first.filter(|first| !is_local && *first != "0" && service["network_mode"] != "host");
        if let Some(published) = published {
            facts.put(&format!("{name} port {published}/{protocol}"), target);
        }

        if protocol == "tcp" {
            let targets = if published.is_some() { &mut published_targets } else { &mut inner };
            targets.insert(target);
        }
    }

    for range in strings(&service["expose"]).filter(|range| !range.ends_with("/udp")) {
        let range = range.trim_end_matches("/tcp");
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        // Compose does not check these.
        if let (Ok(first), Ok(last)) = (first.parse::<u64>(), last.parse::<u64>()) {
            inner.extend(first..=last);
        }
    }

    facts.put(&format!("{name} inner_ports"), &inner - &published_targets);
    Ok(())
}

fn put_networks(facts: &mut Facts, config: &Value, name: &str, service: &Value) {
    let links = entries(&config["services"]).flat_map(|(_, other)| strings(&other["links"]));
    let aliases: Vec<&str> = links.filter_map(|link| link.strip_prefix(name)?.strip_prefix(':')).collect();

    // An app has no share in the engine's bridge, and gets its own instead.
    let own_bridge = json!({ "default": null });
    let is_on_bridge = matches!(service["network_mode"].as_str(), Some("bridge" | "default"));
    if !is_on_bridge {
        facts.put(&format!("{name} network_mode"), &service["network_mode"]);
    }

    for (key, joined) in entries(if is_on_bridge { &own_bridge } else { &service["networks"] }) {
        let own = [Some(name), service["container_name"].as_str(), service["hostname"].as_str()];
        let names: BTreeSet<&str> = own
            .into_iter()
            .flatten()
            .chain(aliases.iter().copied())
            .chain(strings(&joined["aliases"]))
            .collect();
        let joined = json!({ "names": names, "ipv4_address": joined["ipv4_address"], "ipv6_address": joined["ipv6_address"] });
        facts.put(&format!("{name} networks {key}"), joined);

        let network = &config["networks"][key];
        let subnets: Vec<_> = items(&network["ipam"]["config"])
            .map(|s| json!([s["subnet"], s["gateway"], s["ip_range"]]))
            .collect();
        let network =
            json!({ "internal": network["internal"], "ipv6": network["enable_ipv6"], "subnets": subnets });
        facts.put(&format!("network {key}"), network);
    }
}

/// Returns a service's mounts by their paths in the container.
fn mounts(config: &Value, service: &Value) -> BTreeMap<String, Value> {
    let mut all = BTreeMap::new();
    for entry in strings(&service["volumes_from"]) {
        let (other, mode) = entry.split_once(':').unwrap_or((entry, ""));
        for (path, mut mount) in mounts(config, &config["services"][other]) {
            if mode == "ro" {
                mount["read_only"] = json!(true);
            }
            all.insert(path, mount);
        }
    }

    for mount in items(&service["volumes"]).filter(|mount| mount["type"] != "tmpfs") {
        let mount_facts = json!({ "source": source(config, mount), "read_only": mount["read_only"] });
        all.insert(text(&mount["target"]), mount_facts);
    }

    for (section, folder) in [("secrets", "/run/secrets"), ("configs", "")] {
        for used in items(&service[section]) {
            let declared = &config[section][text(&used["source"])];
            let target = text(used.get("target").unwrap_or(&used["source"]));
            let path = if target.starts_with('/') { target } else { format!("{folder}/{target}") };
            let source = match (declared["file"].as_str(), declared["content"].as_str()) {
                (Some(file), _) => file.to_owned(),
                (None, Some(content)) => format!("text {content}"),
                (None, None) => {
                    format!("text {}", text(&config["variables"][text(&declared["environment"])]))
                }
            };
            all.insert(path, json!({ "source": source, "read_only": true }));
        }
    }

    all
}

fn source(config: &Value, mount: &Value) -> String {
    let Some(source) = mount["source"].as_str() else { return UNNAMED.to_owned() };
    let bound = |path: &str| {
        if path.ends_with("/docker.sock") { SOCKET.to_owned() } else { absolute(Path::new(path)) }
    };
    if mount["type"] == "bind" {
        return bound(source);
    }

    let volume = &config["volumes"][source];
    let options = &volume["driver_opts"];
    match (options["o"].as_str(), options["device"].as_str()) {
        (Some(flags), Some(folder)) if flags.split(',').any(|flag| flag == "bind") => bound(folder),
        (_, Some(_)) => format!("remote {options}"),
        _ => {
            let below = mount["volume"]["subpath"].as_str().map(|subpath| format!("/{subpath}"));
            format!("volume {}{}", text(&volume["name"]), below.unwrap_or_default())
        }
    }
}
