//! Decides whether a service may move to a radiator where its heat is worth more: the gain must be large enough, and
//! nothing may restrain the move now.

use super::DAY_MS;
use super::rank::{allowed_w, worth_on};
use super::view::{View, within};
use thermidor_model::heat::Activity;
use thermidor_model::host_needs::tie_reason;
use thermidor_model::placement::Gain;
use thermidor_model::state::Service;
use thermidor_model::{NodeId, ServiceName};

/// How long a heat move waits for the reports of all radiators after a change of leader. A radiator that has not
/// reported by then is away.
const REPORTS_TIMEOUT_MS: u64 = 30_000;

/// Sun and schedules make rooms too warm in turn on most days of spring and autumn. A service with little heat does not
/// follow them more often than this, which keeps its downtime below a minute a year.
pub(super) const REST_DAYS: u64 = 14;

/// Why a service does not move to a radiator for heat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Restraint {
    NoGain,
    SmallGain,
    /// A person has switched off the heat of this radiator, which is the move's source or target.
    HeatOff(NodeId),
    /// The service's heat is of use where it is, and the other radiator makes its own.
    HeatedAnyway,
    /// The service gives little heat, the other room makes its own, and heat has moved it within [`REST_DAYS`].
    Resting,
    MissingReports,
    MinimumStay,
    /// Heat has moved the service this many times in 24 hours.
    MovedToday(usize),
}

/// Returns what keeps a service on its active radiator, although a move to `to` would gain `gain_w`.
pub(super) fn restraint(
    view: &View<'_>,
    (name, service): (&ServiceName, &Service),
    to: NodeId,
    gain_w: f64,
) -> Option<Restraint> {
    let policy = &view.spec.placement;

    if gain_w.round() <= 0.0 {
        Some(Restraint::NoGain)
    } else if gain_w < policy.move_gain_w {
        Some(Restraint::SmallGain)
    } else if let Some(off) = service.active.into_iter().chain([to]).find(|node| has_heat_off(view, *node)) {
        Some(Restraint::HeatOff(off))
    } else if makes_heat(view, to) && service.active.is_some_and(|here| is_of_use(view, name, here)) {
        Some(Restraint::HeatedAnyway)
    } else if makes_heat(view, to) && is_resting(view, (name, service), to) {
        Some(Restraint::Resting)
    } else if view.observed.leading_ms < REPORTS_TIMEOUT_MS && !view.all_have_reported() {
        Some(Restraint::MissingReports)
    } else if within(view.now, service.since_ms, policy.minimum_stay_s * 1000) {
        Some(Restraint::MinimumStay)
    } else {
        let moves_today = service.moved_ms.iter().filter(|at| within(view.now, **at, DAY_MS)).count();
        (moves_today >= policy.moves_per_day as usize).then_some(Restraint::MovedToday(moves_today))
    }
}

/// How much better one radiator is than the present one.
pub(super) fn gain(view: &View<'_>, service: &ServiceName, node: NodeId, gain_w: f64) -> Gain {
    let radiator = view.name(node);
    let watts = gain_w.round() as i64;
    match worth_on(view, service, node) {
        Some(w) if w < 0.0 => Gain::LessExcess { radiator, watts },
        _ => Gain::MoreWanted { radiator, watts },
    }
}

/// Whether a person has switched a radiator's heat off. Airing a room must not move mail, but a tank that is too hot
/// still gets rid of its services.
fn has_heat_off(view: &View<'_>, node: NodeId) -> bool {
    view.heat(node)
        .is_some_and(|heat| heat.heat_off && !(view.heats_water(node) && heat.activity == Activity::TooHot))
}

/// Whether a radiator heats without any service.
fn makes_heat(view: &View<'_>, node: NodeId) -> bool {
    let has_filler = view.spec.heating.has_filler_everywhere();
    view.heat(node).is_some()
        && (has_filler || view.declared(node).is_some_and(|spec| spec.heating.element.is_some()))
}

/// Whether a service can be throttled on a radiator, or fits into the power that the radiator's limit leaves for it.
fn is_within_limit(view: &View<'_>, service: &ServiceName, node: NodeId) -> bool {
    view.yields(service, node)
        || allowed_w(view, service, node).is_none_or(|w| w > 0.0 && w >= view.heat_w(service, node))
}

/// Whether a service with little heat has moved within [`REST_DAYS`], and so must stay. It need not if it exceeds its
/// radiator's power limit, or if either radiator heats a tank or has a target that a person has set.
fn is_resting(view: &View<'_>, (name, service): (&ServiceName, &Service), to: NodeId) -> bool {
    let Some(here) = service.active else { return false };
    let is_plain_room = |node| {
        let member = view.state.members.get(&node);
        !view.heats_water(node)
            && member.is_some_and(|m| !view.state.overrides.targets_c.contains_key(&m.name))
    };

    service.moved_ms.last().is_some_and(|at| within(view.now, *at, REST_DAYS * DAY_MS))
        && (view.yields(name, here) || view.heat_w(name, here) < view.spec.placement.move_gain_w)
        && [here, to].into_iter().all(is_plain_room)
        && is_within_limit(view, name, here)
}

/// Whether a service's heat is wanted on its radiator, and within the limit there.
fn is_of_use(view: &View<'_>, service: &ServiceName, node: NodeId) -> bool {
    let is_wanted = if view.heats_water(node) {
        // The next bath takes the heat that the tank stores.
        view.heat(node).is_none_or(|heat| heat.activity != Activity::TooHot)
    } else {
        worth_on(view, service, node).is_some_and(|w| w > 0.0)
    };
    is_wanted && is_within_limit(view, service, node)
}

/// Whether any running service has a radiator with its data to which nothing restrains it from moving.
pub(super) fn is_due(view: &View<'_>) -> bool {
    view.state.services.iter().any(|(name, service)| {
        let Some(active) = service.active else { return false };
        if view.spec.services.get(name).and_then(|spec| tie_reason(spec.app.as_deref()?)).is_some() {
            return false;
        }
        if super::layer_ties::tie_to(view, name, active).is_some() {
            return false;
        }
        if let Some(voter) = super::only_voter::place_of(view, name) {
            return voter != active;
        }

        // This is the usual case, and it needs no comparison.
        if is_of_use(view, name, active) && view.radiators().all(|(to, _)| makes_heat(view, to)) {
            return false;
        }

        let Some(here_w) = worth_on(view, name, active) else { return false };
        let is_free = |to| {
            worth_on(view, name, to)
                .is_some_and(|w| restraint(view, (name, service), to, w - here_w).is_none())
        };
        view.radiators().any(|(to, member)| {
            to != active
                && is_free(to)
                && view.spec.services.get(name).is_some_and(|spec| spec.place.allows(&member.name))
                && view.state.volumes_of(name).all(|(_, volume)| volume.in_sync.contains(&to))
        })
    })
}
