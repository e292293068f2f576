//! Reads one service of a Compose file. Every key is either read, ignored with a stated reason, or refused.

use super::command_line::command;
use super::entry::AppEntry;
use super::environment::{self, plain_pairs};
use super::mounts::{self, MountDraft};
use super::part_names::PartNames;
use super::project::ComposeProject;
use super::values::{
    child, children, duration, flag, ignore_keys, integer, optional_flag, parsed, placed_string,
    placed_strings, reject_unknown_keys, string, warn_no_effect,
};
use super::{build, instances, networks, options, port_lines, resources};
use crate::diagnostics::{Findings, Place};
use crate::fields::Fields;
use crate::service::{STOP_GRACE_MAX_MS, argv};
use crate::yaml_tree::{Key, Node, Value};
use std::collections::BTreeMap;
use thermidor_model::spec::{
    AppNetwork, Condition, Dependency, HealthSpec, Hook, PartName, PartNetwork, PartSpec, Restart,
};

pub(super) const RUN_IT_ITSELF: &str =
    "that needs a plugin of Docker's: run it as a service with an `image:`";

/// The keys that are suggested in place of an unknown key.
const KEYS: &str = "build cap_add cap_drop cgroup command configs container_name cpu_shares cpus cpuset depends_on \
    deploy device_cgroup_rules devices dns dns_opt dns_search domainname entrypoint env_file environment expose extends \
    extra_hosts gpus group_add healthcheck hostname image init ipc label_file labels links logging mac_address mem_limit \
    mem_reservation mem_swappiness memswap_limit network_mode networks oom_kill_disable oom_score_adj pid pids_limit \
    platform ports post_start pre_stop privileged profiles pull_policy read_only restart runtime scale secrets \
    security_opt shm_size stdin_open stop_grace_period stop_signal sysctls tmpfs tty ulimits user userns_mode uts volumes \
    volumes_from working_dir";

/// The keys that are ignored, separated by spaces, and the reason for each group.
const WITHOUT_EFFECT: &[(&str, &str)] = &[
    ("attach", "logs are kept bounded and shown by `thermidor logs`"),
    ("develop", "that is for development"),
    ("annotations", "they are not passed on"),
    ("external_links", "other apps are reached at the home's address"),
    ("cgroup_parent", "Thermidor needs an app's control group to stop it before a failover"),
    ("blkio_config", "disk bandwidth is not shared out"),
    ("storage_opt", "the app's `size:` limits its data"),
    ("cpu_rt_period cpu_rt_runtime", "no part is scheduled in real time"),
    ("cpu_count cpu_percent credential_spec isolation", "that is for Windows"),
];

/// Compose's default of `stop_grace_period`.
const STOP_DEFAULT_MS: u64 = 10_000;

/// A part, with the settings that can be settled only once all parts are read.
pub(super) struct PartDraft {
    pub spec: PartSpec,
    pub place: Place,
    /// The name that Compose would give the image that it builds.
    pub built_as: Option<String>,
    /// The number of instances, if there is more than one.
    pub instances: Option<(u32, Place)>,
    pub ports: Vec<port_lines::FilePort>,
    pub mounts: Vec<MountDraft>,
    /// The parts whose mounts this part inherits, each with whether it gets them read-only.
    pub volumes_from: Vec<(PartName, bool)>,
    /// The parts that `links:` names, each with its alias.
    pub links: Vec<(PartName, String)>,
}

/// Reads a part, and adds the networks that it joins to `networks`.
pub(super) fn read(
    key: &Key,
    node: &Node,
    entry: &AppEntry,
    project: &ComposeProject<'_>,
    names: &PartNames,
    networks: &mut BTreeMap<String, AppNetwork>,
    findings: &mut Findings,
) -> Option<PartDraft> {
    let mut fields = Fields::of(node, key.place, &format!("services.{}", key.text), findings)?;
    let mut spec = PartSpec {
        command: command(&mut fields, "command", findings),
        entrypoint: command(&mut fields, "entrypoint", findings),
        environment: environment::read(&mut fields, project, findings),
        inner_ports: port_lines::exposed(&mut fields, project, findings),
        healthcheck: health(&mut fields, findings),
        depends_on: dependencies(&mut fields, names, findings),
        stop_grace_s: stop_grace_s(&mut fields, findings),
        post_start: hooks(&mut fields, "post_start", project, findings),
        pre_stop: hooks(&mut fields, "pre_stop", project, findings),
        options: options::read(&mut fields, project, findings),
        ..PartSpec::default()
    };

    let is_pulled = entry.pull.iter().any(|(name, _)| *name == key.text);
    let built_as = build::read(&key.text, &mut fields, project, is_pulled, &mut spec, findings);
    let instances = read_deployment(&mut fields, &mut spec, findings);
    spec.network =
        networks::read(&key.text, &mut fields, project, names, &mut spec.options, networks, findings);

    let mut draft = PartDraft {
        ports: port_lines::read(&mut fields, project, findings),
        mounts: mounts::read(&key.text, &mut fields, project, &mut spec.options.tmpfs, findings),
        spec,
        place: key.place,
        built_as,
        instances,
        volumes_from: Vec::new(),
        links: Vec::new(),
    };
    add_implied_dependencies(&mut fields, names, &mut draft, findings);

    for (keys, reason) in WITHOUT_EFFECT {
        ignore_keys(&mut fields, keys, reason, findings);
    }
    fields.refuse(&["provider", "models"], RUN_IT_ITSELF, findings);
    let instead = "make it a service, and wait for it with `condition: service_completed_successfully`";
    fields.refuse(&["pre_start"], instead, findings);
    fields.take("profiles");
    reject_unknown_keys(fields, KEYS, findings);
    Some(draft)
}

