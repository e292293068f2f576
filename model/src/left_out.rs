//! Whether an image that a rescue has left out has anything that the home lacks. The rescue itself can't tell, because the
//! others may have gone on without the survivor. So it records where the survivor was, and a machine that joins again is
//! compared with that.

use crate::apply::Survivor;
use crate::name::{ReplicaId, VolumeName};
use crate::replica::Position;
use crate::state::State;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A volume's in-sync set, as one member's log has it. Machines keep this on their disks beside their former images.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InSyncSet {
    generation: u64,
    version: u64,
    replicas: BTreeSet<ReplicaId>,
}

/// The replica with which a volume went on at the last rescue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RescuedReplica {
    id: ReplicaId,
    position: Position,
    /// The last in-sync set that the survivor knew. This replica was in it.
    set: InSyncSet,
    pub(crate) left_out: BTreeSet<ReplicaId>,
}

/// What a machine that has joined again still has of a volume.
#[derive(Debug, Clone, Copy)]
pub struct ReturnedImage<'a> {
    pub id: ReplicaId,
    /// The last flush that the image may have acknowledged.
    pub position: Position,
    /// The in-sync set at the end of that machine's log.
    pub set: &'a InSyncSet,
}

impl State {
    /// Returns the in-sync set of each volume that has images.
    pub fn in_sync_sets(&self) -> BTreeMap<VolumeName, InSyncSet> {
        let mut sets = BTreeMap::new();
        for (name, volume) in self.volumes.iter().filter(|(_, volume)| !volume.driver.is_folder()) {
            let replicas =
                volume.in_sync.iter().filter_map(|node| volume.replicas.get(node)).copied().collect();
            sets.insert(
                name.clone(),
                InSyncSet { generation: self.generation, version: volume.set_version, replicas },
            );
        }
        sets
    }

    /// Records the replicas of a home that was just rescued. A replica that lacks writes, or may lack some, proves
    /// nothing and is skipped.
    pub fn record_rescued_replicas(&mut self, before: &Self, survivor: &Survivor) {
        for (name, set) in before.in_sync_sets() {
            let volume = &before.volumes[&name];
            let Some(&id) = volume.replicas.get(&survivor.node) else { continue };
            let Some(&position) = survivor.positions.get(&name) else { continue };
            if set.replicas.contains(&id) && volume.passed_over.is_empty() {
                let left_out = volume.replicas.values().copied().filter(|other| *other != id).collect();
                self.rescued_replicas.insert(name, RescuedReplica { id, position, set, left_out });
            }
        }
    }

