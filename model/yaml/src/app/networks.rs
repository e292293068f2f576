//! Reads a part's `network_mode:` and `networks:`, and the top-level `networks:`.

use super::part_names::PartNames;
use super::project::ComposeProject;
use super::values::{
    OVERRIDE_FILE, child, children, external, flag, ignore_keys, integer, optional_flag, parsed,
    placed_string, reject_unknown_keys, string, strings, warn_no_effect,
};
use crate::diagnostics::{Findings, Place};
use crate::fields::Fields;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use thermidor_model::spec::app_paths::is_compose_name;
use thermidor_model::spec::{
    AddressSpec, AppNetwork, AppSpec, AppSubnet, Attachment, EngineOptions, PartNetwork, PartSpec,
};

const BY_MODE: &str = "these networks of `network_mode:` join only this app's parts: %; to share one, name it under `networks:`";
const OVERLAPS: &str =
    "these subnets overlap the LAN, so the app will not start: %; change them in an override file";
const MAY_OVERLAP: &str = "the app will not start if one of these subnets overlaps your LAN: %";

/// A network of an app, as other projects know it.
pub(super) struct NetworkName {
    /// The network's key under `networks:`.
    pub key: String,
    /// The name that Docker would give the network.
    pub in_docker: String,
    /// Whether the file, or the app's `share_networks:`, marks the network as external.
    pub is_external: bool,
    /// Whether the file itself marks the network as external.
    pub is_of_machine: bool,
    /// Whether the file gives the network a `name:`.
    pub is_named: bool,
    pub place: Place,
}

pub(super) fn name_of(key: &str, project: &ComposeProject<'_>) -> NetworkName {
    // Errors were reported when the network was declared, and `default` needs no definition.
    let discarded = &mut Findings::default();
    let mut fields = project.definition("networks", key, project.root.place, discarded);
    let (is_external, name) = fields.as_mut().map(|fields| external(fields, discarded)).unwrap_or_default();

    let usual = if is_external { key.to_owned() } else { format!("{}_{key}", project.name) };
    let place = fields.map_or(project.root.place, |fields| fields.place);
    NetworkName {
        key: key.to_owned(),
        is_named: name.is_some(),
        in_docker: name.unwrap_or(usual),
        is_external,
        is_of_machine: is_external,
        place,
    }
}

/// Reads how a part is networked, and adds the networks that it joins to `networks`.
pub(super) fn read(
    name: &str,
    service: &mut Fields<'_>,
    project: &ComposeProject<'_>,
    names: &PartNames,
    options: &mut EngineOptions,
    networks: &mut BTreeMap<String, AppNetwork>,
    findings: &mut Findings,
) -> PartNetwork {
    let mut own_names = BTreeSet::from([name.to_string()]);
    let container_name = string(service, "container_name", findings);
    // The home finds its other containers by such names.
    options.container_name =
        container_name.clone().filter(|name| is_compose_name(name) && !name.starts_with("thermidor"));
    own_names.extend(container_name);
    own_names.extend(options.hostname.clone());

    let mut listed = child(service, "networks", findings);
    let entries = listed.take_all();
    if let Some((mode, place)) = placed_string(service, "network_mode", findings) {
        let path = service.path_of("network_mode");
        if !entries.is_empty() {
            findings
                .error(place, format!("`{}` has both `network_mode:` and `networks:`", service.path))
                .also(listed.place, "`networks:` is here")
                .help("keep one of them; `networks: !reset []` takes those of an earlier file away");
        }

        match mode.as_str() {
            "host" => return PartNetwork::Host,
            "none" => return PartNetwork::Off,
            "bridge" | "default" => {}
            _ if mode.starts_with("service:") || mode.starts_with("container:") => {
                return names
                    .namespace_owner(&mode, place, &path, findings)
                    .map_or(PartNetwork::Off, PartNetwork::OfPart);
            }
            // Any other mode is the name of a network in Docker.
            other => findings.sum_up(place, BY_MODE, other),
        }
    }

    let mut joined = BTreeMap::new();
    if entries.is_empty() {
        declare("default", service.place, project, networks, findings);
        joined
            .insert("default".to_string(), Attachment { names: own_names.clone(), ..Attachment::default() });
    }
    for (key, node) in entries {
        let network = declare(&key.text, key.place, project, networks, findings);
        let Some(mut fields) = Fields::of(node, key.place, &listed.path_of(&key.text), findings) else {
            continue;
        };
        let mut attachment = attachment(&mut fields, network, findings);
        attachment.names.extend(own_names.iter().cloned());
        options.mac_address = string(&mut fields, "mac_address", findings).or(options.mac_address.take());

        let others = "priority gw_priority interface_name link_local_ips driver_opts";
        ignore_keys(&mut fields, others, "the engine sets up a part's interfaces", findings);
        reject_unknown_keys(fields, "aliases ipv4_address ipv6_address mac_address", findings);
        joined.insert(key.text.clone(), attachment);
    }
    PartNetwork::Joined(joined)
}

fn attachment(fields: &mut Fields<'_>, network: &AppNetwork, findings: &mut Findings) -> Attachment {
    // The engine takes a fixed address only in a subnet that was declared.
    for (key, is_ipv6) in [("ipv4_address", false), ("ipv6_address", true)] {
        if !network.subnets.iter().any(|subnet| subnet.subnet.contains(':') == is_ipv6) {
            ignore_keys(fields, key, "its network has no `subnet:` in this project", findings);
        }
    }
    Attachment {
        names: strings(fields, "aliases", findings).into_iter().collect(),
        ipv4_address: parsed(fields, "ipv4_address", "an address", |a| a.parse::<Ipv4Addr>().ok(), findings),
        ipv6_address: parsed(fields, "ipv6_address", "an address", |a| a.parse::<Ipv6Addr>().ok(), findings),
    }
}

