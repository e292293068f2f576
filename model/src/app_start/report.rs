//! The state of a part (one container of an app), as its radiator reports it and `status` shows it.

use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct PartReport {
    pub state: PartState,
    /// What it waits for, or how it has ended.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
    /// Its ends in a row, until it has run for a minute or stays ended.
    #[serde(default, skip_serializing_if = "crate::spec::is_default")]
    pub ends: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PartState {
    /// For another part.
    Waits,
    /// It waits for what will not happen until the app starts again.
    Blocked,
    Starts,
    /// It has no health test, or no result yet.
    Runs,
    Healthy,
    Unhealthy,
    Restarts,
    /// It has ended several times in a row, and is still started again.
    Crashing,
    /// It has ended with code 0, and stays ended.
    Completed,
    /// It has ended otherwise, and stays ended.
    Failed,
    /// A person has stopped it, or a part that it waits for.
    Stopped,
}

impl PartState {
    pub fn is_well(self) -> bool {
        matches!(self, Self::Runs | Self::Healthy | Self::Completed | Self::Stopped)
    }

    /// Whether a person should look at a part in this state.
    pub fn is_problem(self) -> bool {
        matches!(self, Self::Blocked | Self::Unhealthy | Self::Crashing | Self::Failed)
    }
}

impl PartReport {
    pub fn new(state: PartState, detail: &str) -> Self {
        Self { state, detail: detail.to_owned(), ends: 0 }
    }

    /// Whether the part has exited more than once lately, though not yet often enough for a mail or a move.
    pub fn is_unsteady(&self) -> bool {
        self.ends > 1 && matches!(self.state, PartState::Runs | PartState::Restarts)
    }

    /// Describes the part's state, and how often it has exited.
    pub fn text_with_exit_count(&self) -> String {
        match self.ends {
            0 => self.to_string(),
            1 => format!("{self}; it has exited once"),
            ends => format!("{self}; it has exited {ends} times in a row"),
        }
    }
}

/// Writes what follows the part's name in a sentence.
impl fmt::Display for PartReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.state {
            PartState::Waits => return write!(f, "is waiting {}", self.detail),
            PartState::Blocked => return write!(f, "can't start: it is waiting {}", self.detail),
            PartState::Starts => "is starting",
            PartState::Runs if self.ends > 0 => "is running again",
            PartState::Runs => "is running",
            PartState::Healthy => "is healthy",
            PartState::Unhealthy => "is unhealthy",
            PartState::Restarts => "is restarting",
            PartState::Crashing => "keeps crashing",
            PartState::Completed => "has completed",
            PartState::Failed => "has failed",
            PartState::Stopped => "is stopped",
        };

        if self.detail.is_empty() { f.write_str(verb) } else { write!(f, "{verb} ({})", self.detail) }
    }
}
