//! Refusals of commands about volumes and their replicas.

use super::plain::refused;
use crate::name::{ReplicaId, ServiceName, VolumeName};
use crate::problem::Problem;
use crate::spec::VolumeDriver;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum VolumeRefusal {
    OtherEpoch {
        volume: VolumeName,
        epoch: u64,
    },
    OtherSet {
        volume: VolumeName,
        version: u64,
    },
    NotReleased {
        volume: VolumeName,
        by: ServiceName,
    },
    NotInSync {
        volume: VolumeName,
        radiator: String,
    },
    ReplicaExists {
        volume: VolumeName,
        radiator: String,
    },
    ReplicaGone {
        volume: VolumeName,
        radiator: String,
    },
    OtherReplica {
        volume: VolumeName,
        radiator: String,
        id: ReplicaId,
    },
    NothingToRemove {
        radiator: String,
        id: ReplicaId,
    },
    IdInUse {
        id: ReplicaId,
    },
    NoRadiator {
        name: String,
    },
    Active {
        volume: VolumeName,
        radiator: String,
    },
    LastInSync {
        volume: VolumeName,
        radiator: String,
    },
    PromotedWithoutReplica {
        volume: VolumeName,
        radiator: String,
    },
    PromotedFolder {
        volume: VolumeName,
        driver: VolumeDriver,
    },
    PromotedWhileActive {
        volume: VolumeName,
        active: String,
    },
    PromotedInSync {
        volume: VolumeName,
        radiator: String,
    },
    Declared {
        volume: VolumeName,
        service: ServiceName,
    },
    /// `service` has the volume attached. It is `None` if that service has left home.yaml.
    Attached {
        volume: VolumeName,
        radiator: String,
        service: Option<ServiceName>,
    },
}

impl VolumeRefusal {
    pub(super) fn is_stale(&self) -> bool {
        matches!(
            self,
            Self::OtherEpoch { .. }
                | Self::OtherSet { .. }
                | Self::NotReleased { .. }
                | Self::NotInSync { .. }
                | Self::ReplicaExists { .. }
                | Self::ReplicaGone { .. }
                | Self::OtherReplica { .. }
                | Self::NothingToRemove { .. }
        )
    }

    pub(super) fn problem(&self) -> Problem {
        match self {
            Self::OtherEpoch { volume, .. } => {
                refused(format!("the service of {volume} has been moved or restarted meanwhile"))
            }
            Self::OtherSet { volume, .. } => refused(format!("{volume} has other up-to-date copies by now")),
            Self::NotReleased { volume, by } => refused(format!("{volume} is still in use by {by}")),
            Self::NotInSync { volume, radiator } => {
                refused(format!("{radiator} is not in sync for {volume}"))
            }
            Self::ReplicaExists { volume, radiator } => {
                refused(format!("{radiator} holds a replica of {volume} already"))
            }
            Self::ReplicaGone { volume, radiator } => {
                refused(format!("{radiator} holds no replica of {volume}"))
            }
            Self::OtherReplica { volume, radiator, id } => {
                refused(format!("replica {id} of {volume} is not the one on {radiator}"))
            }
            Self::NothingToRemove { radiator, id } => {
                refused(format!("no image {id} is to be removed on {radiator}"))
            }

            Self::IdInUse { id } => refused(format!("replica {id} is in use")),
            Self::NoRadiator { name } => refused(format!("{name} is not a radiator")),
            Self::Active { volume, radiator } => {
                refused(format!("{volume} is active on {radiator}: move its service first"))
            }
            Self::LastInSync { volume, radiator } => {
                refused(format!("{radiator} holds the last up-to-date copy of {volume}"))
            }

            Self::PromotedWithoutReplica { volume, radiator } => {
                refused(format!("{radiator} holds no replica of {volume}"))
            }
            Self::PromotedFolder { volume, driver } => {
                refused(format!("{volume} is {driver}: it has no older replica"))
            }
            Self::PromotedWhileActive { volume, active } => {
                let hint = format!("if {active} has just failed, try again in ten seconds");
                refused(format!("{volume} is active on {active}: nothing needs promoting")).advise(". ", hint)
            }
            Self::PromotedInSync { volume, radiator } => {
                refused(format!("{radiator} is in sync for {volume}: nothing needs promoting"))
            }

            Self::Declared { volume, service } if volume.looks_unnamed() => {
                let hint = "list the paths at which it is mounted, such as /.thermidor-old, under the service's \
                            `disposable:`, and run `thermidor apply home.yaml` first";
                refused(format!("service {service} uses volume {volume}")).advise(": ", hint)
            }
            Self::Declared { volume, service } => {
                let hint = "remove the service, or the volume from it, from home.yaml and run \
                            `thermidor apply home.yaml` first";
                refused(format!("service {service} uses volume {volume}")).advise(": ", hint)
            }
            Self::Attached { volume, radiator, service } => {
                let until = match service {
                    Some(service) => {
                        format!("see `thermidor explain {service}` for when {service} restarts without it")
                    }
                    None => "wait until `thermidor status` shows that its service has stopped".into(),
                };
                let hint = format!("{until}, then run `thermidor volume rm {volume}` again");
                refused(format!("{volume} is still in use on {radiator}")).advise(": ", hint)
            }
        }
    }
}
