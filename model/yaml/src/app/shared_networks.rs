//! Finds the networks that several apps join.

use super::caveats::FoundCaveat;
use super::entry::AppEntry;
use super::networks::NetworkName;
use crate::diagnostics::Findings;
use crate::service::{Draft, SpecInputs};
use std::collections::BTreeMap;
use thermidor_model::ServiceName;
use thermidor_model::spec::app_paths::is_compose_name;
use thermidor_model::spec::{AppNetwork, Caveat};

/// Treats the networks under the app's `share_networks:` as external.
pub(super) fn mark_listed(entry: &AppEntry, networks: &mut [NetworkName], findings: &mut Findings) {
    for (name, place) in &entry.share_networks {
        if let Some(network) = networks.iter_mut().find(|network| network.in_docker == *name) {
            network.is_external = true;
        } else {
            findings
                .error(*place, format!("no part of {} is on a network named `{name}`", entry.name))
                .help("use the network's `name:` from the Compose file");
        }
    }
}

/// Suggests sharing a named network that several apps define. Compose would join them automatically, but here that
/// would expose running apps to each other and tie them to one radiator.
fn propose_sharing(name: &str, apps: &BTreeMap<&ServiceName, &NetworkName>, findings: &mut Findings) {
    if apps.len() > 1
        && let Some(network) = apps.values().find(|network| network.is_named)
    {
        let names = apps.keys().map(|app| app.as_str()).collect::<Vec<_>>().join(", ");
        let text = format!(
            "{names}: each has its own network {name}, whereas under Compose they share it; to share it, add \
             `share_networks: [ {name} ]` to one of these apps"
        );
        findings.notice(network.place, text);
    }
}

/// Marks a network as shared if it has one name in several apps, and is external in at least one.
pub(super) fn join(
    names: &[(ServiceName, NetworkName)],
    services: &mut BTreeMap<ServiceName, Draft>,
    inputs: &SpecInputs<'_>,
    findings: &mut Findings,
) {
    let mut by_name = BTreeMap::<&str, BTreeMap<&ServiceName, &NetworkName>>::new();
    for (app, network) in names {
        by_name.entry(&network.in_docker).or_default().entry(app).or_insert(network);
    }

    for (name, apps) in by_name {
        let Some((app, external)) = apps.iter().find(|(_, network)| network.is_external) else {
            propose_sharing(name, &apps, findings);
            continue;
        };
        if apps.values().all(|network| network.is_of_machine) {
            for (app, network) in &apps {
                report_bypass(app, network, services, inputs, findings);
            }
        }

        if apps.len() > 1 && is_compose_name(name) {
            share(name, &apps, services, findings);
        } else {
            let text = format!(
                "{app}: no other app joins the network {name}; other apps are reached at the home's address"
            );
            findings.notice(external.place, text);
        }
    }
}

/// Reports that an app may bypass a VPN. No app defines this network, so under Compose it is a network that somebody
/// has made on the machine.
fn report_bypass(
    name: &ServiceName,
    network: &NetworkName,
    services: &mut BTreeMap<ServiceName, Draft>,
    inputs: &SpecInputs<'_>,
    findings: &mut Findings,
) {
    let Some(app) = services.get_mut(name).and_then(|draft| draft.spec.app.as_deref_mut()) else { return };
    let in_docker = &network.in_docker;
    let former = inputs.destination.state.and_then(|state| state.declared_app(name));
    let is_known = former.is_some_and(|former| {
        // An earlier release may have stored no name.
        let stored = former.network_names.get(&network.key);
        former.networks.contains_key(&network.key) && stored.is_none_or(|stored| stored == in_docker)
    });

    let text = format!(
        "the home creates its own network {in_docker}, without the subnet, driver, routes or firewall rules of your \
         machine's {in_docker}. If the machine routes that network through a VPN, the app's traffic will bypass the VPN"
    );
    let remedy = "run the VPN as a service of the app, and use `network_mode: service:NAME`".to_owned();
    FoundCaveat { caveat: Caveat::NoVpn, place: network.place, text, remedy, is_known }
        .report(name, app, inputs, findings);
}

/// Marks a network as shared in each of its apps, and warns of settings in which they disagree.
fn share(
    name: &str,
    apps: &BTreeMap<&ServiceName, &NetworkName>,
    services: &mut BTreeMap<ServiceName, Draft>,
    findings: &mut Findings,
) {
    let has_lan = apps.keys().any(|app| services[*app].spec.reaches_lan());
    let mut declared: Option<(&ServiceName, AppNetwork)> = None;
    for (&app, named) in apps {
        let Some(spec) = services.get_mut(app).map(|draft| &mut draft.spec) else { continue };
        if has_lan && !spec.reaches_lan() {
            findings.notice(
                named.place,
                format!("{app} has `lan: false`, so no app reaches the LAN through the network {name}"),
            );
        }

        let Some(network) = spec.app.as_mut().and_then(|app| app.networks.get_mut(&named.key)) else {
            continue;
        };
        if *network != AppNetwork::default() {
            let (first, settings) = declared.get_or_insert_with(|| (app, network.clone()));
            if settings != network {
                findings.notice(
                    named.place,
                    format!("{app}: the network {name} has the settings of {first}, not these"),
                );
            }
        }
        network.shared = Some(name.to_owned());
    }
}
