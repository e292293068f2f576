//! Which members vote. A home never has exactly two voters: losing either one would stop it, so one voter is better.

mod tie_breaker;

pub(crate) use tie_breaker::is_about_to_arm;
pub use tie_breaker::{tie_command, tie_status};

use crate::placement::{is_handing_over, main_radiator, silence_ms};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::state::Role;
use thermidor_model::telemetry::Observed;
use thermidor_model::tie_breaker::round_of;
use thermidor_model::timing::Timing;
use thermidor_model::{NodeId, State};

/// More voters would only make every commit wait for more disks.
pub const VOTERS_MAX: usize = 5;

/// A member that answered within this time is reachable.
pub const REACHABLE_MS: u64 = 2_000;

/// The members that should vote now. Of four members three vote: with a fourth vote the home could still lose only one,
/// but three would have to agree. Present voters come first, so that nothing changes without need.
///
/// Returns the present voters if no safe set is possible.
pub fn voters(state: &State, observed: &Observed, timing: &Timing) -> BTreeSet<NodeId> {
    if let Some(wanted) = tie_breaker::voters(state, observed, timing) {
        return wanted;
    }

    let present = &observed.voters;
    let reachable = |n: &NodeId| is_reachable(observed, *n);
    let radiator = |n: &NodeId| state.is_radiator(*n);
    let able = able_members(state, observed, timing);

    // The others may shut down in a moment too, and the home would then need one of them to start again.
    if present.iter().any(|n| observed.shutdown_ms(*n).is_some() && !is_handing_over(state, observed, *n)) {
        return present.clone();
    }

    let steady = able.iter().copied().filter(|n| is_steady(observed, *n));
    let wanted: BTreeSet<NodeId> = match steady.clone().count() {
        5.. => steady.take(VOTERS_MAX).collect(),
        3.. => steady.take(3).collect(),
        // The radiator that runs the services votes, so that losing the other costs nothing.
        _ => {
            let active = main_radiator(state);
            // A voter that leaves the home for good needs an heir, even one without the data.
            let needs_heir = present.iter().any(|n| !state.members.contains_key(n));
            let radiators = able.iter().copied().filter(|n| radiator(n) && stays(observed, *n));
            radiators
                .filter(|n| needs_heir || state.can_use_vote(*n))
                .min_by_key(|n| (!state.can_use_vote(*n), Some(*n) != active))
                .into_iter()
                .collect()
        }
    };

    let majority_reachable = wanted.iter().filter(|n| reachable(n)).count() * 2 > wanted.len();
    if majority_reachable && wanted.iter().any(radiator) { wanted } else { present.clone() }
}

/// The members that have a vote and may keep it, and then those that could get one.
fn able_members(state: &State, observed: &Observed, timing: &Timing) -> Vec<NodeId> {
    let present = &observed.voters;
    // A new leader knows only from a radiator's report that the radiator is not shutting down.
    let may_get_vote =
        |n: NodeId| stays(observed, n) && (!state.is_radiator(n) || observed.reports.contains_key(&n));

    let mut able: Vec<NodeId> = state.members.keys().copied().collect();
    able.retain(|n| !gives_up_vote(state, observed, *n) && !is_forgotten(observed, timing, *n));
    able.retain(|n| present.contains(n) || may_get_vote(*n));
    able.sort_by_key(|n| (!present.contains(n), !is_reachable(observed, *n), *n));
    able
}

fn stays(observed: &Observed, node: NodeId) -> bool {
    is_reachable(observed, node) && observed.shutdown_ms(node).is_none()
}

fn is_steady(observed: &Observed, node: NodeId) -> bool {
    observed.voters.contains(&node) || !observed.on_probation.contains(&node)
}

/// Whether a member has been silent for too long. One that never answered this leader counts as silent for as long
/// as the leader has led.
fn is_forgotten(observed: &Observed, timing: &Timing, node: NodeId) -> bool {
    let silent_ms = observed.silent_ms.get(&node).copied().unwrap_or(observed.leading_ms);
    node != observed.leader && silent_ms > timing.forget_after_ms
}

