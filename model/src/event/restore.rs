//! Events about restores and recoveries.

use super::Weight;
use crate::backup_check::Question;
use crate::name::{HomeName, RadiatorName, ServiceName};
use crate::restore::RestoreSource;
use crate::restore_impossible::Impossible;
use crate::restore_result::{MergeSummary, Names, SearchSummary};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RestoreEvent {
    /// A restore of the service has begun or ended.
    Step {
        service: ServiceName,
        step: RestoreStep,
    },
    /// The two sets of files have changed places, for the `turn`th time.
    Undone {
        service: ServiceName,
        number: u64,
        turn: u32,
    },
    /// No backup has these paths, and that turn has set them aside.
    ExcludedSetAside {
        service: ServiceName,
        number: u64,
        turn: u32,
        paths: Names,
    },
    /// A waiting restore has ended, because its service has left home.yaml. `part` is `None` if it was for all files.
    Dropped {
        service: ServiceName,
        part: Option<String>,
    },
    /// After a rescue or a promotion, no backup is newer than the replica.
    ReplicaIsNewest {
        service: ServiceName,
    },
    BackupIsNewer {
        service: ServiceName,
        backup: RestoreSource,
    },
    /// A person has to choose between the replica and a backup. That is notified as a problem.
    Held {
        service: ServiceName,
        question: Question,
    },
    HomeRecovered {
        home: Option<HomeName>,
        radiator: RadiatorName,
    },
    /// A service of a recovered home that needs no backup starts empty.
    NeverBackedUp {
        service: ServiceName,
    },
    /// A newer copy of the home exists. That is notified as a problem.
    Superseded {
        home: Option<HomeName>,
        from: HomeName,
    },
    /// A person lets the services run beside that copy.
    Resumed,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RestoreStep {
    Begun {
        from: Option<HomeName>,
    },
    /// The files were exchanged. `keeps_earlier` is set if the earlier files wait for a person's decision.
    Swapped {
        source: Option<RestoreSource>,
        keeps_earlier: bool,
    },
    Merged {
        source: Option<RestoreSource>,
        summary: MergeSummary,
    },
    NothingMissing(SearchSummary),
    Impossible(Impossible),
    Cancelled,
    MergeCancelled,
    /// A person has cancelled the restore for which the service waited.
    StartsEmpty {
        had_backups: bool,
    },
    /// A person lets the service go on from its replica, although a backup may be newer.
    ReplicaChosen,
    /// The service goes on from another replica than the one for which the restore was meant.
    Overtaken,
}

impl RestoreEvent {
    pub(super) fn weight(&self) -> Weight {
        match self {
            Self::Step {
                step: RestoreStep::Begun { .. } | RestoreStep::Cancelled | RestoreStep::MergeCancelled,
                ..
            }
            | Self::ReplicaIsNewest { .. }
            | Self::Held { .. }
            | Self::Superseded { .. } => Weight::Note,
            _ => Weight::Mail,
        }
    }
}
