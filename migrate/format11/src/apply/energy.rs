//! The radiators' ledgers in the home's state.

use super::{Applied, invalid, stale};
use crate::Feature;
use crate::command::Outcome;
use crate::energy_ledger::{Ledger, RadiatorLedger};
use crate::name::NodeId;
use crate::state::{Role, State};
use std::sync::Arc;

/// Ledgers of members that have left; those of the earliest members go first.
const FORMER_LEDGERS_MAX: usize = 16;

impl State {
    pub(super) fn note_energy(&mut self, node: NodeId, news: &Ledger) -> Applied {
        if !self.has(Feature::Heating) {
            return invalid("the home keeps no energy until every member has the new version");
        }
        let Some(member) = self.members.get(&node).filter(|member| member.role == Role::Radiator) else {
            return stale(format!("{} is no radiator of this home", self.name_of(node)));
        };
        if !news.is_bounded() {
            return invalid(format!("the ledger of {} has too many months or services", member.name));
        }
        let first = || Arc::new(RadiatorLedger { radiator: member.name.clone(), ledger: Ledger::default() });
        Arc::make_mut(self.energy.entry(node).or_insert_with(first)).ledger.merge(news);
        let former: Vec<NodeId> =
            self.energy.keys().copied().filter(|id| !self.members.contains_key(id)).collect();
        for id in former.iter().rev().skip(FORMER_LEDGERS_MAX) {
            self.energy.remove(id);
        }
        Ok(Outcome::Done)
    }
}
