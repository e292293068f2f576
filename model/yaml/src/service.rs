//! One entry of `services:`: fields of the Compose Specification, Thermidor's own, and defaults of its recipe.

use super::diagnostics::{Findings, Place};
use super::fields::{Fields, duration, items, name, non_empty_text, number, one_of, size, text};
use super::files::ReadFile;
use super::yaml_tree::{Key, Node, Value};
use super::{build, compose, environment, mail, ports, recipe, volumes};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::RadiatorName;
use thermidor_model::gateway::Passage;
use thermidor_model::spec::{
    HealthSpec, HeatClass, MountSpec, PlaceSpec, PortSpec, RecipeSpec, STOP_GRACE_DEFAULT_S, ServiceSpec,
};

/// What reading a service needs besides the file.
pub(super) struct SpecInputs<'a> {
    pub env: &'a BTreeMap<String, String>,
    /// Reads a file that home.yaml names.
    pub files: ReadFile<'a>,
    pub destination: super::home::Destination<'a>,
}

/// A service as read, with positions for later checks.
pub(super) struct Draft {
    pub spec: ServiceSpec,
    pub ports: Vec<(PortSpec, Place)>,
    pub mounts: Vec<(MountSpec, Place)>,
    pub radiators: Vec<(RadiatorName, Place)>,
    pub place: Place,
}

/// The longest `stop_grace_period`, because a move may not take longer than an hour.
pub(super) const STOP_GRACE_MAX_MS: u64 = 3_600_000;

const SECOND_MS: u64 = 1000;

pub(super) fn read(
    key: &Key,
    node: &Node,
    inputs: &SpecInputs<'_>,
    findings: &mut Findings,
) -> Option<Draft> {
    let path = format!("services.{}", key.text);
    let mut fields = Fields::of(node, key.place, &path, findings)?;
    let problems_before = findings.problems.len();
    let (recipe, defaults) = recipe::read(&mut fields, inputs, findings);

    let image = fields.take_entry("image");
    let build = fields.take("build").and_then(|n| build::read(n, &path, findings));
    let image = read_image(image, build.is_some(), &fields, findings);
    let has_source = image.is_some() || build.is_some() || recipe.is_some();
    if !has_source && findings.problems.len() == problems_before {
        findings
            .error(key.place, format!("`{path}` has nothing to run"))
            .help("give it an `image:`, a `build:` folder or a `recipe:` (jobs, mail, vault, web, yacy)");
    }

    let command = fields.read("command", argv, findings);
    let entrypoint = fields.read("entrypoint", argv, findings);
    let environment = environment::read(&mut fields, inputs, findings);

    let mut ports = match fields.take("ports") {
        Some(node) => ports::read(node, &path, &defaults.ports, findings),
        None => defaults.ports.iter().map(|p| (*p, key.place)).collect(),
    };
    if let Some(RecipeSpec::Vault(vault)) = &recipe {
        ports.extend(vault.passes.values().flat_map(Passage::published).map(|port| (port, key.place)));
    }
    mail::check_ports(recipe.as_ref(), &ports, findings);

    let mounts = match fields.take("volumes") {
        Some(node) => volumes::read_mounts(node, &path, defaults.volume_path, findings),
        None => Vec::new(),
    };
    if findings.problems.len() == problems_before {
        volumes::check_recipe_data(key, &path, &defaults, &mounts, findings);
    }

    let healthcheck = fields.take("healthcheck").and_then(|n| read_healthcheck(n, &path, findings));
    let user = fields.read("user", non_empty_text, findings).map(str::to_string);
    let working_dir = fields.read("working_dir", absolute_path, findings);
    let init = fields.read("init", super::fields::boolean, findings);
    let memory_max_bytes = fields.read_within("mem_limit", size, 6 << 20..=1 << 42, findings);
    let cpus_max =
        fields.take("cpus").and_then(|n| number(n, &fields.path_of("cpus"), "", 0.01..=1024.0, findings));

    let stop_ms = fields.read_within("stop_grace_period", duration, 0..=STOP_GRACE_MAX_MS, findings);
    let stop_s = stop_ms.map(|ms| ms.div_ceil(SECOND_MS)).or(defaults.stop_grace_s);
    let restart = fields
        .take_entry("restart")
        .and_then(|(key, node)| compose::restart(node, key, &fields.path_of("restart"), findings));

    let heat = fields.take("heat").and_then(|n| heat_class(n, &path, findings));
    let (place, radiators) = match fields.take("place") {
        Some(node) => read_place(node, &path, findings),
        None => Default::default(),
    };
    // `backup::complete` reads this key.
    fields.take("backup");

    let lan = fields.read("lan", super::fields::boolean, findings);
    let internet = internet(&mut fields, recipe.as_ref(), findings);
    let hold_replies = fields.read("hold_replies", super::fields::boolean, findings);
    let disposable = disposable(&mut fields, findings);
    // `web::complete` reads this key.
    fields.take("web");
    refuse_reserved_name(key, findings);
    compose::report_unread_service_keys(fields, findings);

    let spec = ServiceSpec {
        recipe,
        image,
        build,
        command,
        entrypoint,
        environment,
        ports: ports.iter().map(|(p, _)| *p).collect(),
        volumes: mounts.iter().map(|(m, _)| m.clone()).collect(),
        healthcheck,
        user,
        working_dir,
        init: init.unwrap_or(false),
        memory_max_bytes,
        cpus_max,
        stop_grace_s: stop_s.unwrap_or(STOP_GRACE_DEFAULT_S),
        restart: restart.unwrap_or(true),
        heat: heat.unwrap_or(HeatClass::Steady),
        place,
        backup: None,
        lan,
        internet,
        disposable,
        hold_replies,
        own_network: false,
        app: None,
        web: Vec::new(),
    };
    Some(Draft { spec, ports, mounts, radiators, place: key.place })
}

