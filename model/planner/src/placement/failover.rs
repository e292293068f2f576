//! Failover: the active's lease has ended. The service starts again on the same radiator if that is reachable and well,
//! else on another. Heat decides which of the others, but no failover waits for heat.

use super::feasible::feasible;
use super::service::{ServiceCase, ServiceDecision};
use super::view::{silence_ms, within};
use super::{FIRST_START_WAIT_MS, REPEATED_LOSS_MS, START_GUARD, UNREACHABLE_TIMEOUT_MS};
use thermidor_model::command::ActivationReason;
use thermidor_model::lease::PAUSE_MAX;
use thermidor_model::placement::{BrokenVolume, Fault, StartReason, StopReason};
use thermidor_model::state::Phase;
use thermidor_model::telemetry::Observed;
use thermidor_model::{Command, NodeId, State, VolumeName};

/// Decides for a service whose lease has run out: the active is given time to renew it.
pub(super) fn await_renewal(case: &ServiceCase<'_>, active: NodeId) -> ServiceDecision {
    let view = case.view;
    let name = case.name;
    let here = view.name(active);

    let is_starting = within(view.now, case.service.since_ms, view.start_grace_ms());
    if is_starting || (view.answered_just_now(active) && is_getting_ready(case, active)) {
        return (vec![], format!("{name} is starting on {here}"));
    }
    (vec![], format!("{name} is paused on {here}, and goes on if its lease is renewed"))
}

/// Decides for a service whose active has surely lost its lease. The sentence is empty if the service is down.
pub(super) fn decide(case: &ServiceCase<'_>, active: NodeId) -> ServiceDecision {
    let view = case.view;
    let name = case.name;
    let here = view.name(active);

    let is_responsive = view.answered_just_now(active);
    if is_responsive && view.lacks_guard(active) {
        return end_without_guard(case, active);
    }

    if let Phase::Stop { next } = case.service.phase {
        if is_responsive && view.broken_volume(name, active).is_none() {
            return (vec![], format!("{name} is stopping on {here}"));
        }
        let to = next.filter(|n| case.feasible(*n)).or_else(|| best_other(case, active));
        return failover_or_record_stop(case, active, to);
    }

    if !is_responsive {
        return failover_or_record_stop(case, active, best_other(case, active));
    }
    if within(view.now, case.service.since_ms, view.start_grace_ms()) || is_getting_ready(case, active) {
        return (vec![], format!("{name} is starting on {here}"));
    }

    // The active answers, so the service starts there again, unless it keeps losing its lease or has to leave.
    let can_restart = case.feasible(active);
    let is_steady = !within(view.now, case.service.since_ms, REPEATED_LOSS_MS);
    if can_restart && is_steady && !case.must_leave(active) {
        return restart(case, active);
    }
    match (case.better_than(active), best_other(case, active)) {
        (Some(to), _) => failover(case, active, to),
        (None, _) if can_restart => restart(case, active),
        (None, Some(to)) => failover(case, active, to),
        (None, None) => record_stop_when_lost(case, active),
    }
}

fn failover_or_record_stop(case: &ServiceCase<'_>, active: NodeId, to: Option<NodeId>) -> ServiceDecision {
    match to {
        Some(to) => failover(case, active, to),
        None => record_stop_when_lost(case, active),
    }
}

/// Whether a new leader should still wait for `active` to become ready. When the whole home starts, each radiator first
/// checks its containers and replicas, and the quickest must not take all services.
pub(super) fn is_getting_ready(case: &ServiceCase<'_>, active: NodeId) -> bool {
    let view = case.view;
    view.observed.leading_ms < FIRST_START_WAIT_MS
        && view.report(active).is_none_or(|report| report.engine_away_ms == 0)
        && feasible(view, case.name, case.spec, active).is_err_and(|obstacle| obstacle.is_transient)
}

/// The active is reachable, but no guard there has killed what lost its lease. A container without a volume, or with a
/// shared folder, could still work. So the radiator's daemon has to end the service, and it starts elsewhere only once
/// that is reported.
fn end_without_guard(case: &ServiceCase<'_>, active: NodeId) -> ServiceDecision {
    let view = case.view;
    let name = case.name;
    let here = view.name(active);
    let service = name.clone();
    let epoch_was = case.service.epoch;
    let advice = format!("run `{START_GUARD}` there");

    match case.service.phase {
        Phase::Stop { .. } if view.has_ended_unguarded(name, active) => {
            let stopped = Command::Stopped { service, epoch_was, node: active };
            (vec![stopped], format!("{name} has stopped on {here}"))
        }
        Phase::Stop { .. } => {
            (vec![], format!("{name} is stopping on {here}, whose guard does not answer: {advice}"))
        }
        Phase::Run if case.others(active).next().is_some() => {
            let (commands, sentence) = case.stop(active, None, StopReason::NoGuard);
            (commands, format!("{sentence}: {advice}"))
        }
        Phase::Run => record_stop_when_lost(case, active),
    }
}

