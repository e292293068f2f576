//! The file as a whole: `home:`, `address:`, `placement:`, then all other sections.

use super::diagnostics::{Findings, Notice, SpecErrors};
use super::fields::{Fields, bounded_integer, duration, name, number, text};
use super::files::ReadFile;
use super::sensor::SensorUse;
use super::service::{Draft, SpecInputs};
use super::yaml_tree::{Key, Node, Value};
use super::{
    app, backup, compose, cross_checks, energy, filler, heat_checks, interpolate, mail, mqtt, notify,
    radiator, sensor, service, volumes, web, yaml_tree,
};
use std::collections::BTreeMap;
use std::net::IpAddr;
use thermidor_model::backup::HomeBackup;
use thermidor_model::name::HomeName;
use thermidor_model::spec::{AddressSpec, HomeHeating, HomeSpec, PlacementSpec, RadiatorSpec, VolumeSpec};
use thermidor_model::{RadiatorName, ServiceName, VolumeName};

/// Reads a `home.yaml`. `env` has the variables for `${NAME}`, from the `.env` file and the process. `files` reads
/// the files that home.yaml refers to, by their paths from its folder. See also [`super::HOME_FOLDER_VARIABLE`].
///
/// Returns all errors at once, with their positions.
pub fn parse(
    content: &str,
    file_name: &str,
    env: &BTreeMap<String, String>,
    files: ReadFile<'_>,
) -> Result<(HomeSpec, Vec<Notice>), SpecErrors> {
    parse_with_variables(content, file_name, env, files).map(|(spec, notices, _)| (spec, notices))
}

/// Like [`parse`], but also returns the variables to which the files refer.
pub fn parse_with_variables(
    content: &str,
    file_name: &str,
    env: &BTreeMap<String, String>,
    files: ReadFile<'_>,
) -> Result<(HomeSpec, Vec<Notice>, thermidor_model::spec::UsedVariables), SpecErrors> {
    let destination = Destination { state: None, is_home_unknown: false, is_file: &|_| false };
    parse_for(destination, content, file_name, env, files)
}

/// What the reader knows of the home and the machine for which it reads a file.
#[derive(Clone, Copy)]
pub struct Destination<'a> {
    /// The home's state, if it is known. With a state, all members are radiators, apps keep the folders that they
    /// have, and an app with a new caveat is refused.
    pub state: Option<&'a thermidor_model::State>,
    /// Whether the home may have radiators that neither the file nor `state` names.
    pub is_home_unknown: bool,
    /// Whether an absolute path is a file, and not a folder.
    pub is_file: &'a dyn Fn(&str) -> bool,
}

/// Like [`parse_with_variables`], for a file that is to be applied to `destination`.
pub fn parse_for(
    destination: Destination<'_>,
    content: &str,
    file_name: &str,
    env: &BTreeMap<String, String>,
    files: ReadFile<'_>,
) -> Result<(HomeSpec, Vec<Notice>, thermidor_model::spec::UsedVariables), SpecErrors> {
    let mut findings = Findings::default();
    let spec = yaml_tree::parse(content, &mut findings).and_then(|mut root| {
        if is_compose_file(&root) {
            findings.error(root.place, "the file needs `home:`; this looks like a Compose file").help(
                format!("name it in a home.yaml, as in `apps: {{ NAME: {file_name} }}`, and apply that"),
            );
            return None;
        }

        interpolate::interpolate(&mut root, env, &mut findings);
        findings.variables.end(thermidor_model::spec::used_variables::HOME_OWNER);
        read(&root, &SpecInputs { env, files, destination }, &mut findings)
    });

    let variables = std::mem::take(&mut findings.variables.all);
    match spec {
        Some(spec) if findings.problems.is_empty() => Ok((spec, findings.into_notices(file_name), variables)),
        _ => Err(findings.into_errors(file_name, content)),
    }
}

/// Whether the file has `services:`, and no key that marks a home.yaml.
fn is_compose_file(root: &Node) -> bool {
    let has = |name: &str| yaml_tree::get(root, name).is_some();
    has("services") && !has("home") && !has("radiators") && !has("apps")
}

/// How many radiators the file and the home's members make together.
#[derive(Clone, Copy)]
pub(crate) struct RadiatorCount {
    pub known: usize,
    /// Whether the file is read without its home, which may have further radiators.
    pub may_be_more: bool,
}

/// All sections as read, with positions for the checks across sections.
pub(super) struct Drafts<'n> {
    pub radiators: BTreeMap<RadiatorName, Option<RadiatorSpec>>,
    pub services: BTreeMap<ServiceName, Draft>,
    pub volumes: BTreeMap<VolumeName, (&'n Key, Option<VolumeSpec>)>,
}

