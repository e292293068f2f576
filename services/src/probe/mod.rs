//! Checks from outside that a service works: by a greeting, a page, Docker's health check, or a mail that is sent,
//! received, read and deleted. Every leg is timed and has a limit.

mod error;
mod mail;
pub mod mail_queue;
pub mod mailboxes;
pub mod web;

pub use error::ProbeError;
pub use mail::{MailProbe, greet, greet_imap};

use crate::docker::Engine;
use crate::http_client::{self, HttpError};
use bytes::Bytes;
use hyper::Request;
use hyper::header::{CONNECTION, HOST};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use thermidor_model::ServiceName;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

#[derive(Debug, Clone)]
pub enum Probe {
    /// A TCP port accepts connections and, if `begins` is not empty, sends these bytes first.
    Greeting {
        /// Port of the container.
        port: u16,
        /// The start of the server's greeting; empty if none is expected.
        prefix: String,
        /// The timeout of the whole probe.
        timeout: Duration,
    },
    /// A GET over plain HTTP returns status 2xx or 3xx.
    Http {
        /// Port of the container.
        port: u16,
        /// Path, beginning with `/`.
        path: String,
        /// The timeout of the whole probe.
        timeout: Duration,
    },
    /// The container runs, and passes the engine's health check.
    Health,
    /// A message is sent, delivered, read and deleted.
    Mail(Box<MailProbe>),
    /// Submission accepts a login, a sender and a recipient, and IMAP opens the inbox. No message is written.
    MailLogin(Box<MailProbe>),
}

/// One timed part of a probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leg {
    /// The leg's name, such as `connect`, `greeting`, `submit`, `deliver` or `delete`.
    pub name: &'static str,
    /// How long it took.
    pub duration: Duration,
}

/// The result of a probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeOutcome {
    /// Whether the service works; `None` if that is unknown.
    pub healthy: Option<bool>,
    /// The legs that succeeded.
    pub legs: Vec<Leg>,
    /// Why the service does not work, or why that is unknown; empty when it is healthy.
    pub problem: String,
    /// Whether the service has sent nothing at all.
    pub is_silent: bool,
    /// Whether a mail server has responded with an error code.
    pub is_refusal: bool,
}

impl ProbeOutcome {
    /// The outcome of a probe that could not be made.
    pub fn unknown(reason: impl Into<String>) -> Self {
        Self { healthy: None, legs: Vec::new(), problem: reason.into(), is_silent: false, is_refusal: false }
    }

    /// The outcome of a probe that was made. It has failed if a problem is given.
    pub fn of(legs: Vec<Leg>, trouble: Option<String>) -> Self {
        Self { healthy: Some(trouble.is_none()), legs, ..Self::unknown(trouble.unwrap_or_default()) }
    }
}

impl fmt::Display for ProbeOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match self.healthy {
            Some(true) => "healthy",
            Some(false) => "not healthy",
            None => "unknown",
        };
        f.write_str(verdict)?;
        if !self.problem.is_empty() {
            write!(f, ": {}", self.problem)?;
        }

        for (i, leg) in self.legs.iter().enumerate() {
            let separator = if i == 0 { " (" } else { ", " };
            write!(f, "{separator}{} {} ms", leg.name, leg.duration.as_millis())?;
        }
        if self.legs.is_empty() { Ok(()) } else { f.write_str(")") }
    }
}

/// Collects the legs of a running probe.
struct Legs {
    passed: Vec<Leg>,
    since: Instant,
}

impl Legs {
    fn new() -> Self {
        Self { passed: Vec::new(), since: Instant::now() }
    }

    fn pass(&mut self, name: &'static str) {
        self.passed.push(Leg { name, duration: self.since.elapsed() });
        self.since = Instant::now();
    }

    fn end(self, result: Result<(), ProbeError>) -> ProbeOutcome {
        // Without a connection the fault is on the way: the ingress accepts one also for a service that hangs.
        let is_silent = match &result {
            Err(ProbeError::Silent(_)) => !self.passed.is_empty(),
            Err(ProbeError::InLeg { leg: mail::GREETING_LEG, reason }) => {
                matches!(**reason, ProbeError::Silent(_))
            }
            _ => false,
        };
        let is_refusal = match &result {
            Err(ProbeError::InLeg { reason, .. }) => {
                matches!(&**reason, ProbeError::Smtp(error) if error.status().is_some())
            }
            _ => false,
        };

        ProbeOutcome {
            is_silent,
            is_refusal,
            ..ProbeOutcome::of(self.passed, result.err().map(|e| e.to_string()))
        }
    }
}