/// The best other radiator. One that answered just now comes first: the others may have failed too.
fn best_other(case: &ServiceCase<'_>, active: NodeId) -> Option<NodeId> {
    let responsive = case.others(active).find(|r| case.view.answered_just_now(r.node));
    responsive.or_else(|| case.others(active).next()).map(|r| r.node)
}

/// No other radiator can run the service. Once it can no longer be paused on its unreachable active, or its replica is
/// unusable, it is recorded as stopped. The service then starts when a radiator with the data returns, or when a person
/// promotes an older replica.
fn record_stop_when_lost(case: &ServiceCase<'_>, active: NodeId) -> ServiceDecision {
    let view = case.view;
    let name = case.name;
    let broken = broken_replica(case, active);
    let down_ms = match broken {
        // A time in the future was written by a clock that was ahead.
        Some(_) => view.now.unix_ms.checked_sub(case.service.since_ms).unwrap_or(u64::MAX),
        None => view.silence_ms(active),
    };

    // A person switches a dead radiator off before it leaves the home.
    let is_off = view.state.members.get(&active).is_none_or(|member| member.off.is_some());
    let may_go_on = broken.is_none() && case.service.phase == Phase::Run && !is_off;
    let wait_ms = if may_go_on { PAUSE_MAX.as_secs() * 1000 } else { UNREACHABLE_TIMEOUT_MS };
    if down_ms.min(view.observed.leading_ms) < wait_ms {
        return ServiceDecision::default();
    }

    let service = name.clone();
    let epoch_was = case.service.epoch;
    let command = match case.service.phase {
        Phase::Run => {
            let radiator = view.name(active);
            let fault = match broken {
                Some(broken) => Fault::BrokenVolume { radiator, broken },
                None => Fault::Unreachable { radiator },
            };
            Command::Stop { service, epoch_was, next: None, reason: StopReason::Down(fault) }
        }
        Phase::Stop { .. } => Command::Stopped { service, epoch_was, node: active },
    };
    (vec![command], String::new())
}

/// Returns the command that stops the volume's service if its active is unreachable, so that a person who promotes an
/// older replica need not wait for the end of the pause. The leader then records that the service has stopped.
pub fn stop_for_promotion(
    state: &State,
    observed: &Observed,
    volume: &VolumeName,
    to: NodeId,
) -> Option<Command> {
    let volume =
        state.volumes.get(volume).filter(|it| !it.driver.is_folder() && !it.in_sync.contains(&to))?;
    let service = state.services.get(&volume.service).filter(|it| it.phase == Phase::Run)?;
    let active = volume.active?;
    if silence_ms(observed, active).min(observed.leading_ms) < UNREACHABLE_TIMEOUT_MS {
        return None;
    }

    Some(Command::Stop {
        service: volume.service.clone(),
        epoch_was: service.epoch,
        next: None,
        reason: StopReason::Promotion,
    })
}

/// What is broken on an active that is reachable. Shared folders are left out: their radiator tries again, and they
/// have no older replica.
fn broken_replica(case: &ServiceCase<'_>, active: NodeId) -> Option<BrokenVolume> {
    let view = case.view;
    let has_folder = view.state.volumes_of(case.name).any(|(_, volume)| volume.driver.is_folder());
    let broken = view.broken_volume(case.name, active)?;
    (view.answered_just_now(active) && !has_folder).then_some(broken)
}

fn restart(case: &ServiceCase<'_>, active: NodeId) -> ServiceDecision {
    case.activate(active, ActivationReason::Again, StartReason::Interrupted)
}

fn failover(case: &ServiceCase<'_>, from: NodeId, to: NodeId) -> ServiceDecision {
    let view = case.view;
    let name = case.name;

    // A replica that may be out of date is compared with the others before it serves: also with the old active's, which
    // therefore stays in the in-sync sets.
    let must_compare = view.may_be_old(name, to);
    let reason = if view.answered_just_now(from) || must_compare {
        ActivationReason::Unfit
    } else {
        ActivationReason::Failover
    };

    let radiator = view.name(from);
    let fault = match view.broken_volume(name, from) {
        _ if !view.answered_just_now(from) => Fault::Unreachable { radiator },
        Some(broken) => Fault::BrokenVolume { radiator, broken },
        None => Fault::Unfit { radiator },
    };
    case.activate(to, reason, StartReason::Lost(fault))
}
