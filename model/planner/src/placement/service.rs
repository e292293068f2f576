//! Starts and moves services, and explains why one stays. What follows a lost lease is in `failover`.

use super::feasible::{feasible, feasible_on_request};
use super::heat_move::{REST_DAYS, Restraint, gain, restraint};
use super::rank::{rank, ranks, worth_on};
use super::view::{View, silence_ms, within};
use super::{
    AVOID_MS, Action, PORT_BLOCKED_TIMEOUT_MS, Plan, RankedRadiator, Reason, explanation, failover,
    layer_ties, only_voter, requests, shutdown, together, volume_change,
};
use thermidor_model::command::ActivationReason;
use thermidor_model::host_needs::tie_reason;
use thermidor_model::placement::{
    Compulsion, Confinement, Gain, Hindrance, StartReason, StopReason, Unwelcome,
};
use thermidor_model::spec::ServiceSpec;
use thermidor_model::spec::units::rounded_duration;
use thermidor_model::state::{Phase, Service};
use thermidor_model::telemetry::{CRASHES_MAX, ENGINE_AWAY_TIMEOUT_MS, LeaseState, Readiness, Report};
use thermidor_model::{Command, NodeId, ServiceName};

/// How long a member may be silent before its holds on apps end.
const HOLDER_TIMEOUT_MS: u64 = 60_000;

/// A service and what the decision about it depends on.
pub(super) struct ServiceCase<'a> {
    pub view: &'a View<'a>,
    pub name: &'a ServiceName,
    pub service: &'a Service,
    pub spec: &'a ServiceSpec,
    pub ranks: Vec<RankedRadiator>,
}

/// The commands to propose for a service, and the sentence that explains them.
pub(super) type ServiceDecision = (Vec<Command>, String);

/// What becomes of a service that nothing forces to leave.
pub(super) enum FreeMove {
    To(NodeId, Gain),
    /// The service stays, with this explanation.
    Stay(String),
}

impl ServiceCase<'_> {
    /// The radiators other than `except` that could run the service, the best first.
    pub fn others(&self, except: NodeId) -> impl Iterator<Item = &RankedRadiator> {
        self.ranks.iter().filter(move |r| r.rank.is_some() && r.node != except)
    }

    /// Whether the service should leave this radiator as soon as another can run it.
    pub fn must_leave(&self, node: NodeId) -> bool {
        self.ranks.iter().any(|r| r.node == node && r.rank.as_ref().is_some_and(|rank| rank.must_leave))
    }

    pub fn feasible(&self, node: NodeId) -> bool {
        feasible(self.view, self.name, self.spec, node).is_ok()
    }

    /// The best other radiator that the service would not have to leave again at once.
    pub fn better_than(&self, node: NodeId) -> Option<NodeId> {
        self.others(node).find(|r| !self.must_leave(r.node)).map(|r| r.node)
    }

    /// Whether the service would stay on this radiator, and has its ports there.
    fn is_suitable(&self, node: NodeId) -> bool {
        !self.must_leave(node) && self.view.blocked_port(self.name, node).is_none()
    }

    pub fn activate(&self, to: NodeId, cause: ActivationReason, reason: StartReason) -> ServiceDecision {
        let sentence = reason.sentence(self.name, &self.view.name(to));
        let sets = self.view.state.volumes_of(self.name).map(|(n, v)| (n.clone(), v.set_version)).collect();
        let command = Command::Activate {
            service: self.name.clone(),
            epoch_was: self.service.epoch,
            to,
            sets,
            cause,
            reason,
        };
        (vec![command], sentence)
    }

    pub fn stop(&self, active: NodeId, next: Option<NodeId>, reason: StopReason) -> ServiceDecision {
        let there = next.map(|node| self.view.name(node));
        let sentence = reason.sentence(self.name, &self.view.name(active), there.as_deref());
        let stop = Command::Stop { service: self.name.clone(), epoch_was: self.service.epoch, next, reason };
        (vec![stop], sentence)
    }

    /// Stops the service for a move that it is forced to make.
    pub fn leave(&self, from: NodeId, to: NodeId, because: Compulsion) -> ServiceDecision {
        self.stop(from, Some(to), StopReason::Forced(because))
    }

    pub fn stay(&self, node: NodeId, because: String) -> ServiceDecision {
        (vec![], format!("{} stays on {}: {because}", self.name, self.view.name(node)))
    }

    /// Completes a request to move the service to where it already is.
    pub fn stay_as_requested(&self, node: NodeId) -> ServiceDecision {
        let done = Command::ForgetMoveRequest { service: self.name.clone(), to: node, hindrance: None };
        (vec![done], format!("{} stays on {}, as requested", self.name, self.view.name(node)))
    }

    /// Gives up a requested move; the reason becomes an event, for the person who asked.
    pub fn cancel_request(&self, to: NodeId, hindrance: Hindrance) -> ServiceDecision {
        let sentence = hindrance.sentence(self.name, &self.view.name(to));
        (
            vec![Command::ForgetMoveRequest { service: self.name.clone(), to, hindrance: Some(hindrance) }],
            sentence,
        )
    }
}

