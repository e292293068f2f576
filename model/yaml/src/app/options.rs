//! Reads those keys of a part (a service in an app's Compose file) that are passed on to the container engine.

use super::environment::pairs;
use super::project::ComposeProject;
use super::values::{
    child, flag, integer, placed_strings, reject_unknown_keys, required_string, string, strings,
    warn_no_effect,
};
use super::variables::Variables;
use crate::diagnostics::Findings;
use crate::fields::Fields;
use crate::yaml_tree::{Node, as_text, entries, get, whole_number};
use std::collections::BTreeMap;
use thermidor_model::spec::app_paths::clean;
use thermidor_model::spec::{DeviceMapping, DeviceRequestSpec, EngineOptions, LogDriver};

pub(super) fn read(
    fields: &mut Fields<'_>,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> EngineOptions {
    let mut options = EngineOptions {
        user: string(fields, "user", findings),
        working_dir: string(fields, "working_dir", findings),
        hostname: string(fields, "hostname", findings),
        domainname: string(fields, "domainname", findings),
        init: flag(fields, "init", findings),
        tty: flag(fields, "tty", findings),
        stdin_open: flag(fields, "stdin_open", findings),
        read_only: flag(fields, "read_only", findings),
        privileged: flag(fields, "privileged", findings),
        stop_signal: string(fields, "stop_signal", findings),
        platform: string(fields, "platform", findings),
        runtime: string(fields, "runtime", findings),
        mac_address: string(fields, "mac_address", findings),
        labels: labels(fields, project, findings),
        cap_add: strings(fields, "cap_add", findings),
        cap_drop: strings(fields, "cap_drop", findings),
        security_opt: security_options(fields, project, findings),
        group_add: strings(fields, "group_add", findings),
        device_cgroup_rules: strings(fields, "device_cgroup_rules", findings),
        sysctls: text_map(fields, "sysctls", project, findings),
        ulimits: ulimits(fields, findings),
        tmpfs: strings(fields, "tmpfs", findings)
            .iter()
            .map(|line| line.split_once(':').unwrap_or((line.as_str(), "")))
            .map(|(path, options)| (clean(path), options.to_string()))
            .collect(),
        extra_hosts: extra_hosts(fields, findings),
        dns: strings(fields, "dns", findings),
        dns_search: strings(fields, "dns_search", findings),
        dns_opt: strings(fields, "dns_opt", findings),
        uts: string(fields, "uts", findings),
        userns_mode: string(fields, "userns_mode", findings),
        cgroup: string(fields, "cgroup", findings),
        logging: log_driver(fields, findings),
        ..EngineOptions::default()
    };

    read_devices(fields, &mut options, findings);
    options
}

/// Reads `devices:`, whose items are paths on the radiator, or names that the engine resolves.
fn read_devices(fields: &mut Fields<'_>, options: &mut EngineOptions, findings: &mut Findings) {
    let path = fields.path_of("devices");
    for item in fields.take_items("devices", findings) {
        let Some(device) = device(item, &path, findings) else { continue };
        if device.host.starts_with('/') {
            options.devices.retain(|earlier| earlier.path != device.path);
            options.devices.push(device);
        } else if device.host.contains('=') {
            // This is a name of the Container Device Interface, such as `nvidia.com/gpu=all`.
            let driver = Some("cdi".to_string());
            let device_ids = vec![device.host];
            options.device_requests.push(DeviceRequestSpec { driver, device_ids, ..Default::default() });
        } else {
            findings
                .error(item.place, format!("`{path}`: `{}` is not a device", device.host))
                .help("write its path on the radiator, as in `/dev/ttyUSB0:/dev/ttyUSB0`");
        }
    }
}

/// Reads `logging:`. Only the engine can judge a driver and its options, so nothing is refused here.
fn log_driver(fields: &mut Fields<'_>, findings: &mut Findings) -> Option<LogDriver> {
    let (key, node) = fields.take_entry("logging")?;
    let driver = get(node, "driver").and_then(as_text).unwrap_or_default();
    if matches!(driver, "" | "json-file" | "k8s-file" | "local" | "none") {
        warn_no_effect(key.place, "logging", "logs are kept bounded and shown by `thermidor logs`", findings);
        return None;
    }

    let given = get(node, "options").map(entries).unwrap_or_default();
    let options = given.iter().filter_map(|(key, node)| Some((key.text.clone(), as_text(node)?.to_owned())));
    Some(LogDriver { driver: driver.to_owned(), options: options.collect() })
}

