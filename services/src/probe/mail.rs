//! The mail round trip: submit a message with a token over TLS as a logged-in user, wait until IMAP finds it, delete
//! it. Its short form logs in and names sender and recipient, but sends no message.

use super::{Legs, ProbeError, connect, within};
use lettre::message::Mailbox;
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::client::{AsyncSmtpConnection, Certificate, TlsParameters};
use lettre::transport::smtp::commands::{Mail, Rcpt, Rset};
use lettre::transport::smtp::extension::ClientId;
use lettre::{Address, Message};
use rand::Rng;
use rustls::pki_types::ServerName;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;
use thermidor_imap::{ImapSession, client_config};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufStream};
use tokio::net::TcpStream;

/// How often IMAP is asked whether the message has arrived.
const DELIVERY_POLL_INTERVAL: Duration = Duration::from_millis(100);

const GREETING_BYTES_MAX: u64 = 1024;

pub(super) const GREETING_LEG: &str = "SMTP";

/// The header that contains the token.
const TOKEN_HEADER: &str = "X-Thermidor-Probe";

/// The servers and the account with which mail is probed.
#[derive(Clone)]
pub struct MailProbe {
    /// Port 25, where other mail servers deliver; it must send a greeting. `None` if it is not published.
    pub smtp: Option<SocketAddr>,
    /// Submission over TLS from the start (465).
    pub submission: SocketAddr,
    /// IMAP over TLS (993).
    pub imap: SocketAddr,
    /// The name in the server's certificate.
    pub server_name: String,
    /// The authority that must have signed the certificate, as PEM.
    pub authority_pem: String,
    /// Login of the account, which also receives the message.
    pub user: String,
    /// The account's mail address.
    pub address: String,
    pub password: String,
    /// Whether the mailbox belongs to the probe alone, in which case every message in it is deleted.
    pub own_mailbox: bool,
    /// The timeout of each leg.
    pub timeout: Duration,
}

/// Omits the password.
impl fmt::Debug for MailProbe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MailProbe")
            .field("submission", &self.submission)
            .field("imap", &self.imap)
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

impl MailProbe {
    pub(super) async fn round_trip(&self, legs: &mut Legs) -> Result<(), ProbeError> {
        let mut random = [0; 12];
        rand::rng().fill_bytes(&mut random);
        let token = hex::encode(random);

        self.greet_smtp(legs).await?;
        self.leg("submission", self.submit(&token)).await?;
        legs.pass("submit");
        let mut imap = self.leg("login", self.open_inbox("SELECT")).await?;
        legs.pass("login");
        let number = self.leg("delivery", wait_for_message(&mut imap, &token)).await?;
        legs.pass("deliver");
        self.leg("deletion", self.delete(imap, number)).await?;
        legs.pass("delete");
        Ok(())
    }

    pub(super) async fn log_in_only(&self, legs: &mut Legs) -> Result<(), ProbeError> {
        self.greet_smtp(legs).await?;
        self.leg("submission", self.offer_envelope()).await?;
        legs.pass("envelope");
        self.leg("login", self.open_inbox("EXAMINE")).await?.log_out().await;
        legs.pass("login");
        Ok(())
    }

    async fn greet_smtp(&self, legs: &mut Legs) -> Result<(), ProbeError> {
        if let Some(smtp) = self.smtp {
            let stream = self.leg("connection", connect(smtp)).await?;
            self.leg(GREETING_LEG, greet_over(stream, smtp)).await?;
            legs.pass("greet");
        }
        Ok(())
    }

    /// Limits the time of a leg, and names it in its error.
    async fn leg<T>(
        &self,
        leg: &'static str,
        work: impl Future<Output = Result<T, ProbeError>>,
    ) -> Result<T, ProbeError> {
        within(self.timeout, work).await.map_err(|reason| ProbeError::InLeg { leg, reason: Box::new(reason) })
    }

    async fn submit(&self, token: &str) -> Result<(), ProbeError> {
        let mailbox = Mailbox::new(Some("Thermidor".into()), self.parsed_address()?);
        let message = Message::builder()
            .from(mailbox.clone())
            .to(mailbox)
            .subject("Thermidor's probe")
            .raw_header(token_header(token))
            .body("This message tests mail delivery. Thermidor deletes it automatically.\n".to_owned())
            .map_err(ProbeError::Message)?;

        let mut smtp = self.connect_submission().await?;
        smtp.send(message.envelope(), &message.formatted()).await.map_err(ProbeError::Smtp)?;
        smtp.abort().await;
        Ok(())
    }

