//! Refusals of commands about restores, and about a newer copy of the home.

use crate::name::{HomeName, ServiceName};
use crate::problem::{Problem, ProblemCode};
use crate::restore::FileSets;
use crate::superseded::{SUPERSEDED_HINT, newer_copy_text};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RestoreRefusal {
    /// The restore or the check that a radiator has worked on has ended, or gone on.
    Outdated(ServiceName),
    NoVolume(ServiceName),
    UpdateUnderWay(ServiceName),
    UnderWay(ServiceName),
    NotUnderWay(ServiceName),
    /// The files of the last restore wait for a person's decision.
    Undecided {
        service: ServiceName,
        is_undone: bool,
    },
    NothingToMergeWith(ServiceName),
    /// A backup may be newer than the service's replica.
    Held(ServiceName),
    TooLateToCancel(ServiceName),
    NothingSetAside(ServiceName),
    /// A newer copy of the home exists, so nothing may start here.
    Superseded {
        home: Option<HomeName>,
        from: HomeName,
    },
    NotSuperseded,
    /// The home has this generation, which the notice does not exceed.
    NoticeOutdated(u64),
    RecoveredAgain,
}

impl RestoreRefusal {
    pub(super) fn is_stale(&self) -> bool {
        matches!(self, Self::Outdated(_) | Self::NoticeOutdated(_) | Self::RecoveredAgain)
    }

    pub(super) fn problem(&self) -> Problem {
        let refused = |text: &str| Problem::new(ProblemCode::Refused, text);
        match self {
            Self::Outdated(service) => {
                refused(&format!("that restore of {service} is over, or at another stage"))
            }
            Self::NoVolume(service) => {
                refused(&format!("{service} has no volume: there is nothing to restore"))
            }
            Self::UpdateUnderWay(service) => refused(&format!("an update of {service} is under way"))
                .advise(": ", "see `thermidor status`"),
            Self::UnderWay(service) => refused(&format!("a restore of {service} is under way"))
                .advise(": ", "see `thermidor status`"),
            Self::NotUnderWay(service) => refused(&format!("no restore of {service} is under way")),
            Self::Undecided { service, is_undone } => {
                let sets = FileSets::new(*is_undone).describe(service);
                refused(&format!("decide about the last restore first. {sets}"))
                    .advise(": ", FileSets::hint(service))
            }
            Self::NothingToMergeWith(service) => {
                refused(&format!("{service} has no data yet to merge with: restore all of it first"))
            }
            Self::Held(service) => {
                refused(&format!("{service} is held, because a backup may be newer than its replica"))
                    .advise(": ", "decide that first, as `thermidor status` says")
            }
            Self::TooLateToCancel(service) => refused(&format!(
                "the restore of {service} can no longer be cancelled"
            ))
            .advise(
                ": ",
                format!("once it is done, `thermidor restore {service} --undo` puts the earlier files back"),
            ),
            Self::NothingSetAside(service) => {
                refused(&format!("no files from before a restore of {service} are kept"))
            }
            Self::Superseded { home, from } => {
                Problem::new(ProblemCode::Superseded, newer_copy_text(home.as_ref(), from))
                    .advise(": ", SUPERSEDED_HINT)
                    .without_command()
            }
            Self::NotSuperseded => refused("no recovered copy of this home is known: nothing is stopped"),
            Self::NoticeOutdated(generation) => {
                refused(&format!("this home is already generation {generation}"))
            }
            Self::RecoveredAgain => refused("the home was recovered once more meanwhile"),
        }
    }
}
