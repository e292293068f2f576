//! Keeps the apps that share networks or folders on one radiator. Each keeps its own lease, epoch and volume, so nothing
//! that protects data depends on this.

use super::feasible::feasible_on_request;
use super::rank::ranks;
use super::service::{FreeMove, ServiceCase, ServiceDecision, decide_alone, move_for_heat};
use super::site::{self, can_stay, folders_of, obstacle, obstacle_of_group};
use super::view::{View, location};
use std::collections::BTreeMap;
use thermidor_model::host_needs::tie_reason;
use thermidor_model::placement::{GroupCause, Hindrance, StopReason, companions_text};
use thermidor_model::state::Phase;
use thermidor_model::telemetry::LeaseState;
use thermidor_model::{NodeId, ServiceName};

/// Where a group belongs now.
#[derive(Clone)]
pub(super) struct Site {
    node: NodeId,
    /// Why the group goes there, unless it just stays.
    cause: Option<GroupCause>,
    /// The cause as text, or why the group stays.
    explanation: String,
}

impl Site {
    fn because(node: NodeId, cause: GroupCause) -> Self {
        Self { node, explanation: cause.to_string(), cause: Some(cause) }
    }
}

/// Returns the site of each app in a group. `moving` says whether anything moves, which keeps other groups from
/// moving for heat; it is set when a group is to move.
pub(super) fn sites<'a>(view: &View<'a>, moving: &mut bool) -> BTreeMap<&'a ServiceName, Site> {
    let mut all = BTreeMap::new();
    for group in &view.groups {
        let counted = counted_for_site(view, group);
        let present = site::present(view, &counted);
        let site = requested(view, group)
            .or_else(|| forced(view, &counted, present))
            .or_else(|| Some(for_heat(view, group, present?, *moving)));
        let Some(site) = site else { continue };
        *moving |= present.is_some_and(|node| node != site.node);
        all.extend(group.iter().map(|app| (*app, site.clone())));
    }
    all
}