impl Reason {
    /// A reason that names no obstacles and no remedy.
    fn plain(sentence: String, ranks: Vec<RankedRadiator>) -> Self {
        Self { sentence, ranks, obstacles: None, remedy: None, passes: false }
    }
}

pub(super) fn reconcile(view: &View<'_>, plan: &mut Plan) {
    release_abandoned(view, plan);

    // A service that waits for its radiator's next boot may do so for months.
    let is_moving = |s: &Service| s.moving.is_some_and(|m| s.active.is_some() || m.to != Some(m.from));
    let mut moving = view.state.services.values().any(is_moving);
    let sites = together::sites(view, &mut moving);

    for (name, service) in &view.state.services {
        let Some(spec) = view.spec.services.get(name) else {
            end_removed(view, name, service, plan);
            continue;
        };
        if view.state.overrides.stopped.contains(name) && !view.state.is_held(name) {
            stop_as_requested(view, name, service, plan);
            continue;
        }

        let case = ServiceCase { view, name, service, spec, ranks: ranks(view, name, spec) };
        let usual = match sites.get(name) {
            Some(site) => together::decide(&case, site),
            None => decide_alone(&case, moving),
        };
        let (commands, sentence) = shutdown::amend(&case, usual);
        moving |= commands.iter().any(|c| matches!(c, Command::Stop { .. }));

        let reason = if sentence.is_empty() {
            explanation::why_not_running(view, name, case.ranks)
        } else {
            Reason::plain(sentence, case.ranks)
        };
        plan.actions.extend(commands.into_iter().map(Action::Propose));
        plan.reasons.insert(name.clone(), reason);
    }
}

/// Decides for a service without regard to its group. If `moving`, another service moves, so this one does not move
/// for heat.
pub(super) fn decide_alone(case: &ServiceCase<'_>, moving: bool) -> ServiceDecision {
    match (case.service.active, case.view.observed.leases.get(case.name).copied().unwrap_or_default()) {
        (None, _) => decide_start(case),
        (Some(active), LeaseState::Paused) => failover::await_renewal(case, active),
        (Some(active), LeaseState::Ended) => failover::decide(case, active),
        (Some(active), LeaseState::MayBeHeld) => decide_running(case, active, moving),
    }
}

/// Ends the holds on apps whose holders have been silent for too long.
fn release_abandoned(view: &View<'_>, plan: &mut Plan) {
    if view.observed.is_in_grace {
        return;
    }
    for (id, hold) in &view.state.overrides.holds {
        if silence_ms(view.observed, hold.holder).min(view.observed.leading_ms) >= HOLDER_TIMEOUT_MS {
            plan.actions.push(Action::Propose(Command::ReleaseApp { id: *id }));
        }
    }
}

