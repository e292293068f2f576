//! Commands that are applied once, however often they are sent.

use super::{Applied, refuse};
use crate::command::Command;
use crate::name::UnixMs;
use crate::refusal::MemberRefusal;
use crate::state::{ONCE_MAX, State};

impl State {
    /// Applies a command unless its number is known. Only accepted commands are remembered: a refused one has changed
    /// nothing, and is decided again when it is sent again.
    pub(super) fn apply_once(&mut self, at: UnixMs, number: u64, command: &Command) -> Applied {
        if matches!(command, Command::Once { .. }) {
            return refuse(MemberRefusal::NestedOnce);
        }
        if let Some((_, outcome)) = self.once.iter().find(|(known, _)| *known == number) {
            return Ok(outcome.clone());
        }

        let outcome = self.dispatch_command(at, command)?;
        self.once.push_back((number, outcome.clone()));
        while self.once.len() > ONCE_MAX {
            self.once.pop_front();
        }
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Outcome, Proposal};
    use crate::testing::{joined, marker, markers};

    fn apply(state: &mut State, number: u64, command: Command) -> Outcome {
        state.apply(&Proposal { at_ms: 7, command: Command::Once { number, command: Box::new(command) } })
    }

    #[test]
    fn a_repeated_command_gets_the_same_answer_and_changes_nothing() {
        let mut state = joined(3);
        let invite =
            |n: u8| Command::Invite { token_hash: format!("{n:02x}").repeat(32), expires_ms: 1_000_000 };
        assert_eq!(apply(&mut state, 1, marker("once")), Outcome::Done);
        let before = state.clone();
        assert_eq!(apply(&mut state, 1, marker("once")), Outcome::Done);
        assert_eq!(state, before);
        assert_eq!(markers(&state).len(), 1);

        assert_eq!(apply(&mut state, 2, marker("another")), Outcome::Done);
        assert_eq!(markers(&state).len(), 2, "another number is another order, whatever it says");

        // A known number gets the first outcome, whatever command comes with it.
        assert_eq!(apply(&mut state, 2, invite(1)), Outcome::Done);
        assert!(state.tokens.is_empty());
    }

    #[test]
    fn a_refused_command_is_decided_again_when_repeated() {
        let mut state = joined(3);
        let on = |node| Command::On { node };
        let Outcome::Refused(_) = apply(&mut state, 1, on(9)) else { panic!("there is no member 9") };
        assert!(state.once.is_empty());
        let nested = Command::Once { number: 2, command: Box::new(on(1)) };
        let refused = apply(&mut state, 3, nested);
        assert_eq!(refused, Outcome::Refused(MemberRefusal::NestedOnce.into()));
    }

    #[test]
    fn a_superseded_home_refuses_the_same_commands_inside_once() {
        let mut state = joined(3);
        let from = crate::name::HomeName::new("alpes").unwrap();
        state.apply(&Proposal { at_ms: 0, command: Command::StandDown { generation: 2, since_ms: 0, from } });
        let hold = Command::HoldAddress { epoch_was: 0, to: Some(1) };
        let bare = state.apply(&Proposal { at_ms: 7, command: hold.clone() });
        assert!(matches!(bare, Outcome::Refused(_)), "{bare:?}");
        assert_eq!(apply(&mut state, 1, hold), bare);
    }

    #[test]
    fn only_the_latest_command_numbers_are_remembered() {
        let mut state = joined(1);
        for number in 0..=ONCE_MAX as u64 {
            apply(&mut state, number, marker("more"));
        }
        assert_eq!(state.once.len(), ONCE_MAX);

        let before = markers(&state).len();
        apply(&mut state, ONCE_MAX as u64, marker("more"));
        assert_eq!(markers(&state).len(), before, "the last is known");
        apply(&mut state, 0, marker("more"));
        assert_eq!(markers(&state).len(), before + 1, "the first is not");
    }
}
