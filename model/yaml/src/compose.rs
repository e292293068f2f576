//! What happens with each field of a Compose service: it is read, ignored with a warning, or refused.

use super::diagnostics::Findings;
use super::fields::{Fields, join_path, report_unknown_key, text};
use super::yaml_tree::{Key, Node, Value};

/// The advice that most refusals end with.
pub(super) const AS_APP: &str = "name the Compose file under `apps:`, which takes this";

/// Keys that an app can't have either.
const NOT_IN_APPS: &[&str] = &["volume_driver", "provider", "models"];

/// Keys of a service that are read.
pub(super) const READ_KEYS: &[&str] = &[
    "image",
    "build",
    "command",
    "entrypoint",
    "environment",
    "env_file",
    "ports",
    "volumes",
    "healthcheck",
    "user",
    "working_dir",
    "init",
    "mem_limit",
    "cpus",
    "stop_grace_period",
    "restart",
    "recipe",
    "settings",
    "heat",
    "place",
    "backup",
    "lan",
    "internet",
    "disposable",
    "hold_replies",
    "web",
];

/// Keys of a service that have no effect, and why.
const IGNORED: &[(&str, &str)] = &[
    ("container_name", "containers are named after their service"),
    ("labels", "labels are not passed on"),
    ("label_file", "labels are not passed on"),
    ("annotations", "annotations are not passed on"),
    ("logging", "logs are kept bounded and shown by `thermidor logs`"),
    ("expose", "only `ports:` are reachable"),
    ("hostname", "Thermidor sets the container's host name"),
    ("domainname", "Thermidor sets the container's host name"),
    ("platform", "images are pulled for the radiator's own platform"),
    ("pull_policy", "images are pulled on every candidate before they are needed"),
    ("stdin_open", "services have no terminal"),
    ("tty", "services have no terminal"),
    ("attach", "logs are shown by `thermidor logs`"),
    ("cap_drop", "services run with a short list of capabilities anyway"),
    ("pids_limit", "the number of processes is always limited"),
    ("read_only", "only volumes survive a move anyway"),
    ("mem_reservation", "only `mem_limit:` counts"),
    ("memswap_limit", "only `mem_limit:` counts"),
    ("mem_swappiness", "only `mem_limit:` counts"),
    ("cpu_shares", "only `cpus:` counts"),
    ("oom_score_adj", "only `mem_limit:` counts"),
    ("develop", "that is for development"),
];

/// Keys of a service that are refused, and what to do instead.
const REFUSED: &[(&str, &str)] = &[
    (
        "privileged",
        "services run unprivileged; give the image what it needs as `environment:` and `volumes:`",
    ),
    (
        "network_mode",
        "each service has its own network; publish what is needed with `ports:`, and reach the LAN with `lan: true`",
    ),
    ("depends_on", "services don't wait for one another; let this one retry"),
    (
        "networks",
        "each service has its own network; reach another service by its published port on the home's address",
    ),
    ("secrets", "write `environment: { NAME: secret:NAME }` and `thermidor secret set NAME`"),
    ("configs", "put the file into a volume, or into the image with `build:`"),
    ("links", "reach another service by its published port on the home's address"),
    ("external_links", "reach another service by its published port on the home's address"),
    ("deploy", "write `mem_limit:` and `cpus:`; where it runs is `place:`, and one instance is active"),
    ("scale", "one instance of a service is active; the other radiators are on standby"),
    ("profiles", "every declared service runs; remove it from the file to stop it"),
    ("extends", "write the fields out, or share them with a YAML anchor"),
    ("devices", "a service must run on any radiator: use what is reachable by network"),
    ("gpus", "a service must run on any radiator, with or without a GPU"),
    ("device_cgroup_rules", "a service must run on any radiator: use what is reachable by network"),
    ("cap_add", "services run with a short list of capabilities"),
    ("security_opt", "services always run with no new privileges and the default profiles"),
    ("sysctls", "services don't change their kernel's settings"),
    ("ulimits", "limits are `mem_limit:` and `cpus:`"),
    ("tmpfs", "write `/tmp` without it: only volumes survive a move anyway"),
    ("shm_size", "shared memory is always 64m, Docker's default"),
    ("extra_hosts", "use names that the home's DNS resolves"),
    ("dns", "services use the radiator's DNS"),
    ("dns_search", "services use the radiator's DNS"),
    ("dns_opt", "services use the radiator's DNS"),
    ("volumes_from", "a volume belongs to one service"),
    ("volume_driver", "set it for each volume under the top-level `volumes:`"),
    ("pid", "services have their own processes"),
    ("ipc", "services have their own IPC"),
    ("uts", "services have their own host name"),
    ("userns_mode", "services run under the radiator's own mapping"),
    ("cgroup", "Thermidor needs a service's cgroup to stop it before a failover"),
    ("cgroup_parent", "Thermidor needs a service's cgroup to stop it before a failover"),
    ("group_add", "set the group with `user: uid:gid`"),
    ("runtime", "services use Docker's default runtime"),
    ("isolation", "services use Docker's default isolation"),
    ("mac_address", "services are reached at the home's address"),
    ("stop_signal", "set STOPSIGNAL in the image, with `build:`"),
    ("post_start", "do it in the image's entrypoint"),
    ("pre_stop", "do it in the image, on its stop signal"),
    ("cpu_count", "write `cpus:`"),
    ("cpu_percent", "write `cpus:`"),
    ("cpu_period", "write `cpus:`"),
    ("cpu_quota", "write `cpus:`"),
    ("cpu_rt_period", "write `cpus:`"),
    ("cpu_rt_runtime", "write `cpus:`"),
    ("cpuset", "write `cpus:`"),
    ("blkio_config", "disk bandwidth is not shared out yet"),
    ("storage_opt", "give the data a volume of the right `size:`"),
    ("oom_kill_disable", "write a larger `mem_limit:`"),
    ("credential_spec", "that is for Windows"),
    ("provider", "run the service itself with `image:`"),
    ("models", "run the model as a service of its own"),
    ("use_api_socket", "services can't command Docker"),
];