/// A person has stopped the service: it ends where it runs, and starts nowhere.
fn stop_as_requested(view: &View<'_>, name: &ServiceName, service: &Service, plan: &mut Plan) {
    let sentence = match service.active {
        None => format!("{name} was stopped by command: `thermidor service start {name}` starts it"),
        Some(active) => {
            let sentence = StopReason::Commanded.sentence(name, &view.name(active), None);
            match service.phase {
                Phase::Run => plan.actions.push(Action::Propose(Command::Stop {
                    service: name.clone(),
                    epoch_was: service.epoch,
                    next: None,
                    reason: StopReason::Commanded,
                })),
                Phase::Stop { .. } => record_stop_if_gone(view, name, service, active, plan),
            }
            sentence
        }
    };

    plan.reasons.insert(name.clone(), Reason::plain(sentence, vec![]));
}

/// The radiator of a service that is no longer declared stops it. If that radiator or its guard is gone, the leader
/// records the stop for it, once the lease has surely ended.
fn end_removed(view: &View<'_>, name: &ServiceName, service: &Service, plan: &mut Plan) {
    let Some(active) = service.active else { return };
    record_stop_if_gone(view, name, service, active, plan);
    let sentence = format!("{name} was removed from home.yaml and is stopping on {}", view.name(active));
    plan.reasons.insert(name.clone(), Reason::plain(sentence, vec![]));
}

fn record_stop_if_gone(
    view: &View<'_>,
    name: &ServiceName,
    service: &Service,
    active: NodeId,
    plan: &mut Plan,
) {
    let ended = view.observed.leases.get(name) == Some(&LeaseState::Ended);
    if ended && (!view.answered_just_now(active) || view.has_ended_unguarded(name, active)) {
        let command = Command::Stopped { service: name.clone(), epoch_was: service.epoch, node: active };
        plan.actions.push(Action::Propose(command));
    }
}

/// A newer generation of this home exists: all services stop, the floating address is released, nothing starts. Volumes
/// stay as they are.
pub(super) fn stand_down(view: &View<'_>, plan: &mut Plan) {
    for (name, service) in &view.state.services {
        let sentence = match service.active {
            Some(active) => {
                record_stop_if_gone(view, name, service, active, plan);
                let here = view.name(active);
                format!("{name} is stopping on {here}: a newer copy of this home exists")
            }
            None => format!("{name} is stopped: a newer copy of this home exists"),
        };
        plan.reasons.insert(name.clone(), Reason::plain(sentence, vec![]));
    }

    let address = &view.state.address;
    if address.holder.is_some() {
        let nobody = Command::HoldAddress { epoch_was: address.epoch, to: None };
        plan.actions.push(Action::Propose(nobody));
    }
}

/// Starts a service that runs nowhere: where a person asked for, else where it was moving to, else on the best
/// radiator.
fn decide_start(case: &ServiceCase<'_>) -> ServiceDecision {
    let name = case.name;
    let mut cancellations = vec![];
    if let Some(requested) = case.service.requested_move {
        match feasible(case.view, name, case.spec, requested) {
            Ok(()) => return case.activate(requested, ActivationReason::Planned, StartReason::Requested),
            Err(obstacle) => (cancellations, _) = case.cancel_request(requested, obstacle.hindrance),
        }
    }

    let stopped_on = case.service.moving.and_then(|m| m.to.filter(|to| *to == m.from));
    let restart_place = layer_ties::restart_place(case.view, name);
    let tied_to = if case.service.moving.is_none() { restart_place } else { None };
    if let Some(node) = stopped_on.or(tied_to).filter(|node| failover::is_getting_ready(case, *node)) {
        return (cancellations, format!("{name} is starting on {}", case.view.name(node)));
    }

    let destination =
        case.service.moving.and_then(|m| m.to).filter(|to| case.feasible(*to) && !case.must_leave(*to));
    let start = |to: NodeId, reason: ActivationReason| {
        // Only heat that is wanted speaks for a radiator. Without that it is chosen for other reasons.
        let wanted_w = worth_on(case.view, name, to).map(f64::round).filter(|w| *w > 0.0).map(|w| w as u32);
        case.activate(to, reason, StartReason::Placed { wanted_w })
    };
    let (mut commands, sentence) = match (destination, case.ranks.first().filter(|r| r.rank.is_some())) {
        (Some(to), _) => start(to, why_moving(case)),
        (None, Some(_)) if case.service.epoch == 0 && !case.view.enough_reports(name) => {
            (vec![], format!("{name} waits for all radiators to report before its first start"))
        }
        (None, Some(best)) if case.service.moving.is_some() => start(best.node, ActivationReason::Planned),
        (None, Some(best)) => start(best.node, ActivationReason::Start),
        (None, None) => (vec![], String::new()),
    };
    commands.splice(0..0, cancellations);
    (commands, sentence)
}