/// The apps that decide a group's site. A command on a stopped app must not move the apps that run. Folders that no
/// other app uses follow it.
fn counted_for_site<'a>(view: &View<'_>, group: &[&'a ServiceName]) -> Vec<&'a ServiceName> {
    let mut started = group.to_vec();
    started.retain(|app| !view.state.overrides.stopped.contains(*app));
    if started.iter().all(|app| view.state.is_shared_folder(app)) { group.to_vec() } else { started }
}

/// What is in the way of a person's `move`, and whether that is transient.
fn request_obstacle(view: &View<'_>, app: &ServiceName, to: NodeId) -> Option<(Hindrance, bool)> {
    if view.state.members.get(&to).is_some_and(|member| member.off.is_some()) {
        return Some((Hindrance::Off, false));
    }
    let own = feasible_on_request(view, app, &view.spec.services[app], to).err();
    own.or_else(|| obstacle_of_group(view, app, to)).map(|blocker| (blocker.hindrance, blocker.is_transient))
}

fn requested(view: &View<'_>, group: &[&ServiceName]) -> Option<Site> {
    group.iter().find_map(|app| {
        let node = view.state.services[*app]
            .requested_move
            .filter(|to| request_obstacle(view, app, *to).is_none())?;
        Some(Site::because(node, GroupCause::Requested { app: (*app).clone() }))
    })
}

fn forced(view: &View<'_>, group: &[&ServiceName], present: Option<NodeId>) -> Option<Site> {
    let node = site::better(view, group, present)?;
    let Some(from) = present else { return Some(Site::because(node, GroupCause::MostCanRun)) };

    let here = view.name(from);
    let unable = group.iter().find_map(|app| {
        let blocker = obstacle(view, app, from).filter(|it| !it.is_transient && can_stay(view, app, node))?;
        Some(GroupCause::Unable { app: (*app).clone(), radiator: here.clone(), hindrance: blocker.hindrance })
    });
    let cause = unable.unwrap_or(GroupCause::Off { radiator: here });
    Some(Site::because(node, cause))
}

/// Why an app keeps its group from moving for heat.
fn restraint(view: &View<'_>, app: &ServiceName, here: NodeId) -> Option<String> {
    let state = view.state;
    let service = &state.services[app];
    let instance = view.report(here).and_then(|report| report.instances.get(app));

    let reason = if service.moving.is_some() || service.requested_move.is_some() {
        "is to move"
    } else if service.active? != here {
        "is on another radiator"
    } else if state.is_restoring(app) || state.awaits_data(app) || state.is_held(app) {
        "has a command at work in its volume"
    } else if state.open_update(app).is_some() {
        "is being updated"
    } else if instance.is_some_and(|it| it.stays_ended(&view.spec.services[app], service.epoch)) {
        "has ended, and would run again"
    } else {
        let of_layer = super::layer_ties::tie_to(view, app, here).map(ToString::to_string);
        return of_layer.or_else(|| tie_reason(state.declared_app(app)?));
    };
    Some(reason.into())
}

/// Chooses a site for heat. The first app decides as if it were alone, among the radiators that can take all.
fn for_heat(view: &View<'_>, group: &[&ServiceName], here: NodeId, moving: bool) -> Site {
    let restrained = group.iter().find_map(|app| Some(format!("{app} {}", restraint(view, app, here)?)));
    let first = group.iter().find(|app| view.state.services[**app].active == Some(here));
    let (Some(&name), None) = (first, &restrained) else {
        return Site { node: here, cause: None, explanation: restrained.unwrap_or_default() };
    };

    let spec = &view.spec.services[name];
    let mut ranks = ranks(view, name, spec);
    for ranked in ranks.iter_mut().filter(|it| it.node != here && it.rank.is_some()) {
        if let Some(blocker) = obstacle_of_group(view, name, ranked.node) {
            ranked.rank = None;
            ranked.words = blocker.hindrance.to_string();
        }
    }

    let case = ServiceCase { view, name, service: &view.state.services[name], spec, ranks };
    match move_for_heat(&case, here, moving) {
        FreeMove::To(to, gain) => Site::because(to, GroupCause::Gain(gain)),
        FreeMove::Stay(explanation) => Site { node: here, cause: None, explanation },
    }
}

fn companions(case: &ServiceCase<'_>) -> Vec<ServiceName> {
    case.view.group_of(case.name).iter().copied().filter(|app| *app != case.name).cloned().collect()
}

/// Decides for an app of a group. An app that can't be at the site is placed on its own, where its replicas can catch
/// up, and follows later.
pub(super) fn decide(case: &ServiceCase<'_>, site: &Site) -> ServiceDecision {
    let view = case.view;
    let name = case.name;

    // An app can do without the others' network, but not without its folder.
    let stray_folder = folders_of(view, name).find(|folder| !can_stay(view, folder, site.node));
    let to = stray_folder.and_then(|folder| location(view.state.services.get(folder)?)).unwrap_or(site.node);

    let has_lease = view.observed.leases.get(name).is_none_or(|lease| *lease == LeaseState::MayBeHeld);
    let running = case
        .service
        .active
        .filter(|node| has_lease && case.service.phase == Phase::Run && view.report(*node).is_some());
    match running {
        Some(active) if view.state.has_pending_volume_change(name) => decide_towards(case, active),
        Some(active) => {
            handle_move_request(case, active).unwrap_or_else(|| decide_running(case, active, to, site))
        }
        None => decide_towards(case, to),
    }
}

/// The usual decision, with only this radiator to choose from if the app can start there.
fn decide_towards(case: &ServiceCase<'_>, to: NodeId) -> ServiceDecision {
    let mut ranks = case.ranks.clone();
    if case.feasible(to) {
        ranks.retain(|ranked| ranked.node == to);
    }
    decide_alone(&ServiceCase { ranks, ..*case }, true)
}

/// Ends a request that is already fulfilled, or can't be. Returns `None` if there is no request, if the site follows
/// it, or if its obstacle is transient.
fn handle_move_request(case: &ServiceCase<'_>, active: NodeId) -> Option<ServiceDecision> {
    let name = case.name;
    let requested = case.service.requested_move?;
    if requested == active {
        return Some(case.stay_as_requested(requested));
    }
    let (reason, _) =
        request_obstacle(case.view, name, requested).filter(|(_, is_transient)| !is_transient)?;
    Some(case.cancel_request(requested, reason))
}

fn decide_running(case: &ServiceCase<'_>, active: NodeId, to: NodeId, site: &Site) -> ServiceDecision {
    let view = case.view;
    let name = case.name;
    let here = view.name(active);
    let there = view.name(to);
    let companions = companions(case);
    let others = companions_text(&companions);
    let is_well_here = can_stay(view, name, active);

    if active == to && is_well_here {
        let waits = view.state.awaited_data_text(name).or_else(|| view.state.awaited_folder_text(name));
        let requested = case.service.requested_move.and_then(|requested| {
            Some(format!(
                "will move to {} as requested, but has to wait: {}",
                view.name(requested),
                request_obstacle(view, name, requested)?.0
            ))
        });
        let reason = match requested.or(waits) {
            Some(text) => format!("it {text}"),
            None => site.explanation.clone(),
        };
        return (vec![], format!("{name} stays on {here} with {others}: {reason}"));
    }

    if active != to && !view.answered_just_now(active) {
        return (
            vec![],
            format!("{name} follows {others} to {there} once {here} answers or its lease has ended"),
        );
    }

    // The app's port may be taken on both radiators.
    let follows_anyway = active != to && !is_well_here && case.feasible(to);
    let (Some(blocker), false) = (obstacle(view, name, to), follows_anyway) else {
        return case.stop(active, Some(to), StopReason::Together { companions, cause: site.cause.clone() });
    };
    match decide_alone(case, true) {
        (commands, _) if commands.is_empty() && active != to => {
            case.stay(active, format!("it can't follow {others} to {there} ({})", blocker.hindrance))
        }
        decided => decided,
    }
}
