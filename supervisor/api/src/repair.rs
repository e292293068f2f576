//! What people are told about damaged file systems and failing disks.

use crate::leader_view::LeaderView;
use crate::repair_losses::{RepairLosses, losses_text, restore_advice};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use thermidor_model::problem::Severity;
use thermidor_model::scrub::ScrubRecord;
use thermidor_model::{NodeId, Problem, ProblemCode, ServiceName, SnapshotName, State, VolumeName};
use thermidor_volume::health::{Checked, Damage, Health, Obstacle};

/// A disk is to be replaced after two repairs within so many days.
const REPAIRS_WITHIN_DAYS: u64 = 90;

/// A volume on its active radiator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairProgress {
    pub radiator: String,
    pub service: ServiceName,
    pub health: Health,
    /// `None`: the volume is not mounted.
    pub lost_and_found: Option<LostAndFound>,
    /// The losses of the last repair whose snapshot is still there; `None` if there is no list.
    pub losses: Option<RepairLosses>,
}

/// Where e2fsck puts the files that have lost their names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostAndFound {
    pub path: PathBuf,
    pub entries: usize,
}

pub fn checked_text(volume: &VolumeName, checked: Checked) -> String {
    match checked {
        Checked::NoDamage => format!("{volume}: its file system was checked, and has no damage"),
        Checked::Repaired => format!("{volume}: its file system was damaged, and is repaired now"),
    }
}

pub fn damage_problem(volume: &VolumeName, service: &ServiceName, damage: &Damage) -> Problem {
    let problem = |text| {
        Problem::new(ProblemCode::VolumeDamaged, format!("the file system of {volume} {text}"))
            .affecting([service])
    };
    let Damage::Unrepaired(obstacle) = damage else {
        let under_way = problem(format!("is being checked and repaired, and {service} is stopped meanwhile"));
        return Problem { severity: Severity::Notice, ..under_way.about(volume) };
    };

    let full_check = format!(
        "run `thermidor volume repair {volume}`, which may delete damaged files. It lists them, and says how to bring \
         them back from a backup"
    );
    let hint = match obstacle {
        Obstacle::NeedsFullCheck => full_check,
        Obstacle::Recurring => format!("test this radiator's memory and disk, and {full_check}"),
        Obstacle::Unfinished(_) => format!("once that has passed, {full_check}"),
        Obstacle::ReplicasDiffer => format!(
            "move {service} to the radiator on which it works best, and run `thermidor volume repair {volume} \
             --accept-loss`, which overwrites the other replicas"
        ),
        Obstacle::NoSnapshot(_) => format!(
            "fix that, and run `thermidor volume repair {volume}`, which may delete damaged files. With `--accept-loss` it \
             needs no snapshot"
        ),
        Obstacle::BeyondRepair(_) => {
            format!("restore {service} into an empty volume: see \"A damaged file system\" in the manual")
        }
    };
    problem(format!("is damaged, and {obstacle}")).about(volume).advise(". ", hint).without_command()
}

/// Returns the problems about a repair's snapshot: the repair may have cost files, and the snapshot takes room. A
/// snapshot that was given up is a further problem: if it replaced the first, people would get an all-clear for that.
pub fn snapshot_problems(
    state: &State,
    volume: &VolumeName,
    radiator: &str,
    health: &Health,
    losses: Option<&RepairLosses>,
) -> Vec<Problem> {
    let Some(last) = health.snapshots.last() else { return Vec::new() };
    let problem = |name: &SnapshotName, text: String, losses: Option<&RepairLosses>| {
        let advice = restore_advice(state, volume, losses).map(|advice| advice + ". ").unwrap_or_default();
        let hint = format!(
            "{advice}Once you miss nothing, run `thermidor volume rm-snapshot {volume} {name} --on {radiator}`"
        );
        Problem::new(ProblemCode::VolumeRepaired, text).about(volume).advise(". ", hint).without_command()
    };

    let text = format!(
        "the snapshot {last} was taken before a repair of the volume {volume}. {}",
        losses_text(losses, radiator)
    );
    let mut problems = vec![problem(last, text, losses)];
    for (name, reason) in &health.given_up {
        let text = format!(
            "the snapshot {name} from before a repair of the volume {volume} was given up ({reason}), so no file can be \
             fetched from it"
        );
        let its_losses = if name == last { losses } else { None };
        problems.push(problem(name, text, its_losses).with_aspect(format!("{name}-given-up")));
    }
    problems
}

pub(crate) fn failing_disks(state: &State, leader: &LeaderView) -> Vec<Problem> {
    let records = state
        .volumes
        .iter()
        .filter_map(|(name, volume)| leader.reports.get(&volume.active?)?.replicas.get(name)?.scrub.as_ref());

    let problem = |(node, count): (NodeId, usize)| {
        if count <= 1 {
            return None;
        }
        let name = &state.members.get(&node)?.name;
        let text =
            format!("the disk of {name} keeps damaging data: {count} places had to be repaired lately");
        let hint = format!("run `thermidor leave {name}`, replace the disk, and let the machine join again");
        Some(Problem::new(ProblemCode::DiskFailing, text).about(name).advise(". ", hint))
    };
    recent_repairs(records).into_iter().filter_map(problem).collect()
}

/// A repair stops counting only when a much later comparison has ended.
fn recent_repairs<'a>(records: impl Iterator<Item = &'a ScrubRecord>) -> BTreeMap<NodeId, usize> {
    let mut counts = BTreeMap::new();
    for record in records {
        let recent =
            record.repairs.iter().filter(|it| it.at_ms + REPAIRS_WITHIN_DAYS * 86_400_000 > record.ended_ms);
        // Of several replicas that were wrong, all but one have probably only copied the damage.
        for node in recent.filter(|it| it.wrong.len() == 1).flat_map(|it| &it.wrong) {
            *counts.entry(*node).or_default() += 1;
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::kept_backups::{Cutoff, KeepReason, KeptBackup};
    use thermidor_model::scrub::Repair;
    use thermidor_model::testing::{box_volume, mail, serving_home};

    #[test]
    fn a_snapshot_that_is_given_up_is_news_and_the_advice_stays() {
        let mut state = serving_home(3, 1);
        let reason = KeepReason::Repair { volume: box_volume(), epoch: 2 };
        let backup = KeptBackup { reason, since_ms: 0, before: Cutoff::generation(2), newest: None };
        state.kept_backups.insert(mail(), vec![backup]);
        let problems = |health: &Health| snapshot_problems(&state, &box_volume(), "salon", health, None);

        let name = SnapshotName::new("before-repair-1").unwrap();
        let mut health = Health { snapshots: vec![name.clone()], ..Health::default() };
        let [kept] = &problems(&health)[..] else { panic!("there is one problem") };
        health.given_up.insert(name, "the disk became full".into());
        let [still, given_up] = &problems(&health)[..] else { panic!("there are two problems") };

        assert_eq!(still.id(), kept.id());
        assert_ne!(given_up.id(), kept.id());
        let text = format!("{given_up:?}");
        for part in
            ["given up (the disk became full)", "thermidor restore mail", "rm-snapshot box before-repair-1"]
        {
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn the_repairs_of_all_volumes_count_until_a_much_later_comparison() {
        let record = |ended_days: u64| ScrubRecord {
            repairs: vec![Repair { at_ms: 0, extent: 4, wrong: vec![2] }],
            ended_ms: ended_days * 86_400_000,
            ..ScrubRecord::default()
        };
        assert_eq!(recent_repairs([0, 89, 91].map(record).iter()), [(2, 2)].into());
    }
}
