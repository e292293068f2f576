//! Commands that are applied once, however often they are sent.

use super::{Applied, invalid};
use crate::command::Command;
use crate::name::UnixMs;
use crate::state::{ONCE_MAX, State};

impl State {
    /// Only accepted commands are remembered: a refused one has changed nothing, and is decided again when it is sent
    /// again.
    pub(super) fn apply_once(&mut self, at: UnixMs, number: u64, command: &Command) -> Applied {
        if matches!(command, Command::Once { .. }) {
            return invalid("a `Once` command can't contain another one");
        }
        if let Some((_, outcome)) = self.once.iter().find(|(known, _)| *known == number) {
            return Ok(outcome.clone());
        }
        let outcome = self.decide(at, command)?;
        self.once.push_back((number, outcome.clone()));
        while self.once.len() > ONCE_MAX {
            self.once.pop_front();
        }
        Ok(outcome)
    }
}
