//! Build contexts as files on the radiators: which ones a home needs, and how many copies make one safe. The state has
//! only their hashes. A context from before that feature level stays in [`State::contexts`] for as long as it is used.

use crate::name::{NodeId, ServiceName};
use crate::spec::HomeSpec;
use crate::state::{Role, State};
use std::collections::{BTreeMap, BTreeSet};

/// From this feature level on, new build contexts are files.
pub(crate) const FILES_FROM: u32 = 5;

impl HomeSpec {
    /// The hash of the build context of each service that has one.
    pub fn context_hashes(&self) -> BTreeMap<ServiceName, String> {
        let services = self.services.iter();
        services.filter_map(|(name, s)| Some((name.clone(), s.build.as_ref()?.hash.clone()?))).collect()
    }
}

impl State {
    /// Whether new build contexts travel outside of the log.
    pub fn has_context_files(&self) -> bool {
        self.feature_level >= FILES_FROM
    }

    /// Whether the build context with this hash is to be found in a file.
    pub fn is_context_file(&self, hash: &str) -> bool {
        self.has_context_files() && !self.contexts.contains_key(hash)
    }

    /// The files that a declaration needs: the hash, by service.
    pub fn context_files_of(&self, spec: &HomeSpec) -> BTreeMap<ServiceName, String> {
        spec.context_hashes().into_iter().filter(|(_, hash)| self.is_context_file(hash)).collect()
    }

    /// The same for the present declaration.
    pub fn used_context_files(&self) -> BTreeMap<ServiceName, String> {
        self.spec().map(|spec| self.context_files_of(spec)).unwrap_or_default()
    }

    /// Whether these radiators have enough copies of a build context: more than the home can lose members. Witnesses get
    /// none, so where they make up the number, a copy on every voting radiator that is on has to do.
    pub fn are_enough_context_holders(&self, voters: &BTreeSet<NodeId>, holders: &BTreeSet<NodeId>) -> bool {
        let may_be_lost = voters.len().saturating_sub(1) / 2;
        let (mut witnesses, mut is_one_lacking) = (0, false);
        for (id, member) in self.members.iter().filter(|(id, _)| voters.contains(*id)) {
            match member.role {
                Role::Witness => witnesses += 1,
                Role::Radiator => is_one_lacking |= member.off.is_none() && !holders.contains(id),
            }
        }
        let stand_ins: usize = if is_one_lacking || holders.is_empty() { 0 } else { witnesses };
        holders.len() + stand_ins > may_be_lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Off;
    use crate::testing::{join, joined};

    fn are_enough(state: &State, voters: &[NodeId], holders: &[NodeId]) -> bool {
        let (voters, holders) = (voters.iter().copied().collect(), holders.iter().copied().collect());
        state.are_enough_context_holders(&voters, &holders)
    }

    fn turn_off(state: &mut State, node: NodeId) {
        state.members.get_mut(&node).unwrap().off = Some(Off { until_ms: None, power_off: false });
    }

    #[test]
    fn a_context_outlives_any_minority_of_the_voters() {
        let mut state = joined(5);
        assert!(!are_enough(&state, &[1, 2, 3, 4, 5], &[1, 2]));
        assert!(are_enough(&state, &[1, 2, 3, 4, 5], &[1, 2, 5]));
        assert!(are_enough(&state, &[1, 2, 3], &[1, 5]), "a copy counts without a vote too");
        assert!(are_enough(&state, &[1], &[1]), "the others have given up their votes");
        turn_off(&mut state, 2);
        turn_off(&mut state, 3);
        assert!(!are_enough(&state, &[1, 2, 3], &[1]), "one of them must be up for a majority");
    }

    #[test]
    fn beside_a_witness_every_radiator_that_is_on_holds_a_context() {
        let mut state = joined(2);
        let voters = [1, 2, join(&mut state, "grenier", Role::Witness)];
        assert!(are_enough(&state, &voters, &[1, 2]));
        assert!(!are_enough(&state, &voters, &[1]));
        turn_off(&mut state, 2);
        assert!(are_enough(&state, &voters, &[1]));
        assert!(!are_enough(&state, &voters, &[]));
    }
}