fn read(root: &Node, inputs: &SpecInputs<'_>, findings: &mut Findings) -> Option<HomeSpec> {
    if !matches!(root.value, Value::Map(_)) {
        let text = match root.value {
            Value::Null => "the file is empty".into(),
            _ => format!("the file is {}, not a mapping", root.value.kind()),
        };
        findings.error(root.place, text).help("begin with `home: NAME`");
        return None;
    }

    let mut fields = Fields::of(root, root.place, "", findings)?;

    let home = fields.require("home", "maison", findings).and_then(|n| home_name(n, "home", findings));
    let formerly = fields.read("formerly", home_name, findings);
    let time_zone = fields.take("time_zone").and_then(|n| super::time_zone::read(n, findings));
    let address = fields.take("address").and_then(|n| address(n, findings));
    let router_forwards = fields.take("router").is_some_and(|n| super::router::read(n, address, findings));
    let placement = fields.take("placement").map_or_else(PlacementSpec::default, |n| placement(n, findings));

    let mut radiators = read_radiators(&mut fields, findings);

    // Members that the file does not list are radiators all the same.
    let mut unlisted = inputs.destination.state.map(|state| state.radiator_names()).unwrap_or_default();
    unlisted.retain(|name| !radiators.contains_key(name));
    radiators.extend(unlisted.iter().map(|name| (name.clone(), Some(RadiatorSpec::undescribed()))));
    let count = RadiatorCount { known: radiators.len(), may_be_more: inputs.destination.is_home_unknown };

    let mut volumes = read_volumes(&mut fields, count, findings);
    let mut services = read_services(&mut fields, inputs, findings);

    let home_facts = app::HomeFacts { inputs, radiators: count, address };
    let apps = fields.take_entries("apps", findings);
    app::add_all(&apps, &home_facts, &mut services, &mut volumes, findings);

    let notify = fields.take_entry("notify").and_then(|(k, n)| notify::read(k, n, findings));
    let silence = fields.take("silence").map(|n| notify::silence(n, findings)).unwrap_or_default();
    let (inherited, backup_up) = fields
        .take_entry("backup")
        .map(|(k, n)| backup::read_home_backup(k, n, findings))
        .unwrap_or_default();
    let backup_places = super::backup_places::read(fields.take_entries("backup_places", findings), findings);
    let tie_breaker = fields.read("tie_breaker", home_name, findings);

    let heating = HomeHeating {
        mqtt: fields.take_entry("mqtt").and_then(|(k, n)| mqtt::read(k, n, findings)),
        outdoor: sensor::take(&mut fields, "outdoor", SensorUse::Temperature, findings),
        presence: sensor::take(&mut fields, "presence", SensorUse::YesOrNo, findings),
        energy: fields.take("energy").and_then(|n| energy::read(n, findings)).unwrap_or_default(),
        filler: fields.take("filler").map_or_else(Vec::new, |n| filler::read(n, &services, inputs, findings)),
        lending: fields.take("jobs").map(|n| super::lending::read(n, findings)).unwrap_or_default(),
    };

    let registries = super::registries::read(fields.take_entries("registries", findings), findings);
    super::stores::take(&mut fields, findings);
    // The key `page:` opens the page even if it has no value.
    let page = fields.take_entry_or_empty("page");
    let gateway = fields.take_entry("gateway");
    compose::report_unread_top_keys(fields, findings);

    let drafts = Drafts { radiators, services, volumes };
    cross_checks::check(&drafts, count, inputs.destination.state, findings);

    let mut services = drafts.services;
    let mut spec = HomeSpec {
        home: home?,
        formerly,
        time_zone,
        address,
        router_forwards,
        radiators: drafts.radiators.into_iter().filter_map(|(n, r)| Some((n, r?))).collect(),
        unlisted,
        placement,
        services: services.iter().map(|(n, d)| (n.clone(), d.spec.clone())).collect(),
        volumes: drafts.volumes.into_iter().filter_map(|(n, (_, v))| Some((n, v?))).collect(),
        notify,
        silence,
        backup: HomeBackup { inherited, ..HomeBackup::default() },
        backup_up,
        backup_places,
        tie_breaker,
        heating,
        registries,
        page: None,
        gateway: None,
    };

    // The remaining checks and sections need the whole declaration.
    mail::check_holding(&spec, root, findings);
    web::complete(&mut spec, root, findings);
    super::traefik_labels::report_dropped_guards(&mut spec, root, inputs, findings);

    // Ports that were left to the web server clash with none.
    for (name, draft) in &mut services {
        draft.spec.clone_from(&spec.services[name]);
        draft.ports.retain(|(port, _)| spec.services[name].ports.contains(port));
    }

    cross_checks::check_ports(&services, findings);
    app::check(&services, spec.volumes.len(), findings);
    heat_checks::check(&spec, root, findings);
    super::yacy::record_ports(&mut spec);
    super::yacy::check(&spec, root, findings);

    // The page and the gateway are read last, because they are checked against the published ports.
    spec.page = page.and_then(|(key, node)| super::page::read(key, node, &spec, findings));
    spec.gateway = gateway.and_then(|(key, node)| super::gateway::read(key, node, &spec, findings));
    app::drop_taken_loopback_ports(&mut spec, &services, findings);
    if let Some(state) = inputs.destination.state {
        spec.inherit_unnamed_volumes(state);
    }
    backup::complete(&mut spec, root, findings);
    super::backup_places::add_disks_in_turn(&mut spec);
    Some(spec)
}

