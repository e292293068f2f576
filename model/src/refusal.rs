//! Why a command has changed nothing.

use crate::problem::Problem;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The state from which it was computed has changed: decide again.
    #[error("stale: {0}")]
    Stale(String),
    /// It can't be done; the text says what to do instead.
    #[error("{0}")]
    Invalid(String),
    /// The same with a code or a hint, from [`Feature::Problems`](crate::Feature::Problems) on.
    #[error("{0}")]
    Problem(Box<Problem>),
}
