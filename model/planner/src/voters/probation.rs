//! A member that was away for long has to answer for a while before the home depends on its vote. Otherwise a bad link
//! would keep changing the voters.

use super::{is_forgotten, is_reachable};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::telemetry::Observed;
use thermidor_model::{NodeId, State};

/// Times are the leader's `leading_ms`.
#[derive(Debug, Clone, Default)]
pub struct Probation {
    /// When it first saw each member in the state. One that has just joined was never away.
    known_ms: BTreeMap<NodeId, u64>,
    /// When it last missed each member that is on probation.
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