/// Why the service moves, decided again after its stop: if it could no longer stay on the old radiator, this is not a
/// heat move, whatever the stop recorded.
fn why_moving(case: &ServiceCase<'_>) -> ActivationReason {
    let source = case
        .service
        .moving
        .filter(|m| m.reason == ActivationReason::Heat && m.to != Some(m.from))
        .map(|m| m.from);
    match source.and_then(|from| rank(case.view, case.name, case.spec, from)) {
        Some(rank) if !rank.must_leave && !rank.port_blocked && !rank.lacks_vote => ActivationReason::Heat,
        _ => ActivationReason::Planned,
    }
}

/// The lease may be valid: the service stays, or is stopped for a move.
fn decide_running(case: &ServiceCase<'_>, active: NodeId, moving: bool) -> ServiceDecision {
    let name = case.name;
    let here = case.view.name(active);
    if let Phase::Stop { next } = case.service.phase {
        let next = next.filter(|n| *n != active);
        let then = next.map_or(String::new(), |n| format!(", then it moves to {}", case.view.name(n)));
        return (vec![], format!("{name} is stopping on {here}{then}"));
    }

    let Some(report) = case.view.report(active) else {
        return case
            .stay(active, "the daemon there does not report, but the service may still run there".into());
    };
    if let Some(decided) = volume_change::decide(case, active) {
        return decided;
    }
    if let Some(decided) = decide_from_report(case, active, report) {
        return decided;
    }
    if let Some(decided) = requested_move(case, active) {
        return decided;
    }
    if case.must_leave(active) {
        return leave_unwelcome_radiator(case, active);
    }

    // A move would interrupt the copy, and the project that is imported still has the ports.
    if let Some(awaited) = case.view.state.awaited_data_text(name) {
        return case.stay(active, format!("it {awaited}"));
    }
    if case.view.state.is_held(name) {
        return case.stay(active, "a command is using its volume".into());
    }
    leave_blocked_port(case, active).unwrap_or_else(|| match move_for_heat(case, active, moving) {
        FreeMove::To(to, gain) => case.stop(active, Some(to), StopReason::Gain(gain)),
        FreeMove::Stay(reason) => case.stay(active, reason),
    })
}

