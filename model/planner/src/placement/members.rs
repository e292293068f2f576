//! Members: the end of `off --until`, who votes, and who leads.

use super::view::silence_ms;
use super::{Action, Now};
use crate::voters;
use thermidor_model::telemetry::Observed;
use thermidor_model::{Command, State};

/// Turns radiators on whose `off --until` has passed; makes the members voters that `voters` chooses.
pub(super) fn members(state: &State, observed: &Observed, now: Now, actions: &mut Vec<Action>) {
    for (node, member) in &state.members {
        if member.off.and_then(|off| off.until_ms).is_some_and(|until| until <= now.unix_ms) {
            actions.push(Action::Propose(Command::On { node: *node }));
        }
    }
    let wanted = voters::voters(state, observed, &state.timing);
    if wanted == observed.voters || wanted.is_empty() {
        return;
    }
    let heir = wanted
        .intersection(&observed.voters)
        .filter(|n| **n != observed.leader)
        .min_by_key(|n| silence_ms(observed, **n))
        .filter(|n| silence_ms(observed, **n) <= voters::REACHABLE_MS);
    match heir {
        Some(heir) if !wanted.contains(&observed.leader) => actions.push(Action::TransferLeader(*heir)),
        _ => actions.push(Action::SetVoters(wanted)),
    }
}
