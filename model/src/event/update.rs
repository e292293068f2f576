//! Events about updates of services and of Thermidor.

use super::Weight;
use crate::name::ServiceName;
use crate::refusal::Refusal;
use crate::update::{ImageChange, NoSnapshot, UpdateEnd, UpdateOutcome, VersionChange};
use crate::update_cause::{UpdateCause, UpdateCauses};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum UpdateEvent {
    /// `apply --pull` has changed an image. `old` is the digest with which home.yaml can name the version before.
    Pulled {
        service: ServiceName,
        image: String,
        old: Option<String>,
    },
    Begun {
        service: ServiceName,
        changes: Vec<VersionChange>,
    },
    BegunByApply {
        service: ServiceName,
        changes: Vec<ImageChange>,
    },
    Ended {
        service: ServiceName,
        outcome: UpdateOutcome,
    },
    /// The files from before the update can't be put back, and no version can run meanwhile.
    Stuck {
        service: ServiceName,
        error: String,
    },
    /// An app was not updated at night. `nights` counts such nights in a row.
    NightMissed {
        app: ServiceName,
        nights: u32,
        #[serde(rename = "because")]
        obstacle: NightlyObstacle,
    },
    Upgraded {
        member: String,
        release: String,
    },
    /// `is_known` is set if the household has just been notified that this release has failed on another member.
    UpgradeFailed {
        member: String,
        release: String,
        error: String,
        is_known: bool,
    },
}

impl UpdateEvent {
    pub(super) fn weight(&self) -> Weight {
        match self {
            Self::Ended { outcome, .. } => match outcome.end {
                UpdateEnd::WentBack | UpdateEnd::StaysNew => Weight::Mail,
                // The script that has applied the change may have ended long ago.
                UpdateEnd::Unchanged
                    if outcome.is_applied && !outcome.causes.contains(&UpdateCause::Cancelled) =>
                {
                    Weight::Mail
                }
                UpdateEnd::Unchanged | UpdateEnd::Good => Weight::Note,
            },
            Self::NightMissed { nights, .. } if nights % NOTIFY_INTERVAL_NIGHTS == 1 => Weight::Mail,
            Self::Stuck { .. } | Self::UpgradeFailed { is_known: false, .. } => Weight::Mail,
            // Whoever wants the version before finds it in these events.
            Self::Pulled { .. } | Self::Begun { .. } | Self::BegunByApply { .. } => Weight::Note,
            Self::NightMissed { .. } | Self::Upgraded { .. } | Self::UpgradeFailed { .. } => Weight::Note,
        }
    }
}

/// Of the nights in a row on which an update can't begin, the first and then one in so many are notified.
const NOTIFY_INTERVAL_NIGHTS: u32 = 7;

/// Why an app was not updated at night.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum NightlyObstacle {
    Refused(Refusal),
    NoRollback(NoSnapshot),
    /// The update has begun, and has ended before the switch.
    GivenUp(UpdateCauses),
    Failed {
        error: String,
    },
}
