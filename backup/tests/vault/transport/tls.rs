//! Keys, protocols, time limits, and the local port for restic.

use super::fixture::{Alice, TIMEOUT, home, key, own};
use rustls::pki_types::ServerName;
use std::sync::Arc;
use std::time::Duration;
use thermidor_transport::{ConnectError, Forwarder, Pin, VAULT, are_private, dial_pairing, dial_vault};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

async fn assert_echoes(mut stream: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin) {
    stream.write_all(b"hello").await.unwrap();
    stream.flush().await.unwrap();
    let mut received = [0; 5];
    stream.read_exact(&mut received).await.unwrap();
    assert_eq!(&received, b"hello");
}

#[tokio::test]
async fn a_friend_is_accepted_by_its_key_and_generations_are_exchanged() {
    let alice = Alice::start(TIMEOUT).await;
    let pin = Pin::Key(key(1).public());
    let to = dial_vault(&alice.addresses(), &own(2, 4), pin, TIMEOUT).await.unwrap();
    assert_eq!((to.generation, to.welcome.generation), (7, 4));
    assert_eq!((to.welcome.vault.clone(), to.welcome.home.clone()), (home("alice"), home("bob")));
    assert_echoes(to.stream).await;

    // A home that has lost everything does not know the key, and learns it.
    let to = dial_vault(&alice.addresses(), &own(2, 4), Pin::Anybody, TIMEOUT).await.unwrap();
    assert_eq!(to.key, key(1).public());
}

#[tokio::test]
async fn a_key_other_than_the_pinned_one_is_refused() {
    let alice = Alice::start(TIMEOUT).await;
    let pin = Pin::Key(key(3).public());
    let error = dial_vault(&alice.addresses(), &own(2, 1), pin, TIMEOUT).await.unwrap_err();
    assert!(matches!(error.0[0].1, ConnectError::Stranger), "{error:?}");
    assert!(error.to_string().contains("another key than the one that was pinned"), "{error}");
    assert_eq!(alice.wait_for_refusals(1).await, ["the handshake failed"]);
}

#[tokio::test]
async fn unknown_homes_are_refused_with_the_reason() {
    let alice = Alice::start(TIMEOUT).await;
    let pin = Pin::Key(key(1).public());
    let error = dial_vault(&alice.addresses(), &own(3, 1), pin, TIMEOUT).await.unwrap_err();
    assert!(matches!(error.0[0].1, ConnectError::NotKnown), "{error:?}");
    assert!(error.to_string().contains("does not know this home"), "{error}");

    // A removed friend is refused from the moment in which its key is removed.
    alice.pins.set([].into());
    let error = dial_vault(&alice.addresses(), &own(2, 1), pin, TIMEOUT).await.unwrap_err();
    assert!(matches!(error.0[0].1, ConnectError::NotKnown), "{error:?}");
    alice.wait_for_refusals(2).await;
}

/// A plain rustls client that accepts any server.
fn client(
    versions: &[&'static rustls::SupportedProtocolVersion],
    alpn: &[&[u8]],
) -> tokio_rustls::TlsConnector {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = rustls::ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(versions)
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Anybody(provider)))
        .with_no_client_auth();
    config.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();
    tokio_rustls::TlsConnector::from(Arc::new(config))
}

#[derive(Debug)]
struct Anybody(Arc<rustls::crypto::CryptoProvider>);