/// Decides for a service that has ended, crashes, or lacks something on its active. Returns `None` if the active's
/// report calls for no decision.
fn decide_from_report(case: &ServiceCase<'_>, active: NodeId, report: &Report) -> Option<ServiceDecision> {
    let name = case.name;

    // The app leaves even if its other parts go on running without the device.
    if let Some(lack) = case.view.lack(name, active)
        && let Some(to) = case.better_than(active)
    {
        return Some(case.leave(active, to, Compulsion::Lacks { error: lack.to_owned() }));
    }

    // A service that has ended makes no heat, and a move runs it again unless it has completed. So it makes only the
    // moves that it has to.
    let instance = report.instances.get(name).filter(|i| i.epoch == case.service.epoch);
    if instance.is_some_and(|i| i.stays_ended(case.spec, case.service.epoch)) && !case.must_leave(active) {
        if let Some(decided) = requested_move(case, active) {
            return Some(decided);
        }
        let reason = match case.spec.app {
            Some(_) => "its parts have ended, and none is to start again",
            None => "it has ended, and is not started again (`restart: no`)",
        };
        return Some(case.stay(active, reason.into()));
    }

    if let Some(crashing) = instance.filter(|i| i.ended_count >= CRASHES_MAX && i.healthy != Some(true))
// A new version that crashes goes back instead.
&& !case.view.state.is_between_versions(name)
&& !case.view.state.is_held(name)
    {
        return Some(move_after_crashes(case, active, &crashing.detail));
    }

    // Without a report about its container the service may still run.
    if report.instances.get(name).is_some_and(|i| !i.running)
        && let Some(Readiness::Failed(failure)) = report.images.get(name)
        && let Some(to) = case.better_than(active)
    {
        return Some(case.leave(active, to, Compulsion::NotStarting { error: failure.text.clone() }));
    }

    // The service may still serve, but nothing there would start it again.
    if instance.is_some()
        && report.engine_away_ms >= ENGINE_AWAY_TIMEOUT_MS
        && let Some(to) = case.better_than(active)
    {
        return Some(case.leave(active, to, Compulsion::EngineAway));
    }

    None
}

/// The service should not stay on its active: it moves if it can, and stops if it is confined to a radiator that a
/// person has powered off.
fn leave_unwelcome_radiator(case: &ServiceCase<'_>, active: NodeId) -> ServiceDecision {
    let here = case.view.name(active);
    let now = format!("{here} {}", explanation::rank_text(case.view, case.name, active));

    match (case.better_than(active), why_ending_for_power_off(case, active)) {
        (Some(to), _) => case.leave(active, to, Compulsion::Unwelcome(why_must_leave(case, active))),
        (None, Some(confinement)) => case.stop(active, None, StopReason::PoweredOff(confinement)),
        (None, None) => {
            let obstacles = explanation::obstacles(&case.ranks, Some(active));
            case.stay(active, format!("{now}, but no other radiator is suitable ({obstacles})"))
        }
    }
}

/// One of the service's ports has not been open here for a while: moves it to a radiator on which all are.
fn leave_blocked_port(case: &ServiceCase<'_>, active: NodeId) -> Option<ServiceDecision> {
    let view = case.view;
    let name = case.name;
    let here = view.name(active);
    let hindrance =
        view.blocked_port(name, active).filter(|blocked| view.has_lasted(blocked))?.hindrance(&here);

    let Some(to) = case.others(active).find(|r| case.is_suitable(r.node)) else {
        return Some(case.stay(active, format!("{hindrance}; no other radiator is better")));
    };
    if view.state.is_restoring(name) {
        return Some(case.stay(active, format!("{hindrance}; it leaves once its data is restored")));
    }

    // The service may just have failed over from the radiator that looks better.
    if within(view.now, case.service.since_ms, PORT_BLOCKED_TIMEOUT_MS) {
        return Some(
            case.stay(active, format!("{hindrance}; it has only just started, and leaves in a moment")),
        );
    }
    Some(case.leave(active, to.node, Compulsion::Hindered(hindrance)))
}

/// Why the service can run nowhere else, if a person waits to pull its radiator's plug.
fn why_ending_for_power_off(case: &ServiceCase<'_>, active: NodeId) -> Option<Confinement> {
    let confinement = requests::why_confined(case.view, case.name, active)?;
    case.view.state.is_powered_off(active).then_some(confinement)
}

