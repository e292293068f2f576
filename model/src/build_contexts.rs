//! Build contexts as files on the radiators: which ones a home needs, and how many copies make one safe. The state has
//! only their hashes, except for those that [`State::contexts`] holds whole.

use crate::name::{NodeId, ServiceName};
use crate::spec::HomeSpec;
use crate::state::{Role, State};
use std::collections::BTreeSet;

impl HomeSpec {
    /// The hash of each build context, and of each app's archive of files, with the service that uses it.
    pub fn context_hashes(&self) -> BTreeSet<(ServiceName, String)> {
        let mut all = BTreeSet::new();
        for (name, service) in &self.services {
            let of_parts = service.app.iter().flat_map(|app| app.all_parts()).map(|part| &part.build);
            let builds = of_parts.chain([&service.build]).filter_map(|build| build.as_ref()?.hash.as_ref());
            let files = service.app.as_ref().and_then(|app| app.files_hash.as_ref());
            all.extend(builds.chain(files).map(|hash| (name.clone(), hash.clone())));
        }
        all
    }
}

impl State {
    /// Whether the build context with this hash is to be found in a file.
    pub fn is_context_file(&self, hash: &str) -> bool {
        !self.contexts.contains_key(hash)
    }

    /// Returns the context files that a declaration needs.
    pub fn context_files_of(&self, spec: &HomeSpec) -> BTreeSet<(ServiceName, String)> {
        spec.context_hashes().into_iter().filter(|(_, hash)| self.is_context_file(hash)).collect()
    }

    /// Returns the context files of the present declaration, and of those to which an update may roll back.
    pub fn used_context_files(&self) -> BTreeSet<(ServiceName, String)> {
        let mut used = self.spec().map(|spec| self.context_files_of(spec)).unwrap_or_default();
        used.extend(self.former_context_hashes().into_iter().filter(|(_, hash)| self.is_context_file(hash)));
        used
    }

    /// Whether these radiators have enough copies of a build context: more than the home can lose members. Witnesses
    /// get none, so where they make up the number, a copy on every voting radiator that is on has to do.
    pub fn are_enough_context_holders(&self, voters: &BTreeSet<NodeId>, holders: &BTreeSet<NodeId>) -> bool {
        let may_be_lost = voters.len().saturating_sub(1) / 2;

        // A tie-breaker's stand-in keeps no copy either.
        let mut witnesses = voters.iter().filter_map(|voter| crate::tie_breaker::round_of(*voter)).count();
        let mut radiator_lacks_copy = false;
        for (id, member) in self.members.iter().filter(|(id, _)| voters.contains(*id)) {
            match member.role {
                Role::Witness => witnesses += 1,
                Role::Radiator => radiator_lacks_copy |= member.off.is_none() && !holders.contains(id),
            }
        }

        let stand_ins: usize = if radiator_lacks_copy || holders.is_empty() { 0 } else { witnesses };
        holders.len() + stand_ins > may_be_lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::BuildSpec;
    use crate::state::Off;
    use crate::testing::{app_with_contents, home_with_app, join, joined};

    #[test]
    fn an_app_needs_its_archive_and_the_contexts_of_its_parts() {
        let mut app = app_with_contents(&[]);
        app.files_hash = Some("archive".into());
        app.parts.get_mut("web").unwrap().build = Some(BuildSpec {
            context: ".".into(),
            dockerfile: "Dockerfile".into(),
            args: Default::default(),
            hash: Some("context".into()),
        });

        let needed = joined(1).context_files_of(&home_with_app("wiki", app));
        let needed: Vec<_> = needed.iter().map(|(name, hash)| (name.as_str(), hash.as_str())).collect();
        assert_eq!(needed, [("wiki", "archive"), ("wiki", "context")]);
    }

    fn are_enough(state: &State, voters: &[NodeId], holders: &[NodeId]) -> bool {
        let voters = voters.iter().copied().collect();
        let holders = holders.iter().copied().collect();
        state.are_enough_context_holders(&voters, &holders)
    }

    fn turn_off(state: &mut State, node: NodeId) {
        state.members.get_mut(&node).unwrap().off = Some(Off { until_ms: None, power_off: false });
    }

    #[test]
    fn with_a_tie_breaker_each_radiator_that_is_on_needs_the_context() {
        let mut state = joined(2);
        let voters = [1, 2, crate::tie_breaker::stand_in(1)];
        assert!(!are_enough(&state, &voters, &[1]));
        state.members.get_mut(&2).unwrap().off = Some(Off { until_ms: None, power_off: false });
        assert!(are_enough(&state, &voters, &[1]));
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