impl rustls::client::danger::ServerCertVerifier for Anybody {
    fn verify_server_cert(
        &self,
        _leaf: &rustls::pki_types::CertificateDer<'_>,
        _chain: &[rustls::pki_types::CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: rustls::pki_types::UnixTime,
    ) -> Result<rustls::client::danger::ServerCertVerified, rustls::Error> {
        Ok(rustls::client::danger::ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &rustls::pki_types::CertificateDer<'_>,
        _signed: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        Ok(rustls::client::danger::HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _certificate: &rustls::pki_types::CertificateDer<'_>,
        _signed: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        Ok(rustls::client::danger::HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

/// Does the handshake and reads to the end; returns the text of the error.
async fn handshake_error(alice: &Alice, connector: tokio_rustls::TlsConnector) -> String {
    let stream = TcpStream::connect(alice.at).await.unwrap();
    let name = ServerName::try_from("friend.thermidor").unwrap();
    match connector.connect(name, stream).await {
        Err(error) => error.to_string(),
        Ok(mut stream) => stream.read_u8().await.unwrap_err().to_string(),
    }
}

#[tokio::test]
async fn a_client_without_certificate_is_refused() {
    let alice = Alice::start(TIMEOUT).await;
    let error = handshake_error(&alice, client(&[&rustls::version::TLS13], &[VAULT])).await;
    assert!(error.contains("CertificateRequired"), "{error}");
    assert_eq!(alice.wait_for_refusals(1).await, ["the handshake failed"]);
}

#[tokio::test]
async fn other_protocols_and_older_tls_versions_are_refused() {
    let alice = Alice::start(TIMEOUT).await;
    let alpn = "the caller asks for neither a vault nor a pairing (ALPN)";
    for protocols in [&[][..], &[b"h2".as_slice()], &[VAULT, b"http/1.1"]] {
        handshake_error(&alice, client(&[&rustls::version::TLS13], protocols)).await;
    }
    assert_eq!(alice.wait_for_refusals(3).await, [alpn; 3]);

    handshake_error(&alice, client(&[&rustls::version::TLS12], &[VAULT])).await;
    assert_eq!(alice.wait_for_refusals(4).await[3], "the handshake failed");

    // A pairing home needs no certificate, and does not become a friend by that.
    assert_echoes(dial_pairing(&alice.addresses(), TIMEOUT).await.unwrap()).await;
}

#[tokio::test]
async fn silent_clients_are_disconnected() {
    let alice = Alice::start(Duration::from_millis(300)).await;
    let mut silent = TcpStream::connect(alice.at).await.unwrap();
    assert_eq!(tokio::time::timeout(TIMEOUT, silent.read(&mut [0; 8])).await.unwrap().unwrap(), 0);

    // The same for a client that starts a handshake and stops.
    let mut slow = TcpStream::connect(alice.at).await.unwrap();
    slow.write_all(&[22, 3, 1]).await.unwrap();
    assert_eq!(slow.read(&mut [0; 8]).await.unwrap(), 0);
    alice.wait_for_refusals(2).await;
}

#[tokio::test]
async fn a_vault_that_is_killed_during_a_handshake_is_dialled_again() {
    let alice = Alice::start(TIMEOUT).await;
    let ingress = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addresses = [ingress.local_addr().unwrap().to_string()];
    let vault = alice.at;
    tokio::spawn(async move {
        drop(ingress.accept().await);
        let (mut client, _) = ingress.accept().await.unwrap();
        tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(vault).await.unwrap()).await
    });

    assert_echoes(
        dial_vault(&addresses, &own(2, 1), Pin::Key(key(1).public()), TIMEOUT).await.unwrap().stream,
    )
    .await;
}

#[tokio::test]
async fn addresses_are_tried_in_turn_and_every_error_is_reported() {
    let alice = Alice::start(TIMEOUT).await;
    // A server that accepts connections and sends nothing, and an address where nobody listens.
    let silent_server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let gone = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().to_string();
    let dumb_at = silent_server.local_addr().unwrap().to_string();
    let all = vec![gone.clone(), dumb_at.clone(), alice.at.to_string()];
    let timeout = Duration::from_millis(500);
    let pin = Pin::Key(key(1).public());

    let to = dial_vault(&[gone.clone(), alice.at.to_string()], &own(2, 1), pin, TIMEOUT).await.unwrap();
    assert_eq!(to.address, alice.at.to_string());
    // A silent address does not hold up the next one.
    let unending = dial_vault(&all, &own(2, 1), pin, Duration::from_secs(86_400)).await.unwrap();
    assert_eq!(unending.address, to.address);

    let error = dial_vault(&all[..2], &own(2, 1), pin, timeout).await.unwrap_err().to_string();
    assert!(error.contains(&format!("{gone} can't be reached")), "{error}");
    assert!(error.contains(&format!("{dumb_at} has not answered in 0 s")), "{error}");
    let nobody = dial_vault(&[], &own(2, 1), pin, timeout).await.unwrap_err();
    assert_eq!(nobody.to_string(), "no address of this friend is known");
}

#[test]
fn addresses_are_private_only_if_the_internet_reaches_none_of_them() {
    let are = |all: &[&str]| are_private(&all.iter().map(|it| it.to_string()).collect::<Vec<_>>());
    assert!(are(&["192.168.178.50:7746", "10.0.0.1", "fd00::1", "[fe80::1]:7746"]));
    assert!(!are(&["10.0.0.1", "alpes.example"]) && !are(&["203.0.113.7"]) && !are(&[]));
}

#[tokio::test]
async fn a_forwarder_connects_to_the_vault_reports_errors_and_closes_when_dropped() {
    let alice = Alice::start(TIMEOUT).await;
    let pin = Pin::Key(key(1).public());
    let forwarder = Forwarder::open(alice.addresses(), own(2, 1), pin, TIMEOUT).await.unwrap();
    assert!(forwarder.at().ip().is_loopback());

    let mut open = TcpStream::connect(forwarder.at()).await.unwrap();
    assert_echoes(&mut open).await;
    assert_echoes(TcpStream::connect(forwarder.at()).await.unwrap()).await;
    assert_eq!(forwarder.last_error(), None);

    // Alice is no longer a friend: restic sees only a closed connection, and this is the reason.
    alice.pins.set([].into());
    let mut refused = TcpStream::connect(forwarder.at()).await.unwrap();
    assert_eq!(refused.read(&mut [0; 8]).await.unwrap_or(0), 0);
    assert!(
        forwarder.last_error().unwrap().contains("does not know this home"),
        "{:?}",
        forwarder.last_error()
    );

    let at = forwarder.at();
    drop(forwarder);
    assert_eq!(open.read(&mut [0; 8]).await.unwrap_or(0), 0);
    for _ in 0..100 {
        if TcpStream::connect(at).await.is_err() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("the port is still open");
}

#[tokio::test]
async fn a_forwarder_tries_the_last_working_address_first() {
    let alice = Alice::start(TIMEOUT).await;
    // The kernel accepts connections, and nobody answers them.
    let dead = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addresses = [vec![dead.local_addr().unwrap().to_string()], alice.addresses()].concat();
    let pin = Pin::Key(key(1).public());
    let forwarder = Forwarder::open(addresses, own(2, 1), pin, TIMEOUT).await.unwrap();

    for _ in 0..2 {
        assert_echoes(TcpStream::connect(forwarder.at()).await.unwrap()).await;
    }

    let dead = dead.into_std().unwrap();
    assert_eq!(std::iter::from_fn(|| dead.accept().ok()).count(), 1, "connections to the dead address");
}

#[tokio::test]
async fn a_forwarder_serves_no_other_user_of_the_machine() {
    assert!(rustix::process::geteuid().is_root(), "only root can be another user");
    let alice = Alice::start(TIMEOUT).await;
    let pin = Pin::Key(key(1).public());
    let forwarder = Forwarder::open(alice.addresses(), own(2, 1), pin, TIMEOUT).await.unwrap();

    let script = format!(
        "exec 3<>/dev/tcp/127.0.0.1/{} && echo connected && echo hello >&3 && head -n1 <&3",
        forwarder.at().port()
    );
    for (user, expected) in [(65534, "connected\n"), (0, "connected\nhello\n")] {
        let mut client = tokio::process::Command::new("/bin/bash");
        let ended = client.args(["-c", &script]).current_dir("/").uid(user).output().await.unwrap();
        assert_eq!(String::from_utf8_lossy(&ended.stdout), expected, "user {user}");
    }
}