/// Returns the network `name`, whose definition is read when the first part joins it.
fn declare<'n>(
    name: &str,
    place: Place,
    project: &ComposeProject<'_>,
    networks: &'n mut BTreeMap<String, AppNetwork>,
    findings: &mut Findings,
) -> &'n AppNetwork {
    networks.entry(name.to_string()).or_insert_with(|| {
        if name == "default" && project.declared("networks").iter().all(|(key, _)| *key != name) {
            return AppNetwork::default();
        }
        let fields = project.definition("networks", name, place, findings);
        fields.map(|fields| network(name, fields, findings)).unwrap_or_default()
    })
}

fn network(name: &str, mut fields: Fields<'_>, findings: &mut Findings) -> AppNetwork {
    let (is_external, in_docker) = external(&mut fields, findings);
    let driver = placed_string(&mut fields, "driver", findings);
    let is_host_network = is_external && in_docker.as_deref().unwrap_or(name) == "host";
    let implied_driver = is_host_network.then(|| ("host".to_string(), fields.place));
    if let Some((driver, place)) = driver.or(implied_driver)
        && !matches!(driver.as_str(), "bridge" | "overlay" | "default")
    {
        findings.error(place, format!("`{}`: a network of the kind `{driver}` is refused", fields.path)).help(
            format!(
                "an app is reached by its `ports:` at the home's address, which moves with it: write `{name}: \
                 !override {{}}` under `networks:` {OVERRIDE_FILE}; or give the service `network_mode: host`"
            ),
        );
    }

    let mut driver_options = child(&mut fields, "driver_opts", findings);
    let mut ipam = child(&mut fields, "ipam", findings);
    let mut subnets = Vec::new();
    for config in children(&mut ipam, "config", findings) {
        subnets.extend(subnet(config, findings));
    }
    let network = AppNetwork {
        internal: flag(&mut fields, "internal", findings),
        ipv6: flag(&mut fields, "enable_ipv6", findings),
        subnets,
        mtu: integer(&mut driver_options, "com.docker.network.driver.mtu", findings),
        shared: None,
    };

    let reason = "Thermidor sets up an app's networks";
    for (key, _) in driver_options.take_all() {
        warn_no_effect(key.place, &key.text, reason, findings);
    }
    if optional_flag(&mut fields, "enable_ipv4", findings) == Some(false) {
        warn_no_effect(fields.place, "enable_ipv4", reason, findings);
    }
    if string(&mut ipam, "driver", findings).is_some_and(|driver| driver != "default") {
        warn_no_effect(ipam.place, "ipam.driver", reason, findings);
    }
    ignore_keys(&mut ipam, "options", reason, findings);
    ignore_keys(&mut fields, "attachable labels", reason, findings);

    reject_unknown_keys(ipam, "driver config", findings);
    reject_unknown_keys(fields, "name driver driver_opts ipam external internal enable_ipv6", findings);
    network
}

fn subnet(mut fields: Fields<'_>, findings: &mut Findings) -> Option<AppSubnet> {
    let range = |given: &str| {
        let (ip, prefix) = given.split_once('/')?;
        let bits = if ip.parse::<IpAddr>().ok()?.is_ipv4() { 32 } else { 128 };
        (prefix.parse::<u8>().ok()? <= bits).then(|| given.to_string())
    };
    let address = |given: &str| given.parse::<IpAddr>().ok().map(|_| given.to_string());

    let subnet = parsed(&mut fields, "subnet", "a range such as `172.28.0.0/16`", range, findings);
    let ip_range = parsed(&mut fields, "ip_range", "a range such as `172.28.5.0/24`", range, findings);
    let gateway = parsed(&mut fields, "gateway", "an address", address, findings);
    ignore_keys(&mut fields, "aux_addresses", "nothing else is on an app's network", findings);
    reject_unknown_keys(fields, "subnet ip_range gateway", findings);
    Some(AppSubnet { subnet: subnet?, gateway, ip_range })
}

pub(super) fn has_fixed_address(part: &PartSpec) -> bool {
    let PartNetwork::Joined(networks) = &part.network else { return false };
    networks.values().any(|attachment| attachment.ipv4_address.is_some() || attachment.ipv6_address.is_some())
}

/// Warns of the subnets of a project that collide with the home's LAN.
pub(super) fn warn_of_subnets(
    app: &AppSpec,
    address: Option<AddressSpec>,
    place: Place,
    findings: &mut Findings,
) {
    for subnet in
        app.networks.values().flat_map(|network| &network.subnets).map(|range| range.subnet.as_str())
    {
        let range = subnet
            .split_once('/')
            .and_then(|(ip, prefix)| ip.parse::<IpAddr>().ok().zip(prefix.parse::<u8>().ok()));
        match (address, range) {
            (Some(lan), Some((ip, prefix))) if overlaps(lan, ip, prefix) => {
                findings.sum_up(place, OVERLAPS, subnet)
            }
            (None, _) if subnet.starts_with("192.168.") => findings.sum_up(place, MAY_OVERLAP, subnet),
            _ => {}
        }
    }
}

fn overlaps(lan: AddressSpec, ip: IpAddr, prefix: u8) -> bool {
    let equal_bits = match (lan.ip, ip) {
        (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        _ => return false,
    };
    equal_bits >= u32::from(lan.prefix.min(prefix))
}
