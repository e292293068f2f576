//! Keeps the declaration in step with the membership, so that a machine that joins needs no entry in home.yaml.

use crate::name::RadiatorName;
use crate::state::State;
use std::collections::BTreeSet;

impl State {
    pub fn radiator_names(&self) -> BTreeSet<RadiatorName> {
        self.radiators().map(|(_, member)| member.name.clone()).collect()
    }

    /// Makes every member that is not a witness a radiator of the declaration.
    pub(crate) fn fit_declaration_to_members(&mut self) {
        self.fit_declaration_to(self.radiator_names());
    }

    /// Fits the declaration to a join or a leave. A member that an earlier release has left idle stays idle until a
    /// plan has shown it.
    pub(super) fn follow_membership(&mut self, joined: Option<&RadiatorName>) {
        let mut members = self.radiator_names();
        members.retain(|name| {
            Some(name) == joined || self.spec().is_some_and(|it| it.radiators.contains_key(name))
        });
        self.fit_declaration_to(members);
    }

    pub(super) fn raise_awaited_durabilities(&mut self) {
        let Some(declared) = &mut self.declared else { return };
        for (name, wanted) in &mut declared.spec.volumes {
            if let Some(durability) = wanted.awaited_durability()
                && let Some(volume) = self.volumes.get_mut(name)
                && volume.in_sync.len() >= durability as usize
            {
                wanted.durability = durability;
                volume.durability = durability;
            }
        }
    }

    /// Fits the stored declaration to `members`. Its text is the same afterwards, so it keeps its revision.
    fn fit_declaration_to(&mut self, members: BTreeSet<RadiatorName>) {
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
    use crate::spec::OnDegraded;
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

    #[test]
    fn a_volume_that_stops_without_its_copies_demands_a_second_one_once_it_has_that() {
        let mut state = joined(1);
        let mut spec = home_spec(1);
        let wanted = spec.volumes.get_mut(&box_volume()).unwrap();
        wanted.is_replicas_given = false;
        wanted.is_durability_given = false;
        wanted.on_degraded = OnDegraded::Stop;
        let first = declare(&state, spec);
        done(&mut state, first);

        let bureau = join(&mut state, "bureau", Role::Radiator);
        assert_eq!(state.volumes[&box_volume()].durability, 1);
        state.volumes.get_mut(&box_volume()).unwrap().in_sync = [1, bureau].into();
        state.raise_awaited_durabilities();
        assert_eq!(state.volumes[&box_volume()].durability, 2);
    }
}
