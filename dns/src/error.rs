//! Why a query has failed, as a message that can be shown.

use std::error::Error;
use std::fmt::Display;
use std::time::Duration;

const TEXT_MAX: usize = 400;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DnsError(String);

impl DnsError {
    pub(crate) fn new(text: impl Display) -> Self {
        Self(printable(&text.to_string()))
    }

    /// Describes an error at `place` by its innermost cause, because the outer ones of an HTTP client say little.
    pub(crate) fn at(place: impl Display, error: &(dyn Error + 'static)) -> Self {
        let cause = std::iter::successors(Some(error), |&e| e.source()).last().unwrap_or(error);
        Self::new(format!("{place}: {cause}"))
    }
}

/// Turns a stranger's text into one short line.
pub(crate) fn printable(text: &str) -> String {
    text.trim().chars().map(|c| if c.is_control() { ' ' } else { c }).take(TEXT_MAX).collect()
}

pub(crate) async fn with_timeout<T>(
    limit: Duration,
    peer: impl Display,
    work: impl Future<Output = std::io::Result<T>>,
) -> Result<T, DnsError> {
    match tokio::time::timeout(limit, work).await {
        Ok(result) => result.map_err(|e| DnsError::at(peer, &e)),
        Err(_) => Err(DnsError::new(format!("{peer} does not answer"))),
    }
}