/// Reads the entry `image:`, which is ignored if the service has `build:`.
fn read_image(
    entry: Option<(&Key, &Node)>,
    is_built: bool,
    fields: &Fields<'_>,
    findings: &mut Findings,
) -> Option<String> {
    let (key, node) = entry?;
    let image = non_empty_text(node, &fields.path_of("image"), findings)?;
    if is_built {
        findings.notice(key.place, "`image` is ignored: the image is built, and named after its content");
        return None;
    }
    Some(image.to_string())
}

fn internet(fields: &mut Fields<'_>, recipe: Option<&RecipeSpec>, findings: &mut Findings) -> bool {
    let Some(node) = fields.take("internet") else { return false };
    let path = fields.path_of("internet");
    let given = super::fields::boolean(node, &path, findings);

    let serves_internet =
        matches!(recipe, Some(RecipeSpec::Mail(_) | RecipeSpec::Vault(_) | RecipeSpec::Web(_)));
    if serves_internet && given == Some(false) {
        findings
            .error(node.place, format!("`{path}` can't close the ports of this recipe"))
            .help("leave it out: mail and the vault always answer the internet, and `web` does if it has a public site");
    }
    given == Some(true)
}

pub(super) fn disposable(fields: &mut Fields<'_>, findings: &mut Findings) -> Vec<String> {
    let path = fields.path_of("disposable");
    let mut paths = Vec::new();
    for item in fields.take_items("disposable", findings) {
        let Some(given) = absolute_path(item, &path, findings) else { continue };
        if given.contains(['*', '?']) {
            findings
                .error(item.place, format!("`{path}` takes no patterns, such as `{given}`"))
                .help("name the file, or a folder above it");
        }
        paths.push(given);
    }
    paths
}

pub(super) fn refuse_reserved_name(key: &Key, findings: &mut Findings) {
    if key.text == thermidor_model::backup::HOME_ITSELF {
        findings
            .error(key.place, format!("`{}` is reserved for the backups of the home itself", key.text))
            .help("give the service another name");
    }
}

/// Reads a command that is written as a list, or as one line that is split as a shell would.
pub(super) fn argv(node: &Node, path: &str, findings: &mut Findings) -> Option<Vec<String>> {
    match &node.value {
        Value::Text(line) => {
            let words = shlex::split(line);
            if words.is_none() {
                findings
                    .error(node.place, format!("`{path}`: a quote is not closed, or a \\ is at the end"))
                    .help("or write it as a list");
            }
            words
        }
        _ => items(node, path, findings)
            .iter()
            .map(|item| text(item, path, findings).map(str::to_string))
            .collect(),
    }
}

