//! A closed home's end of its lines: the connections that it opens to its gateway, to get clients or to send mail.

use super::frames::{
    self, Arrival, CONNECT_TIMEOUT, FromGateway, FromHome, PING_INTERVAL, RESPONSE_TIMEOUT, Standing,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;
use thermidor_host::durable_file::{read_if_there, remove_if_there, write_if_changed};
use thermidor_model::gateway::Passage;
use thermidor_model::name::{HomeName, ServiceName};
use thermidor_transport::{
    ConnectError, DialError, OwnCertificate, OwnCertificateError, Pin, TransportKey, TransportKeyPair,
    dial_gateway,
};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_rustls::client::TlsStream;
use zeroize::Zeroizing;

/// How long each address of the gateway may take.
const DIAL_TIMEOUT: Duration = Duration::from_secs(8);
/// How many characters of a gateway's explanation are shown.
const REASON_MAX: usize = 200;

/// All that the ingress needs to use the home's gateway. The daemon writes it into a file that only root can read.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct GatewayAccess {
    pub name: HomeName,
    pub addresses: Vec<String>,
    pub key: TransportKey,
    /// The generation of this home.
    pub generation: u64,
    pub own_key: TransportKeyPair,
    /// The key of a new recovery kit. The gateway accepts only this one as soon as its person has confirmed it.
    pub next_key: Option<TransportKeyPair>,
    /// The gateway's ports whose clients are accepted, each with the published port that it leads to.
    pub ports: BTreeMap<u16, u16>,
    /// The ports that lead to an app. An app that lacks IPv6 would see its radiator in place of a client that has it.
    pub ipv4_ports: BTreeSet<u16>,
    /// The mail services that may send through the gateway.
    pub senders: BTreeSet<ServiceName>,
}

impl GatewayAccess {
    /// Writes the file, or removes it if `access` is `None`.
    pub fn save(access: Option<&Self>, path: &Path) -> io::Result<()> {
        match access {
            Some(access) => write_if_changed(path, &Zeroizing::new(serde_json::to_vec(access)?)).map(drop),
            None => remove_if_there(path).map(drop),
        }
    }

    pub fn read(path: &Path) -> io::Result<Option<Self>> {
        let text = read_if_there(path)?.map(Zeroizing::new);
        Ok(text.map(|text| serde_json::from_slice(&text)).transpose()?)
    }
}

/// Why there is no line, or no connection to a mail server. The message follows the gateway's name.
#[derive(Debug, thiserror::Error)]
pub enum LineError {
    #[error("can't be dialled, because {0}")]
    Certificate(OwnCertificateError),
    #[error("is out of reach: {0}")]
    Dial(DialError),
    #[error("closes the connection, so its vault is stopped")]
    Closed,
    #[error("refuses this home: {0}")]
    Refused(String),
    #[error("got no connection to {0}: {1}")]
    Unreached(IpAddr, String),
    #[error("has stopped answering: {0}")]
    Broken(#[from] io::Error),
}

/// Opens lines to one gateway.
pub struct Dialer {
    pub access: GatewayAccess,
    own: OwnCertificate,
    next: Option<OwnCertificate>,
}

/// A connection to the gateway that carries nothing yet.
pub struct HomeLine {
    stream: TlsStream<TcpStream>,
    /// What the gateway does for this home. It closes the line when that changes.
    pub offer: Passage,
    /// The gateway's address.
    pub peer: IpAddr,
    /// Whether the gateway has sent `Go` for the client on this line.
    has_go: bool,
}

impl Dialer {
    pub fn new(access: GatewayAccess) -> Result<Self, LineError> {
        let certificate = |key| OwnCertificate::new(key, access.generation).map_err(LineError::Certificate);
        let own = certificate(&access.own_key)?;
        let next = access.next_key.as_ref().map(certificate).transpose()?;
        Ok(Self { access, own, next })
    }

    /// Opens a line that the gateway keeps for a client.
    pub async fn open_idle(&self, standing: Standing) -> Result<HomeLine, LineError> {
        let mut line = self.open().await?;
        frames::write(&mut line.stream, &FromHome::Idle(standing)).await?;
        match frames::read(&mut line.stream).await? {
            FromGateway::Pong => Ok(line),
            _ => Err(frames::out_of_turn().into()),
        }
    }