    /// Whether the volume has every write that an image from before the last rescue has acknowledged.
    pub fn has_all_writes_of(&self, name: &VolumeName, image: ReturnedImage<'_>) -> bool {
        let Some(rescued) = self.rescued_replicas.get(name) else { return false };
        let is_left_out =
            rescued.left_out.contains(&image.id) && image.set.generation == rescued.set.generation;

        // No flush is acknowledged without the survivor until the log has dropped it.
        let was_never_dropped =
            image.set.replicas.contains(&rescued.id) && image.set.version <= rescued.set.version;
        // But a log can lag behind its image, and the survivor's disk may have been put back.
        let is_no_later = image.position <= rescued.position;
        // While a replica is passed over, the volume itself may have gone back in time.
        let is_sure = self.volumes.get(name).is_some_and(|volume| volume.passed_over.is_empty());

        is_left_out && was_never_dropped && is_no_later && is_sure
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::disaster_recovery::Recoverer;
    use crate::name::NodeId;
    use crate::state::Role;
    use crate::testing::{box_volume, done, join, serving_home};

    const SURVIVOR: NodeId = 2;
    const AT: Position = Position { epoch: 1, seq: 40 };

    fn rescued(before: &State) -> State {
        let mut state = before.clone();
        done(
            &mut state,
            Command::RaiseGeneration { generation_was: before.generation, remain: vec![SURVIVOR] },
        );
        let survivor =
            Survivor { node: SURVIVOR, positions: [(box_volume(), AT)].into(), ..Survivor::default() };
        state.record_rescued_replicas(before, &survivor);
        state
    }

    fn without(state: &State, node: NodeId, passed_over_at: Option<Position>) -> State {
        let volume = box_volume();
        let record = &state.volumes[&box_volume()];
        let epoch = record.epoch;
        let set_was = record.set_version;
        let mut state = state.clone();
        done(&mut state, Command::DropFromSet { volume, epoch, set_was, node, passed_over_at });
        state
    }

    fn has_all(home: &State, id: u64, position: Position, log: &State) -> bool {
        let sets = log.in_sync_sets();
        home.has_all_writes_of(
            &box_volume(),
            ReturnedImage { id: ReplicaId(id), position, set: &sets[&box_volume()] },
        )
    }

    #[test]
    fn an_image_has_nothing_newer_only_if_its_header_and_its_log_both_say_so() {
        let before = serving_home(3, 1);
        let home = rescued(&before);
        let other_generation = State { generation: 7, ..before.clone() };
        for (case, id, position, log, expected) in [
            ("it lost its power", 1, AT, &before, true),
            ("it was behind", 3, Position { seq: 39, ..AT }, &before, true),
            ("a later flush", 1, Position { seq: 41, ..AT }, &before, false),
            ("a later epoch", 1, Position { epoch: 2, seq: 1 }, &before, false),
            ("it dropped the survivor", 1, AT, &without(&before, SURVIVOR, None), false),
            ("a set that the survivor never saw", 1, AT, &without(&before, 3, None), false),
            ("another generation", 1, AT, &other_generation, false),
            ("an unknown replica", 77, AT, &before, false),
        ] {
            assert_eq!(has_all(&home, id, position, log), expected, "{case}");
        }

        let home = rescued(&without(&before, 3, None));
        assert!(has_all(&home, 3, Position::default(), &before), "it was off for long");
        assert!(
            !has_all(&home, 1, AT, &without(&before, SURVIVOR, None)),
            "two halves with the same version"
        );
    }

    #[test]
    fn nothing_is_proved_by_a_volume_that_may_have_lost_writes() {
        let before = serving_home(3, 1);
        let radiator = "neuf".parse().unwrap();
        let address = "10.0.0.9:7470".parse().unwrap();
        for (case, home) in [
            ("the survivor was out of sync", rescued(&without(&before, SURVIVOR, None))),
            ("a replica was passed over", rescued(&without(&before, 3, Some(AT)))),
            ("a second rescue", rescued(&rescued(&before))),
            (
                "a recovery",
                rescued(&before).recovered(1, &Recoverer { radiator, address, key: "k".into() }).1,
            ),
        ] {
            assert!(!has_all(&home, 1, AT, &before), "{case}");
        }
    }

    #[test]
    fn the_proof_ends_when_the_rescued_volume_goes_back_in_time() {
        let before = serving_home(3, 1);
        let mut home = rescued(&before);
        let node = join(&mut home, "grenier", Role::Radiator);
        let volume = home.volumes.get_mut(&box_volume()).unwrap();
        volume.replicas.insert(node, ReplicaId(9));
        volume.in_sync.insert(node);
        assert!(has_all(&home, 1, AT, &before));

        let mut home = without(&home, node, Some(AT));
        assert!(!has_all(&home, 1, AT, &before), "a replica is passed over");

        let volume = box_volume();
        let record = &home.volumes[&box_volume()];
        let epoch = record.epoch;
        let set_was = record.set_version;
        done(&mut home, Command::Promote { volume, epoch, set_was, node: SURVIVOR, positions: [].into() });
        assert!(!has_all(&home, 1, AT, &before), "a person has given up its writes");
    }

    #[test]
    fn a_member_that_stayed_listed_is_not_spared_the_comparison_by_leaving() {
        let before = serving_home(2, 1);
        let mut home = rescued(&before);
        // As if it alone had another volume.
        home.members.insert(1, before.members[&1].clone());
        home.volumes.get_mut(&box_volume()).unwrap().replicas.insert(1, ReplicaId(1));
        done(&mut home, Command::Leave { node: 1 });
        assert!(!home.is_expendable(&box_volume(), ReplicaId(1)));
    }
}
