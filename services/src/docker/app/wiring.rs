//! Decides the *wiring* of an app's parts (its containers): the addresses and names with which each joins the app's
//! networks on this radiator, and its entries in `/etc/hosts`.

use super::plan::{AppPlan, PartPlan};
use crate::docker::EngineError;
use crate::docker::network::ListedNetwork;
use bollard::models::{EndpointIpamConfig, EndpointSettings};
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use thermidor_model::spec::{Attachment, PartName, PartNetwork};
use thermidor_network::Subnet;

/// The address in `extra_hosts:` that stands for the radiator.
const HOST_GATEWAY: &str = "host-gateway";

#[derive(Debug, Default, Serialize)]
pub(super) struct PartWiring {
    /// The part's endpoints. Those that lead outside come first.
    pub endpoints: Vec<PartEndpoint>,
    /// Entries for `/etc/hosts`, as `NAME:ADDRESS`.
    pub extra_hosts: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct PartEndpoint {
    pub network: String,
    pub network_id: String,
    pub attachment: Attachment,
}

impl PartEndpoint {
    /// The engine's settings for the endpoint. With a network holder, the container's name resolves only as an alias.
    pub(super) fn settings(&self, container_name: Option<&String>) -> EndpointSettings {
        let Attachment { names, ipv4_address, ipv6_address } = &self.attachment;
        let fixed = EndpointIpamConfig {
            ipv4_address: ipv4_address.map(|address| address.to_string()),
            ipv6_address: ipv6_address.map(|address| address.to_string()),
            ..Default::default()
        };
        EndpointSettings {
            aliases: Some(
                names.iter().chain(container_name.filter(|name| !names.contains(*name))).cloned().collect(),
            ),
            ipam_config: (ipv4_address.is_some() || ipv6_address.is_some()).then_some(fixed),
            ..Default::default()
        }
    }
}

/// Decides the wiring of all parts. With `in_hosts_file` their names are also written into `/etc/hosts`, because
/// Podman's name server is a package of its own, and with CNI it serves no internal network.
pub(super) fn wire(
    plan: &AppPlan,
    networks: &BTreeMap<String, ListedNetwork>,
    in_hosts_file: bool,
) -> Result<BTreeMap<PartName, PartWiring>, EngineError> {
    wire_in_order(plan, &Vec::from_iter(&plan.parts), networks, in_hosts_file)
}

/// Like [`wire`], but for these parts. They get free addresses in this order.
pub(super) fn wire_in_order(
    plan: &AppPlan,
    parts: &[(&PartName, &PartPlan)],
    networks: &BTreeMap<String, ListedNetwork>,
    in_hosts_file: bool,
) -> Result<BTreeMap<PartName, PartWiring>, EngineError> {
    let mut ordered: Vec<_> = networks.iter().collect();
    ordered.sort_by_key(|(key, _)| {
        plan.networks.get(*key).map(|declared| (declared.internal, &declared.shared))
    });

    let mut all = BTreeMap::new();
    for &(name, part) in parts {
        let first = ordered.iter().find(|(key, _)| part.networks().any(|joined| joined == *key));
        let gateway = first.and_then(|(_, network)| network.subnets().next()).map(|(_, gateway)| gateway);
        all.insert(
            name.clone(),
            PartWiring { endpoints: Vec::new(), extra_hosts: extra_hosts(part, gateway) },
        );
    }

    for (key, network) in ordered {
        let members = members(plan, parts, key, network, in_hosts_file && !plan.is_service())?;
        let mut hosts = Vec::new();
        if in_hosts_file {
            for (_, attachment) in &members {
                let Some(address) = attachment.ipv4_address else { continue };
                hosts.extend(attachment.names.iter().map(|name| format!("{name}:{address}")));
            }
        }

        for (name, attachment) in members {
            let wiring = all.entry(name).or_default();
            wiring.extra_hosts.extend(hosts.iter().cloned());
            wiring.endpoints.push(PartEndpoint {
                network: network.name.clone(),
                network_id: network.id.clone(),
                attachment,
            });
        }
    }
    Ok(all)
}

/// A part's `extra_hosts:`, with [`HOST_GATEWAY`] resolved. Docker would take its default bridge for the radiator,
/// and older versions of Podman don't know the keyword.
fn extra_hosts(part: &PartPlan, gateway: Option<Ipv4Addr>) -> Vec<String> {
    let radiator = gateway.unwrap_or(Ipv4Addr::LOCALHOST);
    let entry = |entry: &String| match entry.split_once(':') {
        Some((name, HOST_GATEWAY)) => format!("{name}:{radiator}"),
        _ => entry.clone(),
    };
    part.spec.options.extra_hosts.iter().map(entry).collect()
}

/// The parts on a network. If one has a fixed address all get one, or a part that starts earlier could take it.
fn members(
    plan: &AppPlan,
    parts: &[(&PartName, &PartPlan)],
    key: &str,
    network: &ListedNetwork,
    needs_addresses: bool,
) -> Result<Vec<(PartName, Attachment)>, EngineError> {
    let mut members = Vec::new();
    for &(name, part) in parts {
        if let PartNetwork::Joined(joined) = &part.spec.network
            && let Some(attachment) = joined.get(key)
        {
            let names = plan.compose_names.all(&attachment.names, name, key);
            members.push((name.clone(), Attachment { names, ..attachment.clone() }));
        }
    }

    let mut taken: Vec<Ipv4Addr> = members.iter().filter_map(|(_, member)| member.ipv4_address).collect();
    // Only the engine knows which addresses other apps have.
    if plan.shared_name(key).is_some() || (taken.is_empty() && !needs_addresses) {
        return Ok(members);
    }

    taken.extend(network.subnets().map(|(_, gateway)| gateway));
    let declared = plan.networks.get(key).into_iter().flat_map(|declared| &declared.subnets);
    let ranges = declared.filter_map(|subnet| Subnet::parse(subnet.ip_range.as_ref()?));
    let ranges = ranges.chain(network.subnets().map(|(subnet, _)| subnet));
    let mut free = ranges.flat_map(Subnet::hosts);

    for (_, member) in members.iter_mut().filter(|(_, member)| member.ipv4_address.is_none()) {
        let full =
            || EngineError::Unfit(format!("the subnet of its network {key} is too small for its parts"));
        let address = free.find(|address| !taken.contains(address)).ok_or_else(full)?;
        taken.push(address);
        member.ipv4_address = Some(address);
    }
    Ok(members)
}
