//! Whether the disks under a volume have room for a large write. An image takes space only as it is written, so a
//! volume can have more free space than the disks that it shares with other volumes.

use super::{HomeStatus, RadiatorLine};
use crate::format::bytes;
use crate::states::{ReplicaCondition, VolumeState};
use thermidor_host::advised::Advised;
use thermidor_model::ProblemCode;
use thermidor_model::problem::ProblemSubject;
use thermidor_volume::snapshot;

/// The size from which a write is checked against the disks. Any service writes less than this without a check.
pub const LARGE_WRITE_BYTES: u64 = 16 << 20;

/// The space that has to stay free for a member's log.
const RESERVE_BYTES: u64 = 64 << 20;

/// The volume's file system adds up to one byte in this many.
const OVERHEAD_SHARE: u64 = 20;

impl HomeStatus {
    /// Checks that each replica's disk has room for `writes`, which are volumes with the bytes to add to them. A disk
    /// whose free space is unknown passes, so that a radiator that is away holds nothing up.
    pub fn check_replica_disks(&self, writes: &[(&str, u64)]) -> Result<(), Advised> {
        for radiator in &self.radiators {
            let Some(free_bytes) = radiator.disk_free_bytes else { continue };
            let growth_bytes: u64 =
                writes.iter().filter_map(|(volume, size)| self.image_growth(radiator, volume, *size)).sum();

            let repaired = writes.iter().find(|(volume, _)| has_snapshot_of_repair(radiator, volume));
            let mut needed_bytes = growth_bytes + RESERVE_BYTES;
            if repaired.is_some() {
                needed_bytes += snapshot::reserve_bytes(radiator.disk_size_bytes.unwrap_or(u64::MAX));
            }
            if growth_bytes == 0 || needed_bytes <= free_bytes {
                continue;
            }

            let text = format!(
                "the disk of {} has {} free, and its replica of the data needs {}",
                radiator.name,
                bytes(free_bytes),
                bytes(needed_bytes)
            );
            let hint = match repaired {
                Some((volume, _)) => format!(
                    "make room on that disk, or remove the snapshot from before the repair of {volume}, which keeps all \
                     that is overwritten; `thermidor status` has the command"
                ),
                None => {
                    "make room on that disk; `thermidor volume trim NAME` frees what was deleted in a volume"
                        .to_owned()
                }
            };
            return Err(Advised::new(text, hint));
        }
        Ok(())
    }

    /// Returns by how much a write can grow a volume's files on a radiator, or `None` if no image there receives it.
    fn image_growth(&self, radiator: &RadiatorLine, volume: &str, written_bytes: u64) -> Option<u64> {
        let volume = self.volumes.iter().find(|line| line.name == volume)?;
        let replica = volume.replicas.iter().find(|replica| replica.radiator == radiator.name)?;

        let is_folder = matches!(volume.state, VolumeState::Shared | VolumeState::OnOneRadiatorOnly);
        // A replica whose disk is full first fails, and then waits outside the in-sync set.
        let is_left_out = match replica.state {
            ReplicaCondition::Failed(_) => true,
            ReplicaCondition::Waiting => !replica.in_sync,
            _ => false,
        };
        if is_folder || is_left_out {
            return None;
        }

        let stored_bytes = written_bytes + written_bytes / OVERHEAD_SHARE;
        // Overwritten blocks are copied into the repair's snapshot, which may have the only good copy of a file.
        if has_snapshot_of_repair(radiator, &volume.name) {
            return Some(stored_bytes);
        }
        let holes_bytes = volume.size_bytes.saturating_sub(replica.used_bytes);
        Some(holes_bytes.min(stored_bytes))
    }
}

fn has_snapshot_of_repair(radiator: &RadiatorLine, volume: &str) -> bool {
    let subject = ProblemSubject::Volume { name: volume.to_owned() };
    radiator.problems.iter().any(|it| it.code == ProblemCode::VolumeRepaired && it.subject == subject)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::LeaderView;
    use crate::status::tests::report;
    use thermidor_model::testing::{box_volume, serving_home};

    const GIB: u64 = 1 << 30;

    /// Returns a home in which salon, bureau and cave have this much free space, and a replica of the 100 GiB `box`.
    fn home_with_free_gib(free_gib: [Option<u64>; 3]) -> HomeStatus {
        let mut state = serving_home(3, 1);
        state.volumes.get_mut(&box_volume()).unwrap().size_bytes = 100 * GIB;
        let mut leader = LeaderView { leader: 1, ..LeaderView::default() };
        for (node, free_gib) in (1..).zip(free_gib) {
            let mut reported = report(node, 0);
            reported.disk_free_bytes = free_gib.map(|gib| gib * GIB);
            leader.reports.insert(node, reported);
        }
        HomeStatus::of(&state, Some(&leader))
    }

    #[test]
    fn a_write_that_fits_into_the_volume_is_refused_for_the_disk_of_any_replica() {
        let home = home_with_free_gib([Some(500), Some(30), Some(500)]);
        assert_eq!(home.check_replica_disks(&[("box", 20 * GIB)]), Ok(()));
        let refusal = home.check_replica_disks(&[("box", 40 * GIB)]).unwrap_err();
        assert_eq!(
            refusal.text,
            "the disk of bureau has 30.0 GiB free, and its replica of the data needs 42.1 GiB"
        );
    }

    #[test]
    fn the_volumes_on_one_disk_share_its_free_space() {
        let mut home = home_with_free_gib([Some(30); 3]);
        let mut photos = home.volumes[0].clone();
        photos.name = "photos".into();
        home.volumes.push(photos);
        assert!(home.check_replica_disks(&[("box", 20 * GIB), ("photos", 20 * GIB)]).is_err());
    }

    #[test]
    fn an_image_needs_no_more_than_its_holes() {
        let mut home = home_with_free_gib([Some(500), Some(30), Some(500)]);
        home.volumes[0].replicas[1].used_bytes = 80 * GIB;
        assert_eq!(home.check_replica_disks(&[("box", 40 * GIB)]), Ok(()));
    }

    #[test]
    fn the_snapshot_of_a_repair_needs_room_for_what_is_overwritten() {
        let mut home = home_with_free_gib([Some(500), Some(30), Some(500)]);
        home.volumes[0].replicas[1].used_bytes = 100 * GIB;
        let repaired = thermidor_model::Problem::new(ProblemCode::VolumeRepaired, "repaired");
        home.radiators[1].problems.push(repaired.about(&box_volume()));

        assert_eq!(home.check_replica_disks(&[("box", 20 * GIB)]), Ok(()));
        let refusal = home.check_replica_disks(&[("box", 28 * GIB)]).unwrap_err();
        assert!(refusal.text.ends_with("needs 30.5 GiB"), "{refusal:?}");
    }

    #[test]
    fn unknown_disks_failed_replicas_and_folders_hold_nothing_up() {
        let mut home = home_with_free_gib([Some(500), Some(0), None]);
        home.volumes[0].replicas[1].state = ReplicaCondition::Failed("its disk is full".into());
        assert_eq!(home.check_replica_disks(&[("box", 40 * GIB)]), Ok(()));

        home.volumes[0].replicas[1].state = ReplicaCondition::Waiting;
        home.volumes[0].replicas[1].in_sync = false;
        assert_eq!(home.check_replica_disks(&[("box", 40 * GIB)]), Ok(()));

        let mut home = home_with_free_gib([Some(0); 3]);
        home.volumes[0].state = VolumeState::Shared;
        assert_eq!(home.check_replica_disks(&[("box", 40 * GIB)]), Ok(()));
    }
}
