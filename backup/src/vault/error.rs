//! Why the vault refuses a request, and the HTTP status for it. The reason is sent as text, so that the client's log
//! tells a person what to do.

use super::quota::QuotaExceeded;
use super::statement_error::StatementError;
use hyper::StatusCode;
use std::io;

#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// The caller has not proved to be this friend.
    #[error("wrong or missing credentials for this repository")]
    Unknown,
    #[error("not found")]
    NotFound,
    /// Carries the methods that are allowed.
    #[error("this method is not allowed here")]
    Method(&'static str),
    #[error("{0}")]
    Bad(&'static str),
    /// A config that exists, or a blob whose name is taken by other content.
    #[error("it exists already with different content")]
    Exists,
    /// The request goes against what was agreed with the friend.
    #[error("{0}")]
    Forbidden(&'static str),
    #[error("the content does not match its name (SHA-256): nothing was stored")]
    WrongHash,
    /// The client stopped sending.
    #[error("the client stopped sending: nothing was stored")]
    Silent,
    /// The connection ended before the body did.
    #[error("the body is incomplete: nothing was stored")]
    Short,
    /// The request has neither `Content-Length` nor `Transfer-Encoding`.
    #[error("the request needs a Content-Length or chunked encoding")]
    Length,
    #[error("the body is too long")]
    TooLong,
    /// The friend's quota, or its space for locks, is used up.
    #[error(transparent)]
    Full(#[from] QuotaExceeded),
    #[error("the vault's disk is full")]
    DiskFull,
    /// The request came outside the agreed hours. Carries the seconds until they begin.
    #[error("backups are accepted only at the agreed hours: try again in {0} s")]
    Hours(u64),
    /// Carries the file's size in bytes.
    #[error("the range is outside of the file's {0} bytes")]
    Range(u64),
    #[error(transparent)]
    NotTaken(#[from] StatementError),
    #[error("the vault's disk reported an error")]
    Io(#[source] io::Error),
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => Self::NotFound,
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::DiskFull,
            _ => Self::Io(error),
        }
    }
}

impl Refusal {
    pub(super) fn status(&self) -> StatusCode {
        match self {
            Self::Unknown => StatusCode::UNAUTHORIZED,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Method(_) => StatusCode::METHOD_NOT_ALLOWED,
            Self::Bad(_) | Self::WrongHash | Self::Short => StatusCode::BAD_REQUEST,
            Self::Exists | Self::Forbidden(_) => StatusCode::FORBIDDEN,
            Self::Silent => StatusCode::REQUEST_TIMEOUT,
            Self::Length => StatusCode::LENGTH_REQUIRED,
            Self::TooLong => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Full(_) | Self::DiskFull => StatusCode::INSUFFICIENT_STORAGE,
            Self::Hours(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Range(_) => StatusCode::RANGE_NOT_SATISFIABLE,
            Self::NotTaken(error) => error.status(),
            Self::Io(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}
