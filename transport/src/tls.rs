//! Whom both ends of a connection between homes trust: the keys of friends.

use super::certificate::OwnCertificate;
use super::key::TransportKey;
use super::protocol::{GATEWAY, PAIRING, VAULT, WORK};
use parking_lot::RwLock;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig, Error, ServerConfig, SignatureScheme};
use std::collections::BTreeSet;
use std::sync::Arc;
use thermidor_tls::Trust;

/// Settings of a vault: for friends, whose key must be in the pins, or for pairing, without client certificates. It
/// shows the certificate that the caller expects, or the first one.
pub(super) fn server(own: &[OwnCertificate], friends: Option<Pins>) -> Result<Arc<ServerConfig>, Error> {
    let protocols: &[&[u8]] = if friends.is_some() { &[VAULT, WORK, GATEWAY] } else { &[PAIRING] };
    let trust = friends.map(|pins| Arc::new(TrustedPeers::These(pins)) as Arc<dyn Trust>);
    let mut config = thermidor_tls::server(trust, Arc::new(CertificateResolver::new(own)))?;
    config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
    Ok(Arc::new(config))
}

/// Settings of a caller. Without `own` it shows no certificate, to pair.
pub(super) fn client(own: Option<&OwnCertificate>, pin: Pin) -> Result<Arc<ClientConfig>, Error> {
    let trusted = match pin {
        Pin::Key(key) => TrustedPeers::This(key),
        Pin::Anybody => TrustedPeers::Anybody,
    };
    let own_certificate =
        own.map(|own| Arc::new(SingleCertAndKey::from(own.certified())) as Arc<dyn ResolvesClientCert>);
    let mut config = thermidor_tls::client(Arc::new(trusted), own_certificate)?;
    config.alpn_protocols = vec![if own.is_some() { VAULT } else { PAIRING }.to_vec()];
    Ok(Arc::new(config))
}

/// Chooses the certificate to show. While a kit is replaced a home has two keys, and each friend expects one of them.
#[derive(Debug)]
struct CertificateResolver(Vec<(String, Arc<CertifiedKey>)>);

impl CertificateResolver {
    fn new(own: &[OwnCertificate]) -> Self {
        Self(own.iter().map(|own| (own.public().name(), own.certified())).collect())
    }
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let expected = hello.server_name();
        let matching =
            self.0.iter().find(|(name, _)| expected.is_some_and(|requested| requested.starts_with(name)));
        matching.or(self.0.first()).map(|(_, certified)| certified.clone())
    }
}

#[derive(Debug)]
enum TrustedPeers {
    This(TransportKey),
    These(Pins),
    Anybody,
}

impl Trust for TrustedPeers {
    fn verify_certificate(
        &self,
        leaf: &CertificateDer<'_>,
        _chain: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<(), Error> {
        let shown = TransportKey::of(leaf).ok_or(Error::InvalidCertificate(CertificateError::BadEncoding))?;
        let is_trusted = match self {
            Self::This(key) => *key == shown,
            Self::These(pins) => pins.contains(&shown),
            Self::Anybody => true,
        };
        let refused = Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure);
        if is_trusted { Ok(()) } else { Err(refused) }
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }
}

/// Which server the caller accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pin {
    /// The server with this key.
    Key(TransportKey),
    /// Any server. That is enough to read one's own backups, which are authenticated by the recovery kit. Somebody in
    /// between learns their sizes and times, and can withhold them.
    Anybody,
}

/// The friends' keys. Clones share the set, which may change while connections come in.
#[derive(Debug, Clone, Default)]
pub struct Pins(Arc<RwLock<BTreeSet<TransportKey>>>);

impl Pins {
    /// Replaces the keys, from the next handshake on.
    pub fn set(&self, keys: BTreeSet<TransportKey>) {
        *self.0.write() = keys;
    }

    pub fn contains(&self, key: &TransportKey) -> bool {
        self.0.read().contains(key)
    }
}
