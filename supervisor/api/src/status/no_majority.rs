//! What a radiator can say by itself while the home has no leader.

use super::{HomeStatus, NO_QUORUM};
use crate::CommandError;
use std::collections::BTreeSet;
use thermidor_model::{NodeId, State};

/// The voters that a member can't reach, if the others are no majority.
pub struct MissingVoters {
    names: String,
    voters: usize,
}

impl MissingVoters {
    pub fn of(state: &State, voters: usize, unreachable: &BTreeSet<NodeId>) -> Option<Self> {
        let names: Vec<String> = unreachable.iter().map(|node| state.name_of(*node)).collect();
        let missing = Self { names: names.join(", "), voters };
        (!names.is_empty() && voters.saturating_sub(names.len()) < missing.needed()).then_some(missing)
    }

    fn needed(&self) -> usize {
        self.voters / 2 + 1
    }

    /// The error of a command.
    pub fn error(&self) -> CommandError {
        let (names, needed, voters) = (&self.names, self.needed(), self.voters);
        CommandError::no_quorum(format!(
            "the home has no quorum: no answer from {names}, and {needed} of {voters} votes are needed"
        ))
        .with_hint(
            "switch on what is off, and check the network. `thermidor status` shows what to do if a majority will \
             never come back",
        )
    }
}

impl HomeStatus {
    /// Adds what a member knows by itself while no leader answers: how many vote, and which of them it can't reach.
    pub fn add_unreachable(&mut self, state: &State, voters: usize, unreachable: &BTreeSet<NodeId>) {
        let names: Vec<String> = unreachable.iter().map(|node| state.name_of(*node)).collect();
        for line in self.radiators.iter_mut().filter(|line| line.state == "on" && names.contains(&line.name))
        {
            line.state = "silent".into();
        }
        let at = self.warnings.iter().position(|words| words == NO_QUORUM).map_or(0, |at| at + 1);
        let Some(missing) = MissingVoters::of(state, voters, unreachable) else {
            let words =
                "enough voters are reachable: a leader is being elected, so try again in a few seconds";
            self.warnings.insert(at, words.into());
            return;
        };
        let (needed, names) = (missing.needed(), missing.names);
        let missing = format!(
            "no answer from {names}: switch on what is off, and check the network; {needed} of {voters} votes are needed"
        );
        let rescue = format!(
            "only if {names} will never come back: unplug what is left there, then run `systemctl stop thermidor`, \
             `thermidor rescue --others-are-unplugged` and `systemctl start thermidor` on one radiator that you still \
             have. Never do this while others may still run or return: two homes would serve at once"
        );
        self.warnings.splice(at..at, [missing, rescue]);
    }
}
