//! Where in a volume's history a replica or a backup is, determined without a clock.
//!
//! A volume's writes are numbered by epoch and sequence. After a rescue, a promotion or a recovery the volume goes on
//! from an earlier point, and its numbers say nothing about the writes that were left behind. So each of these events
//! begins a *branch*.

use crate::name::{UnixMs, VolumeName};
use crate::replica::Position;
use crate::state::State;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// A point at which a volume's history has left an earlier history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branch {
    /// When the branch began. The time only serves to distinguish it from other branches.
    pub id: UnixMs,
    /// The position of the replica that went on.
    pub from: Position,
    /// Whether a backup was restored onto that replica, so that the branch has later writes too.
    pub is_restored: bool,
}

/// A position in a volume's history, with the branches that lead to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumePosition {
    pub volume: VolumeName,
    /// The branches, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub branches: Vec<Branch>,
    /// The position on the last branch.
    pub position: Position,
}

impl VolumePosition {
    /// Returns whether a backup is older (`Less`) or newer (`Greater`) than this replica, or `None` if each has writes
    /// that the other lacks.
    pub fn age_of(&self, backup: &Self) -> Option<Ordering> {
        let shared = self.branches.iter().zip(&backup.branches).take_while(|(a, b)| a.id == b.id).count();
        match (self.branches.get(shared), backup.branches.get(shared)) {
            (None, None) => Some(backup.position.cmp(&self.position)),
            (None, Some(theirs)) => (self.position <= theirs.from).then_some(Ordering::Greater),
            (Some(ours), None) => {
                (ours.is_restored || backup.position <= ours.from).then_some(Ordering::Less)
            }
            (Some(_), Some(_)) => None,
        }
    }
}

impl State {
    /// A position on the present branch of a volume.
    pub fn volume_position(&self, volume: &VolumeName, position: Position) -> VolumePosition {
        let branches = self.volume_branches.get(volume).cloned().unwrap_or_default();
        VolumePosition { volume: volume.clone(), branches, position }
    }

    pub(crate) fn begin_branch(&mut self, volume: &VolumeName, branch: Branch) {
        self.volume_branches.entry(volume.clone()).or_default().push(branch);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::box_volume;
    use Ordering::{Equal, Greater, Less};

    fn at(branches: &[Branch], epoch: u64, seq: u64) -> VolumePosition {
        VolumePosition {
            volume: box_volume(),
            branches: branches.to_vec(),
            position: Position { epoch, seq },
        }
    }

    #[test]
    fn a_backup_is_newer_only_if_it_has_every_write_of_the_replica() {
        let kept = Branch { id: 1, from: Position { epoch: 7, seq: 500 }, is_restored: false };
        let restored = Branch { id: 2, is_restored: true, ..kept };
        for (case, replica, backup, expected) in [
            ("later in the epoch", at(&[], 7, 500), at(&[], 7, 501), Some(Greater)),
            ("a later epoch", at(&[], 7, 500), at(&[], 8, 2), Some(Greater)),
            ("the same", at(&[], 7, 500), at(&[], 7, 500), Some(Equal)),
            ("an earlier epoch", at(&[], 7, 2), at(&[], 6, 900), Some(Less)),
            ("on one branch", at(&[kept], 8, 2), at(&[kept], 8, 3), Some(Greater)),
            ("a branch from a later point", at(&[], 7, 400), at(&[kept], 8, 3), Some(Greater)),
            ("a branch from an earlier point", at(&[], 7, 600), at(&[kept], 8, 3), None),
            ("the same with a lower number", at(&[], 9, 1), at(&[kept], 8, 3), None),
            ("from before the replica's branch", at(&[kept], 8, 3), at(&[], 7, 500), Some(Less)),
            ("left behind by the replica's branch", at(&[kept], 12, 3), at(&[], 9, 1), None),
            ("restored onto the replica's branch", at(&[restored], 8, 3), at(&[], 9, 1), Some(Less)),
            ("two rescues of one home", at(&[kept], 8, 3), at(&[restored], 8, 9), None),
        ] {
            assert_eq!(replica.age_of(&backup), expected, "{case}");
        }
    }
}
