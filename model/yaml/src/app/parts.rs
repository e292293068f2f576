//! Reads a whole project: its parts, and what ties them together.

use super::entry::AppEntry;
use super::networks::{NetworkName, name_of, warn_of_subnets};
use super::part::{self, PartDraft};
use super::part_names::PartNames;
use super::project::ComposeProject;
use super::shared_folders::SharedFolder;
use super::values::{child, reject_unknown_keys};
use super::variables::{refuse_secrets, refuse_secrets_of_service};
use super::{build, contents, instances, load, on_demand, ports, shared_networks};
use crate::diagnostics::{Findings, Place};
use crate::fields::Fields;
use crate::service::SpecInputs;
use crate::yaml_tree::{Node, entries, entries_mut, get};
use std::collections::BTreeMap;
use thermidor_model::ServiceName;
use thermidor_model::spec::app_paths::{is_compose_name, resolve};
use thermidor_model::spec::{AddressSpec, AppPort, AppSpec, PartName, PartNetwork, PartSpec, Restart};

#[derive(Default)]
pub(super) struct AppDraft {
    pub spec: AppSpec,
    /// The ports that the home publishes.
    pub ports: Vec<(AppPort, Place)>,
    /// How long stopping all its parts may take.
    pub stop_grace_s: u64,
    pub networks: Vec<NetworkName>,
}

pub(super) fn read(
    entry: &AppEntry,
    inputs: &SpecInputs<'_>,
    address: Option<AddressSpec>,
    folders: &[SharedFolder],
    findings: &mut Findings,
) -> Option<AppDraft> {
    let mut project = load::load(entry, inputs, findings)?;
    let mut names = PartNames::select(&mut project, entry, findings)?;
    refuse_misplaced_secrets(&mut project.root, findings);

    let mut top = Fields::of(&project.root, project.root.place, "", findings)?;
    let services = child(&mut top, "services", findings).take_all();
    for section in ["networks", "volumes", "configs", "secrets"] {
        child(&mut top, section, findings);
    }
    top.refuse(&["models"], part::RUN_IT_ITSELF, findings);
    reject_unknown_keys(top, "name include services networks volumes configs secrets", findings);

    // Each active part is read by itself first.
    let mut networks = BTreeMap::new();
    let mut drafts: BTreeMap<PartName, PartDraft> = BTreeMap::new();
    let mut built = Vec::new();
    for (key, node) in services {
        let Some(draft) = part::read(key, node, entry, &project, &names, &mut networks, findings) else {
            continue;
        };
        if let Some(image) = &draft.built_as
            && get(node, "pull_policy").is_none()
        {
            built.push((key, image.clone()));
        }
        drafts.insert(key.text.clone(), draft);
    }
    build::propose_pull(entry, &built, findings);
    share_builds(&mut drafts);

    // Mounts and ports can be settled only once all parts are known.
    let app_name = ServiceName::new(entry.name.as_str()).ok()?;
    let former = inputs.destination.state.and_then(|state| state.declared_app(&app_name));
    let written_env_files = contents::written_env_files(&drafts, entry, &project, former);
    let contents = contents::place(&mut drafts, entry, &project, folders, findings);
    let order = start_order(&drafts, findings);
    for name in &order {
        contents::inherit_mounts(name, &mut drafts);
    }

    let mut loopback_ports = Vec::new();
    let home_ip = address.map(|address| address.ip);
    let ports = ports::publish(&mut drafts, &networks, entry, home_ip, &mut loopback_ports, findings);
    let links: Vec<(PartName, String)> = drafts.values().flat_map(|draft| draft.links.clone()).collect();
    let mut spec = AppSpec {
        project: project.name.clone(),
        folder: project.own.folder.clone(),
        parts: drafts.iter().map(|(name, draft)| (name.clone(), draft.spec.clone())).collect(),
        loopback_ports,
        networks,
        contents,
        shared_paths: entry
            .shared
            .iter()
            .map(|path| project.whole(&resolve(&project.own.folder, path)))
            .collect(),
        once: entry.once.iter().map(|(name, _)| name.clone()).collect(),
        sync_writes: entry.sync_writes.is_some(),
        auto_update: entry.auto_update.is_some(),
        accepted: entry.accepted.clone(),
        ..AppSpec::default()
    };

    for caveat in written_env_files {
        caveat.report(&app_name, &mut spec, inputs, findings);
    }
    add_link_names(&mut spec, links);

    // Inactive services are read before the parts are scaled, so that they wait for every instance too.
    let scaled: Vec<_> =
        drafts.iter().filter_map(|(name, draft)| Some((name.clone(), draft.instances?))).collect();
    let inactive = names.admit_inactive();
    let active = on_demand::ActiveApp { spec: &spec, project: &project, entry, names: &names, folders };
    let (on_demand, own_contents) = active.read_inactive(inactive, drafts, findings);
    let joins_default =
        |part: &PartSpec| matches!(&part.network, PartNetwork::Joined(all) if all.contains_key("default"));
    if on_demand.values().any(joins_default) {
        spec.networks.entry("default".to_owned()).or_default();
    }
    spec.on_demand = on_demand;
    spec.contents.extend(own_contents);

    for (name, count) in scaled {
        instances::expand(&mut spec, &name, count, findings);
    }

    contents::warn_of_writes_beyond_rollback(&spec, entry, findings);
    warn_of_subnets(&spec, address, entry.place, findings);
    refuse_unknown_parts(&spec, &names, entry, findings);
    warn_of_unused_variables(&project, entry, findings);

    let mut networks: Vec<NetworkName> = spec.networks.keys().map(|key| name_of(key, &project)).collect();
    let named = networks
        .iter()
        .filter(|network| (network.is_named || network.is_external) && is_compose_name(&network.in_docker));
    spec.network_names = named.map(|network| (network.key.clone(), network.in_docker.clone())).collect();
    shared_networks::mark_listed(entry, &mut networks, findings);
    Some(AppDraft { stop_grace_s: stop_grace_s(&spec, &order), spec, ports, networks })
}

