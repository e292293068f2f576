//! Compares chosen extents at once, whether or not a pass is running. They are scrubbed as suspects, so they are
//! repaired or reported as in a pass.

use super::Primary;
use std::collections::BTreeSet;

/// How far the extents of [`PrimaryEvent::SpotCheck`](crate::PrimaryEvent::SpotCheck) have been compared.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SpotCheckProgress {
    /// How many spot checks were asked for in this epoch.
    pub requested: u64,
    /// Extents that are still to be compared or repaired.
    pub extents_left: u64,
}

impl Primary {
    pub fn spot_check_progress(&self) -> SpotCheckProgress {
        SpotCheckProgress {
            requested: self.scrub.spot_checks,
            extents_left: self.scrub.suspects.len() as u64,
        }
    }

    pub(in crate::primary) fn begin_spot_check(&mut self, extents: &BTreeSet<u64>) {
        self.scrub.spot_checks += 1;
        for extent in extents.range(..self.extents()) {
            self.scrub.suspects.entry(*extent).or_default();
        }
    }

    pub(in crate::primary) fn continue_spot_check(&mut self) {
        // A pass scrubs the suspects itself.
        if self.scrub.record.running || self.scrub.suspects.is_empty() {
            return;
        }
        if self.detaching {
            self.scrub.held = None;
            self.scrub.repairing = None;
            self.scrub.in_flight.clear();
            self.scrub.suspects.clear();
            return;
        }

        if let Some(members) = self.scrub_members()
            && self.clear_marks_first()
        {
            self.scrub_suspect(&members);
        }
    }
}
