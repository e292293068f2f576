//! The verdict as a part of the status. [`crate::verdict`] finds it.

use serde::{Deserialize, Serialize};
use thermidor_model::{Problem, open_enum};

open_enum! {
    Level {
        Good = "good",
        /// A service starts, stops or moves.
        Changing = "changing",
        /// The services run, but a person is needed.
        Attention = "attention",
        /// A service that should run does not work, or that is not known.
        Down = "down",
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Verdict {
    pub level: Level,
    /// One or two sentences.
    pub text: String,
    /// The most serious first.
    pub problems: Vec<Problem>,
    /// What the home lacks, without what `silence:` names.
    pub to_do: Vec<Problem>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plugs: Option<Plugs>,
}

/// Which machines a home of several needs while only one of them votes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Plugs {
    /// The voter comes first.
    pub keep_on: Vec<String>,
    /// Those that answer, and may lose their power.
    pub spare: Vec<String>,
    /// Services that need another radiator besides the voter.
    pub depend_on_two: Vec<String>,
}