fn refuse_unknown_parts(spec: &AppSpec, names: &PartNames, entry: &AppEntry, findings: &mut Findings) {
    for (name, place) in entry.pull.iter().chain(&entry.on_demand) {
        if spec.any_part(name).is_none() && !names.of_other_profiles.contains_key(name) {
            findings
                .error(*place, format!("{} has no service `{name}`", entry.name))
                .help("list services by their names in the Compose file");
        }
    }

    for (name, place) in &entry.once {
        if spec.parts.get(name).is_none_or(|part| part.restart == Restart::Always) {
            findings
                .error(*place, format!("{} has no job `{name}`", entry.name))
                .help("`once:` takes active services whose `restart:` is not `always` or `unless-stopped`");
        }
    }

    for (name, place) in &entry.pull {
        if spec.any_part(name).is_some_and(|part| part.build.is_some()) {
            findings.error(*place, format!("`{name}` has no image to pull")).help(
                "it needs an `image:`, and every service that builds this image must be under `pull:` too",
            );
        }
    }
}

fn refuse_misplaced_secrets(root: &mut Node, findings: &mut Findings) {
    for (section, node) in entries_mut(root) {
        if section.text != "services" || entries(node).is_empty() {
            refuse_secrets(node, findings);
            continue;
        }
        for (_, service) in entries_mut(node) {
            refuse_secrets_of_service(service, findings);
        }
    }
}

/// Gives each part that runs an image which another part builds the same build.
fn share_builds(drafts: &mut BTreeMap<PartName, PartDraft>) {
    let with_tag = |image: &str| {
        if image.rsplit('/').next().is_some_and(|last| last.contains(':')) {
            image.to_string()
        } else {
            format!("{image}:latest")
        }
    };

    let built: BTreeMap<_, _> = drafts
        .values()
        .filter_map(|draft| {
            let build = (draft.spec.build.clone(), draft.spec.build_target.clone());
            Some((with_tag(draft.built_as.as_deref()?), build))
        })
        .collect();

    for part in drafts.values_mut().map(|draft| &mut draft.spec) {
        if let Some((build, target)) = part.image.as_deref().and_then(|image| built.get(&with_tag(image))) {
            part.image = None;
            part.build = build.clone();
            part.build_target = target.clone();
        }
    }
}

/// Orders the parts so that each comes after those on which it depends. Parts in a cycle are reported and left out.
fn start_order(drafts: &BTreeMap<PartName, PartDraft>, findings: &mut Findings) -> Vec<PartName> {
    let mut order: Vec<PartName> = Vec::new();
    let mut waiting: BTreeMap<&PartName, &PartDraft> = drafts.iter().collect();
    loop {
        let is_ready =
            |draft: &PartDraft| draft.spec.depends_on.keys().all(|other| !waiting.contains_key(other));
        let Some(name) = waiting.iter().find_map(|(name, draft)| is_ready(draft).then_some(*name)) else {
            break;
        };
        waiting.remove(name);
        order.push(name.clone());
    }

    if let Some(first) = waiting.values().next() {
        let names: Vec<&str> = waiting.keys().map(|name| name.as_str()).collect();
        findings
            .error(
                first.place,
                format!("these services wait for one another in a circle: {}", names.join(", ")),
            )
            .help("`links:`, `volumes_from:` and `service:NAME` count as `depends_on:` too");
    }
    order
}

fn add_link_names(spec: &mut AppSpec, links: Vec<(PartName, String)>) {
    for (linked, alias) in links {
        let owner = spec.network_owner(&linked).clone();
        if let Some(PartNetwork::Joined(joined)) = spec.parts.get_mut(&owner).map(|part| &mut part.network) {
            for attachment in joined.values_mut() {
                attachment.names.insert(alias.clone());
            }
        }
    }
}

/// How long stopping the app may take. A part stops after the parts that depend on it, so the longest chain counts.
fn stop_grace_s(spec: &AppSpec, order: &[PartName]) -> u64 {
    let mut chains: BTreeMap<&PartName, u64> = BTreeMap::new();
    for (name, part) in order.iter().filter_map(|name| spec.parts.get_key_value(name)) {
        let after = part.depends_on.keys().filter_map(|other| chains.get(other).copied()).max();
        chains.insert(name, part.stop_grace_s + after.unwrap_or(0));
    }
    chains.into_values().max().unwrap_or(0)
}

fn warn_of_unused_variables(project: &ComposeProject<'_>, entry: &AppEntry, findings: &mut Findings) {
    for name in project.unused_variables.borrow().iter().filter(|name| !name.starts_with("COMPOSE_")) {
        findings.sum_up(entry.place, "no file of the project uses these of `environment:`: %", name.as_str());
    }
}
