//! Questions about the home's past. Its memory answers them or, while it has an older member, its events.

use crate::Feature;
use crate::event::Event;
use crate::sentences::events;
use crate::state::State;

impl State {
    /// What was told under the keys that begin so, oldest first. The last event of each key is among it. `start`
    /// contains the whole topic.
    pub fn told_under(&self, start: &str) -> Vec<&Event> {
        let is_meant = |event: &&Event| event.key.starts_with(start);
        match self.has(Feature::Memory) {
            true => self.memory.told(start).iter().filter(is_meant).collect(),
            false => events::all(self).filter(is_meant).collect(),
        }
    }

    /// The last event with that key.
    pub fn last_told(&self, key: &str) -> Option<&Event> {
        self.told_under(key).into_iter().rfind(|event| event.key == key)
    }
}
