//! Refusals of commands about where services run.

use super::plain::refused;
use crate::name::{RadiatorName, ServiceName, VolumeName};
use crate::problem::Problem;
use crate::spec::PartName;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ServiceRefusal {
    UnknownApp { app: ServiceName },
    UnknownPart { app: ServiceName, part: PartName, parts: Vec<PartName> },
    UnknownHostFolder { app: ServiceName, path: String },
    HostFolderChanged { path: String },
    Witness { name: RadiatorName },
    RadiatorOff { radiator: String },
    NoReplica { radiator: String, volume: VolumeName },
    NotInSync { radiator: String, service: ServiceName },
    OtherEpoch { service: ServiceName, epoch: u64, expected: u64 },
    StillActive { service: ServiceName, radiator: String },
    NotActive { service: ServiceName, radiator: String },
    Undeclared { service: ServiceName },
    RunsNowhere { service: ServiceName },
    NotStopping { service: ServiceName },
    Changed { service: ServiceName },
    AddressMoved { epoch: u64 },
}

impl ServiceRefusal {
    pub(super) fn is_stale(&self) -> bool {
        matches!(
            self,
            Self::HostFolderChanged { .. }
                | Self::OtherEpoch { .. }
                | Self::StillActive { .. }
                | Self::NotActive { .. }
                | Self::Undeclared { .. }
                | Self::RunsNowhere { .. }
                | Self::NotStopping { .. }
                | Self::Changed { .. }
                | Self::AddressMoved { .. }
        )
    }

    pub(super) fn problem(&self) -> Problem {
        match self {
            Self::UnknownApp { app } => refused(format!("there is no app {app}")),
            Self::UnknownPart { app, part, parts } => {
                refused(format!("{app} has no part `{part}`: its parts are {}", parts.join(", ")))
            }
            Self::UnknownHostFolder { app, path } => {
                refused(format!("{app} has no folder {path} under `host:`"))
            }
            Self::HostFolderChanged { path } => {
                refused(format!("the home has learnt more about {path} meanwhile")).advise(": ", "try again")
            }
            Self::Witness { name } => refused(format!("{name} is a witness and runs no services")),
            Self::RadiatorOff { radiator } => refused(format!("{radiator} is off"))
                .advise(": ", format!("run `thermidor on {radiator}` first")),
            Self::NoReplica { radiator, volume } => refused(format!("{radiator} has no replica of {volume}"))
                .advise(": ", "choose a radiator that `thermidor volume ls` lists for it"),
            Self::NotInSync { radiator, service } => {
                refused(format!("{radiator} is not in sync for {service}"))
                    .advise(": ", "see `thermidor volume ls`")
            }
            Self::OtherEpoch { service, .. } => {
                refused(format!("{service} has been moved or restarted meanwhile"))
            }
            Self::StillActive { service, radiator } => {
                refused(format!("{service} is active on {radiator}: it must stop first"))
            }
            Self::NotActive { service, radiator } => {
                refused(format!("{service} is not active on {radiator}"))
            }
            Self::Undeclared { service } => refused(format!("{service} is no longer in home.yaml")),
            Self::RunsNowhere { service } => refused(format!("{service} runs nowhere")),
            Self::NotStopping { service } => refused(format!("{service} was not asked to stop")),
            Self::Changed { service } => refused(format!("{service} has been changed or moved meanwhile")),
            Self::AddressMoved { .. } => refused("the floating address has moved meanwhile"),
        }
    }
}
