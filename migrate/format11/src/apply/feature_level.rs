//! The end of an upgrade: every member understands a higher feature level.

use super::{Applied, stale};
use crate::Feature;
use crate::command::Outcome;
use crate::sentences::events;
use crate::state::State;

impl State {
    pub(super) fn raise_feature_level(&mut self, level: u32, leaders: &State) -> Applied {
        if level <= leaders.feature_level {
            return stale(format!("the home has feature level {} already", leaders.feature_level));
        }
        let contexts = std::mem::take(&mut self.contexts);
        *self = State { feature_level: level, contexts, ..leaders.clone() };
        if !leaders.has(Feature::Memory) {
            self.remember(|memory| *memory = events::memory(leaders));
        }
        Ok(Outcome::Done)
    }
}