fn stop_grace_s(fields: &mut Fields<'_>, findings: &mut Findings) -> u64 {
    let place = fields.place_of("stop_grace_period").unwrap_or(fields.place);
    let given_ms = duration(fields, "stop_grace_period", findings).unwrap_or(STOP_DEFAULT_MS);
    if given_ms > STOP_GRACE_MAX_MS {
        findings.notice(place, "`stop_grace_period` counts as 1h, the longest that a move may wait");
    }
    given_ms.min(STOP_GRACE_MAX_MS).div_ceil(1000)
}

fn health(service: &mut Fields<'_>, findings: &mut Findings) -> Option<HealthSpec> {
    let (key, node) = service.take_entry("healthcheck")?;
    let mut fields = Fields::of(node, key.place, &service.path_of("healthcheck"), findings)?;
    let test = match fields.take("test") {
        None => Vec::new(),
        Some(Node { value: Value::Text(line), .. }) => vec!["CMD-SHELL".to_string(), line.clone()],
        Some(node) => {
            let test = argv(node, &fields.path_of("test"), findings).unwrap_or_default();
            if test.first().is_some_and(|first| !matches!(first.as_str(), "CMD" | "CMD-SHELL" | "NONE")) {
                findings
                    .error(
                        node.place,
                        format!("`{}` must begin with CMD, CMD-SHELL or NONE", fields.path_of("test")),
                    )
                    .help("write [\"CMD\", \"program\", \"argument\"], or one line of shell");
            }
            test
        }
    };

    let spec = HealthSpec {
        test: if flag(&mut fields, "disable", findings) { vec!["NONE".to_string()] } else { test },
        interval_ms: duration(&mut fields, "interval", findings).unwrap_or(0),
        timeout_ms: duration(&mut fields, "timeout", findings).unwrap_or(0),
        start_period_ms: duration(&mut fields, "start_period", findings).unwrap_or(0),
        retries: integer(&mut fields, "retries", findings).unwrap_or(0),
    };

    ignore_keys(&mut fields, "start_interval", "it is not passed on", findings);
    reject_unknown_keys(
        fields,
        "test interval timeout retries start_period start_interval disable",
        findings,
    );
    Some(spec)
}

