//! Checks across apps: UDP ports, the home's own ports, and the size of all together.

use crate::diagnostics::{Findings, Place};
use crate::service::Draft;
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::ServiceName;
use thermidor_model::apply::VOLUME_PORT_FIRST;
use thermidor_model::spec::units::size_text;
use thermidor_model::spec::web_types::INNER_PORT_FIRST;
use thermidor_model::spec::{HomeSpec, PAGE_PORT, PartName, PartNetwork, ServiceSpec};

/// The ports of the home's own traffic and of its tunnels.
const OWN_PORTS: [u16; 2] = [7470, 7471];

/// The largest stored size of all apps together. Every `apply` sends them through the home's log.
const STORED_MAX_BYTES: usize = 4 << 20;

/// Checks the ports and the total size of the apps. TCP ports that are published twice are not reported here, but
/// together with those of services.
pub(crate) fn check(services: &BTreeMap<ServiceName, Draft>, volume_count: usize, findings: &mut Findings) {
    let mut udp_owners: BTreeMap<u16, (&ServiceName, Place)> = BTreeMap::new();
    let mut sizes: Vec<(usize, &ServiceName, Place)> = Vec::new();
    for (name, draft) in services {
        let Some(app) = &draft.spec.app else { continue };
        refuse_own_ports(name, draft, volume_count, findings);

        // Each app that this one clashes with is reported once.
        let mut reported = BTreeSet::new();
        for port in app.ports().filter(|(_, port)| port.udp).map(|(_, port)| port.published) {
            let Some((other, first)) = udp_owners.insert(port, (name, draft.place)) else { continue };
            if !reported.insert(other) {
                continue;
            }
            if other == name {
                findings.error(draft.place, format!("UDP port {port} is published twice by {name}"));
            } else {
                findings
                    .error(draft.place, format!("UDP port {port} is published by {other} and by {name}"))
                    .also(first, format!("{other} is here"))
                    .help(format!(
                        "all share the home's address: give one of them `ports: {{ {port}/udp: OTHER }}`, or `none`"
                    ));
            }
        }

        let stored_bytes = serde_json::to_vec(app).map_or(usize::MAX, |json| json.len());
        sizes.push((stored_bytes, name, draft.place));
    }

    let all_bytes = sizes.iter().fold(0usize, |sum, (bytes, ..)| sum.saturating_add(*bytes));
    if let Some((_, name, place)) = sizes.into_iter().max()
        && all_bytes > STORED_MAX_BYTES
    {
        let all = size_text(all_bytes as u64);
        let most = size_text(STORED_MAX_BYTES as u64);
        findings
            .error(
                place,
                format!("the apps' settings have {all}, at most {most} are possible; {name} has the most"),
            )
            .help("mount long texts as files instead of `content:` or variables");
    }
}

/// Refuses the published ports of an app that the home needs for its own traffic or for its volumes.
fn refuse_own_ports(name: &ServiceName, draft: &Draft, volume_count: usize, findings: &mut Findings) {
    for (port, place) in draft.ports.iter().map(|(port, place)| (port.published, *place)) {
        let is_of_volume = port.checked_sub(VOLUME_PORT_FIRST).is_some_and(|n| usize::from(n) < volume_count);
        if OWN_PORTS.contains(&port) || is_of_volume {
            findings
                .error(place, format!("port {port} of {name} is one that Thermidor itself needs"))
                .help(format!("give `apps.{name}` another with `ports: {{ {port}: OTHER }}`"));
        }
    }
}

/// The known ports of parts on the host's network. A loopback port with such a number would keep the part from
/// listening, and would get the visitors of its site, which the ingress sends to 127.0.0.1.
fn host_network_ports(service: &ServiceSpec) -> Vec<u16> {
    let Some(app) = service.app.as_deref() else { return Vec::new() };
    let is_on_host = |name: &PartName| {
        app.parts.get(app.network_owner(name)).is_some_and(|owner| owner.network == PartNetwork::Host)
    };
    let parts = app.parts.iter().filter(|(name, _)| is_on_host(name));
    let sites = service.web.iter().filter(|site| site.part.as_ref().is_some_and(is_on_host));
    parts.flat_map(|(_, part)| part.inner_ports.iter().copied()).chain(sites.map(|site| site.port)).collect()
}

/// Drops the loopback ports whose number is used elsewhere, since the ingress tells services apart by number alone.
///
/// A clash is no error, because most apps work without such a port. If two apps want the same number neither gets it,
/// so that a client never reaches the wrong database.
pub(crate) fn drop_taken_loopback_ports(
    spec: &mut HomeSpec,
    drafts: &BTreeMap<ServiceName, Draft>,
    findings: &mut Findings,
) {
    let mut taken = BTreeSet::from(OWN_PORTS);
    taken.insert(spec.page.as_ref().map_or(PAGE_PORT, |page| page.port));
    taken.extend((VOLUME_PORT_FIRST..INNER_PORT_FIRST).take(spec.volumes.len()));
    taken.extend(spec.services.values().flat_map(|service| &service.ports).map(|port| port.published));
    taken.extend(spec.services.values().flat_map(host_network_ports));

    let mut wanted = BTreeSet::new();
    for app in spec.services.values().filter_map(|service| service.app.as_deref()) {
        let ports: BTreeSet<_> = app.loopback_ports.iter().collect();
        for (_, port) in ports {
            if !wanted.insert(port.published) {
                taken.insert(port.published);
            }
        }
    }

    for (name, draft) in drafts {
        let Some(app) = spec.services.get_mut(name).and_then(|service| service.app.as_deref_mut()) else {
            continue;
        };
        app.loopback_ports.retain(|(_, port)| {
            let is_free = port.published < INNER_PORT_FIRST && !taken.contains(&port.published);
            if !is_free {
                let sentence = "not opened on 127.0.0.1, since the home uses these numbers elsewhere: %; choose others \
                                in the Compose file";
                findings.sum_up(draft.place, sentence, port.published.to_string());
            }
            is_free
        });
        findings.end_sums(name.as_str());
    }
}
