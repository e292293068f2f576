//! What the home remembers of a problem while it lasts.

use super::{Problem, ProblemId};
use crate::name::UnixMs;
use serde::{Deserialize, Serialize};

/// How long most problems must last before the household is notified, ms: a machine that restarts is back by then.
pub const USUAL_DELAY_MS: u64 = 120_000;

/// The same for what must not wait, ms. It is long enough for a problem's cause to show.
pub const SHORT_DELAY_MS: u64 = 20_000;

/// When the household is notified of a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Delays {
    /// How long it must last, ms.
    pub begin_ms: u64,
    /// How long it must stay away before the all-clear, ms.
    pub end_ms: u64,
}

impl Delays {
    pub const USUAL: Self = Self { begin_ms: USUAL_DELAY_MS, end_ms: 60_000 };
    pub const SHORT: Self = Self { begin_ms: SHORT_DELAY_MS, end_ms: 5_000 };
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct OpenProblem {
    pub since_ms: UnixMs,
    pub cause: Option<ProblemId>,
    /// What was observed, as its radiator has reported it. It is quoted, and never interpreted.
    pub details: String,
    pub notified: Notified,
    /// How long it must stay away, ms.
    pub end_delay_ms: u64,
    /// Since when it has stayed away.
    pub absent_since_ms: Option<UnixMs>,
}

/// What the household has heard of a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notified {
    /// Nothing, because it has not lasted for long enough.
    NotYet,
    /// It had a message of its own, and will get an all-clear.
    Sent,
    /// The message about its cause stands for it.
    WithCause,
    /// That cause has ended at this time, and the problem has not.
    Outlasts { since_ms: UnixMs },
}

impl OpenProblem {
    /// A problem that is seen for the first time.
    pub fn new(problem: &Problem, now_ms: UnixMs) -> Self {
        Self {
            since_ms: now_ms,
            cause: problem.cause.clone(),
            details: problem.text.clone(),
            notified: Notified::NotYet,
            end_delay_ms: problem.delays.unwrap_or(Delays::USUAL).end_ms,
            absent_since_ms: None,
        }
    }

    pub fn is_reported(&self) -> bool {
        self.notified != Notified::NotYet
    }
}