fn text_map(
    fields: &mut Fields<'_>,
    key: &str,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> BTreeMap<String, String> {
    let all = pairs(fields, key, project, findings).into_iter();
    all.map(|pair| (pair.name, pair.value.unwrap_or_default())).collect()
}

fn labels(
    fields: &mut Fields<'_>,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> BTreeMap<String, String> {
    let files = placed_strings(fields, "label_file", findings);
    let files: Vec<_> = files.iter().map(|(file, place)| (project.path(file, *place), *place)).collect();
    let mut labels = project.read_env_files(&files, &Variables::new(), findings);
    labels.extend(text_map(fields, "labels", project, findings));
    labels
}

/// Reads `security_opt:`. The path of a seccomp profile is replaced by its content, which is what the engine takes.
fn security_options(
    fields: &mut Fields<'_>,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> Vec<String> {
    let mut options = Vec::new();
    for (option, place) in placed_strings(fields, "security_opt", findings) {
        let file = match option.split_once(['=', ':']) {
            Some(("seccomp", file)) if !matches!(file, "unconfined" | "builtin") => project.path(file, place),
            _ => {
                options.push(option);
                continue;
            }
        };

        let Some(text) = project.read(&file, place, findings) else { continue };
        match serde_json::from_str::<serde_json::Value>(text.trim_start_matches('\u{feff}')) {
            Ok(profile) => options.push(format!("seccomp={profile}")),
            Err(error) => {
                findings.error(place, format!("{file} is not a seccomp profile: {error}"));
            }
        }
    }
    options
}

fn ulimits(service: &mut Fields<'_>, findings: &mut Findings) -> BTreeMap<String, (i64, i64)> {
    let mut all = child(service, "ulimits", findings);
    let mut limits = BTreeMap::new();
    for (key, node) in all.take_all() {
        let path = all.path_of(&key.text);
        let limit = match as_text(node) {
            Some(both) => whole_number(both.trim()).map(|both| (both, both)),
            None => {
                let Some(mut fields) = Fields::of(node, key.place, &path, findings) else { continue };
                let soft = integer::<i64>(&mut fields, "soft", findings);
                let hard = integer::<i64>(&mut fields, "hard", findings);
                reject_unknown_keys(fields, "soft hard", findings);
                soft.zip(hard)
            }
        };

        if let Some(limit) = limit {
            limits.insert(key.text.clone(), limit);
        } else {
            findings.error(key.place, format!("`{path}` must be a whole number, or `soft:` and `hard:`"));
        }
    }
    limits
}

fn extra_hosts(fields: &mut Fields<'_>, findings: &mut Findings) -> Vec<String> {
    let mut hosts = Vec::new();
    for (line, place) in placed_strings(fields, "extra_hosts", findings) {
        let pair = line.split_once('=').or(line.split_once(':'));
        let Some((name, addresses)) =
            pair.filter(|(name, addresses)| !name.is_empty() && !addresses.is_empty())
        else {
            findings
                .error(
                    place,
                    format!("`{}`: `{line}` is not a name with an address", fields.path_of("extra_hosts")),
                )
                .help("write `nas.lan=192.168.1.5`");
            continue;
        };

        for address in addresses.split(',') {
            hosts.push(format!("{name}:{}", address.trim().trim_matches(['[', ']'])));
        }
    }
    hosts
}

/// Reads an item of `devices:`, which is a mapping or `HOST[:TARGET][:PERMISSIONS]`.
fn device(item: &Node, path: &str, findings: &mut Findings) -> Option<DeviceMapping> {
    let (host, target, permissions) = match as_text(item) {
        Some(line) => {
            let mut segments = line.splitn(3, ':').map(str::to_string);
            match (segments.next()?, segments.next(), segments.next()) {
                (host, Some(second), None) if !second.starts_with('/') => (host, None, Some(second)),
                all => all,
            }
        }
        None => {
            let mut fields = Fields::of(item, item.place, path, findings)?;
            let host = required_string(&mut fields, "source", findings);
            let target = string(&mut fields, "target", findings);
            let permissions = string(&mut fields, "permissions", findings);
            reject_unknown_keys(fields, "source target permissions", findings);
            (host?.0, target, permissions)
        }
    };

    let permissions = permissions.filter(|given| !given.is_empty()).unwrap_or_else(|| "rwm".into());
    Some(DeviceMapping { path: target.unwrap_or_else(|| host.clone()), host, permissions })
}
