//! The text of the planner's reasons, as `status` and `explain` show them.

use super::feasible::{Remedy, feasible};
use super::rank::{unlimited_worth_on, worth_on};
use super::view::{View, is_avoided};
use super::{RankedRadiator, Reason};
use thermidor_model::spec::units::rounded_duration;
use thermidor_model::{NodeId, ServiceName};

/// How much heat a radiator wants, once what other services give there is taken off.
pub(super) fn heat_text(view: &View<'_>, service: &ServiceName, node: NodeId) -> String {
    let rounded = |w: f64| w.round() as i64;
    let worth = worth_on(view, service, node).map(rounded);
    match worth.zip(unlimited_worth_on(view, service, node).map(rounded)) {
        None => "has no known heat demand".into(),
        Some((w, wanted)) if w < wanted => format!("wants {wanted} W but its limit leaves {w} W"),
        Some((w, _)) if w < 0 => format!("has {} W of excess heat", -w),
        Some((0, _)) => "wants no heat".into(),
        Some((w, _)) => format!("wants {w} W"),
    }
}

/// Whether heat has no part in a decision, so that its reason should not speak of it.
pub(super) fn is_without_heat(view: &View<'_>, node: NodeId) -> bool {
    view.wanted_w(node).is_none() && !view.spec.heats()
}

/// Describes everything that decides a radiator's rank, for `explain`.
pub(super) fn rank_text(view: &View<'_>, service: &ServiceName, node: NodeId) -> String {
    let mut text =
        if is_without_heat(view, node) { "can run it".to_owned() } else { heat_text(view, service, node) };
    if let Some((wanted_w, now_w)) = view.wanted_w(node).zip(view.report(node).and_then(|r| r.demand_w))
        && wanted_w.round() != now_w.round()
    {
        let now_w = now_w.round() as i64;
        text.push_str(&format!(" over the next hours (its demand is {now_w} W now)"));
    }

    let member = view.state.members.get(&node);
    let present = view.state.services.get(service);
    if member.is_some_and(|m| m.off.is_some()) {
        text.push_str(", is off");
    }
    if let Some(broken) = view.broken_volume(service, node) {
        text.push_str(&format!(", {broken}"));
    }
    if let Some(blocked) = view.blocked_port(service, node) {
        text.push_str(&format!(", port {} is not open ({})", blocked.port, blocked.error));
    }
    if let Some(until) = present.and_then(|s| s.avoid.get(&node)).filter(|u| is_avoided(view.now, **u)) {
        text.push_str(&format!(
            ", {service} kept crashing there: avoided for another {}",
            rounded_duration(until - view.now.unix_ms)
        ));
    }
    if present.is_some_and(|s| s.active == Some(node)) {
        text.push_str(", runs it now");
    }

    text
}

/// Describes why the radiators other than `except` can't run a service, with each reason once: "bureau, salon: image
/// is being built; cave: not in sync for mail".
pub(super) fn obstacles(ranks: &[RankedRadiator], except: Option<NodeId>) -> String {
    let mut reasons: Vec<(&str, Vec<String>)> = Vec::new();
    let is_hindered = |r: &RankedRadiator| r.rank.as_ref().is_none_or(|rank| rank.port_blocked);
    for ranked in ranks.iter().filter(|r| is_hindered(r) && Some(r.node) != except) {
        let name = ranked.name.to_string();
        let words = ranked.words.as_str();
        match reasons.iter_mut().find(|(known, _)| *known == words) {
            Some((_, names)) => names.push(name),
            None => reasons.push((words, vec![name])),
        }
    }

    let text: Vec<String> =
        reasons.iter().map(|(words, names)| format!("{}: {words}", names.join(", "))).collect();
    if !text.is_empty() {
        text.join("; ")
    } else if ranks.iter().any(|ranked| Some(ranked.node) != except) {
        "no other radiator is known to be better".into()
    } else {
        "there is no other radiator".into()
    }
}

/// Explains why a service runs nowhere. If no radiator with the latest data is reachable, the reason names them.
pub(super) fn why_not_running(view: &View<'_>, service: &ServiceName, ranks: Vec<RankedRadiator>) -> Reason {
    // The active keeps its rank although it could not start the service now, so its obstacle is looked up here.
    let with_obstacle = |ranked: &RankedRadiator| {
        if let Some(spec) = view.spec.services.get(service)
            && ranked.rank.is_some()
            && let Err(obstacle) = feasible(view, service, spec, ranked.node)
        {
            RankedRadiator { rank: None, words: obstacle.hindrance.to_string(), ..ranked.clone() }
        } else {
            ranked.clone()
        }
    };
    let unable: Vec<RankedRadiator> = ranks.iter().map(with_obstacle).collect();
    let mut text = obstacles(&unable, None);

    let mut data_remedy = None;
    for (name, volume) in view.state.volumes_of(service) {
        if volume.in_sync.is_empty() || volume.in_sync.iter().any(|node| view.is_reachable(*node)) {
            continue;
        }
        let holders = Vec::from_iter(volume.in_sync.iter().map(|node| view.name(*node)));
        let verb = if holders.len() == 1 { "alone has" } else { "have" };
        text.push_str(&format!("; {} {verb} the latest data of {name}", holders.join(", ")));
        data_remedy.get_or_insert_with(|| {
            format!("Bring {} back, or see `thermidor volume promote`", holders.join(" or "))
        });
    }

    let nearest = nearest_remedy(view, service, &ranks);
    let is_transient = data_remedy.is_none() && nearest == Some(Remedy::Wait);
    let remedy = match (data_remedy, nearest) {
        (Some(remedy), _) => remedy,
        (None, Some(remedy)) => remedy.describe(service),
        (None, None) if view.spec.services.contains_key(service) => {
            "Add a radiator with `thermidor invite`".into()
        }
        (None, None) => String::new(),
    };

    Reason {
        sentence: format!("{service} is down: {text}"),
        ranks,
        obstacles: Some(text),
        remedy: Some(remedy),
        passes: is_transient,
    }
}

/// What a person can do for a service that no radiator can run. Remedies for radiators with its data come first.
fn nearest_remedy(view: &View<'_>, service: &ServiceName, ranks: &[RankedRadiator]) -> Option<Remedy> {
    let spec = view.spec.services.get(service)?;
    let holders = view.state.members_with_data(service);
    let obstacle = |ranked: &RankedRadiator| {
        let obstacle = feasible(view, service, spec, ranked.node).err()?;
        Some((!holders.contains(&ranked.node), obstacle.remedy))
    };

    // The radiator with an app's disk may never return, and then waiting does not help.
    let for_folder = Some((false, Remedy::Provide { has_folders: true }));
    let lacks_folder = ranks.iter().any(|ranked| obstacle(ranked) == for_folder);
    let counted = ranks.iter().filter(|ranked| !lacks_folder || view.is_reachable(ranked.node));
    counted.filter_map(obstacle).min().map(|(_, remedy)| remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_that_fails_alike_on_several_radiators_is_one_obstacle() {
        let ranks = [(1, "salon", "code 7"), (2, "bureau", "code 7"), (3, "cave", "code 1")].map(
            |(node, name, words)| RankedRadiator {
                node,
                name: name.parse().unwrap(),
                rank: None,
                words: words.into(),
            },
        );
        assert_eq!(obstacles(&ranks, None), "salon, bureau: code 7; cave: code 1");
    }
}
