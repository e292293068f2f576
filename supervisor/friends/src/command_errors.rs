//! Keeps the hint of an error that reaches a command as an [`anyhow::Error`].

use crate::restores::MissingPath;
use thermidor_api::CommandError;

/// An error that ends with what to do about it.
pub(crate) fn advised(text: impl Into<String>, separator: &str, hint: impl Into<String>) -> anyhow::Error {
    CommandError::advised(text, separator, hint).into()
}

/// The error for a command, with all of its context.
pub(crate) fn command_error(error: &anyhow::Error) -> CommandError {
    error.downcast_ref::<MissingPath>().map_or_else(|| error.into(), MissingPath::command_error)
}
