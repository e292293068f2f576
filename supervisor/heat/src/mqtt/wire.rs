//! One connection to the broker: TCP or TLS, the login, and packets. rumqttc encodes and decodes the packets. Its
//! own event loop ends the connection at an oversized message, which a retained one would do forever, so this module
//! skips such a message instead.

use super::Login;
use super::message::{MESSAGE_MAX, Message, Will};
use bytes::{Buf, Bytes, BytesMut};
use rumqttc::mqttbytes::Error as PacketError;
use rumqttc::tokio_rustls::TlsConnector;
use rumqttc::{Connect, ConnectReturnCode, LastWill, Packet, PacketType, QoS};
use rustls::pki_types::ServerName;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

/// The broker publishes the will after one and a half times this without a packet.
pub(super) const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Why there is no connection. The text follows the broker's address, and omits what changes between attempts.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    #[error("can't be reached")]
    Unreachable(#[from] io::Error),
    #[error("does not speak MQTT")]
    Protocol(#[from] PacketError),
    #[error("refuses the login")]
    Login,
    #[error("refuses the connection, because {}", refusal_reason(*.0))]
    Refused(ConnectReturnCode),
    #[error("has a certificate that has expired, is for another name, or that this machine does not trust")]
    Certificate(#[source] io::Error),
}

impl LinkError {
    pub(super) fn hint(&self) -> &'static str {
        match self {
            Self::Unreachable(_) => "check that it runs, and `host`, `port` and `tls` of `mqtt:`",
            Self::Protocol(_) => "check `port` and `tls` of `mqtt:`",
            Self::Login => "check `user` and `password` of `mqtt:`",
            Self::Refused(_) => "read the broker's log",
            Self::Certificate(_) => "check its certificate, and `host` of `mqtt:`",
        }
    }
}

fn refusal_reason(code: ConnectReturnCode) -> &'static str {
    match code {
        ConnectReturnCode::RefusedProtocolVersion => "it does not speak MQTT 3.1.1",
        ConnectReturnCode::BadClientId => "it does not accept the client's name",
        _ => "it is not available",
    }
}

trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

pub(super) enum Incoming {
    Message(Message),
    Other(Packet),
}

pub(super) struct Wire {
    stream: Box<dyn Transport>,
    buffer: BytesMut,
    /// The bytes that remain of an oversized message.
    skip: usize,
}

impl Wire {
    /// Connects and logs in, with a clean session.
    pub(super) async fn open(login: &Login, id: &str, will: Option<&Will>) -> Result<Self, LinkError> {
        let host = login.host.trim_matches(['[', ']']);
        let tcp = TcpStream::connect((host, login.port)).await?;
        tcp.set_nodelay(true)?;
        // Otherwise the kernel would go on sending the commands of a connection that was given up.
        rustix::net::sockopt::set_socket_linger(&tcp, Some(Duration::ZERO)).map_err(io::Error::from)?;
        let stream: Box<dyn Transport> = if login.tls { start_tls(tcp, host).await? } else { Box::new(tcp) };
        let mut wire = Self { stream, buffer: BytesMut::new(), skip: 0 };

        let mut connect = Connect::new(id);
        connect.keep_alive = KEEP_ALIVE.as_secs() as u16;
        connect.last_will = will.map(|will| {
            LastWill::new(will.topic.as_str(), will.payload.as_str(), QoS::AtLeastOnce, will.retain)
        });
        if let Some(user) = &login.user {
            connect.set_login(user.as_str(), login.password.as_deref().unwrap_or_default());
        }
        wire.send(Packet::Connect(connect)).await?;

        let code = loop {
            match wire.take()? {
                Some(Incoming::Other(Packet::ConnAck(ack))) => break ack.code,
                Some(_) => return Err(PacketError::IncorrectPacketFormat.into()),
                None => wire.receive().await?,
            }
        };
        match code {
            ConnectReturnCode::Success => Ok(wire),
            ConnectReturnCode::BadUserNamePassword | ConnectReturnCode::NotAuthorized => {
                Err(LinkError::Login)
            }
            other => Err(LinkError::Refused(other)),
        }
    }

    pub(super) async fn send(&mut self, packet: Packet) -> Result<(), LinkError> {
        let mut bytes = BytesMut::new();
        packet.write(&mut bytes, usize::MAX)?;
        self.stream.write_all(&bytes).await?;
        Ok(self.stream.flush().await?)
    }

    /// Waits for more bytes. Cancelling this loses no bytes.
    pub(super) async fn receive(&mut self) -> io::Result<()> {
        self.buffer.reserve(4096);
        match self.stream.read_buf(&mut self.buffer).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }

    /// Returns the next packet that has arrived in full.
    pub(super) fn take(&mut self) -> Result<Option<Incoming>, PacketError> {
        let skipped = self.skip.min(self.buffer.len());
        self.buffer.advance(skipped);
        self.skip -= skipped;

        match Packet::read(&mut self.buffer, MESSAGE_MAX) {
            Ok(Packet::Publish(publish)) => Ok(Some(Incoming::Message(Message {
                topic: publish.topic,
                payload: publish.payload,
                retained: publish.retain,
                oversized: false,
                at: Instant::now(),
            }))),
            Ok(packet) => Ok(Some(Incoming::Other(packet))),
            Err(PacketError::InsufficientBytes(_)) => Ok(None),
            Err(PacketError::PayloadSizeLimitExceeded(length))
                if self.buffer[0] >> 4 == PacketType::Publish as u8 =>
            {
                Ok(self.oversized(length).map(Incoming::Message))
            }
            Err(other) => Err(other),
        }
    }

    /// Begins to skip a message with this many bytes after its header, once its topic has arrived.
    fn oversized(&mut self, length: usize) -> Option<Message> {
        // The header is a byte of flags and then the length, whose last byte is the first one below 128.
        let header = 2 + self.buffer[1..].iter().position(|byte| *byte < 128)?;
        let (size, rest) = self.buffer[header..].split_first_chunk::<2>()?;
        let topic = String::from_utf8_lossy(rest.get(..usize::from(u16::from_be_bytes(*size)))?).into_owned();

        self.skip = header + length;
        let retained = self.buffer[0] & 1 == 1;
        Some(Message { topic, payload: Bytes::new(), retained, oversized: true, at: Instant::now() })
    }

    /// Returns once the broker has read everything. Unless it got MQTT's goodbye, the broker publishes the will.
    pub(super) async fn close(mut self) -> io::Result<()> {
        self.stream.shutdown().await?;
        tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await.map(drop)
    }
}

/// Starts TLS with the machine's certificate authorities, which HTTP sensors use too.
async fn start_tls(tcp: TcpStream, host: &str) -> Result<Box<dyn Transport>, LinkError> {
    let native = tokio::task::spawn_blocking(rustls_native_certs::load_native_certs).await;
    let native = native.map_err(io::Error::other)?;
    for error in &native.errors {
        tracing::debug!(%error, "can't read some of this machine's certificate authorities");
    }
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(native.certs);

    let config =
        rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(roots)
            .with_no_client_auth();

    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    match TlsConnector::from(Arc::new(config)).connect(name, tcp).await {
        Ok(stream) => Ok(Box::new(stream)),
        Err(error) => {
            let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
            let is_certificate = matches!(cause, Some(rustls::Error::InvalidCertificate(_)));
            Err(if is_certificate { LinkError::Certificate(error) } else { LinkError::Unreachable(error) })
        }
    }
}
