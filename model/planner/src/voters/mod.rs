//! Which members vote. A home never has exactly two voters: losing either one would stop it, so one voter is better.

use crate::placement::{principal, silence_ms};
use std::collections::BTreeSet;
use thermidor_model::state::Role;
use thermidor_model::telemetry::Observed;
use thermidor_model::timing::Timing;
use thermidor_model::{NodeId, State};

/// More voters would only make every commit wait for more disks.
pub const VOTERS_MAX: usize = 5;

/// A member that answered within this time is reachable, ms.
pub const REACHABLE_MS: u64 = 2_000;

/// The members that should vote now. Of four members three vote: with a fourth vote the home could still lose only one,
/// but three would have to agree. Present voters come first, so that nothing changes without need.
///
/// Returns the present voters if no safe set is possible.
pub fn voters(state: &State, observed: &Observed, timing: &Timing) -> BTreeSet<NodeId> {
    let present = &observed.voters;
    let silence = |n: &NodeId| silence_ms(observed, *n);
    let reachable = |n: &NodeId| silence(n) <= REACHABLE_MS;
    // A member that never answered this leader counts as silent for as long as it leads.
    let forgotten = |n: &NodeId| {
        let unheard = *n != observed.leader && !observed.silent_ms.contains_key(n);
        if unheard {
            observed.leading_ms > timing.forget_after_ms
        } else {
            silence(n) > timing.forget_after_ms
        }
    };
    // A new member must answer before it votes.
    let mut able: Vec<NodeId> = state
        .members
        .keys()
        .copied()
        .filter(|n| !gives_up_vote(state, *n) && (present.contains(n) || reachable(n)))
        .collect();
    able.sort_by_key(|n| (forgotten(n), !present.contains(n), !reachable(n), *n));
    let alive = able.iter().filter(|n| !forgotten(n)).count();
    let count = match (able.len(), alive) {
        (0, _) => return present.clone(),
        (1 | 2, _) => return voter_of_two(state, observed, &able, present),
        (_, 5..) => VOTERS_MAX,
        _ => 3,
    };
    let wanted: BTreeSet<NodeId> = able.iter().take(count).copied().collect();
    let radiator = |n: &NodeId| state.members.get(n).is_some_and(|m| m.role == Role::Radiator);
    let majority_reachable = wanted.iter().filter(|n| reachable(n)).count() * 2 > wanted.len();
    if majority_reachable && wanted.iter().any(radiator) { wanted } else { present.clone() }
}

/// Of one or two members one votes: the one that runs the services, so that losing the other costs nothing.
fn voter_of_two(
    state: &State,
    observed: &Observed,
    able: &[NodeId],
    present: &BTreeSet<NodeId>,
) -> BTreeSet<NodeId> {
    let reachable = |n: &NodeId| silence_ms(observed, *n) <= REACHABLE_MS;
    let radiators: Vec<NodeId> = able
        .iter()
        .copied()
        .filter(|n| state.members.get(n).is_some_and(|m| m.role == Role::Radiator) && reachable(n))
        .collect();
    let active = main_service_radiator(state).filter(|n| radiators.contains(n));
    let stays = radiators.iter().copied().find(|n| present.contains(n));
    match active.or(stays).or(radiators.first().copied()) {
        Some(voter) => [voter].into(),
        None => present.clone(),
    }
}

/// Where the principal service runs, else any service.
fn main_service_radiator(state: &State) -> Option<NodeId> {
    let principal = state.spec().and_then(principal).and_then(|name| state.services.get(name)?.active);
    principal.or_else(|| state.services.values().find_map(|s| s.active))
}

/// Whether a member is being powered off and no longer runs a service.
fn gives_up_vote(state: &State, node: NodeId) -> bool {
    let power_off = state.members.get(&node).is_some_and(|m| m.off.is_some_and(|off| off.power_off));
    power_off && !state.services.values().any(|s| s.active == Some(node))
}

/// Whether a majority of the voters answered lately. A leader without a majority must not decide anything, even if no
/// other member has replaced it yet.
pub fn has_quorum(observed: &Observed) -> bool {
    let reachable = observed.voters.iter().filter(|n| silence_ms(observed, **n) <= REACHABLE_MS).count();
    reachable * 2 > observed.voters.len()
}

/// The warning that the home can't bear the loss of another voter, if that is so.
pub fn warning(state: &State, observed: &Observed) -> Option<String> {
    let voters = &observed.voters;
    let reachable = voters.iter().filter(|n| silence_ms(observed, **n) <= REACHABLE_MS).count();
    let needed = voters.len() / 2 + 1;
    if reachable > needed {
        return None;
    }
    let silent: Vec<String> = voters
        .iter()
        .filter(|n| silence_ms(observed, **n) > REACHABLE_MS)
        .map(|n| state.name_of(*n))
        .collect();
    Some(match (voters.len(), state.members.len(), silent.is_empty()) {
        (1, 1, _) => {
            "this home has one radiator, so there is no failover: add another with `thermidor invite`".into()
        }
        (1, _, _) => {
            let voter = voters.iter().next().map(|n| state.name_of(*n)).unwrap_or_default();
            let missing = match state.members.values().any(|member| member.role == Role::Witness) {
                true => "a second radiator (`thermidor invite`)",
                false => "a witness (`thermidor invite --witness`)",
            };
            format!("one more loss stops the home: add {missing}; only {voter} votes")
        }
        (_, _, true) => "one more loss stops the home: add a witness (`thermidor invite --witness`)".into(),
        _ => format!("one more loss stops the home: {} is unreachable", silent.join(", ")),
    })
}

#[cfg(test)]
mod tests;
