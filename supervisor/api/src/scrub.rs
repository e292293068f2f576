//! The comparison of a volume's replicas: its progress and its findings.

use serde::{Deserialize, Serialize};
use thermidor_model::name::UnixMs;
use thermidor_model::problem::sentences_of;
use thermidor_model::scrub::{ScrubRecord, offset_text};
use thermidor_model::state::{State, Volume};
use thermidor_model::{NodeId, Problem, ProblemCode};

/// What `volume check` has started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StartedCheck {
    /// The replicas are being compared, in the pass of this number.
    Pass(u64),
    /// The last copy has failed and is being checked.
    Failed { node: NodeId, radiator: String },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ScrubStatus {
    /// Number of the current or last pass; 0: none yet.
    pub pass: u64,
    /// Whether a pass is running.
    pub running: bool,
    /// Whether `volume check` started it.
    pub asked: bool,
    /// Extents of 1 MiB that were compared in this pass.
    pub done: u64,
    /// Extents of the volume.
    pub of: u64,
    /// When the pass began, Unix ms.
    pub began_ms: UnixMs,
    /// When the last complete pass ended, Unix ms; 0: none did.
    pub ended_ms: UnixMs,
    /// Radiators whose replicas were not compared in this pass.
    pub left_out: Vec<String>,
    /// Extents repaired in this pass.
    pub repaired: u64,
    pub repaired_ever: u64,
    /// One sentence for each of the latest repairs.
    pub repairs: Vec<String>,
    /// One sentence for each extent that still differs.
    pub differences: Vec<String>,
}

impl ScrubStatus {
    /// Builds the status from the record of the volume's primary.
    pub fn of(state: &State, volume: &Volume, record: &ScrubRecord) -> Self {
        let name = |node| state.name_of(node);
        let left_out = volume.replicas.keys().filter(|node| !record.compared.contains(node));
        Self {
            pass: record.pass,
            running: record.running,
            asked: record.is_requested,
            done: record.next.min(record.extents),
            of: record.extents,
            began_ms: record.began_ms,
            ended_ms: record.ended_ms,
            left_out: left_out.map(|node| name(*node)).collect(),
            repaired: record.repaired,
            repaired_ever: record.repaired_ever,
            repairs: record.repairs.iter().map(|r| r.describe(name)).collect(),
            differences: sentences_of(&differences(state, record)),
        }
    }

    /// Whether all replicas were compared and are identical.
    pub fn all_identical(&self) -> bool {
        self.differences.is_empty() && self.left_out.is_empty()
    }

    /// The progress, such as `MiB 3 of 8`.
    pub fn progress(&self) -> String {
        format!("{} of {}", offset_text(self.done), self.of)
    }
}

/// Returns a problem for each extent that still differs. The problems do not name the volume.
pub(crate) fn differences(state: &State, record: &ScrubRecord) -> Vec<Problem> {
    let mut all = Vec::new();
    for (extent, finding) in &record.open {
        let text = finding.describe(*extent, |node| state.name_of(node));
        let problem = Problem::new(ProblemCode::ReplicasDiffer, text);
        all.push(match finding.hint() {
            Some(hint) => problem.advise(". ", hint),
            None => problem,
        });
    }

    if record.open_more > 0 {
        all.push(Problem::new(
            ProblemCode::ReplicasDiffer,
            format!("{} more extents differ", record.open_more),
        ));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::scrub::{ChecksumState, ExtentScan, Finding};
    use thermidor_model::testing::{box_volume, serving_home};

    #[test]
    fn radiators_are_named_and_replicas_are_identical_only_after_a_complete_comparison() {
        let state = serving_home(3, 1);
        let volume = &state.volumes[&box_volume()];
        let mut record = ScrubRecord {
            pass: 1,
            extents: 8,
            next: 3,
            compared: [1, 2, 3].into(),
            ..ScrubRecord::default()
        };
        let checked = ScrubStatus::of(&state, volume, &record);
        assert!(checked.all_identical() && checked.progress() == "MiB 3 of 8", "{checked:?}");

        record.compared.remove(&2);
        assert_eq!(ScrubStatus::of(&state, volume, &record).left_out, ["bureau"]);

        record.compared.insert(2);
        let scan =
            |hash| ExtentScan { hash: Some([hash; 32]), checksum: ChecksumState::Absent, is_copy: false };
        let finding = Finding::new(0, &[(1, scan(1)), (2, scan(2))].into(), true);
        record.open.insert(5, finding);
        let checked = ScrubStatus::of(&state, volume, &record);
        assert!(!checked.all_identical());
        assert!(checked.differences[0].starts_with("MiB 5 differs: salon against bureau"), "{checked:?}");
    }
}
