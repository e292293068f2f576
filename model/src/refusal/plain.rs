//! The plain refusal, which the messages of several topics share.

use crate::problem::{Problem, ProblemCode};

/// A refusal without a code of its own.
pub(super) fn refused(text: impl Into<String>) -> Problem {
    Problem::new(ProblemCode::Refused, text)
}
