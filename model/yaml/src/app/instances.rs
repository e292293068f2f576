//! Handles `scale:` and `deploy.replicas:`. The first instance keeps the service's name, so scaling up leaves its data
//! in place.

use super::networks::has_fixed_address;
use super::values::{OVERRIDE_FILE, integer};
use crate::diagnostics::{Findings, Place};
use crate::fields::Fields;
use thermidor_model::spec::app_paths::below;
use thermidor_model::spec::{AppSpec, MountSource, PartNetwork, PartSpec};

const INSTANCES_MAX: u32 = 16;

const SCALED: &str = "further instances (%) run on the same radiator; published ports and `web:` reach only the first instance";

/// Reads a number of instances. Returns it with its position if it is more than one.
pub(super) fn read(fields: &mut Fields<'_>, key: &str, findings: &mut Findings) -> Option<(u32, Place)> {
    let place = fields.place_of(key).unwrap_or(fields.place);
    let count = integer::<u32>(fields, key, findings)?;
    if count > INSTANCES_MAX {
        findings
            .error(place, format!("`{}` is {count}, but the limit is {INSTANCES_MAX}", fields.path_of(key)))
            .help(format!("lower it {OVERRIDE_FILE}"));
        return None;
    }
    (count > 1).then_some((count, place))
}

/// Adds the parts `NAME-2` to `NAME-COUNT`. They share the first instance's network names, and a part that depends on
/// the first instance depends on all.
pub(super) fn expand(app: &mut AppSpec, name: &str, (count, place): (u32, Place), findings: &mut Findings) {
    let Some(first) = app.parts.get(name).cloned() else { return };
    if let Some(what) = unique_setting(&first) {
        findings
            .error(place, format!("the {count} instances of `{name}` can't share {what}"))
            .help("remove it, or run one instance");
        return;
    }

    for number in 2..=count {
        let instance = format!("{name}-{number}");
        if app.any_part(&instance).is_some() {
            findings
                .error(place, format!("`{instance}` is both a service and an instance of `{name}`"))
                .help("rename one of the two services");
            return;
        }

        let mut part = PartSpec { ports: Vec::new(), inner_ports: Vec::new(), ..first.clone() };
        separate_unnamed_volumes(app, &mut part, name, &instance);

        for other in app.parts.values_mut().chain(app.on_demand.values_mut()) {
            if let Some(mut dependency) = other.depends_on.get(name).copied() {
                // Only the first instance's namespaces are shared.
                dependency.restarts &= other.owners().all(|owner| owner != name);
                other.depends_on.insert(instance.clone(), dependency);
            }
        }
        if app.once.contains(name) {
            app.once.insert(instance.clone());
        }

        findings.sum_up(place, SCALED, instance.as_str());
        app.parts.insert(instance, part);
    }
}

/// Describes a setting of the part that several instances can't share, if it has one.
fn unique_setting(part: &PartSpec) -> Option<&'static str> {
    if part.options.container_name.is_some() {
        return Some("a `container_name`");
    }
    let has_mac_address =
        matches!(part.network, PartNetwork::Joined(_)) && part.options.mac_address.is_some();
    (has_fixed_address(part) || has_mac_address).then_some("a fixed address")
}

/// Gives `instance` its own copies of the unnamed volumes of the `first` instance.
fn separate_unnamed_volumes(app: &mut AppSpec, part: &mut PartSpec, first: &str, instance: &str) {
    let of_first = format!("unnamed/{first}");
    for mount in &mut part.mounts {
        if let MountSource::Volume { at, .. } = &mut mount.source
            && below(&of_first, at.as_str()).is_some()
            && let Some(content) = app.contents.get(at.as_str()).cloned()
        {
            *at = format!("unnamed/{instance}{}", mount.path);
            app.contents.insert(at.clone(), content);
        }
    }
}
