//! A home at its friend's vault, over TLS with pinned keys on both sides; and a hostile vault.

use crate::fixture::{TIMEOUT, VaultFixture, home, random_bytes, statement, terms};
use crate::restic::{mail, restic, run, run_successfully};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use thermidor_backup::vault::{
    BlobKind, BlobName, Caller, Challenge, Finding, Folder, Head, Outcome, SignedStatement, Signer,
    Statement, StatementBody, Vault, VaultClient, VaultClientError,
};
use thermidor_model::mail::holding::{HoldOffer, HoldOrder, HoldRequest};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

fn signer() -> Signer {
    Signer::from_seed(&[42; 32]).unwrap()
}

fn sign(folder: &str, vault: &str, number: u64, says: StatementBody) -> SignedStatement {
    signer().sign(&Statement { vault: home(vault), ..statement(folder, number, says) }).unwrap()
}

/// A connection that the vault knows to be bob's.
async fn client(vault: &Vault) -> VaultClient {
    let (here, there) = tokio::io::duplex(64 << 10);
    let vault = vault.clone();
    tokio::spawn(async move { vault.serve(there, Caller::Proved(home("bob"))).await });
    VaultClient::handshake(here, home("bob"), home("alice"), TIMEOUT).await.unwrap()
}

#[tokio::test]
async fn a_request_to_hold_mail_is_kept_only_if_that_is_agreed_and_it_is_sound() {
    let order = HoldOrder {
        hostname: "mail.bob.example".into(),
        mailbox: "0".repeat(32),
        chunk_bytes: 4096,
        domains: ["bob.example".to_owned()].into(),
        recipients: ["a".repeat(64)].into(),
    };
    let request = HoldRequest { order, key: format!("age1{}", "q".repeat(58)) };
    let fixture = VaultFixture::new().await;
    let mut client = client(&fixture.vault).await;

    let refused = client.request_hold(&request).await;
    assert!(
        matches!(&refused, Err(VaultClientError::Refused { status, .. }) if status.as_u16() == 403),
        "{refused:?}"
    );

    let offer = HoldOffer { host: "mail.alice.example".into(), ..HoldOffer::default() };
    let mut agreed = terms();
    agreed.hold_offer = Some(offer.clone());
    fixture.vault.lend(&home("bob"), agreed).unwrap();
    assert!(client.request_hold(&HoldRequest { key: "ssh-rsa".into(), ..request.clone() }).await.is_err());
    assert_eq!(fixture.vault.hold_request(&home("bob")), None);
    assert_eq!(client.request_hold(&request).await.unwrap(), offer);
    assert_eq!(fixture.vault.hold_request(&home("bob")), Some(request));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_lists_signs_and_compares_the_contents_of_a_vault() {
    let mut terms = terms();
    terms.key = Some(signer().public());
    let fixture = VaultFixture::with(terms, |_| {}).await;
    assert_eq!(fixture.request("POST", "/bob/mail/?create=true", b"").await.status, 200);
    let mut client = client(&fixture.vault).await;
    let mail = Folder::new("mail").unwrap();
    let key = signer().public();

    let contents: Vec<_> = (0..5).map(|n| random_bytes(n, 100_000)).collect();
    let mut names = Vec::new();
    for content in &contents {
        let name = BlobName::of(content);
        assert_eq!(fixture.request("POST", &format!("/bob/mail/data/{name}"), content).await.status, 200);
        names.push((BlobKind::Data, name));
    }

    let challenge = Challenge::generate(BlobKind::Data, &contents[0], &mut rand::rng());
    assert_eq!(client.challenge(&mail, &challenge).await.unwrap(), Outcome::Kept);
    assert!(client.is_blob_intact(&mail, BlobKind::Data, names[0].1).await.unwrap());

    let listed = client.list(&mail, 7).await.unwrap();
    assert_eq!(listed, Head::of(7, names.clone()));
    assert_eq!(client.head(&mail, &key).await.unwrap(), None);
    assert_eq!(listed.compare(&client.list(&mail, 7).await.unwrap()), []);
    client.send_head(&mail, &sign("mail", "alice", 1, StatementBody::Head(listed.clone()))).await.unwrap();
    assert_eq!(client.head(&mail, &key).await.unwrap(), Some((1, listed.clone())));
    assert_eq!(listed.compare(&client.list(&mail, 7).await.unwrap()), []);

    // Blobs that the home itself deletes are no loss.
    client.announce(&sign("mail", "alice", 2, StatementBody::Delete(names[..2].to_vec()))).await.unwrap();
    assert_eq!(client.deletions().await.unwrap().len(), 1);
    let less = listed.clone().without(&names[..2]);
    client.send_head(&mail, &sign("mail", "alice", 3, StatementBody::Head(less.clone()))).await.unwrap();
    assert_eq!(client.head(&mail, &key).await.unwrap(), Some((3, less.clone())));
    assert_eq!(less.compare(&client.list(&mail, 7).await.unwrap()), []);

    let more = sign("mail", "alice", 4, StatementBody::Delete(names[2..].to_vec()));
    match client.announce(&more).await {
        Err(VaultClientError::Refused { status, reason }) if status == 422 => {
            assert!(reason.contains("50 percent"))
        }
        other => panic!("{other:?}"),
    }
    client.announce(&sign("mail", "alice", 4, StatementBody::Cancel(2))).await.unwrap();
    assert_eq!(client.deletions().await.unwrap(), []);

    // A pack is gone without an announcement.
    let name = names[4].1.to_string();
    std::fs::remove_file(fixture.folder("repo/mail/data").join(&name[..2]).join(&name)).unwrap();
    let missing = Finding::Missing { kind: BlobKind::Data, names: [names[4].1].into() };
    assert_eq!(client.head(&mail, &key).await.unwrap(), Some((3, less.clone())));
    assert_eq!(less.compare(&client.list(&mail, 7).await.unwrap()), [missing]);
    let challenge = Challenge::generate(BlobKind::Data, &contents[4], &mut rand::rng());
    let outcome = client.challenge(&mail, &challenge).await.unwrap();
    assert!(matches!(outcome, Outcome::Unanswered(_, ref reason) if reason.contains("404")), "{outcome:?}");

    // A friend that has ended the friendship reports that.
    fixture.vault.close(&home("bob"));
    let unknown = client.challenge(&mail, &challenge).await.unwrap_err();
    assert!(!unknown.is_from_vault(), "{unknown}");
    let refused = client.list(&mail, 7).await;
    assert!(matches!(refused, Err(VaultClientError::Refused { status, .. }) if status == 401), "{refused:?}");
}

/// Connects to a vault that sends the same response to every request.
async fn hostile_vault(response: Vec<u8>, timeout: Duration) -> VaultClient {
    let (here, mut there) = tokio::io::duplex(64 << 10);
    tokio::spawn(async move {
        let mut received = [0; 4096];
        while there.read(&mut received).await.is_ok_and(|count| count > 0) {
            let _ = there.write_all(&response).await;
        }
    });
    VaultClient::handshake(here, home("bob"), home("alice"), timeout).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_answers_of_a_vault_are_refused() {
    let key = signer().public();
    let with = |body: &[u8]| {
        let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
        hostile_vault([head.as_bytes(), body].concat(), TIMEOUT)
    };
    let show = |signed: &SignedStatement| with(&serde_json::to_vec(signed).unwrap());
    let head = StatementBody::Head(Head::default());

    // The head has a wrong signature, is for another folder or vault, or is another kind of statement.
    let mut forged = sign("", "alice", 9, head.clone());
    forged.statement = forged.statement.replace("\"number\":9", "\"number\":10");
    let shown = show(&forged).await.head(&Folder::ROOT, &key).await;
    assert!(matches!(shown, Err(VaultClientError::Forged(_))), "{shown:?}");
    for signed in [
        sign("mail", "alice", 9, head.clone()),
        sign("", "carol", 9, head.clone()),
        sign("", "alice", 9, StatementBody::Cancel(1)),
    ] {
        let shown = show(&signed).await.head(&Folder::ROOT, &key).await;
        assert!(matches!(shown, Err(VaultClientError::Misplaced)), "{shown:?}");
    }

    let listed = with(b"[{\"name\":\"../../etc/passwd\",\"size\":1}]").await.list(&Folder::ROOT, 0).await;
    assert!(matches!(listed, Err(VaultClientError::Nonsense(_))), "{listed:?}");

    // The response is missing, incomplete, not HTTP, or much too long.
    let soon = Duration::from_millis(500);
    let silent = hostile_vault(vec![], soon).await.list(&Folder::ROOT, 0).await;
    assert!(matches!(silent, Err(VaultClientError::Silent(_))), "{silent:?}");
    let half = hostile_vault(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n[".to_vec(), soon).await;
    let half = { half }.list(&Folder::ROOT, 0).await;
    assert!(matches!(half, Err(VaultClientError::Silent(_))), "{half:?}");
    let nonsense =
        hostile_vault(b"220 mail.example ESMTP\r\n".to_vec(), TIMEOUT).await.list(&Folder::ROOT, 0).await;
    assert!(matches!(nonsense, Err(VaultClientError::Broken(_))), "{nonsense:?}");
    let huge = hostile_vault(b"HTTP/1.1 200 OK\r\nContent-Length: 99999999999\r\n\r\n".to_vec(), soon).await;
    let huge = { huge }.list(&Folder::ROOT, 0).await;
    assert!(huge.is_err(), "{huge:?}");
}

/// Creates an authority with certificates for a server, bob and carol, and writes them as PEM below `dir`.
/// Returns the server's configuration and bob's certificate.
fn issue_certificates(dir: &Path) -> (Arc<ServerConfig>, CertificateDer<'static>) {
    let mut authority = CertificateParams::new(vec![]).unwrap();
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.distinguished_name.push(DnType::CommonName, "test friends");
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    std::fs::write(dir.join("ca.pem"), authority.pem()).unwrap();

    let leaf = |name: &str| {
        let key = KeyPair::generate().unwrap();
        let mut leaf = CertificateParams::new(vec![name.to_owned()]).unwrap();
        leaf.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let signed = leaf.signed_by(&key, &authority).unwrap();
        std::fs::write(dir.join(format!("{name}.pem")), signed.pem() + &key.serialize_pem()).unwrap();
        (signed.der().clone(), key)
    };
    let (server, key) = leaf("127.0.0.1");
    let (bob, _) = leaf("bob");
    leaf("carol");

    let mut roots = RootCertStore::empty();
    roots.add(authority.der().clone()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier =
        WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).build().unwrap();
    let key: PrivateKeyDer = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier)
        .with_single_cert(vec![server], key)
        .unwrap();
    (config.into(), bob)
}

/// Serves callers with a certificate of the authority; the pinned certificate decides who it is.
async fn serve(vault: Vault, config: Arc<ServerConfig>, bob: CertificateDer<'static>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();

    tokio::spawn(async move {
        loop {
            let (stream, _): (TcpStream, _) = listener.accept().await.unwrap();
            let vault = vault.clone();
            let config = config.clone();
            let bob = bob.clone();
            tokio::spawn(async move {
                let Ok(stream) = TlsAcceptor::from(config).accept(stream).await else { return };
                let shown = stream.get_ref().1.peer_certificates().unwrap()[0].clone();
                let caller = if shown == bob { home("bob") } else { home("carol") };
                vault.serve(stream, Caller::Proved(caller)).await;
            });
        }
    });
    at
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_settings() {
    let fixture = VaultFixture::new().await;
    fixture.vault.lend(&home("carol"), terms()).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let (config, bob) = issue_certificates(dir.path());
    let at = serve(fixture.vault.clone(), config, bob).await;

    let mail = mail(dir.path(), 3);
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let to = |who: &str, args: &[&str]| {
        let mut command = restic(dir.path(), at, "", args);
        std::fs::write(dir.path().join("repository-tls"), format!("rest:https://{at}/bob/")).unwrap();
        command.env("RESTIC_REPOSITORY_FILE", dir.path().join("repository-tls"));
        command.args(["--cacert", &path("ca.pem"), "--tls-client-cert", &path(who)]);
        command
    };

    // The certificate alone gives access, without a password.
    run_successfully(to("bob.pem", &["init"])).await;
    run_successfully(to("bob.pem", &["backup", mail.to_str().unwrap()])).await;
    run_successfully(to("bob.pem", &["check", "--read-data"])).await;

    let other = run(to("carol.pem", &["cat", "config", "--no-lock"])).await;
    let errors = String::from_utf8_lossy(&other.stderr).into_owned();
    assert!(!other.status.success() && errors.contains("401"), "{errors}");
}
