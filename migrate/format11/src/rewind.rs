//! Volumes that went back in time: they go on from a replica that may lack acknowledged writes. Mail programs remember
//! numbers that the lost writes gave out, so the folders of such a volume need new ones.

use crate::Feature;
use crate::name::{UnixMs, VolumeName};
use crate::state::State;

impl State {
    /// Records that a volume goes on from a replica that lacks acknowledged writes.
    pub(crate) fn note_rewind(&mut self, at: UnixMs, volume: &VolumeName) {
        if self.has(Feature::Safeguards) {
            self.mark_rewound(at, volume.clone());
        }
    }

    /// The same for a rescue, in which any replica may have been left behind without knowing it. A rescue is in no log
    /// that another member applies, so it needs no feature level.
    pub(crate) fn note_rescue(&mut self, at: UnixMs) {
        let replicated = self.volumes.iter().filter(|(_, volume)| !volume.driver.is_folder());
        for name in replicated.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.mark_rewound(at, name);
        }
    }

    /// Each mark differs from the one before, whatever the clock says.
    fn mark_rewound(&mut self, at: UnixMs, volume: VolumeName) {
        let mark = self.rewound.entry(volume).or_default();
        *mark = at.max(mark.saturating_add(1));
    }
}