fn why_must_leave(case: &ServiceCase<'_>, node: NodeId) -> Unwelcome {
    let Some(member) = case.view.state.members.get(&node) else { return Unwelcome::Left };
    if case.view.is_shutting_down(node) {
        return Unwelcome::ShuttingDown;
    }
    if member.off.is_some() {
        return Unwelcome::Off;
    }
    if let Some(broken) = case.view.broken_volume(case.name, node) {
        return Unwelcome::BrokenVolume(broken);
    }
    match case.view.forbidden(case.spec, member) {
        Some(reason) => Unwelcome::Excluded(reason),
        None => Unwelcome::Avoided { service: case.name.clone() },
    }
}

/// The instance keeps crashing: moves it to another radiator, if one is suitable.
fn move_after_crashes(case: &ServiceCase<'_>, active: NodeId, detail: &str) -> ServiceDecision {
    let name = case.name;
    let Some(to) = case.better_than(active) else {
        let reason = explanation::obstacles(&case.ranks, Some(active));
        return case.stay(
            active,
            format!("it keeps crashing ({detail}), and no other radiator is suitable ({reason})"),
        );
    };

    let avoid = Command::Avoid {
        service: name.clone(),
        epoch_was: case.service.epoch,
        node: active,
        until_ms: case.view.now.unix_ms + AVOID_MS,
    };
    let (stop, sentence) = case.leave(active, to, Compulsion::Crashing { error: detail.to_owned() });
    (std::iter::once(avoid).chain(stop).collect(), sentence)
}

/// A move that a person asked for: carried out, postponed while the obstacle may pass, or given up.
fn requested_move(case: &ServiceCase<'_>, active: NodeId) -> Option<ServiceDecision> {
    let name = case.name;
    let requested = case.service.requested_move?;
    let to = case.view.name(requested);
    if requested == active {
        return Some(case.stay_as_requested(requested));
    }

    Some(match feasible_on_request(case.view, name, case.spec, requested) {
        Ok(()) if case.must_leave(requested) => case.cancel_request(
            requested,
            Hindrance::Unwelcome { radiator: to, reason: why_must_leave(case, requested) },
        ),
        Ok(()) => case.stop(active, Some(requested), StopReason::Requested),
        Err(obstacle) if obstacle.is_transient => (
            vec![],
            format!("{name} will move to {to} as requested, but has to wait: {}", obstacle.hindrance),
        ),
        Err(obstacle) => case.cancel_request(requested, obstacle.hindrance),
    })
}

/// Moves a service to the only voter. A move by command lasts for the minimum stay, as it does against heat.
fn follow_the_vote(case: &ServiceCase<'_>, active: NodeId, voter: NodeId, moving: bool) -> FreeMove {
    let gain = Gain::OnlyVote { radiator: case.view.name(voter) };
    let stay_ms = case.view.spec.placement.minimum_stay_s * 1000;

    let objection = if active == voter {
        return FreeMove::Stay(format!("{gain}, so elsewhere it would depend on two machines"));
    } else if !case.others(active).any(|it| it.node == voter) || !case.is_suitable(voter) {
        format!("it is not suitable ({})", explanation::obstacles(&case.ranks, Some(active)))
    } else if case.service.avoid.contains_key(&voter) {
        format!("{} kept crashing there", case.name)
    } else if within(case.view.now, case.service.since_ms, stay_ms) {
        format!("a service stays for {} after a start (`minimum_stay`)", rounded_duration(stay_ms))
    } else if moving {
        "another service is moving".into()
    } else {
        return FreeMove::To(voter, gain);
    };
    FreeMove::Stay(format!("{gain}, but {objection}"))
}

