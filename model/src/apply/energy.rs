//! The radiators' ledgers in the home's state.

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::energy_ledger::{Ledger, RadiatorLedger};
use crate::name::NodeId;
use crate::refusal::HeatRefusal;
use crate::state::{Role, State};
use std::sync::Arc;

/// How many ledgers of members that have left are kept. The ledgers of the earliest members go first.
const FORMER_LEDGERS_MAX: usize = 16;

impl State {
    pub(super) fn record_energy(&mut self, node: NodeId, update: &Ledger) -> Applied {
        let Some(member) = self.members.get(&node).filter(|member| member.role == Role::Radiator) else {
            return refuse(HeatRefusal::NoRadiator { name: self.name_of(node) });
        };
        if !update.is_bounded() {
            return refuse(HeatRefusal::LedgerTooLarge { radiator: member.name.to_string() });
        }

        let new_ledger =
            || Arc::new(RadiatorLedger { radiator: member.name.clone(), ledger: Ledger::default() });
        Arc::make_mut(self.energy.entry(node).or_insert_with(new_ledger)).ledger.merge(update);

        let former: Vec<NodeId> =
            self.energy.keys().copied().filter(|id| !self.members.contains_key(id)).collect();
        for id in former.iter().rev().skip(FORMER_LEDGERS_MAX) {
            self.energy.remove(id);
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, Proposal};
    use crate::testing::{done, join, joined};

    fn record_command(node: NodeId, total_kwh: f64) -> Command {
        Command::RecordEnergy { node, ledger: Ledger { total_kwh, ..Ledger::default() } }
    }

    #[test]
    fn a_note_changes_only_the_ledger_and_a_repeated_or_late_one_nothing() {
        let before = joined(2);
        let mut state = before.clone();
        done(&mut state, record_command(2, 7.0));
        let recorded = state.clone();
        assert!(Arc::ptr_eq(&recorded.energy[&2], &state.energy[&2]));

        done(&mut state, record_command(2, 7.0));
        done(&mut state, record_command(2, 3.0));
        assert_eq!(state, recorded);
        assert_eq!(state.energy[&2].ledger.total_kwh, 7.0);
        assert_eq!(State { energy: Default::default(), ..state }, before);
    }

    #[test]
    fn only_radiators_have_a_ledger() {
        let mut state = joined(1);
        let witness = join(&mut state, "pi", Role::Witness);
        for node in [witness, 9] {
            let outcome = state.apply(&Proposal { at_ms: 0, command: record_command(node, 1.0) });
            assert!(matches!(outcome, Outcome::Refused(_)) && state.energy.is_empty(), "{outcome:?}");
        }
    }

    #[test]
    fn the_ledgers_of_the_latest_former_members_stay() {
        let mut state = joined(1);
        for _ in 0..FORMER_LEDGERS_MAX + 2 {
            let node = join(&mut state, "bureau", Role::Radiator);
            done(&mut state, record_command(node, 1.0));
            done(&mut state, Command::Leave { node });
        }
        done(&mut state, record_command(1, 1.0));

        let kept: Vec<NodeId> = state.energy.keys().copied().collect();
        assert_eq!((kept.len(), kept[0], kept[1]), (FORMER_LEDGERS_MAX + 1, 1, 4));
        assert_eq!(state.energy[&4].radiator.as_str(), "bureau");
    }
}
