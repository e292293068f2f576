//! What a radiator can say by itself while the home has no leader.

use super::HomeStatus;
use crate::CommandError;
use crate::states::RadiatorState;
use std::collections::BTreeSet;
use thermidor_model::problem::sentences_of;
use thermidor_model::telemetry::Report;
use thermidor_model::{NodeId, Problem, ProblemCode, State};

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

    /// Returns the line that a command prints while it waits for these voters.
    pub fn waiting_text(&self) -> String {
        format!("Waiting for a majority: no answer from {} …", self.names)
    }

    /// Returns the error of a command that needs a majority.
    pub fn error(&self) -> CommandError {
        let names = &self.names;
        let needed = self.needed();
        let voters = self.voters;
        if voters == 1 {
            let text = format!("the home has no majority: no answer from {names}, which has the only vote");
            let hint = format!(
                "switch {names} on, and check its network. `thermidor status` shows what to do if it is broken"
            );
            return CommandError::no_quorum(text).with_hint(hint);
        }

        CommandError::no_quorum(format!(
            "the home has no majority: no answer from {names}, and {needed} of {voters} votes are needed"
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
        for line in self
            .radiators
            .iter_mut()
            .filter(|line| line.state == RadiatorState::On && names.contains(&line.name))
        {
            line.state = RadiatorState::Silent;
        }

        self.missing_voter = if voters == 1 { names.first().cloned() } else { None };
        let misses_partner = state.tie_round.as_ref().is_some_and(|it| !it.voters().is_disjoint(unreachable));
        self.others_may_lead = unreachable.len() > voters / 2 || misses_partner;

        let at = self.problems.iter().position(|it| it.code == ProblemCode::NoQuorum).map_or(0, |at| at + 1);
        self.problems.splice(at..at, ways_out(MissingVoters::of(state, voters, unreachable)));
        self.warnings = sentences_of(&self.problems);
    }

    /// Adds what this radiator would report to a leader about its room.
    pub fn add_own_report(&mut self, state: &State, report: &Report) {
        let name = state.name_of(report.node);
        let Some(line) = self.radiators.iter_mut().find(|line| line.name == name) else { return };

        line.temperature_c = report.temperature_c;
        line.target_c = report.target_c;
        line.demand_w = report.demand_w;
        line.power_w = Some(report.power_w);
        line.heat = report.heat.clone();
    }
}

fn ways_out(missing: Option<MissingVoters>) -> Vec<Problem> {
    let problem = |text: &str| Problem::new(ProblemCode::NoQuorum, text);
    let Some(missing) = missing else {
        return vec![problem(
            "enough voters are reachable: a leader is being elected, so try again in a few seconds. If that does not help, \
             switch all radiators on",
        )];
    };

    let needed = missing.needed();
    let MissingVoters { names, voters } = missing;
    let switch_on = match voters {
        1 => "it had the only vote: switch it on, and all other radiators too, and check the network"
            .to_owned(),
        _ => format!("switch on what is off, and check the network; {needed} of {voters} votes are needed"),
    };
    let rescue = "unplug what is left there, then run `systemctl stop thermidor`, `thermidor rescue \
                  --others-are-unplugged` and `systemctl start thermidor` on one radiator that you still have. Never do \
                  this while others may still run or return: two homes would serve at once";

    vec![
        problem(&format!("no answer from {names}")).advise(": ", switch_on),
        problem(&format!("only if {names} will never come back")).advise(": ", rescue).without_command(),
    ]
}
