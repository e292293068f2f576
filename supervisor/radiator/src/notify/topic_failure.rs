//! Why an address that was typed on the web page has not accepted a message. The user learns the kind of failure, but
//! nothing of the server's response.

use reqwest::StatusCode;
use std::error::Error;
use std::io;
use thermidor_api::CommandError;
use thermidor_api::page::action::in_field;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TopicFailure {
    #[error("nothing answers at that address")]
    Unreachable,
    #[error("the server has not answered in time")]
    Timeout,
    #[error("no secure connection to that server could be made")]
    NoTls,
    #[error("the server does not let the home send to that topic")]
    Denied,
    #[error("the address redirects to another one")]
    Redirects,
    #[error("the server takes no more messages for now")]
    TooOften,
    #[error("the server has an error of its own")]
    ServerError,
    #[error("what answers there is no topic of ntfy")]
    NoTopic,
}

/// Returns the error that the form for ntfy shows.
pub fn refusal(cause: anyhow::Error) -> CommandError {
    let error = CommandError::new(format!("{cause:#}; nothing was changed"));
    match cause.downcast_ref::<TopicFailure>() {
        Some(denied @ TopicFailure::Denied) => in_field("token", error.with_hint(denied.hint())),
        Some(failure) => error.with_hint(failure.hint()),
        None => error,
    }
}

impl TopicFailure {
    pub fn of_status(status: StatusCode) -> Self {
        match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Self::Denied,
            StatusCode::TOO_MANY_REQUESTS => Self::TooOften,
            _ if status.is_redirection() => Self::Redirects,
            _ if status.is_server_error() => Self::ServerError,
            _ => Self::NoTopic,
        }
    }

    pub fn of_error(error: &reqwest::Error) -> Self {
        use io::ErrorKind::{AddrNotAvailable, ConnectionRefused, HostUnreachable, NetworkUnreachable};
        let causes = std::iter::successors(error.source(), |&cause| cause.source());
        let mut kinds = causes.filter_map(|cause| cause.downcast_ref::<io::Error>()).map(io::Error::kind);

        if error.is_timeout() {
            Self::Timeout
        } else if kinds.any(|kind| {
            matches!(kind, ConnectionRefused | HostUnreachable | NetworkUnreachable | AddrNotAvailable)
        }) {
            Self::Unreachable
        } else if error.is_connect() {
            // The port was open, so the handshake has failed.
            Self::NoTls
        } else {
            Self::NoTopic
        }
    }

    fn hint(self) -> &'static str {
        match self {
            Self::Unreachable => "check the host name and the port, and that the server is running",
            Self::Timeout => {
                "check that the server is running and that no firewall is in between, then try again"
            }
            Self::NoTls => {
                "if the server has no HTTPS, begin the address with `http://`. Otherwise check its certificate"
            }
            Self::Denied => "enter an access token that may write to the topic",
            Self::Redirects => "enter the address that it leads to, which often begins with `https://`",
            Self::TooOften => "wait a few minutes, and try again",
            Self::ServerError => "try again later, or look at the server's log",
            Self::NoTopic => "copy the topic's address from the app ntfy",
        }
    }
}
