//! The TLS settings of both ends of a connection between members, and of a joining machine, which knows only the
//! fingerprint of the authority.

use super::credentials::Credentials;
use super::{IdentityError, SERVER_NAME, fingerprint_of};
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{ResolvesClientCert, WebPkiServerVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, ClientConfig, Error, RootCertStore, ServerConfig, SignatureScheme};
use std::sync::Arc;
use thermidor_tls::Trust;

/// The TLS server name of every member.
pub fn server_name() -> ServerName<'static> {
    ServerName::DnsName(SERVER_NAME.try_into().unwrap_or_else(|_| unreachable!("a valid DNS name")))
}

/// A verifier for certificates that this authority signed.
pub(super) fn verifier_under(authority: CertificateDer<'_>) -> Result<Arc<WebPkiServerVerifier>, Error> {
    let mut roots = RootCertStore::empty();
    roots.add(authority.into_owned())?;
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), thermidor_tls::provider());
    verifier.build().map_err(|e| Error::General(e.to_string()))
}

pub(super) fn server(
    credentials: &Arc<Credentials>,
    accept_strangers: bool,
) -> Result<Arc<ServerConfig>, IdentityError> {
    let trust = Arc::new(TrustsMembers { credentials: credentials.clone(), accept_strangers });
    let resolver = Arc::new(CertificateResolver(credentials.clone()));
    Ok(Arc::new(thermidor_tls::server(Some(trust), resolver)?))
}

pub(super) fn client(credentials: &Arc<Credentials>) -> Result<Arc<ClientConfig>, IdentityError> {
    let trust = Arc::new(TrustsMembers { credentials: credentials.clone(), accept_strangers: false });
    let resolver = Arc::new(CertificateResolver(credentials.clone()));
    Ok(Arc::new(thermidor_tls::client(trust, Some(resolver))?))
}

/// Shows the current certificate of this process.
#[derive(Debug)]
struct CertificateResolver(Arc<Credentials>);

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.own())
    }
}

impl ResolvesClientCert for CertificateResolver {
    fn resolve(&self, _hints: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.own())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Trusts the members of the home.
#[derive(Debug)]
struct TrustsMembers {
    credentials: Arc<Credentials>,
    accept_strangers: bool,
}

impl Trust for TrustsMembers {
    fn verify_certificate(
        &self,
        leaf: &CertificateDer<'_>,
        _chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        self.credentials.check_certificate(leaf, now, self.accept_strangers)
    }

    fn needs_certificate(&self) -> bool {
        !self.accept_strangers
    }
}

/// Returns the settings of a joining machine, which has no certificate yet and knows only the authority's fingerprint.
pub(crate) fn pinned_client(fingerprint: &str) -> Result<Arc<ClientConfig>, IdentityError> {
    let trust = Arc::new(TrustsFingerprint { fingerprint: fingerprint.to_string() });
    Ok(Arc::new(thermidor_tls::client(trust, None)?))
}

/// Trusts a server whose certificate is signed by the authority with that fingerprint.
#[derive(Debug)]
struct TrustsFingerprint {
    fingerprint: String,
}

impl Trust for TrustsFingerprint {
    fn verify_certificate(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let authority = chain
            .iter()
            .find(|certificate| fingerprint_of(certificate) == self.fingerprint)
            .ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
        let verifier = verifier_under(authority.clone())?;
        verifier.verify_server_cert(leaf, chain, &server_name(), &[], now).map(drop)
    }
}