/// Nothing forces the service to leave: it moves only if the gain in heat is worth a move.
pub(super) fn move_for_heat(case: &ServiceCase<'_>, active: NodeId, moving: bool) -> FreeMove {
    let view = case.view;
    let name = case.name;

    if view.state.is_restoring(name) {
        // After a move the restore would read again all that it has fetched.
        return FreeMove::Stay("its data is being restored".into());
    }
    if view.has_damaged_volume(name, active) {
        return FreeMove::Stay("a move would interrupt the repair of its volume".into());
    }
    if view.state.open_update(name).is_some() {
        return FreeMove::Stay("it is being updated".into());
    }
    if case.spec.recipe == Some(thermidor_model::spec::RecipeSpec::Jobs) {
        return FreeMove::Stay("its tasks make the heat, and a move would interrupt them".into());
    }
    if let Some(app) = case.spec.app.as_deref()
        && let Some(tie) = tie_reason(app)
    {
        let at = match view.state.members.get(&active) {
            Some(member) if app.uses_host_network() => format!(" and is reached at {}", member.address.ip()),
            _ => String::new(),
        };
        return FreeMove::Stay(format!("it {tie}{at}, so it moves only after a failure or by command"));
    }

    let is_without_heat = explanation::is_without_heat(view, active);
    if let Some(tie) = layer_ties::tie_to(view, name, active) {
        let effect = if is_without_heat { "" } else { ", so heat does not move it" };
        return FreeMove::Stay(format!("it {tie}{effect}"));
    }
    if let Some(voter) = only_voter::place_of(view, name) {
        return follow_the_vote(case, active, voter, moving);
    }
    if is_without_heat {
        return FreeMove::Stay("nothing calls for a move".into());
    }

    move_to_best_worth(case, active, moving)
}

/// Compares the service's worth on its active with that on the best other radiator, and moves unless it is restrained.
fn move_to_best_worth(case: &ServiceCase<'_>, active: NodeId, moving: bool) -> FreeMove {
    let view = case.view;
    let name = case.name;
    let policy = &view.spec.placement;

    let Some(here_w) = worth_on(view, name, active) else {
        return FreeMove::Stay(format!(
            "no sensor says whether {} wants heat, so heat does not move it",
            view.name(active)
        ));
    };

    let has_known_worth = |r: &&RankedRadiator| worth_on(view, name, r.node).is_some();
    let best = case.others(active).filter(|r| case.is_suitable(r.node)).find(has_known_worth);
    let Some(best) = best else {
        let reason = explanation::obstacles(&case.ranks, Some(active));
        return FreeMove::Stay(format!(
            "{} {}; {reason}",
            view.name(active),
            explanation::heat_text(view, name, active)
        ));
    };

    let gain_w = worth_on(view, name, best.node).unwrap_or(here_w) - here_w;
    let advantage = gain(view, name, best.node, gain_w);
    let objection = match restraint(view, (name, case.service), best.node, gain_w) {
        Some(Restraint::NoGain) => {
            let heat = explanation::heat_text(view, name, active);
            return FreeMove::Stay(format!("{} {heat}, and no other radiator is better", view.name(active)));
        }
        Some(Restraint::SmallGain) => {
            format!("a move needs {} W (`move_gain_w`)", policy.move_gain_w.round())
        }
        Some(Restraint::HeatOff(off)) => {
            format!("the heat of {} is off, which moves nothing", view.name(off))
        }
        Some(Restraint::HeatedAnyway) => format!("it heats without {name}, whose heat is of use here"),
        Some(Restraint::Resting) => {
            format!("it heats without {name}, which has moved in the last {REST_DAYS} days")
        }
        Some(Restraint::MissingReports) => "not all radiators have reported yet".into(),
        Some(Restraint::MinimumStay) => {
            let stay = rounded_duration(policy.minimum_stay_s * 1000);
            format!("it stays for {stay} after a start (`minimum_stay`)")
        }
        Some(Restraint::MovedToday(today)) => {
            let times = if today == 1 { "once".to_owned() } else { format!("{today} times") };
            format!("heat has moved it {times} in 24 hours (`moves_per_day`)")
        }
        None if moving => "another service is moving".into(),
        None => return FreeMove::To(best.node, advantage),
    };
    FreeMove::Stay(format!("{advantage}, but {objection}"))
}
