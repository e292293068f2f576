//! Why a probe has failed. Each message includes its cause, because it is shown alone as the service's problem.

use std::fmt::Display;
use std::time::Duration;
use thermidor_imap::{AuthorityError, ImapError};

#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    /// A name, an address or a path that the probe was given can't be used.
    #[error("{what}: {reason}")]
    Invalid { what: String, reason: String },
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    /// The connection could not be made, or it broke.
    #[error("{address}: {reason}")]
    Connection { address: String, reason: String },
    #[error("no answer in {} s", .0.as_secs_f32())]
    Silent(Duration),
    #[error("{address} closed the connection before its greeting: {reason}")]
    ClosedBeforeGreeting { address: String, reason: std::io::Error },
    #[error("{address} greets with {received:?}{}", .expected.as_ref().map_or(String::new(), |it| format!(", not {it:?}")))]
    Greeting { address: String, received: String, expected: Option<String> },
    #[error("{address} closed the connection without an answer")]
    ClosedBeforeAnswer { address: String },
    #[error("{address} does not speak HTTP: {reason}")]
    NotHttp { address: String, reason: String },
    #[error("{path} answers with status {code}")]
    Status { path: String, code: u16 },
    #[error("{0}")]
    Tls(rustls::Error),
    #[error("{0}")]
    Certificate(x509_parser::nom::Err<x509_parser::error::X509Error>),
    #[error("{0}")]
    Message(lettre::error::Error),
    #[error("{}", thermidor_host::error_chain::chain(.0))]
    Smtp(lettre::transport::smtp::Error),
    #[error(transparent)]
    Imap(#[from] ImapError),
    /// One leg of a mail's round trip has failed.
    #[error("{leg}: {reason}")]
    InLeg { leg: &'static str, reason: Box<Self> },
}

impl ProbeError {
    pub(super) fn invalid(what: impl Display, reason: impl Display) -> Self {
        Self::Invalid { what: what.to_string(), reason: reason.to_string() }
    }

    pub(super) fn connection(address: impl Display, reason: impl Display) -> Self {
        Self::Connection { address: address.to_string(), reason: reason.to_string() }
    }
}
