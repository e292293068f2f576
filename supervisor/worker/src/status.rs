//! What `thermidor doctor` shows of a worker.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use thermidor_model::name::UnixMs;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerStatus {
    pub name: String,
    /// The present interval, or `None` if only events begin a round.
    pub interval_ms: Option<u64>,
    /// How many rounds have ended since the daemon's start.
    pub rounds: u64,
    /// When the round that is under way began.
    pub busy_since_ms: Option<UnixMs>,
    /// How many rounds have failed since the last one that succeeded.
    pub failures: u32,
    /// The error of the last failed round, or the last warning in the worker's log if that came later.
    pub last_error: Option<LoggedError>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedError {
    pub at_ms: UnixMs,
    pub text: String,
}

/// A worker's task writes its status, and the daemon's socket reads it.
pub(crate) type SharedStatus = Arc<Mutex<WorkerStatus>>;
