//! TLS between ends that know each other's keys: the members of a home, and homes that are friends. Each crate decides
//! with [`Trust`] which certificates it accepts. The handshake proves that the other end has the certificate's key.
//!
//! Only TLS 1.3 is spoken, and no session is resumed, since a resumed one would skip these checks. [`server`] and
//! [`client`] build the settings of the two ends. Servers of other makers are checked with [`CertificateCheck`]
//! instead.
//!
//! ```no_run
//! use std::sync::Arc;
//! use thermidor_tls::Trust;
//!
//! # fn example(trust: Arc<dyn Trust>) -> Result<(), rustls::Error> {
//! // This client shows no certificate, and accepts the servers that `trust` accepts.
//! let config = thermidor_tls::client(trust, None)?;
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

mod foreign_server;
mod handshake_error;
mod unfinished_handshakes;

pub use foreign_server::{CertificateCheck, Distrust, RefusedCertificate, ServerTrust};
pub use handshake_error::plain_handshake_error;
pub use unfinished_handshakes::UnfinishedHandshakes;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme};
use std::fmt::Debug;
use std::sync::Arc;

/// Which certificates an end accepts.
pub trait Trust: Debug + Send + Sync {
    /// Verifies the other end's certificate, which came with this chain.
    fn verify_certificate(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error>;

    /// Whether a client without a certificate is refused.
    fn needs_certificate(&self) -> bool {
        true
    }

    /// The kinds of signatures that are accepted.
    fn schemes(&self) -> Vec<SignatureScheme> {
        aws_lc_rs::default_provider().signature_verification_algorithms.supported_schemes()
    }
}

/// Builds the settings of the end that accepts connections. Without `trust` it asks for no certificate.
pub fn server(
    trust: Option<Arc<dyn Trust>>,
    own_certificate: Arc<dyn ResolvesServerCert>,
) -> Result<ServerConfig, Error> {
    let config = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13])?;
    let config = match trust {
        Some(trust) => config.with_client_cert_verifier(PeerVerifier::new(trust)),
        None => config.with_no_client_auth(),
    };
    let mut config = config.with_cert_resolver(own_certificate);
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(config)
}

/// Builds the settings of the end that connects. Without `own_certificate` it shows none.
pub fn client(
    trust: Arc<dyn Trust>,
    own_certificate: Option<Arc<dyn ResolvesClientCert>>,
) -> Result<ClientConfig, Error> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(PeerVerifier::new(trust));
    let mut config = match own_certificate {
        Some(own_certificate) => config.with_client_cert_resolver(own_certificate),
        None => config.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// A certificate chain with its key.
pub fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<Arc<CertifiedKey>, Error> {
    let key = provider().key_provider.load_private_key(key)?;
    Ok(Arc::new(CertifiedKey::new(chain, key)))
}

/// The cryptography of all connections.
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

/// Accepts what `trust` accepts, once the other end has signed the handshake with that certificate's key.
#[derive(Debug)]
struct PeerVerifier {
    trust: Arc<dyn Trust>,
    provider: Arc<CryptoProvider>,
}

impl PeerVerifier {
    fn new(trust: Arc<dyn Trust>) -> Arc<Self> {
        Arc::new(Self { trust, provider: provider() })
    }
}

/// The methods that both verifier traits share. They check that the other end has signed the handshake with its
/// certificate's key.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _message: &[u8],
            _certificate: &CertificateDer<'_>,
            _signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(Error::General("only TLS 1.3 is spoken here".into()))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(
                message,
                certificate,
                signed,
                &self.provider.signature_verification_algorithms,
            )
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.trust.schemes()
        }
    };
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trust.verify_certificate(leaf, chain, now)?;
        Ok(ServerCertVerified::assertion())
    }

    signatures!();
}

impl ClientCertVerifier for PeerVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.trust.needs_certificate()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust.verify_certificate(leaf, chain, now)?;
        Ok(ClientCertVerified::assertion())
    }

    signatures!();
}

#[cfg(test)]
mod tests;
