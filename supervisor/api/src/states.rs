//! The states of radiators, services, volumes, backups and updates, with the words that JSON and text have for them.

use serde::{Deserialize, Serialize};
use std::fmt;
use thermidor_model::open_enum;

open_enum! {
    RadiatorState {
        On = "on",
        Off = "off",
        PoweredOff = "powered off",
        Silent = "silent",
        Expected = "expected",
    }
}

open_enum! {
    /// What a member heats.
    RadiatorUse {
        Room = "room",
        Water = "water",
        Witness = "witness",
        NotDeclared = "not declared",
    }
}

open_enum! {
    ServiceState {
        Runs = "runs",
        Starts = "starts",
        Stops = "stops",
        Sick = "sick",
        Waits = "waits",
        Down = "down",
    }
}

open_enum! {
    VolumeState {
        Whole = "whole",
        Behind = "behind",
        Degraded = "degraded",
        New = "new",
        Shared = "shared",
        OnOneRadiatorOnly = "on one radiator only",
    }
}

impl RadiatorState {
    /// Returns the word that people read. JSON says `silent` where this says `unreachable`.
    pub fn word(&self) -> String {
        if *self == Self::Silent { "unreachable".to_owned() } else { self.to_string() }
    }
}

impl VolumeState {
    /// Returns the word that people read. JSON says `whole` where this says `healthy`.
    pub fn word(&self) -> String {
        if *self == Self::Whole { "healthy".to_owned() } else { self.to_string() }
    }
}

open_enum! {
    BackupState {
        Proved = "proved",
        NotProved = "not proved",
        Failing = "failing",
        /// A disk that takes turns with another one.
        Away = "away",
        Never = "never",
        Runs = "runs",
        BeingDeleted = "being deleted",
        Deleted = "deleted",
    }
}

open_enum! {
    UpdateState {
        Fetching = "fetching",
        Stopping = "stopping",
        Trying = "trying",
        GoingBack = "going-back",
        Updated = "updated",
        Unchanged = "unchanged",
        WentBack = "went-back",
        StaysNew = "stays-new",
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(from = "String", into = "String")]
pub enum ReplicaCondition {
    Active,
    Following,
    CatchingUp,
    Waiting,
    NotHeard,
    /// It is written as `failed: WHY`.
    Failed(String),
    /// From a newer version.
    Other(String),
}

const FAILED: &str = "failed: ";

impl fmt::Display for ReplicaCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Active => "active",
            Self::Following => "following",
            Self::CatchingUp => "catching up",
            Self::Waiting => "waiting",
            Self::NotHeard => "not heard",
            Self::Failed(reason) => return f.pad(&format!("{FAILED}{reason}")),
            Self::Other(word) => word,
        })
    }
}

impl From<String> for ReplicaCondition {
    fn from(word: String) -> Self {
        let plain = [Self::Active, Self::Following, Self::CatchingUp, Self::Waiting, Self::NotHeard];
        match word.strip_prefix(FAILED) {
            Some(reason) => Self::Failed(reason.to_owned()),
            None => plain.into_iter().find(|known| known.to_string() == word).unwrap_or(Self::Other(word)),
        }
    }
}

impl From<ReplicaCondition> for String {
    fn from(condition: ReplicaCondition) -> Self {
        condition.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_and_unknown_states_keep_their_words() {
        type States = (RadiatorState, ServiceState, [ReplicaCondition; 3]);
        let json = r#"["powered off","hibernates",["catching up","failed: no disk","dozing"]]"#;
        let replicas = [
            ReplicaCondition::CatchingUp,
            ReplicaCondition::Failed("no disk".into()),
            ReplicaCondition::Other("dozing".into()),
        ];
        let states: States = (RadiatorState::PoweredOff, ServiceState::Other("hibernates".into()), replicas);
        assert_eq!(serde_json::from_str::<States>(json).unwrap(), states);
        assert_eq!(serde_json::to_string(&states).unwrap(), json);
    }
}