fn home_name(node: &Node, path: &str, findings: &mut Findings) -> Option<HomeName> {
    name(text(node, path, findings)?, node.place, findings)
}

fn read_radiators(
    fields: &mut Fields<'_>,
    findings: &mut Findings,
) -> BTreeMap<RadiatorName, Option<RadiatorSpec>> {
    let mut radiators = BTreeMap::new();
    for (key, node) in fields.take_entries("radiators", findings) {
        let Some(name) = name(&key.text, key.place, findings) else { continue };
        radiators.insert(name, radiator::read(key, node, findings));
    }
    radiators
}

fn read_volumes<'n>(
    fields: &mut Fields<'n>,
    count: RadiatorCount,
    findings: &mut Findings,
) -> BTreeMap<VolumeName, (&'n Key, Option<VolumeSpec>)> {
    let mut declared = BTreeMap::new();
    for (key, node) in fields.take_entries("volumes", findings) {
        let Some(name) = name(&key.text, key.place, findings) else { continue };
        declared.insert(name, (key, volumes::read_volume(key, node, count, findings)));
    }
    declared
}

fn read_services(
    fields: &mut Fields<'_>,
    inputs: &SpecInputs<'_>,
    findings: &mut Findings,
) -> BTreeMap<ServiceName, Draft> {
    let mut services = BTreeMap::new();
    for (key, node) in fields.take_entries("services", findings) {
        let name = name(&key.text, key.place, findings);
        let draft = service::read(key, node, inputs, findings);
        if let (Some(name), Some(draft)) = (name, draft) {
            services.insert(name, draft);
        }
    }
    services
}

fn address(node: &Node, findings: &mut Findings) -> Option<AddressSpec> {
    let given = text(node, "address", findings)?;
    let split = given.split_once('/').and_then(|(ip, prefix)| {
        let prefix: u8 = prefix.parse().ok()?;
        Some((ip.parse::<IpAddr>().ok()?, prefix))
    });
    let fits = |ip: &IpAddr, prefix: u8| (1..=if ip.is_ipv4() { 32 } else { 128 }).contains(&prefix);
    let Some((ip, prefix)) = split.filter(|(ip, prefix)| fits(ip, *prefix)) else {
        let problem = findings.error(
            node.place,
            format!("`address` must be an address with the prefix length of its network, not `{given}`"),
        );
        match given.parse::<IpAddr>() {
            Ok(ip) if ip.is_ipv4() => {
                problem.help(format!("write `{ip}/24` where the netmask is 255.255.255.0"))
            }
            Ok(ip) => problem.help(format!("write `{ip}/64`")),
            Err(_) => problem
                .help("write it as in `192.168.1.50/24`: a free one, outside of the router's DHCP range"),
        };
        return None;
    };

    if ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || is_network_or_broadcast(ip, prefix) {
        findings
            .error(node.place, format!("`address`: {ip} can't be a machine's address in the home's network"))
            .help("write a free one, as in `192.168.1.50/24`");
        return None;
    }
    Some(AddressSpec { ip, prefix })
}

/// Whether an IPv4 address is the network's own address or its broadcast address.
fn is_network_or_broadcast(ip: IpAddr, prefix: u8) -> bool {
    let IpAddr::V4(ip) = ip else { return false };
    if prefix >= 31 {
        return false;
    }

    let host_mask = u32::MAX >> prefix;
    let host_bits = ip.to_bits() & host_mask;
    host_bits == 0 || host_bits == host_mask
}

fn placement(node: &Node, findings: &mut Findings) -> PlacementSpec {
    let default = PlacementSpec::default();
    let Some(mut fields) = Fields::of(node, node.place, "placement", findings) else { return default };

    let move_gain_w = fields
        .take("move_gain_w")
        .and_then(|n| number(n, &fields.path_of("move_gain_w"), "in watts", 0.0..=20_000.0, findings))
        .unwrap_or(default.move_gain_w);
    let minimum_stay_s = fields
        .read_within("minimum_stay", duration, 0..=7 * 86_400_000, findings)
        .map_or(default.minimum_stay_s, |ms| ms.div_ceil(1000));
    let moves_per_day = fields
        .read_within("moves_per_day", bounded_integer, 0..=1000, findings)
        .unwrap_or(default.moves_per_day);
    fields.finish(&["move_gain_w", "minimum_stay", "moves_per_day"], findings);
    PlacementSpec { move_gain_w, minimum_stay_s, moves_per_day }
}
