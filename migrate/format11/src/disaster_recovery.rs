//! The new state of a home of which only an export is left. What people declared and set stays; members, replicas and
//! the places of services do not.

use crate::Feature;
use crate::backup::HOME_EVERY_MS;
use crate::name::{ServiceName, UnixMs};
use crate::state::State;

impl State {
    fn last_backup_of_the_lost_home(&self) -> Option<UnixMs> {
        // Backups of the recovered home name the radiator that made them.
        let before = self.backups.values().flat_map(|of| of.values()).filter(|record| record.by.is_none());
        before.filter_map(|record| record.made).max()
    }

    /// A service that started without its data was backed up at `made`. If its loss is dated much later, the home was
    /// recovered by a clock that was ahead, and this backup would pass for one with that data.
    pub(crate) fn redate_loss(&mut self, service: &ServiceName, made: UnixMs) {
        let is_plausible = self.last_backup_of_the_lost_home().is_some_and(|last| last < made);
        if self.has(Feature::RedatedLoss)
            && let Some(lost) = self.unrestored.get_mut(service)
            && is_plausible
            && lost.saturating_sub(made) > HOME_EVERY_MS
        {
            *lost = made;
        }
    }
}
