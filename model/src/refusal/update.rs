//! Refusals of commands about updates.

use super::plain::refused;
use crate::name::ServiceName;
use crate::problem::Problem;
use crate::update::{FULL_VOLUME_HINT, UPDATE_LIMIT_MAX_S};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum UpdateRefusal {
    SharedFolder {
        service: ServiceName,
    },
    UnderWay {
        service: ServiceName,
    },
    PulledWhileUnderWay {
        service: ServiceName,
    },
    Restoring {
        service: ServiceName,
    },
    RestoreOpen {
        service: ServiceName,
    },
    AwaitsData {
        service: ServiceName,
    },
    PartStopped {
        service: ServiceName,
    },
    RunsNowhere {
        service: ServiceName,
    },
    NeedsAllParts {
        app: ServiceName,
    },
    #[serde(rename = "BadWish")]
    BadRequest,
    LimitTooLong,
    NoneUnderWay {
        service: ServiceName,
    },
    NotApplied {
        service: ServiceName,
    },
    AwaitsNoSnapshot {
        service: ServiceName,
    },
    CancelledTooLate {
        service: ServiceName,
    },
    DeclaredWhileGoingBack {
        service: ServiceName,
    },
    DeclaredWhileUnderWay {
        service: ServiceName,
    },
    /// `backup` is the backup from before the service's last update that has stayed.
    NothingToUndo {
        service: ServiceName,
        backup: Option<String>,
    },
    JustEnding {
        service: ServiceName,
    },
    HasItsData {
        service: ServiceName,
    },
    OtherVersion {
        service: ServiceName,
    },
    OtherImages {
        service: ServiceName,
    },
    GoneOn {
        service: ServiceName,
    },
}

impl UpdateRefusal {
    pub(super) fn is_stale(&self) -> bool {
        matches!(self, Self::OtherVersion { .. } | Self::OtherImages { .. } | Self::GoneOn { .. })
    }

    pub(super) fn problem(&self) -> Problem {
        match self {
            Self::SharedFolder { service } => {
                refused(format!("{service} is a shared folder, and has no image to update"))
            }
            Self::UnderWay { service } => {
                refused(format!("an update of {service} is under way")).advise(": ", "see `thermidor status`")
            }
            Self::PulledWhileUnderWay { service } => refused(format!("an update of {service} is under way"))
                .advise(": ", "run the command again once it is over"),
            Self::Restoring { service } => {
                refused(format!("a restore of {service} is under way")).advise(": ", "see `thermidor status`")
            }
            Self::RestoreOpen { service } => {
                refused(format!("a restore of {service} is under way, or waits for `--keep` or `--undo`"))
                    .advise(": ", "see `thermidor status`")
            }
            Self::AwaitsData { service } => {
                refused(format!("{service} has yet to get its new volumes or its data"))
                    .advise(": ", "see `thermidor status`")
            }
            Self::PartStopped { service } => refused(format!("a part of {service} is stopped"))
                .advise(": ", format!("run `thermidor start {service}` first")),
            Self::RunsNowhere { service } => refused(format!("{service} runs nowhere"))
                .advise(": ", format!("`thermidor explain {service}` says why")),
            Self::NeedsAllParts { app } => {
                refused(format!("an update of {app} is under way, and needs all its parts")).advise(
                    ": ",
                    format!("let all of {app} run until the update ends, which `thermidor status` shows"),
                )
            }
            Self::BadRequest => refused(format!(
                "an update needs a new version, and limits of at most {UPDATE_LIMIT_MAX_S} s"
            )),
            Self::LimitTooLong => {
                refused(format!("an update needs limits of at most {UPDATE_LIMIT_MAX_S} s"))
            }
            Self::NoneUnderWay { service } => refused(format!("no update of {service} is under way")),
            Self::NotApplied { service } => refused(format!("`apply` has begun no update of {service}")),
            Self::AwaitsNoSnapshot { service } => {
                refused(format!("{service} waits for no snapshot")).advise(": ", "see `thermidor status`")
            }
            Self::CancelledTooLate { service } => {
                refused(format!("{service} is going back, which can no longer be cancelled"))
                    .advise(". ", FULL_VOLUME_HINT)
            }
            Self::DeclaredWhileGoingBack { service } => {
                refused(format!("{service} must keep its images, files and volumes until it has gone back"))
                    .advise(". ", FULL_VOLUME_HINT)
            }
            Self::DeclaredWhileUnderWay { service } => {
                refused(format!("{service} must keep its images, files and volumes until its update is over"))
                    .advise(": ", format!("wait for that, or run `thermidor update {service} --cancel`"))
            }
            Self::NothingToUndo { service, backup } => {
                let hint = match backup {
                    Some(backup) => format!(
                        "`thermidor restore {service} --snapshot {backup}` goes back to before its last update that has stayed"
                    ),
                    None => format!(
                        "`thermidor backup ls {service}` lists its backups, and a restore brings back their images too"
                    ),
                };
                refused(format!("{service} has no update that can be undone")).advise(": ", hint)
            }
            Self::JustEnding { service } => refused(format!("the update of {service} is just ending"))
                .advise(": ", "try again in a moment"),
            Self::HasItsData { service } => {
                refused(format!("{service} does not wait for its first data, so it keeps its versions"))
            }
            Self::OtherVersion { service } => {
                refused(format!("{service} has another version by now")).advise(": ", "run the command again")
            }
            Self::OtherImages { service } => {
                refused(format!("{service} has other images by now")).advise(": ", "run the command again")
            }
            Self::GoneOn { service } => refused(format!("the update of {service} has gone on meanwhile")),
        }
    }
}
