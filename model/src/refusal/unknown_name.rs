//! The refusals of a radiator, service or volume that the home does not have. They suggest a similar name.

use super::Refusal;
use crate::name::{NodeId, RadiatorName, ServiceName, VolumeName};
use crate::problem::{Problem, ProblemCode};
use crate::spec::{near_name, unknown_name};
use crate::state::State;
use serde::{Deserialize, Serialize};

/// A name that the home does not know. `near` is the name that was probably meant.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum UnknownName {
    Member(NodeId),
    /// home.yaml has the radiator, but it is no member.
    NotJoined(RadiatorName),
    Radiator {
        name: RadiatorName,
        near: Option<String>,
    },
    Service {
        name: ServiceName,
        near: Option<String>,
    },
    Volume {
        name: VolumeName,
        near: Option<String>,
    },
}

impl UnknownName {
    pub(super) fn is_stale(&self) -> bool {
        false
    }

    pub(super) fn problem(&self) -> Problem {
        match self {
            Self::Member(node) => Problem::new(ProblemCode::Refused, format!("there is no member {node}"))
                .advise(": ", "`thermidor radiator ls` lists all radiators"),
            Self::NotJoined(name) => {
                let text = format!("{name} is in home.yaml, but has not joined");
                let hint = "`thermidor invite` lets it in. If it never will, take it out of home.yaml";
                Problem::new(ProblemCode::UnknownName, text).about(name).advise(": ", hint)
            }
            Self::Radiator { name, near } => {
                unknown_name("radiator", name.as_str(), near.as_deref()).about(name)
            }
            Self::Service { name, near } => {
                unknown_name("service", name.as_str(), near.as_deref()).about(name)
            }
            Self::Volume { name, near } => unknown_name("volume", name.as_str(), near.as_deref()).about(name),
        }
    }
}

impl State {
    pub fn unknown_radiator(&self, name: &RadiatorName) -> Refusal {
        if self.spec().is_some_and(|spec| spec.radiators.contains_key(name)) {
            return UnknownName::NotJoined(name.clone()).into();
        }
        let near = near_name(name.as_str(), self.members.values().map(|member| member.name.as_str()));
        UnknownName::Radiator { name: name.clone(), near: near.map(str::to_owned) }.into()
    }

    pub fn unknown_service(&self, name: &ServiceName) -> Refusal {
        let near = near_name(name.as_str(), self.services.keys().map(ServiceName::as_str));
        UnknownName::Service { name: name.clone(), near: near.map(str::to_owned) }.into()
    }

    pub fn unknown_volume(&self, name: &VolumeName) -> Refusal {
        let near = near_name(name.as_str(), self.volumes.keys().map(VolumeName::as_str));
        UnknownName::Volume { name: name.clone(), near: near.map(str::to_owned) }.into()
    }
}
