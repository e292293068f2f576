//! Which images of radiators that have left may be overwritten when such a machine joins again. An image is listed only
//! while the volume is known to have every acknowledged write that the image has.

use crate::name::{NodeId, ReplicaId, VolumeName};
use crate::state::State;

/// How many former replicas are listed for one volume. The oldest goes first, and its image is then kept like any
/// other.
const FORMER_REPLICAS_MAX: usize = 8;

impl State {
    /// Lists the replicas of a member that leaves, except those that may have later writes than the others.
    pub(super) fn list_former_replicas(&mut self, node: NodeId) {
        for (name, volume) in &self.volumes {
            // The record that the volume may have lost writes leaves with this member. Listed images may have them.
            if volume.passed_over.contains_key(&node) {
                self.former_replicas.remove(name);
                self.rescued_replicas.remove(name);
                continue;
            }

            let Some(id) = volume.replicas.get(&node) else { continue };
            if volume.driver.is_folder() {
                continue;
            }
            // The replica may have gone on without the survivor of a rescue. Only its own disk can tell.
            if self.rescued_replicas.get(name).is_some_and(|rescued| rescued.left_out.contains(id)) {
                continue;
            }

            let listed = self.former_replicas.entry(name.clone()).or_default();
            listed.push(*id);
            listed.drain(..listed.len().saturating_sub(FORMER_REPLICAS_MAX));
        }
    }

    /// Protects the images of former members when a volume loses writes, because those images may have them.
    pub(super) fn keep_former_images(&mut self, name: &VolumeName) {
        self.former_replicas.remove(name);
        self.rescued_replicas.remove(name);
    }

    /// Whether the image with this identity has nothing that the volume lacks.
    pub fn is_expendable(&self, name: &VolumeName, id: ReplicaId) -> bool {
        let is_listed = self.former_replicas.get(name).is_some_and(|listed| listed.contains(&id));
        // While a replica is passed over, the volume itself may have gone back in time.
        is_listed && self.volumes.get(name).is_some_and(|volume| volume.passed_over.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::disaster_recovery::Recoverer;
    use crate::placement::StopReason;
    use crate::replica::Position;
    use crate::testing::{box_volume, declare, done, home_spec, mail, serving_home};

    const CAVE: NodeId = 3;

    fn is_expendable(state: &State) -> bool {
        state.is_expendable(&box_volume(), ReplicaId(CAVE))
    }

    fn without_cave() -> State {
        let mut state = serving_home(3, 1);
        assert!(!is_expendable(&state), "it is a replica");
        done(&mut state, Command::Leave { node: CAVE });
        assert!(is_expendable(&state));
        state
    }

    fn drop_from_set(state: &mut State, node: NodeId, passed_over_at: Option<Position>) {
        let volume = box_volume();
        let record = &state.volumes[&box_volume()];
        let epoch = record.epoch;
        let set_was = record.set_version;
        done(state, Command::DropFromSet { volume, epoch, set_was, node, passed_over_at });
    }

    fn promote(state: &mut State, node: NodeId) {
        let volume = box_volume();
        let record = &state.volumes[&box_volume()];
        let epoch = record.epoch;
        let set_was = record.set_version;
        done(state, Command::Promote { volume, epoch, set_was, node, positions: [].into() });
    }

    fn stop(state: &mut State) {
        done(
            state,
            Command::Stop { service: mail(), epoch_was: 1, next: None, reason: StopReason::Requested },
        );
        done(state, Command::Stopped { service: mail(), epoch_was: 1, node: 1 });
    }

    #[test]
    fn an_image_is_kept_once_the_volume_has_gone_on_with_an_older_replica() {
        let mut state = without_cave();
        drop_from_set(&mut state, 2, None);
        stop(&mut state);
        promote(&mut state, 2);
        assert!(!is_expendable(&state));

        let mut state = without_cave();
        drop_from_set(&mut state, 2, Some(Position::default()));
        assert!(!is_expendable(&state), "the volume may have lost writes");
        promote(&mut state, 1);
        assert!(!is_expendable(&state), "a person has given them up");

        let mut state = without_cave();
        drop_from_set(&mut state, 2, Some(Position::default()));
        done(&mut state, Command::Leave { node: 2 });
        assert!(!is_expendable(&state), "it may now be the only one with those writes");
    }

    #[test]
    fn an_image_is_kept_after_a_rescue_or_a_recovery() {
        let mut state = without_cave();
        let radiator = "neuf".parse().unwrap();
        let address = "10.0.0.9:7470".parse().unwrap();
        assert!(!is_expendable(&state.recovered(1, &Recoverer { radiator, address, key: "k".into() }).1));
        done(&mut state, Command::RaiseGeneration { generation_was: 1, remain: vec![2] });
        assert!(!is_expendable(&state));
    }

    #[test]
    fn an_image_is_not_one_of_a_new_volume_with_the_same_name() {
        let mut state = without_cave();
        stop(&mut state);
        let mut empty = home_spec(2);
        empty.services.clear();
        empty.volumes.clear();
        let without = declare(&state, empty);
        done(&mut state, without);

        done(&mut state, Command::RemoveVolume { volume: box_volume() });
        let again = declare(&state, home_spec(2));
        done(&mut state, again);
        assert!(!is_expendable(&state));
    }

    #[test]
    fn nothing_is_listed_of_a_replica_that_was_passed_over() {
        let mut state = serving_home(3, 1);
        drop_from_set(&mut state, CAVE, Some(Position::default()));
        done(&mut state, Command::Leave { node: CAVE });
        assert!(state.former_replicas.is_empty());
    }
}
