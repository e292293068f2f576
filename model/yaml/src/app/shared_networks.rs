//! Finds the networks that several apps join.

use super::networks::NetworkName;
use crate::diagnostics::Findings;
use crate::service::Draft;
use std::collections::BTreeMap;
use thermidor_model::ServiceName;
use thermidor_model::spec::AppNetwork;
use thermidor_model::spec::app_paths::is_compose_name;

/// Marks a network as shared if it has one name in several apps, and is external in at least one.
pub(super) fn join(
    names: &[(ServiceName, NetworkName)],
    services: &mut BTreeMap<ServiceName, Draft>,
    findings: &mut Findings,
) {
    let mut by_name = BTreeMap::<&str, BTreeMap<&ServiceName, &NetworkName>>::new();
    for (app, network) in names {
        by_name.entry(&network.in_docker).or_default().entry(app).or_insert(network);
    }
    for (name, apps) in by_name {
        let Some((app, external)) = apps.iter().find(|(_, network)| network.is_external) else { continue };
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
