//! Keeps the declaration in step with the membership, so that a machine that joins needs no entry in home.yaml.

use crate::name::RadiatorName;
use crate::state::State;
use std::collections::BTreeSet;

impl State {
    pub fn radiator_names(&self) -> BTreeSet<RadiatorName> {
        self.radiators().map(|(_, member)| member.name.clone()).collect()
    }

    /// The text is the same afterwards, so the declaration keeps its revision.
    pub(crate) fn fit_declaration_to_members(&mut self) {
        let members = self.radiator_names();
        let Some(declared) = &mut self.declared else { return };
        let spec = &mut declared.spec;
        spec.fit_to_members(&members);

        self.overrides.heat_off.retain(|radiator| spec.radiators.contains_key(radiator));
        for (name, volume) in &mut self.volumes {
            if let Some(wanted) = spec.volumes.get(name) {
                volume.replicas_wanted = wanted.replicas;
                volume.durability = wanted.durability;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::command::Command;
    use crate::state::{Role, State};
    use crate::testing::{box_volume, declare, done, home_spec, join, joined};

    fn radiators_and_replicas(state: &State) -> (usize, u32) {
        (state.spec().unwrap().radiators.len(), state.volumes[&box_volume()].replicas_wanted)
    }

    #[test]
    fn a_machine_is_a_radiator_with_a_replica_from_its_joining_to_its_leaving() {
        let mut state = joined(1);
        let mut spec = home_spec(1);
        spec.volumes.get_mut(&box_volume()).unwrap().is_replicas_given = false;
        let first = declare(&state, spec.clone());
        done(&mut state, first);

        // This plan does not know the machines that join before it is confirmed.
        let planned = declare(&state, spec);
        let bureau = join(&mut state, "bureau", Role::Radiator);
        join(&mut state, "pi", Role::Witness);
        assert_eq!(radiators_and_replicas(&state), (2, 2));
        done(&mut state, planned);
        assert_eq!(radiators_and_replicas(&state), (2, 2));

        done(&mut state, Command::Leave { node: bureau });
        assert_eq!(radiators_and_replicas(&state), (1, 1));
    }
}
