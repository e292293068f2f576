//! A mail service on a test engine, and a minimal SMTP client.

use super::{TIMEOUT, TestEngine, name};
use crate::engine::AsService as _;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use thermidor_imap::{ImapSession, client_config};
use thermidor_model::VolumeName;
use thermidor_model::spec::{MailSpec, PROBE_ACCOUNT, RecipeSpec, ServiceSpec};
use thermidor_model::telemetry::Readiness;
use thermidor_model::testing::{mount, plain_service};
use thermidor_services::docker::ContainerSpec;
use thermidor_services::probe::MailProbe;
use thermidor_services::recipe::mail::{Account, MailConfig, hash_password, write_config};
use thermidor_services::recipe::{ResolveInputs, VolumePlace, resolve};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufStream};
use tokio::net::TcpStream;

pub const HOST: &str = "mail.example.org";

/// The home's authority, and a mail server's certificate under it.
pub struct TestCertificate {
    pub authority_pem: String,
    pub certificate_pem: String,
    pub key_pem: String,
}

pub fn certs() -> TestCertificate {
    let mut params = rcgen::CertificateParams::new(vec![]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let authority_key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let authority_pem = params.self_signed(&authority_key).unwrap().pem();
    let authority = rcgen::Issuer::new(params, authority_key);

    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let leaf = rcgen::CertificateParams::new(vec![HOST.into()]).unwrap().signed_by(&key, &authority).unwrap();
    TestCertificate { authority_pem, certificate_pem: leaf.pem(), key_pem: key.serialize_pem() }
}

pub fn account(password: &str, aliases: &[&str]) -> Account {
    Account {
        password_hash: hash_password(password).unwrap(),
        aliases: aliases.iter().map(|a| (*a).to_owned()).collect::<BTreeSet<_>>(),
    }
}

/// Returns a configuration with two accounts: Marie, who has the alias `contact`, and Paul.
pub fn household(certs: &TestCertificate) -> MailConfig {
    MailConfig {
        domain: "example.org".into(),
        hostname: HOST.into(),
        message_max_bytes: 1_000_000,
        accounts: BTreeMap::from([
            ("marie".to_owned(), account("sesame", &["contact"])),
            ("paul".to_owned(), account("open it", &[])),
        ]),
        probe_hash: Some(hash_password("only the home knows").unwrap()),
        certificate_pem: certs.certificate_pem.clone(),
        key_pem: certs.key_pem.clone(),
        files: BTreeMap::new(),
    }
}

/// Returns the plan of a mail service whose volume and files are folders of the test engine.
pub fn plan(fixture: &TestEngine) -> ContainerSpec {
    let volume = VolumeName::new("mail").unwrap();
    let place = VolumePlace { folder: fixture.folder("volume"), mountpoint: None };
    let settings = MailSpec {
        domain: "example.org".into(),
        hostname: HOST.into(),
        accounts: BTreeMap::new(),
        message_max_bytes: 1_000_000,
        certificate: None,
        probe_interval_s: 300,
        features: Box::default(),
    };

    let spec = ServiceSpec {
        recipe: Some(RecipeSpec::Mail(settings)),
        image: None,
        volumes: vec![mount(volume.clone(), "/srv/mail")],
        ..plain_service()
    };

    let inputs = ResolveInputs {
        volumes: &BTreeMap::from([(volume, place)]),
        config: &config_folder(fixture),
        run: std::path::Path::new("/r"),
        program: std::path::Path::new("/p"),
        secret: &|_| None,
        context: &|_| None,
    };
    resolve(&name("mail"), &spec, &inputs).unwrap()
}

pub fn config_folder(fixture: &TestEngine) -> PathBuf {
    fixture.folder("config")
}

/// Prepares, configures and starts mail. Returns its address once it greets.
pub async fn serve(fixture: &TestEngine, config: &MailConfig) -> IpAddr {
    write_config(&config_folder(fixture), config).unwrap();
    let ready = fixture.engine.prepare_service(&plan(fixture)).await;
    assert_eq!(ready, Readiness::Ready);
    start(fixture, 1).await
}

pub async fn start(fixture: &TestEngine, epoch: u64) -> IpAddr {
    let found = fixture.engine.start_service(&name("mail"), epoch).await.unwrap();
    let ip = found.address.unwrap();
    let begun = Instant::now();

    let greeted = || async {
        Sender::connect(SocketAddr::new(ip, 25), None).await?;
        // The gate and Dovecot may start after Postfix.
        Sender::connect(SocketAddr::new(ip, 10025), Some(&header([192, 0, 2, 250]))).await?;
        TcpStream::connect((ip, 993)).await.map(drop).map_err(|e| format!("IMAP: {e}"))
    };

    while let Err(reason) = greeted().await {
        if begun.elapsed() > TIMEOUT {
            let log = log(fixture).await;
            panic!("mail never greets: {reason}\n{log}");
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    ip
}

pub async fn log(fixture: &TestEngine) -> String {
    use futures::StreamExt;
    let lines = fixture.engine.logs(&name("mail"), false, Some(200)).await.unwrap();
    lines.map(|l| l.unwrap().text).collect::<Vec<_>>().await.join("\n")
}

/// Returns a probe that logs in as this user, directly at the container's own ports.
pub fn probe(ip: IpAddr, certs: &TestCertificate, user: &str, password: &str) -> MailProbe {
    MailProbe {
        smtp: Some(SocketAddr::new(ip, 25)),
        submission: SocketAddr::new(ip, 465),
        imap: SocketAddr::new(ip, 993),
        server_name: HOST.into(),
        authority_pem: certs.authority_pem.clone(),
        user: user.into(),
        address: format!("{user}@example.org"),
        password: password.into(),
        own_mailbox: user == PROBE_ACCOUNT,
        timeout: TIMEOUT,
    }
}

/// Logs in and opens the inbox.
pub async fn inbox(
    ip: IpAddr,
    certs: &TestCertificate,
    user: &str,
    password: &str,
) -> Result<ImapSession, String> {
    inbox_at(SocketAddr::new(ip, 993), None, certs, user, password).await
}

/// Logs in at any port, after a PROXY header if there is one, and opens the inbox.
pub async fn inbox_at(
    to: SocketAddr,
    header: Option<&[u8]>,
    certs: &TestCertificate,
    user: &str,
    password: &str,
) -> Result<ImapSession, String> {
    let name = rustls::pki_types::ServerName::try_from(HOST).unwrap();
    let tls = client_config(&certs.authority_pem).unwrap();
    let tcp = dial(to, header).await?;

    let opening = async {
        let mut imap = ImapSession::over(tcp, name, tls).await?;
        imap.log_in(user, password).await?;
        imap.run_command("SELECT INBOX").await.map(|_| imap)
    };
    opening.await.map_err(|e| e.to_string())
}

/// Runs a command that must succeed, and returns its responses, each followed by its literals.
pub async fn responses(imap: &mut ImapSession, command: &str) -> Vec<String> {
    let responses = imap.run_command(command).await.unwrap().responses;
    let parts = responses.into_iter().flat_map(|response| [vec![response.text], response.literals].concat());
    parts.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).collect()
}

/// Waits until the message with this Message-ID has arrived.
pub async fn wait_for_message(imap: &mut ImapSession, id: &str) -> u32 {
    let begun = Instant::now();
    loop {
        if let Some(number) = imap.search("Message-ID", id).await.unwrap().first() {
            return *number;
        }
        assert!(begun.elapsed() < TIMEOUT, "{id} never arrives");
        tokio::time::sleep(Duration::from_millis(50)).await;
        imap.run_command("NOOP").await.unwrap();
    }
}

/// The stream of an SMTP session, with or without TLS.
trait SmtpStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> SmtpStream for T {}

pub struct Sender(BufStream<Box<dyn SmtpStream>>);

impl Sender {
    /// Connects without TLS, sends a PROXY header if there is one, and reads the greeting.
    pub async fn connect(to: SocketAddr, header: Option<&[u8]>) -> Result<Self, String> {
        let connect = async { Self::greeted(dial(to, header).await?).await };
        tokio::time::timeout(TIMEOUT, connect).await.map_err(|_| "no greeting".to_owned())?
    }

    /// Connects like [`Self::connect`], but over TLS, and logs in. `login` is the argument of AUTH PLAIN.
    pub async fn submit(
        to: SocketAddr,
        header: Option<&[u8]>,
        certs: &TestCertificate,
        login: &str,
    ) -> Result<Self, String> {
        let connect = async {
            let name = rustls::pki_types::ServerName::try_from(HOST).unwrap();
            let tls = tokio_rustls::TlsConnector::from(client_config(&certs.authority_pem).unwrap());
            let stream = tls.connect(name, dial(to, header).await?).await.map_err(|e| e.to_string())?;

            let mut sender = Self::greeted(stream).await?;
            sender.send("EHLO client.example").await?;
            let response = sender.send(&format!("AUTH PLAIN {login}")).await?;
            if response.starts_with("235") { Ok(sender) } else { Err(response) }
        };
        tokio::time::timeout(TIMEOUT, connect).await.map_err(|_| "no greeting".to_owned())?
    }

    async fn greeted(stream: impl SmtpStream + 'static) -> Result<Self, String> {
        let mut sender = Self(BufStream::new(Box::new(stream)));
        let greeting = sender.read_response().await?;
        if greeting.starts_with("220") { Ok(sender) } else { Err(greeting) }
    }

    /// Sends a line and returns the last line of the response.
    pub async fn send(&mut self, line: &str) -> Result<String, String> {
        self.0.write_all(format!("{line}\r\n").as_bytes()).await.map_err(|e| e.to_string())?;
        self.0.flush().await.map_err(|e| e.to_string())?;
        self.read_response().await
    }

    async fn read_response(&mut self) -> Result<String, String> {
        loop {
            let mut line = String::new();
            if self.0.read_line(&mut line).await.map_err(|e| e.to_string())? == 0 {
                return Err("hung up".into());
            }
            if line.as_bytes().get(3) != Some(&b'-') {
                return Ok(line.trim_end().to_owned());
            }
        }
    }

    /// Sends EHLO, MAIL FROM and RCPT TO, and returns the response to RCPT TO.
    pub async fn recipient(&mut self, to: &str) -> String {
        assert!(self.send("EHLO client.example").await.unwrap().starts_with("250"));
        assert!(self.send("MAIL FROM:<someone@elsewhere.example>").await.unwrap().starts_with("250"));
        self.send(&format!("RCPT TO:<{to}>")).await.unwrap()
    }

    /// Sends a whole message, and returns the response to its final dot.
    pub async fn deliver(&mut self, to: &str, id: &str) -> String {
        let accepted = self.recipient(to).await;
        assert!(accepted.starts_with("250"), "{accepted}");
        assert!(self.send("DATA").await.unwrap().starts_with("354"));
        self.send(&format!(
            "From: someone@elsewhere.example\r\nTo: {to}\r\nMessage-ID: {id}\r\nSubject: hello\r\n\r\nhello\r\n."
        ))
        .await
        .unwrap()
    }
}

async fn dial(to: SocketAddr, header: Option<&[u8]>) -> Result<TcpStream, String> {
    let mut stream = TcpStream::connect(to).await.map_err(|e| e.to_string())?;
    if let Some(header) = header {
        stream.write_all(header).await.map_err(|e| e.to_string())?;
    }
    Ok(stream)
}

/// A PROXY v2 header, with which the ingress announces its client.
pub fn header(client: impl Into<IpAddr>) -> Vec<u8> {
    let mut bytes = b"\r\n\r\n\0\r\nQUIT\n".to_vec();
    match client.into() {
        IpAddr::V4(client) => {
            bytes.extend([0x21, 0x11, 0, 12]);
            bytes.extend(client.octets());
            bytes.extend([10, 0, 0, 1]);
        }
        IpAddr::V6(client) => {
            bytes.extend([0x21, 0x21, 0, 36]);
            bytes.extend(client.octets());
            bytes.extend(Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 1).octets());
        }
    }
    bytes.extend(4711_u16.to_be_bytes());
    bytes.extend(25_u16.to_be_bytes());
    bytes
}

/// The number of messages in a user's folders.
pub fn messages_on_disk(volume: &Path, user: &str) -> usize {
    ["new", "cur"]
        .iter()
        .filter_map(|part| std::fs::read_dir(volume.join("boxes").join(user).join("Maildir").join(part)).ok())
        .map(Iterator::count)
        .sum()
}
