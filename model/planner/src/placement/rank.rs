//! How suitable each radiator is for a service: a struct whose field order is the priority.

use super::feasible::feasible;
use super::view::{View, is_avoided};
use super::{RankedRadiator, explanation, layer_ties, only_voter};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use thermidor_model::spec::{Heats, ServiceSpec};
use thermidor_model::{NodeId, RadiatorName, ServiceName};

/// When nobody wants heat, differences in excess heat below this step don't count.
const TOO_WARM_STEP_W: i64 = 10;

/// A radiator's rank for a service; the lowest is the best. The order of the fields is their priority.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Rank {
    /// The service should leave as soon as another radiator can run it: this one is off, or the service keeps crashing
    /// there.
    pub must_leave: bool,
    /// One of the service's ports is not open there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub port_blocked: bool,
    /// The service runs nowhere, and has data outside its volumes on another radiator.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leaves_data: bool,
    /// Another radiator has the only vote, so the service would depend on both.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_vote: bool,
    /// Unmet heat demand that the service would cover there, W.
    pub covered_w: Reverse<i64>,
    /// Demand beyond the radiator's power, W: of two rooms that want more than their radiators can give, the colder one
    /// wins.
    pub wanted_w: Reverse<i64>,
    /// When nobody wants heat: it heats air, not water.
    pub heats_air: bool,
    /// Excess heat, W.
    pub too_warm_w: i64,
    /// When nobody wants heat: no other service runs there, so this one would keep the machine awake.
    pub wakes: bool,
    /// The service does not run there now.
    pub elsewhere: bool,
    /// Makes the order total, so that there is always one best radiator.
    pub name: RadiatorName,
}

/// What a service's heat is worth on a radiator: the demand that other services leave, at most the radiator's power.
/// It is negative where it is too warm already, but never for water, which stores heat. Returns `None` if the demand
/// is unknown.
pub fn worth_w(demand_w: Option<f64>, others_w: f64, power_w: f64, heats: Heats) -> Option<f64> {
    let unmet_w = demand_w? - others_w;
    let floor = if matches!(heats, Heats::Water { .. }) { 0.0 } else { f64::MIN };
    Some(unmet_w.min(power_w).max(floor))
}

/// The heat that other services already give on a radiator. Filler and elastic services yield to a steady one.
fn others_w(view: &View<'_>, service: &ServiceName, node: NodeId) -> f64 {
    let load = view.load(node);
    // The heat of the service's group would move with it.
    let group = view.group_load(service, node);
    let elastic_w = load.elastic_w - group.map_or(0.0, |group| group.elastic_w);
    let yielding_w = if elastic_w > 0.0 && !view.yields(service, node) { elastic_w } else { 0.0 };
    load.heat_w - yielding_w - group.map_or_else(|| view.heat_w(service, node), |group| group.heat_w)
}

/// The power that a radiator's limit leaves for a service. Returns `None` if the radiator may take its full power now.
pub(super) fn allowed_w(view: &View<'_>, service: &ServiceName, node: NodeId) -> Option<f64> {
    let limit_w = view.heat(node)?.limit_w;
    let spec = view.declared(node)?;
    (limit_w < spec.power_w).then(|| (limit_w - spec.heating.idle_w - others_w(view, service, node)).max(0.0))
}

/// The worth that a service would have on a radiator without the radiator's limit.
pub(super) fn unlimited_worth_on(view: &View<'_>, service: &ServiceName, node: NodeId) -> Option<f64> {
    let spec = view.declared(node)?;
    worth_w(view.wanted_w(node), others_w(view, service, node), spec.power_w, spec.heats)
}

fn limited_w(view: &View<'_>, service: &ServiceName, node: NodeId, watts: f64) -> f64 {
    allowed_w(view, service, node).map_or(watts, |allowed| watts.min(allowed))
}

/// What a service's heat is worth on a radiator (see [`worth_w`]), capped by the radiator's power limit.
pub(super) fn worth_on(view: &View<'_>, service: &ServiceName, node: NodeId) -> Option<f64> {
    unlimited_worth_on(view, service, node).map(|watts| limited_w(view, service, node, watts))
}

fn rounded_watts(watts: f64) -> i64 {
    watts.round() as i64
}

/// A radiator's rank for a service, whether it could start there or not.
pub(super) fn rank(view: &View<'_>, service: &ServiceName, spec: &ServiceSpec, node: NodeId) -> Option<Rank> {
    let member = view.state.members.get(&node)?;
    let present = view.state.services.get(service)?;

    let summer = view.is_summer;
    let worth = worth_on(view, service, node);
    let unmet_w = view.wanted_w(node).map_or(0.0, |w| w - others_w(view, service, node));
    let unmet_w = limited_w(view, service, node, unmet_w);
    let too_warm = rounded_watts((-worth.unwrap_or(0.0)).max(0.0));
    let avoided = present.avoid.get(&node).is_some_and(|until| is_avoided(view.now, *until));
    let awake = view.load(node).services > usize::from(present.active == Some(node));

    Some(Rank {
        must_leave: member.off.is_some()
            || view.is_shutting_down(node)
            || avoided
            || view.forbidden(spec, member).is_some()
            || view.broken_volume(service, node).is_some(),
        port_blocked: view.blocked_port(service, node).is_some(),
        leaves_data: layer_ties::restart_place(view, service).is_some_and(|place| place != node),
        lacks_vote: only_voter::place_of(view, service).is_some_and(|voter| voter != node),
        covered_w: Reverse(rounded_watts(worth.unwrap_or(0.0).max(0.0))),
        wanted_w: Reverse(rounded_watts(unmet_w.max(0.0))),
        heats_air: summer && !view.heats_water(node),
        too_warm_w: if summer { too_warm / TOO_WARM_STEP_W } else { too_warm },
        wakes: summer && !awake,
        elsewhere: present.active != Some(node),
        name: member.name.clone(),
    })
}

/// Every radiator with its rank for a service, the best first. The service's active radiator has a rank even if the
/// service could not be *started* there: what runs may stay, unless the radiator's guard process is missing.
pub(super) fn ranks(view: &View<'_>, service: &ServiceName, spec: &ServiceSpec) -> Vec<RankedRadiator> {
    let active = view.state.active_radiator(service);
    let mut ranks: Vec<RankedRadiator> = view
        .radiators()
        .map(|(node, member)| {
            let obstacle = feasible(view, service, spec, node).err();
            let may_stay = active == Some(node) && !view.lacks_guard(node);
            let rank = match rank(view, service, spec, node) {
                Some(rank) if obstacle.is_none() || may_stay => Some(rank),
                _ => None,
            };
            let words = match (&rank, obstacle) {
                (None, Some(obstacle)) => obstacle.hindrance.to_string(),
                _ => explanation::rank_text(view, service, node),
            };
            RankedRadiator { node, name: member.name.clone(), rank, words }
        })
        .collect();

    ranks.sort_by(|a, b| (a.rank.is_none(), &a.rank, &a.name).cmp(&(b.rank.is_none(), &b.rank, &b.name)));
    ranks
}