fn hooks(
    service: &mut Fields<'_>,
    key: &str,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> Vec<Hook> {
    let mut hooks = Vec::new();
    for mut fields in children(service, key, findings) {
        if fields.place_of("command").is_none() {
            findings.error(fields.place, format!("`{}` needs `command:`", fields.path));
        }
        hooks.push(Hook {
            command: command(&mut fields, "command", findings).unwrap_or_default(),
            user: string(&mut fields, "user", findings),
            privileged: flag(&mut fields, "privileged", findings),
            working_dir: string(&mut fields, "working_dir", findings),
            environment: plain_pairs(&mut fields, "environment", project, findings),
        });
        reject_unknown_keys(fields, "command user privileged working_dir environment", findings);
    }
    hooks
}

/// Reads `restart:`, `scale:`, `deploy:` and the limits, which may be under `deploy:` too. Returns
/// [`PartDraft::instances`].
fn read_deployment(
    fields: &mut Fields<'_>,
    spec: &mut PartSpec,
    findings: &mut Findings,
) -> Option<(u32, Place)> {
    let mut deploy = child(fields, "deploy", findings);
    resources::read(fields, &mut deploy, &mut spec.options, findings);
    let scale = instances::read(fields, "scale", findings);
    let replicas = instances::read(&mut deploy, "replicas", findings);
    let restart =
        parsed(fields, "restart", "no, always, on-failure or unless-stopped", parse_restart, findings);

    let has_policy = deploy.place_of("restart_policy").is_some();
    let mut policy = child(&mut deploy, "restart_policy", findings);
    let condition = parsed(&mut policy, "condition", "none, on-failure or any", parse_restart, findings);
    spec.restart = match (condition.or(restart), integer::<u32>(&mut policy, "max_attempts", findings)) {
        (Some(Restart::OnFailure), Some(attempts @ 1..)) => Restart::OnFailureUpTo(attempts),
        (Some(restart), _) => restart,
        (None, _) if has_policy => Restart::Always,
        (None, _) => Restart::default(),
    };
    ignore_keys(&mut policy, "delay window", "Thermidor has its own pauses", findings);
    reject_unknown_keys(policy, "condition max_attempts delay window", findings);

    let swarm_keys = "mode endpoint_mode labels placement update_config rollback_config";
    for (key, _) in swarm_keys.split(' ').filter_map(|key| deploy.take_entry(key)) {
        warn_no_effect(key.place, &format!("deploy.{}", key.text), "that is for Swarm", findings);
    }
    reject_unknown_keys(deploy, "replicas resources restart_policy", findings);
    scale.or(replicas)
}

fn parse_restart(given: &str) -> Option<Restart> {
    match given {
        "no" | "none" | "false" => Some(Restart::No),
        "always" | "unless-stopped" | "any" => Some(Restart::Always),
        "on-failure" | "on-failure:0" => Some(Restart::OnFailure),
        _ => given.strip_prefix("on-failure:")?.trim().parse().ok().map(Restart::OnFailureUpTo),
    }
}

fn dependencies(
    service: &mut Fields<'_>,
    names: &PartNames,
    findings: &mut Findings,
) -> BTreeMap<PartName, Dependency> {
    let mut all = child(service, "depends_on", findings);
    let parse_condition = |given: &str| match given {
        "service_started" => Some(Condition::Started),
        "service_healthy" => Some(Condition::Healthy),
        "service_completed_successfully" => Some(Condition::Completed),
        _ => None,
    };
    let expected = "service_started, service_healthy or service_completed_successfully";

    let mut dependencies = BTreeMap::new();
    for (key, node) in all.take_all() {
        let Some(mut fields) = Fields::of(node, key.place, &all.path_of(&key.text), findings) else {
            continue;
        };
        let condition = parsed(&mut fields, "condition", expected, parse_condition, findings);
        let dependency = Dependency {
            condition: condition.unwrap_or(Condition::Started),
            is_optional: optional_flag(&mut fields, "required", findings) == Some(false),
            restarts: flag(&mut fields, "restart", findings),
        };
        reject_unknown_keys(fields, "condition required restart", findings);

        let is_off = names.without_instance.contains(&key.text)
            || (dependency.is_optional && names.of_other_profiles.contains_key(&key.text));
        if !is_off && let Some(name) = names.part(&key.text, key.place, &all.path, findings) {
            dependencies.insert(name, dependency);
        }
    }
    dependencies
}

/// Reads `links:`, `volumes_from:`, `pid:` and `ipc:`. The part starts after the parts that these keys name.
fn add_implied_dependencies(
    fields: &mut Fields<'_>,
    names: &PartNames,
    draft: &mut PartDraft,
    findings: &mut Findings,
) {
    let started = |restarts: bool| Dependency { condition: Condition::Started, is_optional: false, restarts };
    for (link, place) in placed_strings(fields, "links", findings) {
        let (name, alias) = link.split_once(':').unwrap_or((link.as_str(), link.as_str()));
        let Some(other) = names.part(name, place, &fields.path_of("links"), findings) else { continue };
        draft.spec.depends_on.entry(other.clone()).or_insert(started(true));
        draft.links.push((other, alias.to_string()));
    }

    let path = fields.path_of("volumes_from");
    for (line, place) in placed_strings(fields, "volumes_from", findings) {
        let name = line.trim_end_matches(":ro").trim_end_matches(":rw");
        let other = match name.strip_prefix("container:") {
            Some(container) => names.container(container, place, &path, findings),
            None => names.part(name.trim_start_matches("service:"), place, &path, findings),
        };
        let Some(other) = other else { continue };
        draft.spec.depends_on.entry(other.clone()).or_insert(started(false));
        draft.volumes_from.push((other, line.ends_with(":ro")));
    }

    let mut namespace_owners = Vec::new();
    if let PartNetwork::OfPart(other) = &draft.spec.network {
        namespace_owners.push(other.clone());
    }
    for (key, mode) in [("pid", &mut draft.spec.options.pid), ("ipc", &mut draft.spec.options.ipc)] {
        let Some((given, place)) = placed_string(fields, key, findings) else { continue };
        let other = names.namespace_owner(&given, place, &fields.path_of(key), findings);
        *mode = Some(other.as_ref().map_or(given, |other| format!("service:{other}")));
        namespace_owners.extend(other);
    }

    for other in namespace_owners {
        // A namespace ends with its container, so the part restarts with its owner whatever `depends_on:` says.
        draft.spec.depends_on.entry(other).or_insert(started(true)).restarts = true;
    }
}
