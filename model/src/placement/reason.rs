//! Why a service starts or stops on a radiator. A field `error` quotes that radiator's report.

use super::{BrokenVolume, Confinement, Hindrance, Unwelcome};
use crate::name::{ServiceName, VolumeName, joined};
use crate::spec::units::rounded_duration;
use crate::telemetry::ENGINE_AWAY_TIMEOUT_MS;
use derive_more::Display;
use serde::{Deserialize, Serialize};

/// How many other apps a sentence names.
const NAMED_MAX: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StartReason {
    /// The planner has chosen the radiator. `wanted_w` is a forecast, and `None` unless heat is wanted there.
    Placed {
        wanted_w: Option<u32>,
    },
    Requested,
    /// The service had lost its lease, and starts on the same radiator.
    Interrupted,
    /// The service has lost its lease on another radiator.
    Lost(Fault),
}

impl StartReason {
    pub fn sentence(&self, service: &ServiceName, radiator: &str) -> String {
        match self {
            Self::Placed { wanted_w: None } => format!("{service} starts on {radiator}"),
            Self::Placed { wanted_w: Some(watts) } => {
                format!("{service} starts on {radiator}, which is expected to want {watts} W")
            }
            Self::Requested => format!("{service} starts on {radiator}, as requested"),
            Self::Interrupted => format!("{service} starts on {radiator} again after an interruption"),
            Self::Lost(fault) => format!("{service} fails over to {radiator}: {fault}"),
        }
    }
}

/// Why a service has lost its lease.
#[derive(Debug, Clone, PartialEq, Eq, Display, Serialize, Deserialize)]
pub enum Fault {
    #[display("{radiator} is unreachable")]
    Unreachable { radiator: String },
    #[display("on {radiator} {broken}")]
    BrokenVolume { radiator: String, broken: BrokenVolume },
    #[display("{radiator} can no longer serve it")]
    Unfit { radiator: String },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopReason {
    /// A person has run `thermidor service stop`.
    Commanded,
    /// A person has run `thermidor move`.
    Requested,
    Gain(Gain),
    VolumesChanged,
    /// The app follows the apps with which it shares networks or folders. Without a cause, those apps just stay where
    /// they are.
    Together {
        companions: Vec<ServiceName>,
        cause: Option<GroupCause>,
    },
    Forced(Compulsion),
    /// Its radiator is being powered off, and it can run nowhere else.
    PoweredOff(Confinement),
    /// Its radiator shuts down, and no other is ready.
    ShuttingDown,
    NoGuard,
    /// No other radiator can take it over.
    Down(Fault),
    /// Its radiator is unreachable, and a person does not wait for it.
    Promotion,
    /// The volume has to be detached for its repair.
    Repair {
        volume: VolumeName,
    },
    /// The volume was repaired, and the kernel may still have the damaged data in its cache.
    Repaired {
        volume: VolumeName,
    },
}

impl StopReason {
    /// Whether such a stop belongs to the daily work of a home in which nothing fails.
    pub fn is_routine(&self) -> bool {
        match self {
            Self::Together { cause, .. } => !matches!(cause, Some(GroupCause::Unable { .. })),
            _ => matches!(self, Self::Requested | Self::Gain(_) | Self::VolumesChanged),
        }
    }

    /// Describes the stop. `next` is where the service starts again, if that is known.
    pub fn sentence(&self, service: &ServiceName, here: &str, next: Option<&str>) -> String {
        let there = next.unwrap_or("another radiator");
        let moves = format!("{service} moves from {here} to {there}");

        match self {
            Self::Commanded => format!("{service} is stopping on {here}: it was stopped by command"),
            Self::Requested => format!("{moves}, as requested"),
            Self::Gain(gain) => format!("{moves}: {gain}"),
            Self::VolumesChanged if there == here => {
                format!("{service} restarts on {here}: its volumes changed in home.yaml")
            }
            Self::VolumesChanged => format!("{moves}: its volumes changed in home.yaml"),
            Self::Together { companions, cause } => {
                let cause = cause.as_ref().map(|cause| format!(": {cause}")).unwrap_or_default();
                format!("{moves} to be with {}{cause}", companions_text(companions))
            }
            Self::Forced(compulsion) => {
                format!("{service} leaves {here} for {there}: {}", compulsion.clause(here))
            }
            Self::PoweredOff(reason) => format!("{service} stops: {here} is being powered off, and {reason}"),
            Self::ShuttingDown => {
                format!("{service} stops: {here} is shutting down, and no other radiator can run it")
            }
            Self::NoGuard => format!("{service} leaves {here}, whose guard does not answer"),
            Self::Down(fault) => format!("{service} is down: {fault}, and no other radiator can run it"),
            Self::Promotion => {
                format!("{service} is down: {here} is unreachable, and a person has chosen an older replica")
            }
            Self::Repair { volume } => {
                format!("{service} restarts on {here}, for a repair of the volume {volume}")
            }
            Self::Repaired { volume } => {
                format!("{service} restarts on {here}, to serve the repaired data of the volume {volume}")
            }
        }
    }
}

/// What a move that nothing forces is good for. Watts are forecasts.
#[derive(Debug, Clone, PartialEq, Eq, Display, Serialize, Deserialize)]
pub enum Gain {
    #[display("{radiator} wants {watts} W more")]
    MoreWanted { radiator: String, watts: i64 },
    #[display("{radiator} has {watts} W less excess heat")]
    LessExcess { radiator: String, watts: i64 },
    #[display("{radiator} has the only vote")]
    OnlyVote { radiator: String },
}

/// Why a group of apps belongs on another radiator.
#[derive(Debug, Clone, PartialEq, Eq, Display, Serialize, Deserialize)]
pub enum GroupCause {
    #[display("a move of {app} was requested")]
    Requested {
        app: ServiceName,
    },
    #[display("the most of them can run there")]
    MostCanRun,
    #[display("{app} can't run on {radiator} ({hindrance})")]
    Unable {
        app: ServiceName,
        radiator: String,
        hindrance: Hindrance,
    },
    #[display("{radiator} is off")]
    Off {
        radiator: String,
    },
    Gain(Gain),
}

/// What forces a running service to move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Compulsion {
    /// The radiator lacks a device or a path.
    Lacks {
        error: String,
    },
    NotStarting {
        error: String,
    },
    Crashing {
        error: String,
    },
    EngineAway,
    Unwelcome(Unwelcome),
    Hindered(Hindrance),
}

impl Compulsion {
    fn clause(&self, here: &str) -> String {
        match self {
            Self::Lacks { error } => format!("it can't run on {here} ({error})"),
            Self::NotStarting { error } => format!("it can't start on {here} ({error})"),
            Self::Crashing { error } => format!("it keeps crashing on {here} ({error})"),
            Self::EngineAway => format!(
                "the container engine on {here} has not answered for {}",
                rounded_duration(ENGINE_AWAY_TIMEOUT_MS)
            ),
            Self::Unwelcome(reason) => format!("{here} {reason}"),
            Self::Hindered(hindrance) => hindrance.to_string(),
        }
    }
}

/// Lists apps, as in "jellyfin, media, sonarr and 2 more".
pub fn companions_text(companions: &[ServiceName]) -> String {
    let named = joined(companions.iter().take(NAMED_MAX));
    match companions.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
