//! When the tie-breaker is armed. A round opens while one radiator votes, is armed once both have found it at the place,
//! and closes after the voters have gone back to one.

use super::{able_members, gives_up_vote, is_steady, stays};
use crate::placement::{main_radiator, silence_ms};
use std::collections::BTreeSet;
use thermidor_model::telemetry::Observed;
use thermidor_model::tie_breaker::{Round, TieReport, TieStatus, Unarmed, round_of};
use thermidor_model::timing::Timing;
use thermidor_model::{Command, NodeId, State};

/// Opens or closes a round. Not to be called during a change of voters, when `observed` does not show every set.
pub fn tie_command(state: &State, observed: &Observed, nonce: u64) -> Option<Command> {
    // A takeover needs its round, whatever has happened to the partner.
    if observed.has_stand_in() {
        return None;
    }
    if let Some(round) = &state.tie_round {
        let is_over = usable_round(state, observed, &state.timing).is_none();
        return is_over.then_some(Command::CloseTieRound { number: round.number });
    }

    let pair = able_pair(state, observed, &state.timing).ok()?;
    let preferred = observed.leader;
    let other = pair.into_iter().find(|node| *node != preferred)?;
    let only_leader = BTreeSet::from([preferred]);
    let is_settled =
        observed.voters == only_leader && super::voters(state, observed, &state.timing) == only_leader;
    let have_probed = pair.iter().all(|node| report(observed, *node).is_some_and(|it| it.reaches_place));
    (is_settled && have_probed).then_some(Command::OpenTieRound { preferred, other, nonce })
}

/// Whether the tie-breaker is armed, or why not. Returns `None` if no tie-breaker is declared.
pub fn tie_status(state: &State, observed: &Observed) -> Option<TieStatus> {
    state.spec()?.tie_breaker.as_ref()?;
    if let Err(reason) = able_pair(state, observed, &state.timing) {
        return Some(TieStatus::Disarmed(reason));
    }

    let is_armed = usable_round(state, observed, &state.timing).is_some_and(|round| {
        observed.voters == round.voters() && are_both_ready(observed, round) && !observed.has_won_round
    });
    Some(if is_armed { TieStatus::Armed } else { TieStatus::Disarmed(Unarmed::Arming) })
}

/// Whether the home has one voter only for a moment, which is no reason to move services there.
pub(crate) fn is_about_to_arm(state: &State, observed: &Observed) -> bool {
    matches!(tie_status(state, observed), Some(TieStatus::Disarmed(Unarmed::Arming | Unarmed::Upgrading)))
}

/// The voters that arm a round, keep it armed or disarm it. Returns `None` if the usual rules decide.
pub(super) fn voters(state: &State, observed: &Observed, timing: &Timing) -> Option<BTreeSet<NodeId>> {
    if observed.has_stand_in() {
        return Some(match heir(state, observed, timing) {
            Some(heir) => BTreeSet::from([heir]),
            None => observed.voters.clone(),
        });
    }

    let round = usable_round(state, observed, timing)?;
    let has_one_voter = observed.voters.len() == 1 && observed.voters.is_subset(&round.voters());
    let both_answer = radiators_of(round).iter().all(|node| answers_now(observed, timing, *node));
    (has_one_voter && both_answer && are_both_ready(observed, round)).then(|| round.voters())
}

/// The radiator that gets the only vote when the stand-in leaves. Returns `None` if the stand-in stays.
fn heir(state: &State, observed: &Observed, timing: &Timing) -> Option<NodeId> {
    // Every majority contains the winner already.
    if observed.has_won_round && state.is_radiator(observed.leader) {
        return Some(observed.leader);
    }

    // A new leader has no reports yet, which is no reason to disarm.
    let objects = |round: &Round, node: NodeId| {
        observed.reports.contains_key(&node) && !is_ready(observed, round, node)
    };
    let is_sound = usable_round(state, observed, timing).is_some_and(|round| {
        observed.voters == round.voters() && !radiators_of(round).iter().any(|node| objects(round, *node))
    });
    if is_sound {
        return None;
    }

    // Disarming needs both radiators. If it began towards one that has just died, no win would give the other a
    // majority.
    let pair = observed.voters.iter().copied().filter(|voter| round_of(*voter).is_none());
    let is_one_leaving = pair.clone().any(|node| !state.is_radiator(node));
    if !is_one_leaving && !pair.clone().all(|node| answers_now(observed, timing, node)) {
        return None;
    }

    let main = main_radiator(state);
    pair.filter(|node| state.is_radiator(*node)).min_by_key(|&node| {
        (
            !state.can_use_vote(node),
            gives_up_vote(state, observed, node),
            Some(node) != main,
            node != observed.leader,
        )
    })
}

/// The two radiators for which the tie-breaker could be armed, as far as they have reported.
fn able_pair(state: &State, observed: &Observed, timing: &Timing) -> Result<[NodeId; 2], Unarmed> {
    if state.tie_place().is_none() {
        return Err(Unarmed::NoPlace);
    }

    let mut live = able_members(state, observed, timing);
    live.retain(|node| is_steady(observed, *node));
    let pair = <[NodeId; 2]>::try_from(live).map_err(|_| Unarmed::NotTwo)?;
    let stays_on =
        |node: NodeId| state.is_radiator(node) && !state.is_powered_off(node) && stays(observed, node);
    if !pair.into_iter().all(stays_on) {
        return Err(Unarmed::NotTwo);
    }

    for node in pair {
        if !state.may_claim(node) {
            return Err(Unarmed::LacksData(node));
        }
        if let Some(TieReport { reaches_place: false, error: Some(trouble), .. }) = report(observed, node) {
            return Err(Unarmed::PlaceUnreachable { node, error: trouble.clone() });
        }
    }
    if observed.is_upgrading { Err(Unarmed::Upgrading) } else { Ok(pair) }
}

/// The open round, unless it is spent, or its place or its radiators are no longer the right ones.
fn usable_round<'a>(state: &'a State, observed: &Observed, timing: &Timing) -> Option<&'a Round> {
    let round = state.tie_round.as_ref()?;
    let pair = able_pair(state, observed, timing).ok()?;
    let is_spent = pair
        .iter()
        .any(|node| report(observed, *node).is_some_and(|it| it.spent_round == Some(round.number)));
    let has_same_pair = radiators_of(round).iter().all(|node| pair.contains(node));
    (!is_spent && has_same_pair && state.tie_place().as_ref() == Some(&round.place)).then_some(round)
}

fn radiators_of(round: &Round) -> [NodeId; 2] {
    [round.preferred, round.other]
}

fn report(observed: &Observed, node: NodeId) -> Option<&TieReport> {
    observed.reports.get(&node)?.tie.as_ref()
}

fn is_ready(observed: &Observed, round: &Round, node: NodeId) -> bool {
    report(observed, node).is_some_and(|it| it.reaches_place && it.ready_for == Some(round.number))
}

fn are_both_ready(observed: &Observed, round: &Round) -> bool {
    radiators_of(round).iter().all(|node| is_ready(observed, round, *node))
}

/// Whether a radiator has answered well within the time after which its partner claims the round.
fn answers_now(observed: &Observed, timing: &Timing, node: NodeId) -> bool {
    silence_ms(observed, node) <= timing.election_min_ms
}

#[cfg(test)]
mod tests;
