//! TLS to a server of another maker, such as a NAS or a mail provider. Either an authority vouches for its
//! certificate, or a person has pinned that certificate, like the host key of an SSH server.

use crate::provider;
use parking_lot::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;
use x509_parser::certificate::X509Certificate;

/// Which certificate a server has to show.
#[derive(Debug)]
pub enum ServerTrust {
    /// A certificate for the server's name that is among these, or that one of them has signed.
    Authorities(Vec<CertificateDer<'static>>),
    /// The certificate with this SHA-256, whatever its names and dates.
    Pinned([u8; 32]),
}

impl ServerTrust {
    /// The authorities that this machine trusts. Blocks on the disk.
    pub fn of_machine() -> Self {
        Self::of_authorities(rustls_native_certs::load_native_certs().certs)
    }

    /// The authorities whose certificates are in that text.
    pub fn of_pem(pem: &str) -> Self {
        Self::of_authorities(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten())
    }

    pub fn of_authorities(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        Self::Authorities(certificates.into_iter().collect())
    }
}

/// Why a certificate was refused. Its message continues a sentence that begins with "the certificate".
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Distrust {
    #[error("is not the pinned one")]
    NotPinned,
    #[error("is self-signed")]
    SelfSigned,
    #[error("has expired, or is not valid yet")]
    OutOfDate,
    #[error("is for another name")]
    OtherName,
    #[error("is not signed by a known authority")]
    UnknownAuthority,
}

impl Distrust {
    pub(crate) fn of(error: &Error) -> Self {
        use CertificateError::{ExpiredContext, NotValidForNameContext, NotValidYetContext};
        match error {
            Error::InvalidCertificate(ExpiredContext { .. } | NotValidYetContext { .. }) => Self::OutOfDate,
            Error::InvalidCertificate(NotValidForNameContext { .. }) => Self::OtherName,
            _ => Self::UnknownAuthority,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedCertificate {
    pub certificate: CertificateDer<'static>,
    pub reason: Distrust,
}

impl RefusedCertificate {
    pub fn sha256(&self) -> [u8; 32] {
        sha256(&self.certificate)
    }

    /// Whom the certificate claims to be for, such as `CN=nas`.
    pub fn subject(&self) -> Option<String> {
        parse_certificate(&self.certificate).ok().map(|it| it.subject().to_string())
    }
}

/// Checks a server's certificate, and remembers one that it has refused, since a failed handshake tells little.
///
/// Connect with [`Self::client_config`], and ask [`Self::refused`] if that fails.
#[derive(Debug)]
pub struct CertificateCheck {
    trust: ServerTrust,
    algorithms: WebPkiSupportedAlgorithms,
    refused: Mutex<Option<RefusedCertificate>>,
}

impl CertificateCheck {
    pub fn new(trust: ServerTrust) -> Arc<Self> {
        Arc::new(Self {
            trust,
            algorithms: provider().signature_verification_algorithms,
            refused: Mutex::default(),
        })
    }

    /// Builds a configuration that uses this check. It allows TLS 1.2 too, which is all that many a NAS speaks.
    pub fn client_config(self: &Arc<Self>) -> Result<ClientConfig, Error> {
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(self.clone())
            .with_no_client_auth();
        config.resumption = Resumption::disabled();
        Ok(config)
    }

    /// The certificate of the last handshake, if it was refused.
    pub fn refused(&self) -> Option<RefusedCertificate> {
        self.refused.lock().clone()
    }

    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Distrust> {
        let authorities = match &self.trust {
            ServerTrust::Pinned(pinned) if *pinned == sha256(leaf) => return Ok(()),
            ServerTrust::Pinned(_) => return Err(Distrust::NotPinned),
            ServerTrust::Authorities(authorities) => authorities,
        };

        let verified = ParsedCertificate::try_from(leaf).and_then(|certificate| {
            // rustls refuses a server that shows an authority's own certificate, which curl and restic accept.
            if !authorities.contains(leaf) {
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(authorities.iter().cloned());
                verify_server_cert_signed_by_trust_anchor(
                    &certificate,
                    &roots,
                    chain,
                    now,
                    self.algorithms.all,
                )?;
            }
            verify_server_name(&certificate, name)
        });

        verified.map_err(|error| {
            let is_self_signed = parse_certificate(leaf).is_ok_and(|it| it.subject() == it.issuer());
            if is_self_signed { Distrust::SelfSigned } else { Distrust::of(&error) }
        })
    }
}

/// The signatures are checked with the bare key, because rustls reads no certificate of version 1, which older
/// versions of `openssl x509` make.
impl ServerCertVerifier for CertificateCheck {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verdict = self.verify(leaf, chain, name, now);
        *self.refused.lock() =
            verdict.err().map(|reason| RefusedCertificate { certificate: leaf.clone().into_owned(), reason });

        match verdict {
            Ok(()) => Ok(ServerCertVerified::assertion()),
            Err(_) => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = parse_certificate(certificate)?;
        let key = &certificate.public_key().subject_public_key.data;

        // In TLS 1.2 a scheme does not name the curve, so it may stand for several algorithms.
        let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = of_scheme.flat_map(|(_, algorithms)| algorithms.iter());
        if algorithms.any(|algorithm| algorithm.verify_signature(key, message, signed.signature()).is_ok()) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = parse_certificate(certificate)?.public_key().raw.to_vec();
        verify_tls13_signature_with_raw_key(message, &key.into(), signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn parse_certificate<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    let (_, parsed) =
        x509_parser::parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed)
}

fn sha256(certificate: &CertificateDer<'_>) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, certificate).as_ref());
    hash
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
    use rustls::pki_types::PrivateKeyDer;
    use rustls::sign::SingleCertAndKey;
    use rustls::version::{TLS12, TLS13};
    use rustls::{ClientConnection, Connection, ServerConfig, ServerConnection, SupportedProtocolVersion};

    fn authority(name: &str) -> CertifiedIssuer<'static, KeyPair> {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    /// Connects to the server `nas`, which shows a certificate and signs with a key. An error holds the reason why the
    /// certificate was refused, if it was.
    fn handshake(
        trust: ServerTrust,
        (certificate, key): (&CertificateDer<'static>, &KeyPair),
        version: &'static SupportedProtocolVersion,
    ) -> Result<(), Option<Distrust>> {
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let shown = SingleCertAndKey::from(crate::certified_key(vec![certificate.clone()], key).unwrap());
        let server =
            ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[version]).unwrap();
        let server =
            ServerConnection::new(server.with_no_client_auth().with_cert_resolver(Arc::new(shown)).into());

        let check = CertificateCheck::new(trust);
        let client = ClientConnection::new(check.client_config().unwrap().into(), "nas".try_into().unwrap());

        let mut ends = [Connection::from(client.unwrap()), server.unwrap().into()];
        while ends.iter().any(|end| end.is_handshaking()) {
            let mut sent = Vec::new();
            ends[0].write_tls(&mut sent).unwrap();
            ends[1].read_tls(&mut sent.as_slice()).unwrap();
            ends[1].process_new_packets().map_err(|_| check.refused().map(|it| it.reason))?;
            ends.swap(0, 1);
        }
        Ok(())
    }

    #[test]
    fn a_self_signed_authority_works_once_it_is_pinned_and_only_with_its_key() {
        let nas = authority("nas");
        let other = authority("nas");
        let pinned = || ServerTrust::Pinned(sha256(nas.der()));
        for version in [&TLS12, &TLS13] {
            let unpinned = ServerTrust::of_authorities([]);
            assert_eq!(handshake(unpinned, (nas.der(), nas.key()), version), Err(Some(Distrust::SelfSigned)));
            assert_eq!(handshake(pinned(), (nas.der(), nas.key()), version), Ok(()));
            assert_eq!(
                handshake(pinned(), (other.der(), other.key()), version),
                Err(Some(Distrust::NotPinned))
            );
            assert_eq!(handshake(pinned(), (nas.der(), other.key()), version), Err(None));
        }
    }

    #[test]
    fn a_server_may_show_the_certificate_of_a_trusted_authority_with_its_name() {
        for (name, is_accepted) in [("nas", true), ("router", false)] {
            let own = authority(name);
            let trust = ServerTrust::of_pem(&own.pem());
            assert_eq!(handshake(trust, (own.der(), own.key()), &TLS13).is_ok(), is_accepted);
        }
    }

    #[test]
    fn without_a_pin_the_authority_the_name_and_the_dates_count() {
        let known = authority("known");
        let unknown = authority("unknown");
        let key = KeyPair::generate().unwrap();
        for (issuer, name, last_year, expected) in [
            (&known, "nas", 4000, Ok(())),
            (&known, "router", 4000, Err(Some(Distrust::OtherName))),
            (&known, "nas", 2000, Err(Some(Distrust::OutOfDate))),
            (&unknown, "nas", 4000, Err(Some(Distrust::UnknownAuthority))),
        ] {
            let mut params = CertificateParams::new([name.to_owned()]).unwrap();
            params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
            let certificate = params.signed_by(&key, issuer).unwrap();
            let trust = ServerTrust::of_authorities([known.der().clone()]);
            assert_eq!(handshake(trust, (certificate.der(), &key), &TLS13), expected);
        }
    }
}