    async fn open(&self) -> Result<HomeLine, LineError> {
        let dial = |own| dial_gateway(&self.access.addresses, own, Pin::Key(self.access.key), DIAL_TIMEOUT);
        let dialled = match (dial(&self.own).await, &self.next) {
            (Err(refused), Some(next)) if !refused.is_unanswered() => dial(next).await,
            (dialled, _) => dialled,
        };
        let mut stream = dialled.map_err(line_error_of)?.stream;

        let FromGateway::Offer(offer) = frames::read(&mut stream).await? else {
            return Err(frames::out_of_turn().into());
        };
        let peer = stream.get_ref().0.peer_addr()?.ip().to_canonical();
        Ok(HomeLine { stream, offer, peer, has_go: false })
    }

    /// Connects to port 25 of a mail server, from the gateway's address.
    pub async fn connect_mail(&self, to: IpAddr) -> Result<TlsStream<TcpStream>, LineError> {
        let mut stream = self.open().await?.stream;
        frames::write(&mut stream, &FromHome::Send(to)).await?;
        timeout(CONNECT_TIMEOUT + RESPONSE_TIMEOUT, frames::readable(&mut stream))
            .await
            .map_err(io::Error::from)??;
        match frames::read(&mut stream).await? {
            FromGateway::Connected => Ok(stream),
            FromGateway::Refused(reason) => Err(LineError::Refused(printable(&reason))),
            FromGateway::Unreached(reason) => Err(LineError::Unreached(to, printable(&reason))),
            _ => Err(frames::out_of_turn().into()),
        }
    }
}

fn line_error_of(error: DialError) -> LineError {
    match error.refusal() {
        Some(refused) => LineError::Refused(printable(&refused.reason)),
        None if error.0.iter().any(|(_, cause)| matches!(cause, ConnectError::Closed)) => LineError::Closed,
        None => LineError::Dial(error),
    }
}

/// Cleans the gateway's text, which ends up in `status` and in a line of SMTP. Backticks are removed, so that the text
/// can't seem to suggest a command.
fn printable(text: &str) -> String {
    text.chars().filter(|c| (c.is_ascii_graphic() && *c != '`') || *c == ' ').take(REASON_MAX).collect()
}

impl HomeLine {
    /// Keeps the line alive until a client arrives, and tells the gateway when `standing` changes.
    pub async fn wait_for_client(&mut self, standing: &mut watch::Receiver<Standing>) -> io::Result<Arrival> {
        loop {
            let has_frame = tokio::select! {
                begun = frames::readable(&mut self.stream) => {
                    begun?;
                    true
                }
                () = sleep(PING_INTERVAL) => false,
                Ok(()) = standing.changed() => false,
            };
            if !has_frame {
                let idle = FromHome::Idle(standing.borrow_and_update().clone());
                frames::write(&mut self.stream, &idle).await?;
            }

            match frames::read(&mut self.stream).await? {
                FromGateway::Pong if !has_frame => {}
                FromGateway::Client(arrival) => return Ok(arrival),
                _ => return Err(frames::out_of_turn()),
            }
        }
    }

    /// Waits until the gateway sends a frame about the client, which [`Self::receive_go`] then reads. It may be
    /// cancelled.
    pub async fn wait_for_frame(&mut self) -> io::Result<()> {
        frames::readable(&mut self.stream).await
    }

    /// Returns once the client has sent something. Fails if the gateway has taken the client elsewhere.
    pub async fn receive_go(&mut self) -> io::Result<()> {
        match frames::read(&mut self.stream).await? {
            FromGateway::Go if !self.has_go => self.has_go = true,
            _ => return Err(frames::out_of_turn()),
        }
        Ok(())
    }

    /// Keeps the gateway from offering the client to another radiator for a moment.
    pub async fn report_reached(&mut self) -> io::Result<()> {
        frames::write(&mut self.stream, &FromHome::Reached).await
    }

    /// Takes the client, and sends it the service's greeting. From here on the line is the client's connection.
    pub async fn take_client(mut self, greeting: &[u8]) -> io::Result<TlsStream<TcpStream>> {
        frames::write_before(&mut self.stream, &FromHome::Ready, greeting).await?;
        if !self.has_go {
            self.receive_go().await?;
        }
        Ok(self.stream)
    }
}
