//! The progress of a resync, which a replica keeps in its header so that a cut does not undo it.

use serde::{Deserialize, Serialize};

/// The extents before `extent` are durably as they were on the primary at `seq`, unless it has written them since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CheckpointStep {
    pub seq: u64,
    pub extent: u64,
}

/// How far a resync from the primary of `epoch` has come.
///
/// A session that goes back to extents that were written meanwhile records its progress as a further step, with a
/// later number and a lower extent. The earlier step still vouches for the rest, until the session has passed it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Checkpoint {
    pub epoch: u64,
    /// The steps, oldest first. The oldest reaches furthest.
    pub steps: Vec<CheckpointStep>,
}

impl Checkpoint {
    /// The number of the latest step.
    pub(crate) fn seq(&self) -> u64 {
        self.steps.last().map_or(0, |step| step.seq)
    }

    /// The first extent that no step has reached.
    pub(crate) fn end(&self) -> u64 {
        self.steps.first().map_or(0, |step| step.extent)
    }

    /// Whether the replica has an extent whose last write has this number.
    pub(crate) fn covers(&self, extent: u64, written_seq: u64) -> bool {
        self.steps.iter().any(|step| extent < step.extent && written_seq <= step.seq)
    }

    /// Adds a step in place of those that it has passed.
    pub(crate) fn advance(&mut self, latest: CheckpointStep, steps_max: usize) {
        self.steps.retain(|step| step.extent > latest.extent);
        self.steps.push(latest);

        // The header has limited room. Forgetting a step only costs comparisons, so the one with the fewest extents
        // of its own goes. The latest always stays, because the resync ends only if that one advances.
        let own_extents = |index: &usize| self.steps[*index].extent - self.steps[index + 1].extent;
        if self.steps.len() > steps_max
            && let Some(shortest) = (0..self.steps.len() - 1).min_by_key(own_extents)
        {
            self.steps.remove(shortest);
        }
    }
}