    /// Names a sender and a recipient, but sends no message. Postfix refuses a sender if its volume is full or its
    /// filter is down. Only for a recipient does it ask its policy service and create a queue file, which the reset
    /// removes.
    async fn offer_envelope(&self) -> Result<(), ProbeError> {
        let address = self.parsed_address()?;
        let mut smtp = self.connect_submission().await?;

        smtp.command(Mail::new(Some(address.clone()), Vec::new())).await.map_err(ProbeError::Smtp)?;
        smtp.command(Rcpt::new(address, Vec::new())).await.map_err(ProbeError::Smtp)?;
        smtp.command(Rset).await.map_err(ProbeError::Smtp)?;
        smtp.abort().await;
        Ok(())
    }

    fn parsed_address(&self) -> Result<Address, ProbeError> {
        self.address.parse().map_err(|e| ProbeError::invalid(&self.address, e))
    }

    /// Connects to the submission port and logs in.
    async fn connect_submission(&self) -> Result<AsyncSmtpConnection, ProbeError> {
        let certificate = Certificate::from_pem(self.authority_pem.as_bytes())
            .map_err(|e| ProbeError::invalid("authority", e))?;
        let tls = TlsParameters::builder(self.server_name.clone())
            .add_root_certificate(certificate)
            .build()
            .map_err(ProbeError::Smtp)?;

        let name = ClientId::default();
        let connecting = AsyncSmtpConnection::connect_tokio1(self.submission, None, &name, Some(tls), None);
        let mut smtp = connecting.await.map_err(ProbeError::Smtp)?;
        let credentials = Credentials::new(self.user.clone(), self.password.clone());
        smtp.auth(&[Mechanism::Plain], &credentials).await.map_err(ProbeError::Smtp)?;
        Ok(smtp)
    }

    /// Deletes the probe's message. In its own mailbox, also deletes those that earlier, interrupted probes left.
    async fn delete(&self, mut imap: ImapSession, number: u32) -> Result<(), ProbeError> {
        let uids = if self.own_mailbox { "1:*".to_owned() } else { number.to_string() };
        imap.run_command(&format!("UID STORE {uids} +FLAGS.SILENT (\\Deleted)")).await?;
        imap.run_command(&format!("UID EXPUNGE {uids}")).await?;
        imap.log_out().await;
        Ok(())
    }

    async fn open_inbox(&self, command: &str) -> Result<ImapSession, ProbeError> {
        let mut imap = greet_imap(self.imap, &self.server_name, &self.authority_pem).await?;
        imap.log_in(&self.user, &self.password).await?;
        imap.run_command(&format!("{command} INBOX")).await?;
        Ok(imap)
    }
}

fn token_header(token: &str) -> lettre::message::header::HeaderValue {
    let name = lettre::message::header::HeaderName::new_from_ascii_str(TOKEN_HEADER);
    lettre::message::header::HeaderValue::new(name, token.to_owned())
}

/// Polls until the message with this token has arrived, and returns its UID. The caller sets the time limit.
async fn wait_for_message(imap: &mut ImapSession, token: &str) -> Result<u32, ProbeError> {
    loop {
        if let Some(number) = imap.search(TOKEN_HEADER, token).await?.first() {
            return Ok(*number);
        }
        tokio::time::sleep(DELIVERY_POLL_INTERVAL).await;
        imap.run_command("NOOP").await?;
    }
}

/// Connects to an IMAP server over TLS, and reads its greeting. The caller sets the time limit.
pub async fn greet_imap(
    imap: SocketAddr,
    name: &str,
    authority_pem: &str,
) -> Result<ImapSession, ProbeError> {
    let name = ServerName::try_from(name.to_owned()).map_err(|e| ProbeError::invalid(name, e))?;
    let tls = client_config(authority_pem)?;
    let tcp = TcpStream::connect(imap).await;
    let tcp = tcp.map_err(|e| ProbeError::connection(format_args!("IMAP at {imap}"), e))?;
    ImapSession::over(tcp, name, tls).await.map_err(|e| ProbeError::connection(imap, e))
}

/// Reads the greeting of an SMTP server and says goodbye.
pub async fn greet(smtp: SocketAddr) -> Result<(), ProbeError> {
    greet_over(connect(smtp).await?, smtp).await
}

async fn greet_over(stream: TcpStream, smtp: SocketAddr) -> Result<(), ProbeError> {
    let describe = |e: std::io::Error| ProbeError::connection(smtp, e);
    let mut stream = BufStream::new(stream);
    let mut line = String::new();
    (&mut stream).take(GREETING_BYTES_MAX).read_line(&mut line).await.map_err(describe)?;

    if !line.starts_with("220") {
        let received = line.trim_end().to_owned();
        return Err(ProbeError::Greeting { address: smtp.to_string(), received, expected: None });
    }

    stream.write_all(b"QUIT\r\n").await.map_err(describe)?;
    stream.flush().await.map_err(describe)
}