/// Top-level keys that are read.
pub(super) const READ_TOP_KEYS: &[&str] = &[
    "home",
    "address",
    "router",
    "radiators",
    "placement",
    "services",
    "apps",
    "volumes",
    "notify",
    "silence",
    "formerly",
    "time_zone",
    "backup",
    "mqtt",
    "outdoor",
    "presence",
    "energy",
    "filler",
    "jobs",
    "backup_places",
    "tie_breaker",
    "registries",
    "stores",
    "page",
    "gateway",
];

const TOP_IGNORED: &[(&str, &str)] =
    &[("version", "the version of a Compose file has no meaning"), ("name", "the name is `home:`")];

const TOP_REFUSED: &[(&str, &str)] = &[
    (
        "networks",
        "each service has its own network; reach another service by its published port on the home's address",
    ),
    ("secrets", "secrets are set with `thermidor secret set NAME` and used as `secret:NAME`"),
    ("configs", "put the file into a volume, or into the image with `build:`"),
    ("include", "one file declares the home: copy the services into it"),
    ("models", "run the model as a service of its own"),
];

/// Reports the keys of a service that are left after all known ones were read.
pub(super) fn report_unread_service_keys(mut fields: Fields<'_>, findings: &mut Findings) {
    for (key, node) in fields.take_all() {
        if accept_if_harmless(key, node, findings) {
            continue;
        }
        report_unread_key(key, &fields.path, IGNORED, REFUSED, READ_KEYS, findings);
    }
}

/// Reports the top-level keys that are left after all known ones were read.
pub(super) fn report_unread_top_keys(mut fields: Fields<'_>, findings: &mut Findings) {
    for (key, node) in fields.take_all() {
        if !matches!(node.value, Value::Null) || !TOP_REFUSED.iter().any(|(k, _)| *k == key.text) {
            report_unread_key(key, "", TOP_IGNORED, TOP_REFUSED, READ_TOP_KEYS, findings);
        }
    }
}

/// Returns whether a key that is otherwise refused is accepted, because its value is empty or only asks for the
/// default. The latter gets a warning.
fn accept_if_harmless(key: &Key, node: &Node, findings: &mut Findings) -> bool {
    let only_value = match &node.value {
        Value::Text(text) => Some(text.as_str()),
        Value::Null => return REFUSED.iter().any(|(k, _)| *k == key.text),
        Value::List(items) if items.is_empty() => return REFUSED.iter().any(|(k, _)| *k == key.text),
        Value::List(items) if items.len() == 1 => match &items[0].value {
            Value::Text(text) => Some(text.as_str()),
            _ => None,
        },
        _ => None,
    };

    let reason = match (key.text.as_str(), only_value) {
        ("privileged" | "oom_kill_disable" | "use_api_socket", Some("false")) => "that is the default",
        ("network_mode", Some("bridge" | "default")) => "each service has its own network",
        ("networks", Some("default")) => "each service has its own network",
        ("scale", Some("1")) => "one instance is active",
        ("security_opt", Some("no-new-privileges:true" | "no-new-privileges")) => "that is always on",
        _ => return false,
    };
    findings.notice(key.place, format!("`{}` is ignored: {reason}", key.text));
    true
}

/// Reports a key as ignored, refused or unknown.
fn report_unread_key(
    key: &Key,
    path: &str,
    ignored: &[(&str, &str)],
    refused: &[(&str, &str)],
    known: &[&str],
    findings: &mut Findings,
) {
    let name = key.text.as_str();
    if name.starts_with("x-") {
        findings.notice(key.place, format!("`{name}` is ignored: extensions have no effect"));
    } else if let Some((_, reason)) = ignored.iter().find(|(k, _)| *k == name) {
        findings.notice(key.place, format!("`{name}` is ignored: {reason}"));
    } else if let Some((_, instead)) = refused.iter().find(|(k, _)| *k == name) {
        let help =
            if NOT_IN_APPS.contains(&name) { instead.to_string() } else { format!("{instead}; or {AS_APP}") };
        findings.error(key.place, format!("`{}` is refused", join_path(path, name))).help(help);
    } else {
        report_unknown_key(key, path, known, findings);
    }
}

/// Reads `restart:`, and returns whether a service that ended is started again.
pub(super) fn restart(node: &Node, key: &Key, path: &str, findings: &mut Findings) -> Option<bool> {
    let given = text(node, path, findings)?;
    let has_attempt_limit = given.strip_prefix("on-failure:").is_some_and(|n| n.parse::<u32>().is_ok());
    match given {
        "no" | "false" => Some(false),
        _ if has_attempt_limit || matches!(given, "always" | "unless-stopped" | "on-failure") => {
            findings.notice(
                key.place,
                format!("`restart: {given}`: Thermidor restarts the service with its own pauses"),
            );
            Some(true)
        }
        _ => {
            findings
                .error(node.place, format!("`{path}` is `{given}`"))
                .help("write no, always, on-failure or unless-stopped");
            None
        }
    }
}
