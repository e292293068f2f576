//! Queries about the home's past.

use crate::event::{Event, Fact};
use crate::name::{NodeId, RadiatorName, UnixMs, VolumeName};
use crate::problem::{OpenProblem, ProblemId};
use crate::state::State;

impl State {
    /// When a member's replica of a volume was removed since home.yaml was last applied, oldest first.
    pub fn replica_removals(&self, volume: &VolumeName, node: NodeId) -> Vec<UnixMs> {
        self.memory.replica_removals(volume, node).to_vec()
    }

    /// Whether a member of that name has left the home.
    pub fn has_left(&self, name: &RadiatorName) -> bool {
        self.memory.has_left(name)
    }

    /// Returns the last event whose fact matches. The list of events is limited, but no kind of event pushes out the
    /// last events of another kind.
    pub fn last_event(&self, matches: impl Fn(&Fact) -> bool) -> Option<&Event> {
        self.events.iter().rfind(|event| matches(&event.fact))
    }

    /// Whether the household has heard of this problem or of its cause, and not of its end.
    pub fn is_reported(&self, id: &ProblemId) -> bool {
        self.problems.get(id).is_some_and(OpenProblem::is_reported)
    }
}

#[cfg(test)]
mod tests {
    use crate::Command;
    use crate::testing::{box_volume, declare, done, flood, home_spec, serving_home};

    #[test]
    fn a_flood_of_events_changes_no_answer() {
        let mut state = serving_home(3, 1);
        let set_was = state.volumes[&box_volume()].set_version;
        done(&mut state, Command::RemoveReplica { volume: box_volume(), set_was, node: 2 });
        done(&mut state, Command::Leave { node: 3 });
        flood(&mut state);

        assert_eq!(state.replica_removals(&box_volume(), 2).len(), 1);
        assert!(state.has_left(&"cave".parse().unwrap()));
        assert!(!state.has_left(&"bureau".parse().unwrap()));

        let again = declare(&state, home_spec(3));
        done(&mut state, again);
        assert_eq!(state.replica_removals(&box_volume(), 2), [0; 0], "home.yaml was applied since");
    }
}
