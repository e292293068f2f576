//! The end of an upgrade: every member understands a higher feature level.

use super::{Applied, stale};
use crate::Feature;
use crate::command::{Command, Outcome};
use crate::sentences::events;
use crate::state::State;

impl State {
    /// The command that raises this state's level. `after` is the index of the last log entry that it contains.
    pub fn feature_level_raised(&self, level: u32, after: u64) -> Command {
        // Build contexts are named by their hash, so they are the same everywhere, and they can be large.
        let state = State { contexts: Default::default(), ..self.clone() };
        Command::RaiseFeatureLevel { level, after, state: Box::new(state) }
    }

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

#[cfg(test)]
mod tests {
    use crate::command::{Command, Outcome, Proposal};
    use crate::state::Weight;
    use crate::testing::{done, serving_home};

    #[test]
    fn members_that_applied_a_command_differently_have_the_leaders_state_afterwards() {
        let mut leaders = serving_home(3, 1);
        leaders.contexts.insert("hash".into(), vec![1, 2, 3].into());
        let mut others = leaders.clone();
        done(
            &mut others,
            Command::Tell { weight: Weight::Note, key: "old".into(), text: "other words".into() },
        );
        assert_ne!(leaders, others);

        let next = leaders.feature_level + 1;
        let raise = leaders.feature_level_raised(next, 7);
        done(&mut leaders, raise.clone());
        done(&mut others, raise.clone());
        assert_eq!(leaders, others);
        assert_eq!((leaders.feature_level, leaders.contexts.len()), (next, 1));

        let late = Proposal { at_ms: 1_000_000, command: leaders.feature_level_raised(next, 8) };
        assert!(matches!(leaders.apply(&late), Outcome::Refused(_)));
    }
}
