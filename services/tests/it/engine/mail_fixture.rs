//! A mail service on the stage, and a sender that speaks SMTP by hand.

use super::{PATIENCE, TestEngine, name};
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

pub fn paper() -> TestCertificate {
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

/// Marie, also known as contact, and Paul.
pub fn household(paper: &TestCertificate) -> MailConfig {
    MailConfig {
        domain: "example.org".into(),
        hostname: HOST.into(),
        message_max_bytes: 1_000_000,
        accounts: BTreeMap::from([
            ("marie".to_owned(), account("sesame", &["contact"])),
            ("paul".to_owned(), account("open it", &[])),
        ]),
        probe_hash: Some(hash_password("only the home knows").unwrap()),
        certificate_pem: paper.certificate_pem.clone(),
        key_pem: paper.key_pem.clone(),
        files: BTreeMap::new(),
    }
}

/// The plan of a mail service whose volume and files are folders of the stage.
pub fn plan(stage: &TestEngine) -> ContainerSpec {
    let volume = VolumeName::new("mail").unwrap();
    let place = VolumePlace { folder: stage.folder("volume"), mountpoint: None };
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
    let ground = ResolveInputs {
        volumes: &BTreeMap::from([(volume, place)]),
        config: &config_folder(stage),
        run: std::path::Path::new("/r"),
        program: std::path::Path::new("/p"),
        secret: &|_| None,
        context: &|_| None,
    };
    resolve(&name("mail"), &spec, &ground).unwrap()
}

pub fn config_folder(stage: &TestEngine) -> PathBuf {
    stage.folder("config")
}

/// Prepares, configures and starts mail; gives its address once it greets.
pub async fn serve(stage: &TestEngine, config: &MailConfig) -> IpAddr {
    write_config(&config_folder(stage), config).unwrap();
    let ready = stage.engine.prepare(&plan(stage)).await;
    assert_eq!(ready, Readiness::Ready);
    start(stage, 1).await
}

pub async fn start(stage: &TestEngine, epoch: u64) -> IpAddr {
    let found = stage.engine.start(&name("mail"), epoch).await.unwrap();
    let ip = found.address.unwrap();
    let begun = Instant::now();
    let greeted = || async {
        Sender::connect(SocketAddr::new(ip, 25), None).await?;
        // The gate and Dovecot may start after Postfix.
        Sender::connect(SocketAddr::new(ip, 10025), Some(&header([192, 0, 2, 250]))).await?;
        TcpStream::connect((ip, 993)).await.map(drop).map_err(|e| format!("IMAP: {e}"))
    };
    while let Err(why) = greeted().await {
        if begun.elapsed() > PATIENCE {
            let log = log(stage).await;
            panic!("mail never greets: {why}\n{log}");
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    ip
}

pub async fn log(stage: &TestEngine) -> String {
    use futures::StreamExt;
    let lines = stage.engine.logs(&name("mail"), false, Some(200)).await.unwrap();
    lines.map(|l| l.unwrap().text).collect::<Vec<_>>().await.join("\n")
}

/// A probe as this user, directly at the container's own ports.
pub fn probe(ip: IpAddr, paper: &TestCertificate, user: &str, password: &str) -> MailProbe {
    MailProbe {
        smtp: Some(SocketAddr::new(ip, 25)),
        submission: SocketAddr::new(ip, 465),
        imap: SocketAddr::new(ip, 993),
        server_name: HOST.into(),
        authority_pem: paper.authority_pem.clone(),
        user: user.into(),
        address: format!("{user}@example.org"),
        password: password.into(),
        own_mailbox: user == PROBE_ACCOUNT,
        timeout: PATIENCE,
    }
}

/// Logs in and opens the inbox.
pub async fn inbox(
    ip: IpAddr,
    paper: &TestCertificate,
    user: &str,
    password: &str,
) -> Result<ImapSession, String> {
    inbox_at(SocketAddr::new(ip, 993), None, paper, user, password).await
}

/// The same at any port, after a PROXY header if there is one.
pub async fn inbox_at(
    to: SocketAddr,
    header: Option<&[u8]>,
    paper: &TestCertificate,
    user: &str,
    password: &str,
) -> Result<ImapSession, String> {
    let name = rustls::pki_types::ServerName::try_from(HOST).unwrap();
    let tls = client_config(&paper.authority_pem).unwrap();
    let tcp = dial(to, header).await?;
    let opening = async {
        let mut imap = ImapSession::over(tcp, name, tls).await?;
        imap.log_in(user, password).await?;
        imap.run_command("SELECT INBOX").await.map(|_| imap)
    };
    opening.await.map_err(|e| e.to_string())
}

/// The responses to a command that must succeed, each followed by its literals.
pub async fn responses(imap: &mut ImapSession, command: &str) -> Vec<String> {
    let responses = imap.run_command(command).await.unwrap().responses;
    let parts = responses.into_iter().flat_map(|response| [vec![response.text], response.literals].concat());
    parts.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).collect()
}

/// Waits until a message is there, by its Message-ID.
pub async fn arrives(imap: &mut ImapSession, id: &str) -> u32 {
    let begun = Instant::now();
    loop {
        if let Some(number) = imap.search("Message-ID", id).await.unwrap().first() {
            return *number;
        }
        assert!(begun.elapsed() < PATIENCE, "{id} never arrives");
        tokio::time::sleep(Duration::from_millis(50)).await;
        imap.run_command("NOOP").await.unwrap();
    }
}

/// What an SMTP session goes over.
trait Way: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Way for T {}

pub struct Sender(BufStream<Box<dyn Way>>);

impl Sender {
    /// Connects without TLS, sends a PROXY header if there is one, and reads the greeting.
    pub async fn connect(to: SocketAddr, header: Option<&[u8]>) -> Result<Self, String> {
        let connect = async { Self::greeted(dial(to, header).await?).await };
        tokio::time::timeout(PATIENCE, connect).await.map_err(|_| "no greeting".to_owned())?
    }

    /// The same over TLS from the start, and logs in: `login` is what AUTH PLAIN takes.
    pub async fn submit(
        to: SocketAddr,
        header: Option<&[u8]>,
        paper: &TestCertificate,
        login: &str,
    ) -> Result<Self, String> {
        let connect = async {
            let name = rustls::pki_types::ServerName::try_from(HOST).unwrap();
            let tls = tokio_rustls::TlsConnector::from(client_config(&paper.authority_pem).unwrap());
            let stream = tls.connect(name, dial(to, header).await?).await.map_err(|e| e.to_string())?;
            let mut sender = Self::greeted(stream).await?;
            sender.send("EHLO client.example").await?;
            let answer = sender.send(&format!("AUTH PLAIN {login}")).await?;
            if answer.starts_with("235") { Ok(sender) } else { Err(answer) }
        };
        tokio::time::timeout(PATIENCE, connect).await.map_err(|_| "no greeting".to_owned())?
    }

    async fn greeted(stream: impl Way + 'static) -> Result<Self, String> {
        let mut sender = Self(BufStream::new(Box::new(stream)));
        let greeting = sender.answer().await?;
        if greeting.starts_with("220") { Ok(sender) } else { Err(greeting) }
    }

    /// Sends a line and reads the answer's last line.
    pub async fn send(&mut self, line: &str) -> Result<String, String> {
        self.0.write_all(format!("{line}\r\n").as_bytes()).await.map_err(|e| e.to_string())?;
        self.0.flush().await.map_err(|e| e.to_string())?;
        self.answer().await
    }

    async fn answer(&mut self) -> Result<String, String> {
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

    /// The answer to RCPT TO, after HELO and MAIL FROM.
    pub async fn recipient(&mut self, to: &str) -> String {
        assert!(self.send("EHLO client.example").await.unwrap().starts_with("250"));
        assert!(self.send("MAIL FROM:<someone@elsewhere.example>").await.unwrap().starts_with("250"));
        self.send(&format!("RCPT TO:<{to}>")).await.unwrap()
    }

    /// A whole message; the answer after the dot.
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
