//! What the home remembers of a problem while it lasts.

use super::{Problem, ProblemCode, ProblemId};
use crate::name::UnixMs;
use serde::{Deserialize, Serialize};

/// How long most problems must last before the household is notified. A machine that restarts is back by then.
pub const USUAL_DELAY_MS: u64 = 120_000;

/// How long an urgent problem must last before the household is notified. It is long enough for its cause to show.
pub const SHORT_DELAY_MS: u64 = 20_000;

/// The most bytes of a problem's details that are stored.
const DETAILS_MAX_BYTES: usize = 2000;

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

    /// Returns the delays for a problem, or `None` if the household is not notified of it.
    pub fn of(problem: &Problem) -> Option<Self> {
        if problem.is_moot() {
            return None;
        }
        if problem.delays.is_some() {
            return problem.delays;
        }

        match problem.code {
            // The radiators that watch the heater send events, because they must do so without a majority too.
            ProblemCode::HeaterUnwatched => None,
            // This problem is a notice until the household has been notified.
            ProblemCode::TieBreakerUnarmed => Some(Self::USUAL),
            // The copies are catching up, which should not take an hour.
            ProblemCode::VolumeDegraded if !problem.needs_a_person() => {
                Some(Self { begin_ms: 3_600_000, ..Self::USUAL })
            }
            _ if !problem.needs_a_person() => None,
            ProblemCode::MachineReturned => Some(Self { begin_ms: 0, ..Self::USUAL }),
            // An app that keeps crashing runs for a moment after each start.
            ProblemCode::ServiceSick | ProblemCode::PartUnwell => {
                Some(Self { end_ms: 15_000, ..Self::SHORT })
            }
            _ => Some(Self::USUAL),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct OpenProblem {
    pub since_ms: UnixMs,
    pub cause: Option<ProblemId>,
    /// What was observed, as its radiator has reported it. It is quoted, and never interpreted.
    pub details: String,
    pub notified: Notified,
    pub delays: Delays,
    /// When the household is to be notified, if it has not been.
    pub due_ms: UnixMs,
    /// Since when the problem has not been seen.
    pub absent_since_ms: Option<UnixMs>,
}

/// What the household has heard of a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notified {
    /// Nothing was sent, because the problem has not lasted for long enough.
    NotYet,
    /// The problem had a message of its own, and will get an all-clear.
    Sent,
    /// The message about the problem's cause stands for it.
    WithCause,
    /// The cause has ended and the problem has not, so it may need a message after all.
    OutlastsCause,
}

impl OpenProblem {
    /// A problem that is seen for the first time.
    pub fn new(problem: &Problem, now_ms: UnixMs) -> Self {
        let delays = Delays::of(problem).unwrap_or(Delays::USUAL);
        Self {
            since_ms: now_ms,
            cause: problem.cause.clone(),
            details: Self::details_of(problem),
            notified: Notified::NotYet,
            delays,
            due_ms: now_ms.saturating_add(delays.begin_ms),
            absent_since_ms: None,
        }
    }

    pub(crate) fn details_of(problem: &Problem) -> String {
        problem.text[..problem.text.floor_char_boundary(DETAILS_MAX_BYTES)].to_owned()
    }

    pub fn is_reported(&self) -> bool {
        self.notified != Notified::NotYet
    }

    /// Whether the problem will get a message if it lasts.
    pub(crate) fn is_waiting(&self) -> bool {
        matches!(self.notified, Notified::NotYet | Notified::OutlastsCause)
    }
}
