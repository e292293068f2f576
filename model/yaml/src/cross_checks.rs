//! Checks across sections: unknown names, and things that are used twice.

use super::diagnostics::{Findings, Place};
use super::home::{Drafts, RadiatorCount};
use super::service::Draft;
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::gateway::PASSED_PORT;
use thermidor_model::spec::nearest;
use thermidor_model::spec::usual_unnamed_volume;
use thermidor_model::{ServiceName, State, VolumeName};

pub(super) fn check(
    drafts: &Drafts<'_>,
    count: RadiatorCount,
    home: Option<&State>,
    findings: &mut Findings,
) {
    if count.may_be_more {
        warn_of_unlisted_radiators(drafts, findings);
    } else {
        check_radiators(drafts, findings);
    }
    check_volumes(drafts, home, findings);
}

/// Only warns of radiators that `radiators:` does not list, since only the home knows whether they are its members.
fn warn_of_unlisted_radiators(drafts: &Drafts<'_>, findings: &mut Findings) {
    let named = drafts.services.values().flat_map(|draft| &draft.radiators);
    for (name, place) in named.filter(|(name, _)| !drafts.radiators.contains_key(name)) {
        findings
            .notice(*place, format!("`radiators:` does not list `{name}`, so it must have joined the home"));
    }
}

fn check_radiators(drafts: &Drafts<'_>, findings: &mut Findings) {
    let declared = || drafts.radiators.keys().map(|r| r.as_str());
    if drafts.radiators.is_empty()
        && let Some(first) = drafts.services.values().map(|d| d.place).min()
    {
        findings
            .error(first, "services are declared, but no radiator to run them")
            .help("list one: `radiators: { salon: {} }`");
        return;
    }

    for (service, draft) in &drafts.services {
        let section = if draft.spec.app.is_some() { "apps" } else { "services" };
        let mut all_known = true;
        for (name, place) in &draft.radiators {
            if !drafts.radiators.contains_key(name) {
                all_known = false;
                let problem = findings
                    .error(*place, format!("`{section}.{service}.place`: there is no radiator `{name}`"));
                problem.help(suggestion(name.as_str(), declared(), "radiators"));
            }
        }

        let place = &draft.spec.place;
        let allowed = |r: &&thermidor_model::RadiatorName| place.allows(r);
        let clash = !place.only.is_disjoint(&place.never);
        if all_known && !clash && drafts.radiators.keys().filter(allowed).count() == 0 {
            let at = draft.radiators.first().map_or(draft.place, |(_, place)| *place);
            findings
                .error(at, format!("`{section}.{service}.place` leaves no radiator to run it"))
                .help("leave at least one out of `never`");
        }
    }
}

/// Returns the help for an unknown name: the nearest known name, or else a list of known names.
fn suggestion<'a>(given: &str, known: impl Iterator<Item = &'a str> + Clone, what: &str) -> String {
    match nearest(given, known.clone()) {
        Some(near) => format!("did you mean `{near}`?"),
        None => {
            let names: Vec<&str> = known.take(12).collect();
            if names.is_empty() {
                format!("no {what} are declared")
            } else {
                format!("{what}: {}", names.join(", "))
            }
        }
    }
}

fn check_volumes(drafts: &Drafts<'_>, home: Option<&State>, findings: &mut Findings) {
    let mut users: BTreeMap<&VolumeName, (&ServiceName, Place)> = BTreeMap::new();
    for (service, draft) in &drafts.services {
        for (mount, place) in &draft.mounts {
            let volume = &mount.volume;
            if !drafts.volumes.contains_key(volume) {
                let declared = drafts.volumes.keys().map(|v| v.as_str());
                let help = match nearest(volume.as_str(), declared) {
                    Some(near) => format!("did you mean `{near}`?"),
                    None => format!("declare it: `{volume}: {{ size: 10g }}` under the top-level `volumes:`"),
                };
                findings
                    .error(*place, format!("`services.{service}.volumes`: there is no volume `{volume}`"))
                    .help(help);
            }

            let (other, first) = *users.entry(volume).or_insert((service, *place));
            if other != service {
                findings
                    .error(*place, format!("volume `{volume}` is used by {other} and by {service}"))
                    .also(first, format!("{other} uses it here"))
                    .help("a volume belongs to one service: give each its own, or run both in one container");
            }
        }
    }

    let in_force = home.and_then(State::spec).into_iter().flat_map(|spec| spec.services.values());
    let unnamed: BTreeSet<&VolumeName> = in_force.filter_map(|service| service.unnamed_volume()).collect();
    for (volume, (key, _)) in &drafts.volumes {
        let is_unnamed = unnamed.contains(volume)
            || drafts.services.keys().any(|service| usual_unnamed_volume(service) == volume.as_str());
        if !users.contains_key(volume) && !is_unnamed {
            findings.notice(key.place, format!("no service uses volume `{volume}`: it is not created"));
        }
    }
}

/// Refuses TCP ports that are published twice.
pub(super) fn check_ports(services: &BTreeMap<ServiceName, Draft>, findings: &mut Findings) {
    let mut all: Vec<(u16, Place, &ServiceName)> = services
        .iter()
        .flat_map(|(service, d)| d.ports.iter().map(move |(port, place)| (port.published, *place, service)))
        .collect();
    all.sort();

    // Two ranges that overlap are reported once.
    let mut reported = BTreeSet::new();
    for pair in all.windows(2) {
        let [(port, first, one), (again, second, other)] = pair else { continue };
        let is_app = |name: &ServiceName| services[name].spec.app.is_some();
        let app = [*other, *one].into_iter().find(|name| is_app(name));
        if port == again && (app.is_none() || reported.insert((*first, *second))) {
            let is_passed = |name: &ServiceName| {
                services[name]
                    .spec
                    .ports
                    .iter()
                    .any(|own| own.published == *port && own.target == PASSED_PORT)
            };
            let help = match app {
                _ if is_passed(one) || is_passed(other) => {
                    "a gateway can't pass on a port that its own home uses: take it out of `passes:`".into()
                }
                Some(app) if one != other => format!(
                    "all share the home's address: give `apps.{app}` another with `ports: {{ {port}: OTHER }}`, or a \
                     name with `web:` and `ports: {{ {port}: none }}`"
                ),
                _ => "all services share the home's address: publish one of them on another port".into(),
            };

            let who =
                if one == other { format!("twice by {one}") } else { format!("by {one} and by {other}") };
            findings
                .error(*second, format!("port {port} is published {who}"))
                .also(*first, format!("{one} publishes {port} here"))
                .help(help);
        }
    }
}