pub(super) fn absolute_path(node: &Node, path: &str, findings: &mut Findings) -> Option<String> {
    let given = non_empty_text(node, path, findings)?;
    if !given.starts_with('/') {
        findings
            .error(node.place, format!("`{path}` must be an absolute path, not `{given}`"))
            .help(format!("write `/{given}`"));
        return None;
    }
    Some(given.to_string())
}

pub(super) fn heat_class(node: &Node, path: &str, findings: &mut Findings) -> Option<HeatClass> {
    let classes = [("steady", HeatClass::Steady), ("elastic", HeatClass::Elastic)];
    one_of(node, &format!("{path}.heat"), &classes, findings)
}

pub(super) fn read_place(
    node: &Node,
    path: &str,
    findings: &mut Findings,
) -> (PlaceSpec, Vec<(RadiatorName, Place)>) {
    let path = format!("{path}.place");
    let mut places = Vec::new();
    let Some(mut fields) = Fields::of(node, node.place, &path, findings) else { return Default::default() };

    let mut names = |key: &'static str, fields: &mut Fields<'_>, findings: &mut Findings| {
        let mut set = BTreeSet::new();
        for (given, place) in fields.take_texts(key, findings) {
            let Some(name) = name::<RadiatorName>(given, place, findings) else { continue };
            places.push((name.clone(), place));
            set.insert(name);
        }
        set
    };
    let only = names("only", &mut fields, findings);
    let never = names("never", &mut fields, findings);

    for radiator in only.intersection(&never) {
        let at: Vec<Place> = places.iter().filter(|(n, _)| n == radiator).map(|(_, p)| *p).collect();
        findings
            .error(at[at.len() - 1], format!("`{path}` lists `{radiator}` under `only` and `never`"))
            .also(at[0], "`only` here")
            .help("keep one of them");
    }

    fields.finish(&["only", "never"], findings);
    (PlaceSpec { only, never }, places)
}

fn read_healthcheck(node: &Node, path: &str, findings: &mut Findings) -> Option<HealthSpec> {
    let path = format!("{path}.healthcheck");
    let mut fields = Fields::of(node, node.place, &path, findings)?;

    let take_ms = |key: &str, fields: &mut Fields<'_>, findings: &mut Findings| {
        let range = 0..=24 * STOP_GRACE_MAX_MS;
        fields.read_within(key, duration, range, findings).unwrap_or(0)
    };
    let interval_ms = take_ms("interval", &mut fields, findings);
    let timeout_ms = take_ms("timeout", &mut fields, findings);
    let start_period_ms = take_ms("start_period", &mut fields, findings);
    fields.ignore(&["start_interval"], "`interval` counts from the start", findings);

    let retries =
        fields.read_within("retries", super::fields::bounded_integer, 1..=1000u32, findings).unwrap_or(0);
    let disable = fields.read("disable", super::fields::boolean, findings).unwrap_or(false);
    let test = match fields.take("test") {
        _ if disable => vec!["NONE".to_string()],
        None => Vec::new(),
        Some(node) => read_health_test(node, &fields.path_of("test"), findings)?,
    };
    fields.finish(
        &["test", "interval", "timeout", "retries", "start_period", "start_interval", "disable"],
        findings,
    );
    Some(HealthSpec { test, interval_ms, timeout_ms, start_period_ms, retries })
}

fn read_health_test(node: &Node, path: &str, findings: &mut Findings) -> Option<Vec<String>> {
    if let Value::Text(line) = &node.value {
        return Some(vec!["CMD-SHELL".to_string(), line.clone()]);
    }

    let test = argv(node, path, findings)?;
    let is_valid = match test.first().map(String::as_str) {
        Some("NONE") => test.len() == 1,
        Some("CMD") => test.len() > 1,
        Some("CMD-SHELL") => test.len() == 2,
        _ => false,
    };

    if !is_valid {
        findings.error(node.place, format!("`{path}` must begin with CMD, CMD-SHELL or NONE")).help(
            "write [\"CMD\", \"program\", \"argument\"], [\"CMD-SHELL\", \"line\"] or one line of shell",
        );
        return None;
    }
    Some(test)
}
