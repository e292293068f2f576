//! Which apps come to run together, or no longer do.

use super::value_text::listed;
use super::{Difference, Kind};
use std::collections::BTreeSet;
use thermidor_model::spec::{HomeSpec, ServiceSpec};
use thermidor_model::{RadiatorName, ServiceName, State};

type Group<'a> = BTreeSet<&'a ServiceName>;

pub(super) fn compare_groups(old: Option<&HomeSpec>, new: &HomeSpec, state: &State, out: &mut Difference) {
    let before = old.map(HomeSpec::groups).unwrap_or_default();
    let now = new.groups();
    let bonds = new.bonds();
    for group in &now {
        let limit = placement_warning(new, state, group);
        if old.is_some_and(|old| before.contains(group) && limit == placement_warning(old, state, group)) {
            continue;
        }

        let shared =
            bonds.iter().filter(|(_, apps)| !apps.is_disjoint(group)).map(|(bond, _)| bond.to_string());
        let shared = shared.collect::<Vec<_>>().join(" and ");
        out.add(
            "together",
            listed(group),
            format!("they share {shared}, so they run, move and fail over together{limit}"),
        );
    }

    for group in before.iter().filter(|group| now.iter().all(|other| other.is_disjoint(group))) {
        out.push(Kind::Changed, "together", listed(group), "each on its own", "");
    }

    let is_folder = |service: &ServiceSpec| service.app.as_ref().is_some_and(|app| app.is_folder);
    for (name, service) in &new.services {
        if old.and_then(|old| old.services.get(name)).is_some_and(|was| is_folder(was) != is_folder(service))
        {
            out.refusals.push(format!(
                "{name} can't change to or from a shared folder, because its volume has other files: choose another name"
            ));
        }
    }
}

/// Returns the text to append if `place:` and the existing replicas leave the group fewer than two radiators.
fn placement_warning(spec: &HomeSpec, state: &State, group: &Group<'_>) -> String {
    let can_run = |radiator: &RadiatorName, app: &ServiceName| {
        let place = &spec.services[app].place;
        let volume = state.volumes.get(app.as_str()).zip(spec.volumes.get(app.as_str()));
        let has_data = volume.is_none_or(|(volume, wanted)| {
            let holders = volume.replicas.keys().filter_map(|node| Some(&state.members.get(node)?.name));
            let holders: Vec<_> = holders.filter(|name| place.allows(name)).collect();
            holders.contains(&radiator) || holders.len() < wanted.replicas as usize
        });
        place.allows(radiator) && has_data
    };

    let common: Vec<_> =
        spec.radiators.keys().filter(|radiator| group.iter().all(|app| can_run(radiator, app))).collect();
    let which = match common[..] {
        [] => "no radiator".to_owned(),
        [only] if spec.radiators.len() > 1 => format!("only {only}"),
        _ => return String::new(),
    };
    format!("; but {which} can run them all: widen their `place:`, or raise their `replicas:`")
}
