//! Events about what a radiator observes on its own machine.

use super::Weight;
use crate::lost_files::{LostFiles, RestoreAdvice};
use crate::name::{ServiceName, UnixMs, VolumeName};
use crate::spec::PartName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RadiatorEvent {
    Crashed {
        series: CrashSeries,
        radiator: String,
        exit_code: i64,
        /// Set if the home had no majority at that time, so that the event is late.
        noticed_ms: Option<UnixMs>,
    },
    /// Sums up the crashes that got no event of their own.
    CrashedAgain {
        series: CrashSeries,
        radiator: String,
        count: u32,
        exit_codes: BTreeSet<i64>,
        last_ms: UnixMs,
    },
    /// The radiator restarts a service that is still running. These events limit how often it does.
    Restarted {
        service: ServiceName,
        radiator: String,
        cause: RestartCause,
    },
    NetworkHolderStopped {
        service: ServiceName,
        radiator: String,
    },
    /// Services were paused while no leader answered, and have gone on.
    Paused {
        radiator: String,
        services: Vec<ServiceName>,
        lasted_ms: u64,
    },
    /// A crawler was still saving its index when its grace period ended.
    StopCutShort {
        service: ServiceName,
        grace_s: u64,
    },

    ImageRolledBack {
        service: ServiceName,
        radiator: String,
        error: String,
    },
    /// The previous image has failed too, so the new one is used again.
    ImageRollbackUndone {
        service: ServiceName,
        radiator: String,
    },
    PreviousImageMissing {
        service: ServiceName,
        radiator: String,
    },

    VolumeStalled {
        volume: VolumeName,
        service: ServiceName,
        radiator: String,
        stall: Stall,
    },
    /// A comparison has found wrong data on some replicas, and has overwritten it.
    ExtentRepaired {
        volume: VolumeName,
        extent: u64,
        radiators: Vec<String>,
        repaired_ms: UnixMs,
    },
    FileSystemChecked {
        volume: VolumeName,
        outcome: CheckOutcome,
    },
    /// What the repair of a file system has cost.
    FilesLost {
        volume: VolumeName,
        radiator: String,
        /// `None` if there is no list of the lost files.
        lost: Option<LostFiles>,
        restore: Option<Box<RestoreAdvice>>,
    },
    /// A volume was deleted, but these images with its name are not known to be its own.
    ForeignImagesKept {
        volume: VolumeName,
        radiator: String,
        paths: Vec<PathBuf>,
    },

    RootCertificateCreated,
    RootCertificateExtended,
}

/// The crashes of one container. Lack of memory counts apart, because it has a remedy that a person must hear of.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CrashSeries {
    pub service: ServiceName,
    pub part: Option<PartName>,
    pub is_out_of_memory: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestartCause {
    Silent {
        silent_ms: u64,
    },
    /// The radiator has mounted this folder again since the service started.
    StaleMount {
        path: String,
    },
}

/// What has stopped answering in a stalled volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stall {
    Process,
    Request,
    FileSystem,
}

/// How the check of a file system has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckOutcome {
    NoDamage,
    Repaired,
    RepairFailed { error: String },
}

impl RadiatorEvent {
    pub(super) fn weight(&self) -> Weight {
        match self {
            // A service that crashes is started again, and is a problem only if it stays down.
            Self::Crashed { series, .. } if !series.is_out_of_memory => Weight::Note,
            Self::Crashed { .. }
            | Self::Restarted { .. }
            | Self::StopCutShort { .. }
            | Self::VolumeStalled { .. }
            | Self::ExtentRepaired { .. }
            | Self::ForeignImagesKept { .. } => Weight::Mail,
            Self::CrashedAgain { .. }
            | Self::NetworkHolderStopped { .. }
            | Self::Paused { .. }
            | Self::ImageRolledBack { .. }
            | Self::ImageRollbackUndone { .. }
            | Self::PreviousImageMissing { .. }
            | Self::FileSystemChecked { .. }
            | Self::FilesLost { .. }
            | Self::RootCertificateCreated
            | Self::RootCertificateExtended => Weight::Note,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::mail;

    #[test]
    fn a_crash_is_sent_only_for_lack_of_memory() {
        let weight = |is_out_of_memory| {
            let series = CrashSeries { service: mail(), part: None, is_out_of_memory };
            RadiatorEvent::Crashed { series, radiator: "salon".into(), exit_code: 137, noticed_ms: None }
                .weight()
        };
        assert_eq!([false, true].map(weight), [Weight::Note, Weight::Mail]);
    }
}