/// Whether a member is about to lose its power and no longer runs a service.
fn gives_up_vote(state: &State, observed: &Observed, node: NodeId) -> bool {
    (state.is_powered_off(node) || is_handing_over(state, observed, node))
        && !state.services.values().any(|s| s.active == Some(node))
}

pub(crate) fn is_reachable(observed: &Observed, node: NodeId) -> bool {
    silence_ms(observed, node) <= REACHABLE_MS
}

/// Whether a majority of the voters answered lately. A leader without a majority must not decide anything, even if no
/// other member has replaced it yet.
pub fn has_quorum(observed: &Observed) -> bool {
    let answers =
        |n: NodeId| if round_of(n).is_some() { observed.has_won_round } else { is_reachable(observed, n) };
    let reachable = observed.voters.iter().filter(|n| answers(**n)).count();
    reachable * 2 > observed.voters.len()
}

/// The warning that the home can't bear the loss of another voter, if that is so.
pub fn warning(state: &State, observed: &Observed) -> Option<String> {
    let voters = &observed.voters;
    // A stand-in is there for whichever radiator is left.
    let members = voters.iter().filter(|n| round_of(**n).is_none());
    let silent: Vec<String> =
        members.filter(|n| !is_reachable(observed, **n)).map(|n| state.name_of(*n)).collect();
    let needed = voters.len() / 2 + 1;
    if voters.len() - silent.len() > needed {
        return None;
    }

    Some(match (voters.len(), state.members.len(), silent.is_empty()) {
        (1, 1, _) => {
            "this home has one radiator, so there is no failover: add another with `thermidor invite`".into()
        }
        (1, _, _) => {
            let voter = voters.iter().next().map(|n| state.name_of(*n)).unwrap_or_default();
            let has_witness = state.members.values().any(|member| member.role == Role::Witness);
            let remedy = if state.tie_place().is_some() {
                "the tie-breaker is not armed"
            } else if state.members.len() > 2 {
                "three members have to be on"
            } else if has_witness {
                "add a second radiator (`thermidor invite`)"
            } else {
                "add a witness (`thermidor invite --witness`)"
            };
            format!("one more loss stops the home: {remedy}; only {voter} votes")
        }
        (_, _, true) => "one more loss stops the home: add a witness (`thermidor invite --witness`)".into(),
        _ => format!("one more loss stops the home: {} is unreachable", silent.join(", ")),
    })
}

#[cfg(test)]
mod simulation;

/// A member that was away for long has to answer for a while before the home depends on its vote. Otherwise a bad link
/// would keep changing the voters. Times are the leader's `leading_ms`.
#[derive(Debug, Clone, Default)]
pub struct Probation {
    /// When the leader first saw each member in the state. A member that has just joined was never away.
    known_ms: BTreeMap<NodeId, u64>,
    /// When the leader last missed each member that is on probation.
    missed_ms: BTreeMap<NodeId, u64>,
}

impl Probation {
    /// Returns the members that are on probation now.
    pub fn observe(&mut self, state: &State, observed: &Observed) -> BTreeSet<NodeId> {
        for &node in state.members.keys() {
            let has_relapsed = self.missed_ms.contains_key(&node) && !is_reachable(observed, node);
            let known_ms = *self.known_ms.entry(node).or_insert(observed.leading_ms);
            let is_new = observed.leading_ms < known_ms + state.timing.forget_after_ms;
            if has_relapsed || (!is_new && is_forgotten(observed, &state.timing, node)) {
                self.missed_ms.insert(node, observed.leading_ms);
            }
        }

        self.missed_ms
            .retain(|_, missed_ms| observed.leading_ms < *missed_ms + state.timing.forget_after_ms / 5);
        self.missed_ms.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests;
