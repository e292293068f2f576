//! Handshakes in memory.

use super::*;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConnection, ServerConnection};

/// Accepts one certificate.
#[derive(Debug)]
struct Only(CertificateDer<'static>);

impl Trust for Only {
    fn verify_certificate(
        &self,
        leaf: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<(), Error> {
        let refused = CertificateError::ApplicationVerificationFailure;
        if *leaf == self.0 { Ok(()) } else { Err(refused.into()) }
    }
}

/// A certificate and its key.
struct End(CertificateDer<'static>, Vec<u8>);

impl End {
    fn new() -> Self {
        let made = rcgen::generate_simple_self_signed(vec!["peer".to_owned()]).unwrap();
        Self(made.cert.der().clone(), made.signing_key.serialize_der())
    }

    fn shows(&self) -> Arc<SingleCertAndKey> {
        self.shows_with_key_of(self)
    }

    /// Shows this end's certificate but signs with another key, as a thief would who has read the certificate.
    fn shows_with_key_of(&self, other: &Self) -> Arc<SingleCertAndKey> {
        let key = PrivatePkcs8KeyDer::from(other.1.clone()).into();
        Arc::new(certified_key(vec![self.0.clone()], key).unwrap().into())
    }

    fn trusted(&self) -> Arc<dyn Trust> {
        Arc::new(Only(self.0.clone()))
    }
}

fn shake_hands(client: ClientConfig, server: ServerConfig) -> Result<(), Error> {
    let name = ServerName::try_from("peer").unwrap();
    let mut client = ClientConnection::new(Arc::new(client), name)?;
    let mut server = ServerConnection::new(Arc::new(server))?;

    while client.is_handshaking() || server.is_handshaking() {
        let mut sent = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut sent).unwrap();
        }
        let mut unread = &sent[..];
        while !unread.is_empty() {
            server.read_tls(&mut unread).unwrap();
            server.process_new_packets()?;
        }

        let mut sent = Vec::new();
        while server.wants_write() {
            server.write_tls(&mut sent).unwrap();
        }
        let mut unread = &sent[..];
        while !unread.is_empty() {
            client.read_tls(&mut unread).unwrap();
            client.process_new_packets()?;
        }
    }
    Ok(())
}

#[test]
fn two_ends_that_trust_each_other_connect_and_no_others() {
    let marie = End::new();
    let jean = End::new();
    let thief = End::new();
    let between = |client: &End, client_trusts: &End, server_trusts: &End| {
        let client = super::client(client_trusts.trusted(), Some(client.shows())).unwrap();
        shake_hands(client, server(Some(server_trusts.trusted()), jean.shows()).unwrap())
    };

    between(&marie, &jean, &marie).unwrap();
    let refused = Err(Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure));
    assert_eq!(between(&thief, &jean, &marie), refused, "the server does not know this client");
    assert_eq!(between(&marie, &thief, &marie), refused, "the client does not know this server");
}

#[test]
fn a_certificate_without_its_key_is_refused_on_both_sides() {
    let marie = End::new();
    let jean = End::new();
    let thief = End::new();
    let refused = Err(Error::InvalidCertificate(CertificateError::BadSignature));

    let as_marie = client(jean.trusted(), Some(marie.shows_with_key_of(&thief))).unwrap();
    assert_eq!(shake_hands(as_marie, server(Some(marie.trusted()), jean.shows()).unwrap()), refused);

    let as_jean = server(Some(marie.trusted()), jean.shows_with_key_of(&thief)).unwrap();
    assert_eq!(shake_hands(client(jean.trusted(), Some(marie.shows())).unwrap(), as_jean), refused);
}

#[test]
fn a_client_needs_a_certificate_unless_anybody_may_come() {
    let jean = End::new();
    let client = || client(jean.trusted(), None).unwrap();
    shake_hands(client(), server(None, jean.shows()).unwrap()).unwrap();
    let error = shake_hands(client(), server(Some(jean.trusted()), jean.shows()).unwrap()).unwrap_err();
    assert_eq!(error, Error::NoCertificatesPresented);
}
