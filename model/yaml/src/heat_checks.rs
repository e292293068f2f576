//! Checks the keys for heat across sections: keys that need another key, and plugs that are used twice.

use super::diagnostics::Findings;
use super::yaml_tree::Node;
use thermidor_model::RadiatorName;
use thermidor_model::spec::units::METER_SIGN_HINT;
use thermidor_model::spec::{AirMailSpec, HeatClass, HomeSpec, RecipeSpec, SensorSpec, SwitchSpec};

/// Runs all checks. `spec` has the parts of `root` that could be read.
pub(super) fn check(spec: &HomeSpec, root: &Node, findings: &mut Findings) {
    if root.key_at("mqtt").is_none() {
        report_missing_broker(spec, root, findings);
    }
    check_shared_plugs(spec, root, findings);
    check_house_limit(spec, root, findings);
    check_radiator_needs(spec, root, findings);
    warn_of_elastic_recipes(spec, root, findings);
}

/// Checks that `air.mail` and `element` have the keys that they depend on.
fn check_radiator_needs(spec: &HomeSpec, root: &Node, findings: &mut Findings) {
    for (name, radiator) in &spec.radiators {
        let at = |key: &str| root.key_at(&format!("radiators.{name}.{key}"));
        if let Some(place) = at("air.mail")
            && root.key_at("notify").is_none()
            && radiator.heating.air.mail != AirMailSpec::default()
        {
            findings
                .error(
                    place,
                    format!("`radiators.{name}.air.mail` needs `notify:`, which says where mail goes"),
                )
                .help("write `notify: { to: ADDRESS, smtp: { host: HOST } }` at the top level");
        }

        if let Some(place) = at("element")
            && (at("sensor").is_none() || at("comfort").is_none())
        {
            let message =
                format!("`radiators.{name}.element` needs `sensor:` and `comfort:` to hold a temperature");
            findings.notice(place, message);
        }
    }
}

fn warn_of_elastic_recipes(spec: &HomeSpec, root: &Node, findings: &mut Findings) {
    for (name, service) in spec.services.iter().filter(|(_, service)| service.heat == HeatClass::Elastic) {
        let consequence = match service.recipe {
            Some(RecipeSpec::Mail(_)) => "mail is slow",
            Some(RecipeSpec::Vault(_)) => "friends' backups are slow",
            Some(RecipeSpec::Web(_)) => "every site is slow",
            Some(RecipeSpec::Jobs) => "tasks are handed out slowly",
            Some(RecipeSpec::Yacy(_)) | None => continue,
        };
        findings.notice(
            root.key_at(&format!("services.{name}.heat")).unwrap_or(root.place),
            format!("`services.{name}` is elastic: {consequence} while it is throttled for a warm room; leave `heat:` out"),
        );
    }
}

fn check_house_limit(spec: &HomeSpec, root: &Node, findings: &mut Findings) {
    let Some(limit) = &spec.heating.energy.limit else { return };
    let at_limit = root.key_at("energy.limit").unwrap_or(root.place);
    if let Some(place) = root.key_at("energy.surplus")
        && root.key_at("energy.surplus.factor").is_none()
    {
        findings.error(place, "`energy.limit` must know which way the meter counts").help(METER_SIGN_HINT);
    }

    let heaters: Vec<&RadiatorName> = switches(spec).map(|(name, _)| name).collect();
    let mut listed: Vec<&RadiatorName> = limit.shed.iter().collect();
    listed.sort();
    // A radiator that has an error is not among those that were read.
    let is_unread = |name: &RadiatorName| {
        root.key_at(&format!("radiators.{name}.element")).is_some() && !heaters.contains(&name)
    };
    let is_shed_wrong = listed != heaters && (heaters.len() > 1 || !listed.is_empty());
    if is_shed_wrong && !limit.shed.iter().any(is_unread) {
        let all = heaters.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(", ");
        findings
            .error(
                root.key_at("energy.shed").unwrap_or(at_limit),
                "`energy.shed` must list each radiator with an element once",
            )
            .help(format!("write `shed: [{all}]` in your order: the first loses its element first"));
    }

    let computers_w: f64 =
        spec.radiators.values().map(|it| it.power_w.min(it.heating.limit_w.unwrap_or(f64::MAX))).sum();
    for (name, radiator) in &spec.radiators {
        let Some(element) =
            radiator.heating.element.as_ref().filter(|it| it.power_w + computers_w > limit.limit_w)
        else {
            continue;
        };
        findings.notice(
            at_limit,
            format!(
                "`energy.limit` is {} W, so the {} W of {name}'s element do not fit beside the computers' {computers_w} W",
                limit.limit_w, element.power_w
            ),
        );
    }
}

fn switches(spec: &HomeSpec) -> impl Iterator<Item = (&RadiatorName, &SwitchSpec)> {
    spec.radiators
        .iter()
        .filter_map(|(name, radiator)| Some((name, &radiator.heating.element.as_ref()?.switch)))
}

fn report_missing_broker(spec: &HomeSpec, root: &Node, findings: &mut Findings) {
    let sensors =
        spec.sensors().into_iter().filter(|(_, sensor)| matches!(sensor.source(), SensorSpec::Mqtt { .. }));
    let elements = switches(spec).filter(|(_, switch)| matches!(switch, SwitchSpec::Mqtt { .. }));
    let paths =
        sensors.map(|(path, _)| path).chain(elements.map(|(name, _)| format!("radiators.{name}.element")));

    // One line fixes all of them, so only the first is reported.
    let first = paths.map(|path| (root.key_at(&format!("{path}.mqtt")).unwrap_or(root.place), path)).min();
    if let Some((place, path)) = first {
        findings
            .error(place, format!("`{path}` uses MQTT, but the home has no broker"))
            .help("write `mqtt: broker.lan` at the top level");
    }
}

fn check_shared_plugs(spec: &HomeSpec, root: &Node, findings: &mut Findings) {
    let place = |name: &RadiatorName| root.key_at(&format!("radiators.{name}.element")).unwrap_or(root.place);
    let mut by_position: Vec<_> = switches(spec).map(|(name, switch)| (place(name), name, switch)).collect();
    by_position.sort_by_key(|(place, ..)| *place);

    for (index, (second, name, switch)) in by_position.iter().enumerate() {
        if let Some((first, other, _)) =
            by_position[..index].iter().find(|(.., earlier)| is_same_plug(earlier, switch))
        {
            findings
                .error(*second, format!("{other} and {name} switch the same plug"))
                .also(*first, format!("{other} switches it here"))
                .help("each would undo what the other does: give the element to one of them");
        }
    }
}

fn is_same_plug(a: &SwitchSpec, b: &SwitchSpec) -> bool {
    match (a, b) {
        // The relays of one device may share a topic, and differ in the payload.
        (SwitchSpec::Mqtt { topic, on, .. }, SwitchSpec::Mqtt { topic: other, on: other_on, .. }) => {
            topic == other && on.eq_ignore_ascii_case(other_on)
        }
        (SwitchSpec::Http { on, body, .. }, SwitchSpec::Http { on: other, body: other_body, .. }) => {
            on == other && body == other_body && !a.is_local()
        }
        _ => false,
    }
}