impl Probe {
    /// Probes a service at an address. `engine` is used only for [`Probe::Health`].
    pub async fn run(&self, service: &ServiceName, address: IpAddr, engine: &Engine) -> ProbeOutcome {
        let mut legs = Legs::new();
        let result = match self {
            Self::Health => return check_health(service, engine).await,
            Self::Mail(probe) => probe.round_trip(&mut legs).await,
            Self::MailLogin(probe) => probe.log_in_only(&mut legs).await,
            Self::Greeting { port, prefix, timeout } => {
                within(*timeout, check_greeting(SocketAddr::new(address, *port), prefix, &mut legs)).await
            }
            Self::Http { port, path, timeout } => {
                within(*timeout, http_get(SocketAddr::new(address, *port), path, &mut legs)).await
            }
        };
        legs.end(result)
    }
}

/// Limits the time of a probe, or of one of its legs.
async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, ProbeError>>,
) -> Result<T, ProbeError> {
    tokio::time::timeout(limit, work).await.map_err(|_| ProbeError::Silent(limit))?
}

async fn connect(address: SocketAddr) -> Result<TcpStream, ProbeError> {
    TcpStream::connect(address).await.map_err(|e| ProbeError::connection(address, e))
}

async fn check_greeting(address: SocketAddr, begins: &str, legs: &mut Legs) -> Result<(), ProbeError> {
    let mut stream = connect(address).await?;
    legs.pass("connect");
    if begins.is_empty() {
        return Ok(());
    }

    let mut received = vec![0; begins.len()];
    stream
        .read_exact(&mut received)
        .await
        .map_err(|reason| ProbeError::ClosedBeforeGreeting { address: address.to_string(), reason })?;
    if received != begins.as_bytes() {
        let address = address.to_string();
        let received = String::from_utf8_lossy(&received).into_owned();
        return Err(ProbeError::Greeting { address, received, expected: Some(begins.to_owned()) });
    }
    legs.pass("greeting");
    Ok(())
}

/// Sends one GET over plain HTTP/1.1, which is enough to see whether a server responds.
async fn http_get(address: SocketAddr, path: &str, legs: &mut Legs) -> Result<(), ProbeError> {
    let stream = connect(address).await?;
    legs.pass("connect");
    page(stream, &address, path).await?;
    legs.pass("answer");
    Ok(())
}

/// Sends a GET over an open connection; status 2xx or 3xx is a success. `address` is the host's name in the request and
/// in errors. The caller sets the time limit.
pub async fn page(stream: TcpStream, address: &impl fmt::Display, path: &str) -> Result<(), ProbeError> {
    let address = address.to_string();
    let request = Request::get(path).header(HOST, &address).header(CONNECTION, "close").body(Bytes::new());
    let request = request.map_err(|e| ProbeError::invalid(path, e))?;

    match http_client::status(stream, request).await {
        Ok(status) if status.is_success() || status.is_redirection() => Ok(()),
        Ok(status) => Err(ProbeError::Status { path: path.to_owned(), code: status.as_u16() }),
        Err(HttpError::Closed) => Err(ProbeError::ClosedBeforeAnswer { address }),
        Err(HttpError::NotHttp(reason)) => Err(ProbeError::NotHttp { address, reason: reason.to_string() }),
        Err(e) => Err(ProbeError::connection(address, e)),
    }
}

async fn check_health(service: &ServiceName, engine: &Engine) -> ProbeOutcome {
    let (healthy, trouble) =
        match engine.find(service).await.map(|found| found.map(|whole| whole.main().clone())) {
            Ok(Some(container)) if container.running => match container.healthy {
                Some(false) => (Some(false), "its health check fails".to_owned()),
                known => (known, String::new()),
            },
            Ok(Some(container)) => {
                let code = container.exit_code.map(|code| format!(" (exit code {code})")).unwrap_or_default();
                (Some(false), format!("it does not run{code}"))
            }
            Ok(None) => (Some(false), "it has no container on this radiator".to_owned()),
            Err(e) => (None, e.to_string()),
        };
    ProbeOutcome { healthy, ..ProbeOutcome::unknown(trouble) }
}

#[cfg(test)]
mod tests;
