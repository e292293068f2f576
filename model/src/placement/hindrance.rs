//! What keeps a service off a radiator, or on one. A field `error` quotes that radiator's report.

use crate::name::{ServiceName, VolumeName, joined};
use derive_more::Display;
use serde::{Deserialize, Serialize};

/// Why a service can't run on a radiator now. It is displayed for a list such as "bureau: no recent report".
#[derive(Debug, Clone, PartialEq, Eq, Display, Serialize, Deserialize)]
pub enum Hindrance {
    #[display("it left the home")]
    Left,
    Excluded(Exclusion),
    #[display("it is off")]
    Off,
    #[display("it is being powered off")]
    PoweredOff,
    #[display("it is shutting down")]
    ShuttingDown,
    /// The service could run there, but would have to leave again.
    #[display("{radiator} {reason}")]
    Unwelcome {
        radiator: String,
        #[serde(rename = "why")]
        reason: Unwelcome,
    },
    /// The radiator lacks a device or a path.
    #[display("{error}")]
    Lacks {
        error: String,
    },
    #[display("it is not known yet what {path} holds on {}", radiators.join(" and "))]
    FolderUnknown {
        path: String,
        radiators: Vec<String>,
    },
    #[display("{volume} is still in use by {by}")]
    VolumeInUse {
        volume: VolumeName,
        by: ServiceName,
    },
    #[display("its disk is too small for {volume}: {room}")]
    DiskTooSmall {
        volume: VolumeName,
        room: NoRoom,
    },
    #[display("no replica of {volume}")]
    NoReplica {
        volume: VolumeName,
    },
    /// Other radiators have all the replicas that home.yaml asks for.
    #[display("it has no replica of {volume}; raise its `replicas`")]
    ReplicasElsewhere {
        volume: VolumeName,
    },
    #[display("not in sync for {}", joined(volumes))]
    Behind {
        volumes: Vec<VolumeName>,
    },
    #[display("no recent report")]
    NoReport,
    #[display("its guard does not answer")]
    NoGuard,
    #[display("it keeps losing contact with the home")]
    LosesLease,
    BrokenVolume(BrokenVolume),
    #[display("volume {volume} is not ready")]
    VolumeNotReady {
        volume: VolumeName,
    },
    /// The radiator reports this step of getting the image.
    #[display("{step}")]
    ImagePreparing {
        step: String,
    },
    #[display("{error}")]
    ImageFailed {
        error: String,
    },
    #[display("its container image is not ready")]
    ImageNotReady,
    #[display("{free_mib} MiB of memory are free, but {service} may take {wanted_mib} MiB")]
    Memory {
        service: ServiceName,
        free_mib: u64,
        wanted_mib: u64,
    },
    #[display("port {port} is not open on {radiator}: {error}")]
    PortBlocked {
        radiator: String,
        port: u16,
        error: String,
    },
    #[display("it moves together with {app}, which can't run there: {hindrance}")]
    Companion {
        app: ServiceName,
        hindrance: Box<Hindrance>,
    },
}

impl Hindrance {
    /// The sentence for a requested move that is given up.
    pub fn sentence(&self, service: &ServiceName, to: &str) -> String {
        format!("{service} can't move to {to}: {self}")
    }
}

/// How home.yaml keeps a service off a radiator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display, Serialize, Deserialize)]
pub enum Exclusion {
    #[display("it is not in home.yaml")]
    Undeclared,
    #[display("excluded by `place: never` in home.yaml")]
    Never,
    #[display("excluded by `place: only` in home.yaml")]
    Only,
}

#[derive(Debug, Clone, PartialEq, Eq, Display, Serialize, Deserialize)]
#[display("volume {volume} is unusable: {error}")]
pub struct BrokenVolume {
    pub volume: VolumeName,
    pub error: String,
}

/// Why a disk can't take a replica.
#[derive(Debug, Clone, PartialEq, Eq, Display, Serialize, Deserialize)]
pub enum NoRoom {
    #[display("it has no room for more files")]
    Files,
    #[display(
        "{needed_mib} MiB are needed, a sixteenth more than {volume} takes, and {free_mib} MiB are free"
    )]
    Bytes { volume: VolumeName, needed_mib: u64, free_mib: u64 },
}

/// Why a service should leave a radiator as soon as another can run it. It is displayed after that radiator's name.
#[derive(Debug, Clone, PartialEq, Eq, Display, Serialize, Deserialize)]
pub enum Unwelcome {
    #[display("left the home")]
    Left,
    #[display("is shutting down")]
    ShuttingDown,
    #[display("is off")]
    Off,
    #[display("can't run it ({_0})")]
    BrokenVolume(BrokenVolume),
    #[display("may not run it: {_0}")]
    Excluded(Exclusion),
    #[display("is avoided because {service} kept crashing there")]
    Avoided { service: ServiceName },
}

/// Why waiting will not take a service from its radiator to another.
#[derive(Debug, Clone, PartialEq, Eq, Display, Serialize, Deserialize)]
pub enum Confinement {
    #[display("home.yaml allows it no other radiator")]
    NoOtherAllowed,
    #[display("its volume {volume} has `replication: none`")]
    LocalVolume { volume: VolumeName },
    #[display("every other radiator that may run it is powered off")]
    OthersPoweredOff,
    #[display("no other radiator has what it needs ({radiator}: {error})")]
    OthersLack { radiator: String, error: String },
    #[display("its folder {folder} can't leave")]
    Folder { folder: ServiceName },
}
